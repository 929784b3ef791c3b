#!/usr/bin/env bash
# Runs the tests. See scripts/test.sh --help.
set -euo pipefail
cd "$(dirname "$0")/.."
# shellcheck source=scripts/common.sh
source scripts/common.sh

usage() {
    cat <<END
usage: scripts/test.sh --ci | --rest | --long | --install | --install-rest

Runs tests that \`cargo test\` reports as ignored, because they are slow or need a server, root or another program.

  --ci        those that .ci/run runs: the manual's commands, what releases have promised, the contract of the stores on
              every store, the main faults on Redis, a dozen real programs, and the tests marked "needs Redis"
  --rest      all others but the long forms, and the random tests at their full length; .ci/run --full adds these
  --long      the long forms: measurements, assertions on speed, longer random tests, every deployment, other versions of
              the servers, upgrades, other builds and the oldest Rust. They take hours, and want a quiet machine.
  --install   only install what --ci needs
  --install-rest
              only install what --rest needs
  --help      print this help

It needs root on Debian, and micromamba. It installs some 40 Debian packages, and Consul and other tools under target.
--rest adds some 20, builds a current PgBouncer, and installs act and lock libraries from PyPI, npm and Maven Central.
--long also needs Go, Maven, pip and the git history. A test that lacks what it needs fails. The logs are kept in $logs.

To run single tests, use cargo: cargo test --test integration -- --include-ignored cli::local::fence::
END
}

# The ignored tests of the program `integration` that --ci runs, beside those that need only Redis.
CI_TESTS='^(docs|interface|upgrade|store::suite)::'
CI_TESTS+='|^cli::redis::(bystanders|lost_lease|stuck_locks)::|^cli::standalone::(force_release|inspect|shifts)::'
CI_TESTS+='|^faults::(failover|killed|late_requests|partition|recovery|server_faults)::'
CI_TESTS+='|^cli::subcommands::(follow_containers|follow_sudo|lost_steps)::|^cli::(trace|run::(hidepid|sandboxes))::'
CI_TESTS+='|^cli::programs::.*::common::|^cli::run::background::'
# Among those, this one builds rlock twice more.
BUILDS=::the_readme_builds_and_installs_from_a_checkout
# A build would starve the tests beside it.
ACTION_BUILDS=::without_an_archive_rlock_is_built
# The tests that `capture` write the fixtures of a release, and only scripts/upgrades.sh runs them.
NEVER="$LONG|::capture_"
# The simulators read no clock, so they can run on what the other tests leave of the processors.
SIMULATORS='::simulator::'

need_everything() {
    ((EUID == 0)) || die "$mode needs root, since it creates namespaces and acts as other users"
    need busybox busybox-static
    need cc gcc
    need crontab cron
    need curl curl
    need dash dash
    need etcd etcd-server
    need etcdctl etcd-client
    need fish fish
    need git git
    need gunicorn gunicorn
    need haproxy haproxy
    need hostname hostname
    need ip iproute2
    need javac default-jdk-headless
    need jq jq
    need killall psmisc
    need less less
    need make make
    need man man-db
    need memcached memcached
    need node nodejs
    need nutcracker nutcracker
    need openssl openssl
    need perl perl-base
    need promtool prometheus
    need ps procps
    need psql postgresql-client
    need python3 python3
    need redis-cli redis-tools
    need redis-server redis-server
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
    need /usr/sbin/nginx nginx-light
    need /usr/sbin/pgbouncer pgbouncer
    need /usr/sbin/sshd openssh-server
    need /usr/share/java/curator-recipes.jar libcurator-recipes-java
    need /usr/share/java/zookeeper.jar libzookeeper-java
    need /usr/share/zoneinfo/Pacific/Chatham tzdata
    # Debian keeps the server's programs out of PATH.
    compgen -G '/usr/lib/postgresql/*/bin/pg_ctl' >/dev/null || need pg_ctl postgresql
}

# The rest of what tests/cli/programs starts.
need_programs() {
    need borg borgbackup
    need celery celery
    need dbus-daemon dbus-daemon
    need gpg-agent gpg-agent
    need npm npm
    need php php-cli
    need puma puma
    need rclone rclone
    need restic restic
    need rsync rsync
    need screen screen
    need socat socat
    need supervisord supervisor
    need uwsgi uwsgi-core
    need Xvfb xvfb
    need xz xz-utils
    need zstd zstd
    need /usr/sbin/logrotate logrotate
    need /usr/sbin/mosquitto mosquitto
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

# Nearly all of the time of these tests is spent waiting for leases.
run_cli() {
    RUST_TEST_THREADS=$((RUST_TEST_THREADS * 2)) run_matching integration "$@"
}

# needing_only_redis TARGET: a regular expression for the tests that are ignored with the reason "needs Redis".
needing_only_redis() {
    local ignored
    mapfile -t ignored < <(test_names "$1" --ignored)
    # The harness prints a test's reason only when it passes over that test.
    cargo_test "$1" --format=pretty --exact "${ignored[@]}" |
        sed -n 's/^test \(.*\) \.\.\. ignored, needs Redis$/^\1$/p' | paste -sd '|' |
        grep . || die "no test of $1 is ignored because it needs Redis"
}

run_ci() {
    # --rest does not repeat these tests, so the random ones have their full length here.
    export RLOCK_FULL=1
    step ci run_matching integration "$CI_TESTS" "$NEVER|$BUILDS" --ignored
    step redis run_cli "$redis_tests" "$NEVER|$CI_TESTS" --ignored
    step lua run_matching lib "$lua_tests" "$NEVER" --ignored
}

run_simulators_beside() {
    renice -n 19 -p $BASHPID >/dev/null
    # It may have to wait for all of the others, so the limit for one program does not suit it.
    RLOCK_TEST_LIMIT=1h run_matching lib "$SIMULATORS" "$NEVER" --include-ignored
}

run_rest() {
    export RLOCK_FULL=1
    start_step simulators run_simulators_beside
    local simulators=$!
    step lib run_matching lib . "$NEVER|$SIMULATORS|$lua_tests" --include-ignored
    step fuzz cargo_test fuzz --include-ignored
    step cli run_cli ^cli:: "$NEVER|$CI_TESTS|$redis_tests|$ACTION_BUILDS" --ignored
    RLOCK_DEPLOYMENT=tcp step "cli on redis" run_cli "$EVERY_STORE" "$NEVER" --include-ignored
    step others run_matching integration . "$NEVER|$CI_TESTS|$redis_tests|^cli::" --ignored
    step readme cargo_test integration --ignored $BUILDS
    step action cargo_test integration --ignored $ACTION_BUILDS
    step keeper run_matching keeper . "$NEVER" --ignored
    step chaos run_matching chaos . "$NEVER" --ignored
    finish_step simulators "$simulators"
}

run_long_tests() {
    local program
    for program in lib integration keeper chaos; do
        # The scripts for etcd, Consul and upgrades build what those long forms need, and run them.
        step $program run_matching $program "$LONG" '::(etcd|consul|long_contend)::' --ignored --test-threads=1
    done
    RLOCK_DEPLOYMENT=tcp \
        step "cli on redis" run_matching integration "$EVERY_STORE(.*::)?long_" '^$' --ignored --test-threads=1
}

# on_both NAME WANTED: command-line tests on the local store, and those for every store on Redis too.
on_both() {
    step "$1" run_matching integration "^cli.*($2)" "$LONG" --include-ignored
    RLOCK_DEPLOYMENT=tcp step "$1 on redis" run_matching integration "^cli.*($2)" "$LONG|^cli::(local|redis|standalone)::" \
        --include-ignored
}

# The tests that a variable makes longer, and the scripts.
run_long_scripts() {
    local random='::(random_signals|syscall_errors|races|once_periods)::|::jobs_outlive_an_outage|::stats_history_metrics'
    local simulators='(claim|lock_set|recovery|supervisor)::simulator::'
    RLOCK_KILLS=1000 RLOCK_ERRORS=1000 RLOCK_EVERY_CALL=1 RLOCK_OUTAGE=90 RLOCK_RUNS=1000 on_both "cli random" "$random"
    RLOCK_ROUNDS=30 on_both "cli rounds" '::(hold|status)::random_|::eviction::of_random'
    RLOCK_SECTIONS=200 step "store zk" run_matching integration ^store::zk::clients:: "$LONG" --include-ignored
    RLOCK_GAMES=500 step "store local" run_matching integration ^store::local::parity:: "$LONG" --include-ignored
    RLOCK_SEED=$RLOCK_FIRST RLOCK_OPS=150000 step "store losses" cargo_test lib --include-ignored script::parity::losses::
    RLOCK_ROUNDS=50 step "faults loss" run_matching integration ^faults::recovery:: "$LONG" --include-ignored
    RLOCK_SEEDS=100000 step "sim seeds" run_matching lib "$simulators.*the_laws" '^$' --include-ignored
    step "sim others" run_matching lib "$simulators" '^$' --include-ignored
    RLOCK_SEEDS=50000 step "sim jobs" cargo_test lib run::simulator::the_laws
    RLOCK_SEEDS=100000 step "sim failover" cargo_test lib confirm::simulator::the_laws
    RLOCK_SEEDS=100000 step "sim postgres" cargo_test lib postgres::simulator
    RLOCK_SEEDS=100 step "sim fleet" cargo_test lib --include-ignored scenarios::simulator::a_year
    RLOCK_SEEDS=5000 step "sim drawn fleets" cargo_test lib scenarios::simulator::fleets
    RLOCK_SEEDS=10000 step "sim totals" cargo_test lib --include-ignored redis::queue::tests
    RLOCK_WORLDS=20 step "store moves" cargo_test integration --include-ignored transfers::round_trips
    RLOCK_WORLDS=30 step "chaos jobs" cargo_test chaos --include-ignored the_right_job
    RLOCK_WORLDS=10 step "chaos cuts" run_matching chaos '^(partitions|heals)_of' "$LONG" --ignored
    PROPTEST_CASES=10000 step "lib cases" run_matching lib . "$LONG|$SIMULATORS|::parity::|::queue::tests::" --include-ignored
    PROPTEST_CASES=100000 step "fuzz cases" cargo_test fuzz --include-ignored
    RLOCK_SECONDS=900 step "chaos redis" cargo_test chaos --include-ignored whatever
    for store in etcd zk consul; do
        RLOCK_ENSEMBLE=$store RLOCK_SECONDS=600 RLOCK_LANES=2 step "chaos $store" cargo_test chaos --include-ignored whatever
    done
    for script in deployments servers upgrades etcd zookeeper consul postgres static aarch64 oldest-rust guest; do
        step "$script.sh" "scripts/$script.sh"
    done
}

logs=${CARGO_TARGET_DIR:-target}/test-logs
mode=${1-}
case $#:$mode in
1:-h | 1:--help)
    usage
    exit
    ;;
1:--ci | 1:--rest | 1:--long | 1:--install | 1:--install-rest) ;;
*) die "give one of --ci, --rest, --long, --install and --install-rest; the quick tests are: cargo test" ;;
esac

command -v cargo >/dev/null || die "cargo is not in PATH; install Rust (https://rustup.rs)"
need_everything
[[ $mode != *rest ]] || need_programs
[[ $mode != --long ]] || need_containers
install_missing
scripts/consul.sh --path >/dev/null
scripts/kvrocks.sh >/dev/null
if [[ $mode == --rest || $mode == --install-rest ]]; then
    scripts/tool.sh act >/dev/null
    scripts/libraries.sh >/dev/null
    scripts/pgbouncer.sh >/dev/null
fi
scripts/tool.sh actionlint >/dev/null
scripts/tool.sh kubernetes-server >/dev/null
[[ $mode != --install* ]] || exit 0

if [[ $mode == --long ]]; then
    begin_long_form
else
    export RLOCK_TEST_LIMIT=${RLOCK_TEST_LIMIT:-20m}
fi
# All at once, which keeps every core busy.
cargo test --locked --no-run
redis_tests=$(needing_only_redis integration)
lua_tests=$(needing_only_redis lib)
mkdir -p "$logs"
summary=()
status=0
SECONDS=0
case $mode in
--ci) run_ci ;;
--rest) run_rest ;;
--long)
    run_long_tests
    run_long_scripts
    ;;
esac

printf '\nSummary\n'
printf '  %s\n' "${summary[@]}"
[[ $mode != --long ]] || echo "  RLOCK_FIRST=$RLOCK_FIRST repeats the seeds"
((status == 0)) || die "FAILED after $SECONDS s; the logs are in $logs"
echo "scripts/test.sh: passed in $SECONDS s"
