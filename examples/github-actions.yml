# .github/workflows/deploy.yml: one deployment at a time, across repositories, CI systems and people at a shell.
# The secret RLOCK_URL must name the store. Write the repository that has your copy of rlock in place of OWNER/rlock.
name: deploy
on:
  push:
    branches: [main]
jobs:
  deploy:
    runs-on: self-hosted
    env:
      RLOCK_URL: ${{ secrets.RLOCK_URL }}
    steps:
      - uses: actions/checkout@v5
      # The lock is held from this step to the end of the job.
      - uses: OWNER/rlock@v0.9.0
        with:
          key: job:deploy
          wait: 30m
      - run: ./migrate.sh
      - run: ./deploy.sh
