//! Compares rlock, `etcdctl lock` and `flock` under the same faults, by what their commands logged.
//!
//! `cargo test --test chaos long_side_by_side -- --ignored` prints the table. Every cell has a server, an 8 s command that
//! obeys TERM and has a background child, and a second wrapper that waits for the same lock.

use std::os::unix::process::ExitStatusExt as _;
use std::path::Path;
use std::process::{Command, ExitStatus, Stdio};
use std::thread;
use std::time::Duration;

use kit::{Etcd, Proxy, Server, Way, rlock, until, within};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use rlock::clock::BootInstant;

use crate::command::{Family, HISTORY, Job, OnTerm, WORLD_DIR};
use crate::history;

/// How long the command takes if left alone.
const WORK: Duration = Duration::from_secs(8);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Tool {
    RlockRedis,
    RlockLocal,
    Etcdctl,
    Flock,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WrapperFault {
    CutOff,
    Signal(Signal),
}

const TOOLS: [(Tool, &str); 4] = [
    (Tool::RlockRedis, "`rlock run`, Redis"),
    (Tool::RlockLocal, "`rlock run`, `local:`"),
    (Tool::Etcdctl, "`etcdctl lock`"),
    (Tool::Flock, "`flock`"),
];
const FAULTS: [(WrapperFault, &str); 4] = [
    (WrapperFault::CutOff, "its server is cut off for longer than the lease"),
    (WrapperFault::Signal(Signal::SIGTERM), "TERM"),
    (WrapperFault::Signal(Signal::SIGKILL), "KILL"),
    (WrapperFault::Signal(Signal::SIGSTOP), "STOP for longer than the lease, then CONT"),
];

/// What one wrapper's command and the next one's did.
struct Observation {
    /// From the fault to the last log line of the command or its child.
    ran: Duration,
    /// The command ran to completion.
    has_ended: bool,
    /// From the fault to the start of the next command.
    next: Option<Duration>,
    /// The wrapper's exit status; a stopped wrapper is resumed first.
    status: Option<ExitStatus>,
    /// How long both ran.
    together: Option<Duration>,
}

fn wrapper(tool: Tool, ttl: Duration, port: Option<u16>, dir: &Path, job: &Job) -> Command {
    let ttl = ttl.as_secs().to_string();
    let mut command = match tool {
        Tool::RlockRedis | Tool::RlockLocal => {
            let url = match port {
                Some(port) => format!("redis://127.0.0.1:{port}"),
                None => format!("local:{}", dir.join("locks").display()),
            };
            rlock(["--url", &url, "run", "-q", "-k", "job", "--ttl", &ttl, "--"]).0
        }
        Tool::Etcdctl => {
            let mut command = Command::new("etcdctl");
            let endpoint = format!("http://127.0.0.1:{}", port.unwrap());
            command.args(["--endpoints", &endpoint, "lock", "--ttl", &ttl, "--", "job"]);
            command
        }
        Tool::Flock => {
            let mut command = Command::new("flock");
            command.arg(dir.join("lock"));
            command
        }
    };
    command.args(job.args()).env(WORLD_DIR, dir).current_dir(dir);
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    command
}

fn lives(dir: &Path) -> Vec<history::Life> {
    let text = std::fs::read_to_string(dir.join(HISTORY)).unwrap_or_default();
    history::read(&history::whole_records(&text))
}

fn observe(tool: Tool, ttl: Duration, fault: WrapperFault) -> Observation {
    let dir = kit::tempdir();
    let dir = dir.path();
    let redis = (tool == Tool::RlockRedis).then(Server::start);
    let etcd = (tool == Tool::Etcdctl).then(|| Etcd::start_in(dir).expect("etcd is installed"));
    let port = redis.as_ref().map(Server::port).or(etcd.as_ref().map(|etcd| etcd.port));
    let proxy = port.map(Proxy::before);
    let job = |run, family, lasts| Job { run, keys: vec![0], limit: 1, on_term: OnTerm::Obeys, family, lasts };
    let mut first = wrapper(tool, ttl, proxy.as_ref().map(Proxy::port), dir, &job(0, Family::Child, WORK));
    let mut holder = first.spawn().expect("the wrapper is installed");
    let has_child = || std::fs::read_to_string(dir.join(HISTORY)).is_ok_and(|text| text.contains("beat 0 child\n"));
    until(&format!("the command of {tool:?} and its child run"), has_child);
    let mut next = wrapper(tool, ttl, port, dir, &job(1, Family::Alone, WORK)).spawn().unwrap();
    // Time for the second wrapper to start waiting; exclusion must hold either way.
    thread::sleep(Duration::from_millis(500));
    let pid = Pid::from_raw(i32::try_from(holder.id()).unwrap());
    let injected_at = BootInstant::now();
    match fault {
        WrapperFault::CutOff => proxy.as_ref().unwrap().set(Way::Lost, Way::Lost),
        WrapperFault::Signal(signal) => kill(pid, signal).unwrap(),
    }
    thread::sleep(WORK + ttl);
    let all = lives(dir);
    let of = |run: usize| all.iter().find(|life| life.run == run);
    let first = of(0).unwrap();
    let together = history::overlaps(&all).first().map(|overlap| overlap.to.since(overlap.from));
    if fault == WrapperFault::Signal(Signal::SIGSTOP) {
        kill(pid, Signal::SIGCONT).unwrap();
    }
    let status = within(Duration::from_secs(2), || holder.try_wait().unwrap());
    kill_leftovers(dir);
    for child in [&mut holder, &mut next] {
        let _ = child.kill();
        let _ = child.wait();
    }
    let next = of(1).map(|life| life.from.since(injected_at));
    Observation { ran: first.to.since(injected_at), has_ended: first.has_ended, next, status, together }
}

/// Kills the commands that still run.
fn kill_leftovers(dir: &Path) {
    let text = std::fs::read_to_string(dir.join(HISTORY)).unwrap_or_default();
    for pid in text.lines().filter_map(|line| line.split("start:").nth(1)?.split(' ').next()) {
        let is_ours = std::fs::read_link(format!("/proc/{pid}/cwd")).is_ok_and(|cwd| cwd == dir);
        if is_ours {
            let _ = kill(Pid::from_raw(pid.parse().unwrap()), Signal::SIGKILL);
        }
    }
}

fn cell(fault: WrapperFault, seen: &Observation) -> String {
    let Observation { ran, has_ended, next, status, together } = seen;
    let seconds = |time: &Duration| format!("{:.1} s", time.as_secs_f64());
    let exit = match status.map(|status| (status.code(), status.signal())) {
        _ if fault == WrapperFault::Signal(Signal::SIGKILL) => String::new(),
        Some((Some(code), _)) => format!(", exit {code}"),
        Some((None, Some(signal))) => format!(", dies of {}", Signal::try_from(signal).unwrap()),
        _ => ", does not end".into(),
    };
    let command =
        if *has_ended { "command ran on to its end".into() } else { format!("command dead after {}", seconds(ran)) };
    let next = next.as_ref().map_or("next not in".into(), |next| format!("next in after {}", seconds(next)));
    let both = together.map_or(String::new(), |time| format!("**two at once for {}**: ", seconds(&time)));
    format!("{both}{command}, {next}{exit}")
}

/// Prints the table, and checks that rlock's commands never overlap. `ttl` is for the tools that have a lease.
pub(crate) fn side_by_side(ttl: Duration) {
    let rows = thread::scope(|scope| {
        let row = |fault: WrapperFault| {
            TOOLS.map(|(tool, _)| {
                let has_server = matches!(tool, Tool::RlockRedis | Tool::Etcdctl);
                (fault != WrapperFault::CutOff || has_server).then(|| scope.spawn(move || observe(tool, ttl, fault)))
            })
        };
        let started = FAULTS.map(|(fault, _)| row(fault));
        started.map(|row| row.map(|cell| cell.map(|cell| cell.join().unwrap())))
    });
    let head = format!("| fault in the holder's wrapper | {} |", TOOLS.map(|(_, name)| name).join(" | "));
    let mut table = vec![head, format!("|---{}|", "|---".repeat(TOOLS.len()))];
    for ((fault, name), row) in FAULTS.iter().zip(&rows) {
        let cells = row.each_ref().map(|seen| seen.as_ref().map_or("—".into(), |seen| cell(*fault, seen)));
        table.push(format!("| {name} | {} |", cells.join(" | ")));
    }
    println!("\n{}\n", table.join("\n"));
    for (seen, (tool, _)) in rows.iter().flat_map(|row| row.iter().zip(TOOLS)) {
        let is_rlock = matches!(tool, Tool::RlockRedis | Tool::RlockLocal);
        let together = seen.as_ref().and_then(|seen| seen.together);
        assert!(!is_rlock || together.is_none(), "{tool:?}: two at once for {together:?}");
    }
}
