# The manual of 0.4.0 advised this, so it has to keep working.
deploy:
  script:
    - kill -0 $$
    - exec rlock run -k job:deploy -w 30m --wait-log 1m --die-with-parent --label "job $CI_JOB_ID" -- ./deploy.sh
