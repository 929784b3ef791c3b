//! The fleet example of docs/once.md, under real cron daemons and with its alert rules.

use crate::commands::host::{self, Step, Workdir};
use crate::markdown::blocks;
use crate::read;

/// `tick HOST…` lets the cron daemon of each host reach a tenth minute, and waits until its run is in the log.
/// `alerts` checks which alerts fire if the metrics stay as they are for 27 hours.
const SCRIPT: &str = r#"
mount -t tmpfs none /var/spool
rm -f /etc/crontab /etc/cron.d/*
mkdir -p /var/spool/cron/crontabs /var/lib/prometheus/node-exporter
# A zone in which it is about noon, so that the day does not change.
{ echo "TZ=X$(($(date -u +%-H) - 12))"; echo RLOCK_RECOVERY_GRACE=0; cat table; } | crontab -
cat > /usr/local/bin/backup <<END
#!/bin/sh
echo \$(hostname) >> $PWD/starts
test -e $PWD/repaired
END
export RLOCK_URL=redis://db1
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
    {
        echo 'rule_files: [rules.yml]'
        echo 'tests:'
        echo '- interval: 1m'
        echo '  input_series:'
        rlock metrics | sed -n "s/^\(rlock_last.*}\) \(.*\)/  - {series: '\1', values: '\2+0x1700'}/p"
        echo '  promql_expr_test:'
        echo '  - {expr: "count by (alertname) (ALERTS{alertstate=\"firing\"})", eval_time: 27h, exp_samples: ['
        for name; do echo "      {labels: '{alertname=\"$name\"}', value: 1},"; done
        echo '    ]}'
    } > test.yml
    promtool test rules test.yml
}
promtool check rules rules.yml
tick web1
alerts BackupFailing BackupOverdue
touch repaired
tick web2
tick web1 web2
alerts
promtool check metrics < /var/lib/prometheus/node-exporter/rlock.prom
test "$(echo $(cat starts))" = 'web1 web2'
rlock check job:backup --max-age 26h
"#;

#[test]
#[ignore = "needs root, iproute2, cron and promtool"]
fn a_second_host_retries_and_then_no_host_runs_it_again() {
    let blocks = blocks(&read("docs/once.md"));
    let [table, rules] = &blocks.iter().filter(|block| block.heading == "A fleet").collect::<Vec<_>>()[..] else {
        panic!("the example is not a crontab and a file of rules")
    };
    let dir = tempfile::tempdir().unwrap();
    let library = kit::clock_library(dir.path());
    let files = format!("cat > table <<'END'\n{}END\ncat > rules.yml <<'END'\n{}END\n", table.text, rules.text);
    let script = format!("LIBRARY={}\n{files}{SCRIPT}", library.display());
    if let Err(failure) = host::run(Workdir::Stubs, &[Step::new(table.line, script)]) {
        panic!("{failure}");
    }
}
