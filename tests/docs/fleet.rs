//! The fleet example of docs/recipes/cron.md, under real cron daemons and with the alert rules of examples/.

use crate::docs::commands::host::{self, Step, Workdir};
use crate::docs::commands::with_login;
use crate::docs::markdown::blocks;
use crate::docs::read;

/// `tick HOST…` lets the cron daemon of each host reach a tenth minute, and waits until its run is in the log.
/// `alerts TIME NAME…` checks which alerts fire if the metrics stay as they are. promtool's clock begins an hour ago.
const SCRIPT: &str = r#"
mount -t tmpfs none /var/spool
rm -f /etc/crontab /etc/cron.d/*
mkdir -p /var/spool/cron/crontabs
# A zone in which it is about noon, so that the day does not change.
export TZ=NOON$(($(date -u +%-H) - 12))
{ echo "TZ=$TZ"; echo RLOCK_RECOVERY_GRACE=0; cat table; } | crontab -
# Only a job that has run before catches up.
rlock run -qk job:backup --once "$(date -d yesterday +%F)T02:30/$(date +%F)T02:30" --log-entries 0 true
cat > /usr/local/bin/backup <<END
#!/bin/sh
echo \$(hostname) >> $PWD/starts
test -e $PWD/repaired
END
runs=0
has_runs() { rlock stats --json job:backup | grep -q "\"runs\":$runs,"; }
tick() {
    perl -e 'print pack "q", (598 - time % 600) * 1e9' > clock
    daemons=
    for host; do
        unshare --uts --mount sh -c "hostname $host; mount -t tmpfs none /run
            LD_PRELOAD=$LIBRARY RLOCK_TEST_CLOCK=$PWD/clock exec /usr/sbin/cron -f" &
        daemons="$daemons $!"
        runs=$((runs + 1))
    done
    for _ in $(seq 600); do has_runs && break; sleep 0.1; done
    has_runs
    retry test -e /var/lib/prometheus/node-exporter/rlock.prom
    kill $daemons
}
alerts() {
    after=$1
    shift
    {
        echo 'rule_files: [rules.yml]'
        echo 'tests:'
        echo '- interval: 1m'
        echo '  input_series:'
        rlock metrics | awk -v zero=$(($(date +%s) - 3600)) '$1 ~ /timestamp/ && $2 > 0 { $2 -= zero } 1' |
            sed -n "s/^\(rlock_.*}\) \(.*\)/  - {series: '\1', values: '\2+0x2500'}/p"
        echo '  promql_expr_test:'
        echo '  - {expr: "count by (alertname) (ALERTS{alertstate=\"firing\"})", eval_time: '$after', exp_samples: ['
        for name; do echo "      {labels: '{alertname=\"$name\"}', value: 1},"; done
        echo '    ]}'
    } > test.yml
    promtool test rules test.yml
}
promtool check rules rules.yml
alerts 3h JobMissing
tick web1
# At noon, a backup that has failed is also past its deadline.
alerts 3h JobFailing JobOverdue
touch repaired
tick web2
tick web1 web2
# The next backup is overdue at 07:30, which is about 20 hours on promtool's clock.
alerts 19h
alerts 21h JobOverdue
promtool check metrics < /var/lib/prometheus/node-exporter/rlock.prom
test "$(echo $(cat starts))" = 'web1 web2'
rlock check job:backup --max-age 26h
"#;

#[test]
#[ignore = "needs root, iproute2, cron and promtool"]
fn a_second_host_retries_and_then_no_host_runs_it_again() {
    let block = |page, heading| blocks(&read(page)).into_iter().find(|block| block.heading == heading).unwrap().text;
    let crontab = block("docs/recipes/cron.md", "The crontab");
    let without_report: String = crontab.split_inclusive('\n').filter(|line| !line.contains("job:report")).collect();
    let table = without_report + &block("docs/reference/monitoring.md", "Prometheus");
    let rules = read("examples/alerts.yml");
    let dir = kit::tempdir();
    let library = kit::clock_library(dir.path());
    let files = format!("cat > table <<'END'\n{table}END\ncat > rules.yml <<'END'\n{rules}END\n");
    let script = format!("LIBRARY={}\n{files}{SCRIPT}", kit::quoted(library));
    let mut steps = with_login();
    steps.push(Step::new(0, script));
    if let Err(failure) = host::run(Workdir::Stubs, &steps) {
        panic!("{failure}");
    }
}
