# The manual of 0.4.0 advised this, so it has to keep working.
stages: [lock, migrate, deploy, unlock]
default:
  after_script:
    - test "$CI_JOB_STATUS" = success || rlock run -k job:deploy-step -- rlock release "$RLOCK_CLAIM"
lock:
  stage: lock
  script:
    - kill -0 $$
    - exec rlock acquire -k job:deploy --ttl 30m --label "$CI_PIPELINE_URL" --format env --die-with-parent > lock.env
  after_script:
    - test "$CI_JOB_STATUS" = success || rlock release "$(sed -n s/^RLOCK_CLAIM=//p lock.env)"
  artifacts:
    reports:
      dotenv: lock.env
migrate:
  stage: migrate
  script:
    - rlock renew "$RLOCK_CLAIM"
    - kill -0 $$
    - exec rlock run -k job:deploy-step --die-with-parent -- ./migrate.sh
deploy:
  stage: deploy
  script:
    - rlock renew "$RLOCK_CLAIM"
    - kill -0 $$
    - exec rlock run -k job:deploy-step --die-with-parent -- ./deploy.sh
unlock:
  stage: unlock
  when: always
  script:
    - rlock run -k job:deploy-step -- rlock release "$RLOCK_CLAIM"
