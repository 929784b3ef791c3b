# The manual of 0.4.0 advised this, so it has to keep working.
steps:
  - run: exec rlock acquire -k job:deploy --ttl 30m --label "$GITHUB_RUN_ID" --format env >> "$GITHUB_ENV"
  - run: exec rlock run -k job:deploy -- ./migrate.sh
  - run: rlock renew "$RLOCK_CLAIM"
  - run: exec rlock run -k job:deploy -- ./deploy.sh
  - run: rlock release "$RLOCK_CLAIM"
    if: always()
