#!/usr/bin/env bash
# Builds rlock with the rust-version of Cargo.toml, and runs a command with it.
set -euo pipefail
cd "$(dirname "$0")/.."
# shellcheck source=scripts/common.sh
source scripts/common.sh

PATH=$(scripts/tool.sh rust):$PATH
rustc --version
store=$(mktemp -d)
trap 'rm -rf "$store"' EXIT
cargo run --locked --target-dir "${CARGO_TARGET_DIR:-target}/oldest-rust" -- \
    run --url "local:$store" --key job:hello -- echo hi | grep -x hi
