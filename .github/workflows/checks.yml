name: checks

on:
  push:
    branches: [main]
    tags: ['v*']
  pull_request:
  schedule:
    # The full tier every night, and the long forms every Sunday.
    - cron: '17 1 * * *'
    - cron: '17 2 * * 0'

permissions:
  contents: read

jobs:
  check:
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    container:
      image: rust:1.95-bookworm
      # The tests create namespaces and mounts, and leave orphans to be reaped.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v5
        with:
          # scripts/upgrades.sh builds the latest release.
          fetch-depth: 0
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - name: Set up
        run: |
          git config --global --add safe.directory "$PWD"
          rustup component add clippy rustfmt
          rustup target add aarch64-unknown-linux-musl x86_64-unknown-linux-musl

      - if: github.event_name != 'schedule' && github.ref_type != 'tag'
        run: .ci/run

      - name: Full tier
        if: github.event.schedule == '17 1 * * *' || github.ref_type == 'tag'
        run: .ci/run --full

      - if: github.event.schedule == '17 2 * * 0'
        uses: actions/setup-go@v6
        with:
          go-version: stable
          cache: false
      - name: Long forms
        if: github.event.schedule == '17 2 * * 0'
        run: |
          apt-get update -q
          apt-get install -y -q --no-install-recommends maven python3-pip
          scripts/test.sh --long

      - name: Advisories
        if: ${{ !cancelled() }}
        run: '"$(scripts/tool.sh cargo-deny)/cargo-deny" --locked check advisories'

      - if: github.ref_type == 'tag'
        run: packaging/release.sh "$GITHUB_REF_NAME"
      - if: github.ref_type == 'tag'
        uses: actions/upload-artifact@v4
        with:
          name: dist
          path: target/dist

  # A job of its own, so that no build or test runs with the right to write.
  draft-release:
    if: github.ref_type == 'tag'
    needs: check
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v5
        with:
          name: dist
      - run: gh release create "$GITHUB_REF_NAME" --draft --notes 'See CHANGELOG.md.' ./*
        env:
          GH_REPO: ${{ github.repository }}
          GH_TOKEN: ${{ github.token }}
