#!/bin/sh
# Installs the static binary as a user would, and runs the command-line suite on it. Arguments go to the test runner.
# Needs root, the programs that tests/run.sh installs, and the tools that install.sh --static asks for.
set -eu
cd "$(dirname "$0")/.."

# A fixed path, because the suite is rebuilt when it changes.
prefix=$PWD/target/static
PREFIX=$prefix ./install.sh --static >/dev/null
# There are no libraries in this root.
chroot "$prefix" /bin/rlock --version

export RLOCK_TEST_BINARY="$prefix/bin/rlock"
exec env --default-signal=HUP,INT,QUIT cargo test --locked --test cli -- "$@"
