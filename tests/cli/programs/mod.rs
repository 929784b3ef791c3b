//! Real programs that a script leaves behind, started the way that deploy scripts and cron jobs do.
//!
//! Each case has its own network and its own processes, so ports are fixed and nothing survives it. `.ci/run` runs the
//! modules named `common`. The modules named `exceptions` list what the rule for daemons is known to get wrong.

mod servers;
mod work;

use kit::{Directory, Done, Fixture};

/// The functions that every script and check has.
const FUNCTIONS: &str = r#"
    PATH=$PATH:/usr/sbin:/sbin:$(printf '%s\n' /usr/lib/postgresql/*/bin | tail -n 1)
    export HOME=$PWD
    await() { until "$@" > /dev/null 2>&1; do sleep 0.05; done; }
    port() { [ -n "$(ss -Hltn 'sport = 8000')" ]; }
    web() { curl -s --noproxy '*' -o /dev/null 127.0.0.1:8000; }
    as() { setpriv --reuid "$1" --regid nogroup --clear-groups "${@:2}"; }
    new_database() { install -d -o postgres db && as postgres initdb -N -A trust db > /dev/null; }
    database() { pg_isready -h 127.0.0.1; }
"#;

/// Runs the shell script `driver` on a host of its own. It finds each of the `scripts` in a file.
fn on_own_host(files: &[(&str, &str)], scripts: &[(&str, &str)], driver: &str) -> Done {
    let fixture = Fixture::<Directory>::new();
    for (name, text) in files {
        fixture.write(name, text);
    }
    for (name, text) in scripts {
        fixture.write(name, format!("{FUNCTIONS}\n{text}\n"));
    }
    // Some cases run as other users. A first process that only waits reaps the daemons.
    let driver = format!("{FUNCTIONS}\nchmod a+rwx .; ip link set lo up\n({driver})\nexit");
    let host = ["--pid", "--net", "--ipc", "--fork", "--kill-child", "--mount-proc", "bash", "-c", &driver];
    fixture.through("unshare", &host).done()
}
