# .gitlab-ci.yml: one deployment at a time, across projects, CI systems and people at a shell.
# rlock must be installed on the runner or in the job's image, and a masked variable RLOCK_URL must name the store.
deploy:
  stage: deploy
  rules:
    - if: $CI_COMMIT_BRANCH == $CI_DEFAULT_BRANCH
  script:
    # Without the variable, rlock might lock on this runner only.
    - test -n "$RLOCK_URL"
    - rlock run -k job:deploy --follow-job -w 30m --label "$CI_JOB_URL" -- ./deploy.sh
