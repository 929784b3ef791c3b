#!/usr/bin/env bash
# Runs the tests. See scripts/test.sh --help.
set -euo pipefail
cd "$(dirname "$0")/.."
# shellcheck source=scripts/common.sh
source scripts/common.sh

usage() {
    cat <<END
usage: scripts/test.sh [--all | --ignored | --long | --install] [TARGET...]

Without an option it runs the tests that need only Rust, its C compiler, Perl and Redis, in about 18 minutes with their
build. Any user can run them. For root on Debian it installs Redis. The others are shown as ignored, with the reason.

  --all       also run the tests that are slow, or need root or another program
  --ignored   run only those
  --long      run the long forms: measurements, assertions on speed, longer random tests, every deployment, other
              versions of the servers, upgrades, other builds and the oldest Rust. They take hours, and want a quiet machine.
  --install   only install what --all needs
  --help      print this help

These options need root on Debian, and micromamba. They install some 40 Debian packages, and Consul and other
tools under target. --long also needs Go, Maven, pip and the git history. A test that lacks what it needs fails.

A TARGET is one of: ${all_targets[*]}
With a TARGET, --long leaves out the long scripts. The logs are kept in $logs.
To run single tests, use cargo: cargo test --test integration -- --include-ignored cli::local::fence::
END
}

need_basics() {
    need cc gcc
    need perl perl-base
    need redis-server redis-server
    need redis-cli redis-tools
}

need_everything() {
    ((EUID == 0)) || die "$mode needs root, since it creates namespaces and acts as other users"
    need busybox busybox-static
    need crontab cron
    need curl curl
    need dash dash
    need etcd etcd-server
    need etcdctl etcd-client
    need fish fish
    need git git
    need haproxy haproxy
    need hostname hostname
    need ip iproute2
    need javac default-jdk-headless
    need jq jq
    need less less
    need make make
    need man man-db
    need nutcracker nutcracker
    need openssl openssl
    need promtool prometheus
    need ps procps
    need psql postgresql-client
    need python3 python3
    need setfacl acl
    need shellcheck shellcheck
    need sqlite3 sqlite3
    need ssh openssh-client
    need strace strace
    need sudo sudo
    need systemd-analyze systemd
    need tmux tmux
    need zsh zsh
    need /usr/lib/python3/dist-packages/kazoo python3-kazoo
    need /usr/sbin/pgbouncer pgbouncer
    need /usr/sbin/sshd openssh-server
    need /usr/share/java/curator-recipes.jar libcurator-recipes-java
    need /usr/share/java/zookeeper.jar libzookeeper-java
    need /usr/share/zoneinfo/Pacific/Chatham tzdata
    # Debian keeps the server's programs out of PATH.
    compgen -G '/usr/lib/postgresql/*/bin/pg_ctl' >/dev/null || need pg_ctl postgresql
}

need_containers() {
    need catatonit catatonit
    need docker docker.io
    need podman podman
    need runc runc
}

# start_step NAME COMMAND...: runs it in the background.
start_step() {
    local log=$logs/${1// /-}
    shift
    : >"$log"
    # Not a pipe, which a process that a test left behind would keep open.
    "$@" >"$log" 2>&1 &
}

# step NAME COMMAND...
step() {
    start_step "$@"
    finish_step "$1" $!
}

# finish_step NAME PID: shows its output, and adds a line to the summary.
finish_step() {
    local name=$1 log=$logs/${1// /-} result=ok
    tail --follow --lines=+1 --sleep-interval=0.1 --pid="$2" "$log"
    wait "$2" || result=FAILED
    [[ $result == ok ]] || status=1
    if [[ $name != *.sh ]]; then
        result=$(result_in "$log" | tail -n 1 | sed -E "s/^(ok|FAILED)/$result/")$(not_applying_in "$log")
    fi
    summary+=("$(printf '%-12s %s' "$name" "$result")")
    mapfile -t -O ${#summary[@]} summary < <(sed -En 's/^test (.*[^ ]) +\.\.\. FAILED$/    failed: \1/p' "$log")
}

run_target() {
    # The tests that `capture` replace fixtures, which only scripts/upgrades.sh does.
    local unwanted="$LONG|::capture_"
    # Nearly all of this target's time is spent waiting for leases.
    [[ $1 != integration ]] || local -x RUST_TEST_THREADS=$cli_threads
    case $mode in
    '') cargo_test "$1" ;;
    --all) run_matching "$1" . "$unwanted" --include-ignored ;;
    --ignored) run_matching "$1" . "$unwanted" --ignored ;;
    # The scripts for etcd, Consul and upgrades build what those long forms need, and run them.
    --long) run_matching "$1" "$LONG" '(^|::)(etcd|consul|long_contend)::' --ignored --test-threads=1 ;;
    esac
}

# The simulator reads no clock, so it can run on what the other suites leave of the processors.
run_simulator_beside() {
    renice -n 19 -p $BASHPID >/dev/null
    # It may have to wait for all of them, so the limit for one program does not suit it.
    export RLOCK_TEST_LIMIT=1h
    run_target sim
}

run_targets() {
    local target simulator=
    if [[ $mode != --long && " $* " == *" sim "* ]] && (($# > 1)); then
        start_step sim run_simulator_beside
        simulator=$!
    fi
    for target; do
        [[ $simulator && $target == sim ]] || step "$target" run_target "$target"
    done
    [[ -z $simulator ]] || finish_step sim "$simulator"
}

# The tests that a variable makes longer, and the scripts.
run_long_scripts() {
    local random='::(random_signals|syscall_errors|races|once_periods)::|::jobs_outlive_an_outage|::stats_history_metrics'
    local simulators='(claim|lock_set|recovery|supervisor)::simulator::'
    RLOCK_KILLS=1000 RLOCK_ERRORS=1000 RLOCK_EVERY_CALL=1 RLOCK_OUTAGE=90 RLOCK_RUNS=1000 \
        step "cli random" run_matching integration "^cli.*($random)" "$LONG" --include-ignored
    RLOCK_ROUNDS=30 step "cli rounds" cargo_test integration hold::random_ status::random_ eviction::of_random
    RLOCK_SECTIONS=200 step "store zk" run_matching integration ^store::zk::clients:: "$LONG" --include-ignored
    RLOCK_GAMES=500 step "store local" run_matching integration ^store::local::parity:: "$LONG" --include-ignored
    RLOCK_SEED=$RLOCK_FIRST RLOCK_OPS=150000 step "store losses" cargo_test lib script::parity::losses::
    RLOCK_ROUNDS=50 step "faults loss" run_matching integration ^faults::recovery:: "$LONG" --include-ignored
    RLOCK_SEEDS=100000 step "sim seeds" run_matching lib "$simulators.*the_laws" '^$' --include-ignored
    step "sim others" run_matching lib "$simulators" '^$' --include-ignored
    RLOCK_SEEDS=50000 step "sim jobs" cargo_test lib run::simulator::the_laws
    RLOCK_SEEDS=100000 step "sim failover" cargo_test lib confirm::simulator::the_laws
    RLOCK_SEEDS=100000 step "sim postgres" cargo_test lib postgres::simulator
    RLOCK_SEEDS=100 step "sim fleet" cargo_test lib settings::fleet::a_year
    RLOCK_SEEDS=10000 step "sim totals" cargo_test lib history::parity::the_totals
    RLOCK_WORLDS=20 step "store moves" cargo_test integration --include-ignored transfers::round_trips
    RLOCK_WORLDS=30 step "chaos jobs" cargo_test chaos --include-ignored the_right_job
    RLOCK_WORLDS=10 step "chaos cuts" run_matching chaos '^(partitions|heals)_of' "$LONG" --ignored
    PROPTEST_CASES=10000 step "lib cases" cargo_test lib
    PROPTEST_CASES=100000 step "fuzz cases" cargo_test fuzz
    RLOCK_SECONDS=900 step "chaos redis" cargo_test chaos --include-ignored whatever
    for store in etcd zk consul; do
        RLOCK_ENSEMBLE=$store RLOCK_SECONDS=600 RLOCK_LANES=2 step "chaos $store" cargo_test chaos --include-ignored whatever
    done
    for script in deployments servers upgrades etcd zookeeper consul postgres static aarch64 oldest-rust guest; do
        step "$script.sh" "scripts/$script.sh"
    done
}

all_targets=(lib integration keeper chaos fuzz)
logs=${CARGO_TARGET_DIR:-target}/test-logs
cli_threads=$((RUST_TEST_THREADS * 2))

mode=
targets=()
for argument; do
    case $argument in
    -h | --help)
        usage
        exit
        ;;
    --all | --ignored | --long | --install) mode=$argument ;;
    *)
        [[ " ${all_targets[*]} " == *" $argument "* ]] || die "'$argument' is no option and no target; try: scripts/test.sh --help"
        targets+=("$argument")
        ;;
    esac
done

command -v cargo >/dev/null || die "cargo is not in PATH; install Rust (https://rustup.rs)"
need_basics
[[ -z $mode ]] || need_everything
[[ $mode != --long ]] || need_containers
install_missing
[[ -z $mode ]] || scripts/consul.sh --path >/dev/null
[[ -z $mode ]] || scripts/kvrocks.sh >/dev/null
[[ -z $mode ]] || scripts/tool.sh actionlint >/dev/null
[[ -z $mode ]] || scripts/tool.sh kubernetes-server >/dev/null
[[ $mode != --install ]] || exit 0
[[ $mode == --long ]] || export RLOCK_TEST_LIMIT=${RLOCK_TEST_LIMIT:-20m}

[[ $mode != --long ]] || begin_long_form
# Without targets, build all at once, which keeps every core busy.
((${#targets[@]} > 0)) || cargo test --locked --no-run --lib --tests
mkdir -p "$logs"
summary=()
status=0
SECONDS=0
run_targets "${targets[@]:-${all_targets[@]}}"
if [[ $mode == --long && ${#targets[@]} == 0 ]]; then
    run_long_scripts
fi

printf '\nSummary\n'
printf '  %s\n' "${summary[@]}"
[[ $mode != --long ]] || echo "  RLOCK_FIRST=$RLOCK_FIRST repeats the seeds"
if ((status != 0)); then
    echo "scripts/test.sh: FAILED after $SECONDS s; the logs are in $logs"
elif [[ -z $mode ]]; then
    echo "scripts/test.sh: passed in $SECONDS s; for the ignored tests, see scripts/test.sh --help"
else
    echo "scripts/test.sh: passed in $SECONDS s"
fi
((status == 0))
