//! The files of examples/, each checked by its own tool and then run. `fleet.rs` has the alert rules.

use crate::docs::commands::host::{self, Step, Workdir};
use crate::docs::commands::{steps, with_login};
use crate::docs::markdown::sections;
use crate::docs::{files_in, pages, read, tool};

/// Has an API server validate the file, and runs the command that it has understood twice.
const KUBERNETES: &str = r#"
etcd --data-dir etcd > etcd.log 2>&1 &
openssl genrsa -out key 2048
echo 'secret,admin,1,system:masters' > tokens
"$TOOLS/kube-apiserver" --etcd-servers=http://127.0.0.1:2379 --bind-address=127.0.0.1 --advertise-address=127.0.0.1 \
    --endpoint-reconciler-type=none --cert-dir=. --token-auth-file=tokens --service-account-issuer=test \
    --service-account-key-file=key --service-account-signing-key-file=key > api.log 2>&1 &
server='curl --silent --fail-with-body --noproxy localhost --insecure --oauth2-bearer secret https://localhost:6443'
retry $server/api/v1/namespaces/default || tail api.log
submit() {
    $server'/apis/batch/v1/namespaces/default/cronjobs?dryRun=All&fieldValidation=Strict' \
        --header 'Content-Type: application/yaml' --data-binary @-
}
sed s/backoffLimit/backofLimit/ example | submit | grep 'unknown field'
line=$(submit < example | jq -r '.spec.jobTemplate.spec.template.spec.containers[0].command | @sh')
test "$(sh -ec "$line; $line 2> skipped")" = 'backup ran'
grep 'was done' skipped
"#;

/// The steps of a page that shows the file in a block.
fn as_block(name: &str, fence: &str) -> Vec<Step> {
    let page = format!("```{fence}\n{}```\n", read(&format!("examples/{name}")));
    steps::of(&sections(&page)[0]).unwrap()
}

/// Runs `script` beside a copy of the file, called `example`.
fn with_file(name: &str, script: &str) -> Vec<Step> {
    vec![Step::new(0, format!("cat > example <<'END'\n{}END\n{script}\n", read(&format!("examples/{name}"))))]
}

fn passes(parts: impl IntoIterator<Item = Vec<Step>>) {
    let steps: Vec<_> = with_login().into_iter().chain(parts.into_iter().flatten()).collect();
    host::run(Workdir::Stubs, &steps).unwrap_or_else(|failure| panic!("{failure}"));
}

#[test]
#[ignore = "needs root, iproute2 and cron"]
fn cron_takes_the_crontab() {
    let install = "mount -t tmpfs none /var/spool; mkdir -p /var/spool/cron/crontabs; crontab example";
    passes([with_file("crontab", install), as_block("crontab", "crontab")]);
}

#[test]
#[ignore = "needs root, iproute2 and systemd"]
fn systemd_takes_the_units() {
    passes(["backup.service", "backup.timer"].map(|name| as_block(name, &format!("ini /etc/systemd/system/{name}"))));
}

/// It needs a running systemd, so only `scripts/guest.sh` starts it.
#[test]
#[ignore = "needs root, iproute2 and systemd"]
fn systemd_takes_the_standby() {
    let verify = "cd /usr/local/share/doc/rlock/examples
        systemd-analyze verify ./standby.service ./standby.socket > /run/found 2>&1 || echo failed >> /run/found
        ! grep . /run/found";
    passes([vec![Step::new(0, format!("{verify}\n"))]]);
}

#[test]
#[ignore = "needs root, iproute2, curl, etcd, jq, openssl and micromamba"]
fn kubernetes_takes_the_cron_job() {
    passes([with_file("cronjob.yml", &format!("TOOLS={}{KUBERNETES}", kit::quoted(tool("kubernetes-server"))))]);
}

#[test]
fn no_example_hides_the_failure_of_a_pipeline() {
    for path in pages().into_iter().chain(["examples", "src/cli/run.rs"].into_iter().flat_map(files_in)) {
        for line in read(&path).split(" -c '").skip(1).filter_map(|rest| rest.split('\'').next()) {
            let is_for_jq = line.starts_with("select(");
            assert!(!line.contains(" | ") || line.contains("pipefail") || is_for_jq, "{path}: {line}");
        }
    }
}
