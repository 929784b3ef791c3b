//! A throwaway host for the manual's commands, with its own host name, network, processes, `/run`, `/etc` and
//! `/usr/local/bin`, and Redis servers at db1 and db2:6380.

use std::fmt::Write as _;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::docs::{files_in, root};

/// The timeout for a host, in seconds; long enough for a build.
const TIMEOUT: &str = "1200";

/// Before the first step. `$AT` is the host's directory.
const SET_UP: &str = r#"
hostname web1
ip link set lo up
mount -t tmpfs -o mode=755 none /run
mkdir /run/etc /run/lock
cp -a /etc/. /run/etc
rm -rf /run/etc/rlock
mount --bind /run/etc /etc
mount --bind $AT/bin /usr/local/bin
echo "127.0.0.1 localhost web1 db1 db2" > /etc/hosts
grep -q ^deploy: /etc/group || echo deploy:x:4711: >> /etc/group
redis-server --port 6379 --save '' --dir $AT/redis > $AT/redis/log 2>&1 < /dev/null &
redis-server --port 6380 --save '' --dir $AT/redis > /dev/null 2>&1 < /dev/null &
PATH="/usr/local/bin:$PATH"
retry redis-cli -h db1 PING > $AT/ping
"#;

/// Not for a checkout, which may itself be under one of these.
const AMONG_STUBS: &str = "
mount -t tmpfs -o mode=755 none /var/lib
mkdir -p /var/lib/prometheus/node-exporter
mount --bind $AT/share /usr/local/share
cd $AT/work
";

/// Root's local store keeps a copy in `/var/lib`, which is hidden unless the checkout is there.
const IN_CHECKOUT: &str = r#"
cd "$CHECKOUT"
case $PWD in /var/lib/*) ;; *) mount -t tmpfs -o mode=755 none /var/lib ;; esac
"#;

/// Retries a command until it succeeds.
const RETRY: &str = "end=$(($(date +%s) + 60))
until \"$@\" 2>&1; do [ \"$(date +%s)\" -lt $end ] || exit 1; sleep 0.05; done";

/// Validates a step's output.
type Check = Box<dyn Fn(&str) -> Result<(), String> + Send + Sync>;

/// A script, and its line on the page.
pub(crate) struct Step {
    pub(crate) line: usize,
    /// Run with `sh -eu`.
    pub(crate) script: String,
    /// Compares the output with the page.
    pub(crate) check: Check,
}

impl Step {
    pub(crate) fn new(line: usize, script: String) -> Self {
        Self { line, script, check: Box::new(|_| Ok(())) }
    }

    pub(crate) fn checked(self, check: impl Fn(&str) -> Result<(), String> + Send + Sync + 'static) -> Self {
        Self { check: Box::new(check), ..self }
    }
}

/// Where the steps begin.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Workdir {
    /// A directory with stubs of the scripts that the pages mention.
    Stubs,
    /// This checkout.
    Checkout,
}

/// Runs the steps on a new host and returns the first failure.
pub(crate) fn run(workdir: Workdir, steps: &[Step]) -> Result<(), String> {
    let dir = kit::tempdir();
    let at = dir.path();
    install(at);
    let enter = match workdir {
        Workdir::Stubs => AMONG_STUBS,
        Workdir::Checkout => IN_CHECKOUT,
    };
    let mut driver = format!("set -e\nAT={}\nCHECKOUT={}\n{SET_UP}\n{enter}\n", kit::quoted(at), kit::quoted(root("")));
    for (number, step) in steps.iter().enumerate() {
        fs::write(at.join(format!("{number}.sh")), &step.script).unwrap();
        let _ = writeln!(driver, "echo {number} > $AT/last\nsh -eu $AT/{number}.sh > $AT/{number}.out 2>&1");
    }
    let mut command = kit::isolated("timeout");
    command.args(["--signal=KILL", TIMEOUT, "unshare", "--mount", "--net", "--pid", "--uts", "--fork"]);
    command.args(["--kill-child", "--mount-proc", "--propagation", "private", "sh", "-c", &driver]);
    command.env("HOME", at.join("home")).env_remove("RLOCK_CONFIG");
    // The user's PATH chooses the versions of Redis and Rust.
    command.env("PATH", std::env::var_os("PATH").unwrap());
    // The manual's server has been running for a while.
    command.env("RLOCK_RECOVERY_GRACE", "0").env("TZ", "UTC");
    if workdir == Workdir::Checkout {
        add_toolchain(&mut command, at);
    }
    let output = command.stdin(Stdio::null()).output().unwrap();
    let read = |name: String| fs::read_to_string(at.join(name)).unwrap_or_default();
    let Ok(last) = read("last".into()).trim().parse::<usize>() else {
        panic!("cannot set up a host, which takes root: {}", String::from_utf8_lossy(&output.stderr));
    };
    for (number, step) in steps.iter().enumerate().take(last + 1) {
        let out = read(format!("{number}.out"));
        let failed = number == last && !output.status.success();
        let checked = if failed { Err(format!("it failed, {}", output.status)) } else { (step.check)(&out) };
        if let Err(why) = checked {
            return Err(format!("line {}: {why}\n--- run\n{}--- printed\n{out}", step.line, step.script));
        }
    }
    Ok(())
}

/// Installs rlock and the stubs.
fn install(at: &Path) {
    for folder in ["bin", "home", "redis", "share/doc/rlock/examples", "work"] {
        fs::create_dir_all(at.join(folder)).unwrap();
    }
    fs::copy(env!("CARGO_BIN_EXE_rlock"), at.join("bin/rlock")).unwrap();
    for example in files_in("examples") {
        fs::copy(root(&example), at.join("share/doc/rlock").join(&example)).unwrap();
    }
    program(&at.join("bin/retry"), RETRY);
    let scripts = ["work/deploy.sh", "work/report.sh", "work/dump.sh", "work/migrate.sh"];
    for name in ["bin/cmd", "bin/report", "bin/backup", "bin/server", "bin/pg_dump"].into_iter().chain(scripts) {
        program(&at.join(name), "echo \"${0##*/} ran\"");
    }
}

fn program(path: &Path, script: &str) {
    fs::write(path, format!("#!/bin/sh\n{script}\n")).unwrap();
    fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
}

/// Gives the command the user's Rust, with its settings.
fn add_toolchain(command: &mut Command, at: &Path) {
    let home = std::env::var_os("HOME").map(PathBuf::from).unwrap_or_default();
    command.env("CARGO_HOME", home.join(".cargo")).env("RUSTUP_HOME", home.join(".rustup"));
    let starts_with = |name: &str, starts: &[&str]| starts.iter().any(|start| name.starts_with(start));
    // Cargo sets these for a test. The build script of ring watches them, so they would cause a whole release build.
    let is_of_test = |name: &str| starts_with(name, &["CARGO_PKG_", "CARGO_MANIFEST_"]);
    let is_setting = |name: &str| starts_with(name, &["CARGO_", "RUST", "CC", "CFLAGS"]) && !is_of_test(name);
    command.envs(std::env::vars_os().filter(|(name, _)| name.to_str().is_some_and(is_setting)));
    // A build shares what is compiled, but must not replace the rlock that other tests are running.
    let target = Path::new(env!("CARGO_TARGET_TMPDIR")).parent().unwrap();
    command.env("CARGO_BUILD_BUILD_DIR", target).env("CARGO_TARGET_DIR", at.join("target"));
    command.env("PREFIX", at.join("prefix")).env("CARGO_NET_OFFLINE", "true");
}
