# shellcheck shell=bash
# What the scripts of the project share. They source it from the root of the project.

# The user's own lock settings must not affect the rlock that a script runs. The tests have `kit::isolated`.
unset RLOCK_URL RLOCK_CONFIG RLOCK_CLAIM RLOCK_KEY RLOCK_TOKEN RLOCK_SLOT RLOCK_TRACE
# Temporary paths end up in the config files and Makefiles of servers, where they have no quotes.
[[ ${TMPDIR-} != *[!-A-Za-z0-9_./]* ]] || export TMPDIR=/tmp
# Most tests wait, so run two on each core.
export RUST_TEST_THREADS=${RUST_TEST_THREADS:-$((2 * $(nproc)))}

# Matches the names of the long forms. `--skip long_` would not do: it also matches a_long_queue.
# shellcheck disable=SC2034 # the scripts use it
LONG='(^|::)long_'
# Matches the command-line tests that run on the store in RLOCK_DEPLOYMENT, by default the local one.
# shellcheck disable=SC2034 # the scripts use it
EVERY_STORE='^cli::(locks|nested|output|run|signals|subcommands)::'

die() {
    echo "$0: $*" >&2
    exit 1
}

# A long form asserts speed, and runs for long enough to repay an optimised build. It also tries new seeds, unless its
# caller has chosen them.
begin_long_form() {
    export CARGO_PROFILE_TEST_OPT_LEVEL=1 RLOCK_FULL=1
    export RLOCK_FIRST=${RLOCK_FIRST:-$((RANDOM << 30 | RANDOM << 15 | RANDOM))}
    export PROPTEST_RNG_SEED=${PROPTEST_RNG_SEED:-$RLOCK_FIRST}
    echo "scripts/${0##*/}: the seeds are RLOCK_FIRST=$RLOCK_FIRST PROPTEST_RNG_SEED=$PROPTEST_RNG_SEED"
}

# cargo_test TARGET [ARGUMENT...]: the arguments go to the test program. TARGET is `lib` for the unit tests.
cargo_test() {
    local selection=(--test "$1")
    [[ $1 != lib ]] || selection=(--lib)
    shift
    cargo test --locked --config "target.'cfg(unix)'.runner = 'scripts/runner.sh'" "${selection[@]}" -- "$@"
}

# test_names TARGET [ARGUMENT...]: one name a line.
test_names() {
    CARGO_TERM_QUIET=true cargo_test "$@" --list | sed -En 's/^(\[.*\] )?(.*): test$/\2/p'
}

# run_matching TARGET WANTED UNWANTED [ARGUMENT...]: runs the tests whose names match the first regular expression, but
# not the second. It leaves out the copies of the core tests on Redis, because the scripts choose the store themselves.
run_matching() {
    local target=$1 wanted=$2 unwanted="$3|::on_redis::" names chosen name skips=()
    shift 3
    names=$(set -o pipefail && test_names "$target") || return
    if ! chosen=$(grep -E "$wanted" <<<"$names" | grep -Ev "$unwanted"); then
        echo "$0: no test of $target matches $wanted" >&2
        return 1
    fi
    # The harness of keeper and chaos takes one name to run, but any number to skip.
    while read -r name; do
        skips+=(--skip "$name")
    done < <(grep -Fxvf <(echo "$chosen") <<<"$names")
    cargo_test "$target" --exact "${skips[@]}" "$@"
}

# run_store_tests NAME: the tests of one store, long forms included. A crowd takes the whole of a small machine, and
# its requests grow with its time, so those tests run alone.
run_store_tests() {
    local status=0
    begin_long_form
    run_matching integration "^store::.*$1" ::crowds:: --include-ignored || status=1
    run_matching integration "^store::crowds::.*$1" '^$' --include-ignored --test-threads=1 || status=1
    return $status
}

# The figures of the test programs that wrote this log.
result_in() {
    sed -En 's/^test result: (.* ignored).* finished in (.*)/\1; \2/p' "$1" | grep . || echo "FAILED without a result"
}

# How many of the tests that passed did not apply to their store, as the end of a line of figures.
not_applying_in() {
    local count
    count=$(grep -c '^does not apply' "$1") || return 0
    echo "; $count of the passed do not apply to their store"
}

# The Debian packages that the `need` calls have found missing.
missing=()

# need PROGRAM-OR-PATH PACKAGE
need() {
    command -v "$1" >/dev/null || [[ $1 == /* && -e $1 ]] || missing+=("$2")
}

install_missing() {
    ((${#missing[@]} > 0)) || return 0
    if ((EUID != 0)) || ! command -v apt-get >/dev/null; then
        die "install what it needs first; on Debian: sudo apt-get install ${missing[*]}"
    fi
    echo "$0: installing ${missing[*]}"
    apt-get update -q
    DEBIAN_FRONTEND=noninteractive apt-get install -y -q --no-install-recommends "${missing[@]}"
    missing=()
}

rlock_version() {
    sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml
}

# use_musl TARGET: puts a rustc that has this target into PATH.
use_musl() {
    local bin
    [[ ! -d $(rustc --print target-libdir --target "$1") ]] || return 0
    bin=$(scripts/musl.sh "$1")
    export PATH=$bin:$PATH RUSTC=$bin/rustc
}
