//! How each CI runner starts a step and cancels it. Read in the sources of the GitHub Actions runner 2.336,
//! gitlab-runner 19.4, and Jenkins's `ProcessTree` and durable-task plugin 686.

use std::fs::File;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::time::Duration;

use kit::{Cmd, Fixture, Running, TestStore, children, is_alive, until, within};
use nix::sys::signal::{Signal, kill, killpg};
use nix::unistd::{Pid, getsid};
use rlock::clock::BootInstant;

use super::manual;

/// In place of the seconds that a runner waits for a process that it has signalled.
const PAUSE: Duration = Duration::from_millis(500);
/// GitHub waits longer, and a command that stops in time must not get its KILL.
const GITHUB_PAUSE: Duration = Duration::from_secs(2);
/// How long Jenkins waits for all the processes below one process, together.
const JENKINS_PAUSE: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug)]
pub(crate) enum Runner {
    /// INT, TERM and KILL to the shell alone, until that has ended.
    GitHub,
    GitLab(Executor, Nesting),
    /// Starts the shell in the background under nohup. TERM to every process, children first, and never KILL.
    Jenkins,
    /// TERM to the process group.
    Group,
    /// KILL to the shell, without warning.
    Kill,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Executor {
    /// The shell executor of the packages: TERM to the process group of su, which the job has left. It needs root.
    Su,
    /// What su makes of that: TERM to the outer shell alone, and then KILL.
    LikeSu,
    /// The shell executor without `--user`: TERM to the job's process group.
    Shell,
    /// TERM to every process but the outer shell, the newest first.
    Docker,
    /// TERM to the children of the shells that run the script.
    Kubernetes,
}

/// How GitLab's outer shell runs the job's lines.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Nesting {
    Subshell,
    /// In older versions, or with `FF_USE_LEGACY_BASH_EVAL`.
    Pipeline,
}

/// The descendants of `pid`, children first, and then itself.
pub(crate) fn tree(pid: &str) -> Vec<String> {
    children(pid).iter().flat_map(|child| tree(child)).chain([pid.to_owned()]).collect()
}

fn catches_term(pid: &str) -> bool {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    let caught = status.lines().find_map(|line| line.strip_prefix("SigCgt:\t")).unwrap();
    u64::from_str_radix(caught, 16).unwrap() & rlock::sys::bit(libc::SIGTERM) != 0
}

/// Sends each process TERM, and gives it time to end before the next.
fn terminate_in_turn(pids: &[String]) {
    for pid in pids {
        // It may have ended by now.
        let _ = kill(Pid::from_raw(pid.parse().unwrap()), Signal::SIGTERM);
        within(PAUSE, || !is_alive(pid));
    }
}

/// Aborts a step as Jenkins does. For each process of a snapshot, it sends TERM to its whole tree, and waits for each to
/// vanish. Only `shell` is not awaited, since it stays a zombie here.
fn abort(shell: &str) {
    let mut trees: Vec<_> = tree(shell).iter().map(|pid| tree(pid)).collect();
    trees.sort_by_key(|tree| tree.last().unwrap().parse::<u32>().unwrap());
    for tree in trees {
        let deadline = BootInstant::now() + JENKINS_PAUSE;
        for pid in &tree {
            // It may have ended by now.
            let _ = kill(Pid::from_raw(pid.parse().unwrap()), Signal::SIGTERM);
            let is_gone = || pid == shell || !Path::new("/proc").join(pid).exists();
            within(deadline.left(), is_gone);
        }
    }
}

fn escalate(shell: &mut Running, signals: &[Signal], pause: Duration) {
    for signal in signals {
        shell.signal(*signal);
        if within(pause, || shell.is_over()).is_some() {
            break;
        }
    }
}

impl Runner {
    /// GitLab with these executors, in both nestings.
    pub(crate) fn gitlab(executors: &[Executor]) -> Vec<Self> {
        let both = |executor| [Nesting::Subshell, Nesting::Pipeline].map(|nesting| Self::GitLab(executor, nesting));
        executors.iter().copied().flat_map(both).collect()
    }

    /// A fixture that the job's user can work in. Under su that must not be root, for whom su opens no session.
    pub(crate) fn fixture<P: TestStore>(self) -> Fixture<P> {
        let fixture = Fixture::new();
        if matches!(self, Self::GitLab(Executor::Su, _)) {
            if let Some(store) = fixture.url().strip_prefix("local:").map(Path::new).filter(|store| !store.exists()) {
                kit::group::create(store);
            }
            fixture.through("sh", &["-ec", r#"chown daemon .; install -D "$R" bin/rlock"#]).done().is(0, "");
        }
        fixture
    }

    /// Starts `script`, for which `shell` is the result of [`manual::shell`].
    pub(crate) fn start(self, fixture: &Fixture<impl TestStore>, shell: Cmd, script: &str) -> Running {
        let mut step = match self {
            Self::GitHub | Self::Group | Self::Kill => shell,
            Self::Jenkins => shell
                .under(&["sh", "-c", "trap '' HUP INT QUIT; exec \"$@\"", "sh"])
                .env("JENKINS_SERVER_COOKIE", "durable-1"),
            Self::GitLab(executor, nesting) => {
                let (program, args): (_, &[_]) = match executor {
                    Executor::Su => ("su", &["-s", "/bin/bash", "-g", "users", "daemon", "-c", "bash -l"]),
                    _ => ("bash", &[]),
                };
                let (name, lines) = match nesting {
                    Nesting::Subshell => ("subshell", r#"(trap "exit 1" TERM; eval "$JOB") < /dev/null"#),
                    Nesting::Pipeline => ("pipeline", r#": | eval "$JOB""#),
                };
                // The shell of an earlier job may still be reading the file.
                if !fixture.path(name).exists() {
                    fixture.write(name, format!("trap 'exit 1' TERM\nset -eo pipefail\n{lines}\nexit 0\n"));
                }
                // A login shell has its own PATH. Under `GITLAB_CI=true`, rlock would follow a real job that runs the tests.
                let job = format!("export GITLAB_CI=yes PATH={}\n{script}", kit::quoted(manual::path()));
                let mut outer = shell.sibling(program).env("JOB", job).stdin(File::open(fixture.path(name)).unwrap());
                outer.0.args(args);
                outer
            }
        };
        step.0.process_group(0);
        step.start()
    }

    /// Returns when the process that was started has ended. No runner waits for the others without a limit.
    pub(crate) fn cancel(self, mut shell: Running) {
        let pid = shell.pid().to_string();
        match self {
            Self::GitHub => escalate(&mut shell, &[Signal::SIGINT, Signal::SIGTERM, Signal::SIGKILL], GITHUB_PAUSE),
            Self::GitLab(Executor::LikeSu, _) => escalate(&mut shell, &[Signal::SIGTERM, Signal::SIGKILL], PAUSE),
            Self::GitLab(Executor::Su, _) => {
                // su starts the job before it sets its handlers. A TERM in between would end su alone.
                until("su catches TERM", || catches_term(&pid));
                let outer = Pid::from_raw(children(&pid)[0].parse().unwrap());
                assert_eq!(getsid(Some(outer)), Ok(outer), "su has opened no session");
                killpg(shell.pid(), Signal::SIGTERM).unwrap();
            }
            Self::Group | Self::GitLab(Executor::Shell, _) => killpg(shell.pid(), Signal::SIGTERM).unwrap(),
            Self::GitLab(Executor::Docker, _) => {
                let mut pids = tree(&pid);
                pids.pop();
                pids.sort_by_key(|pid| std::cmp::Reverse(pid.parse::<u32>().unwrap()));
                terminate_in_turn(&pids);
            }
            Self::GitLab(Executor::Kubernetes, _) => {
                let is_shell =
                    |pid: &String| std::fs::read(format!("/proc/{pid}/comm")).is_ok_and(|name| name == b"bash\n");
                let shells = tree(&pid).into_iter().filter(is_shell);
                terminate_in_turn(&shells.flat_map(|pid| children(&pid)).collect::<Vec<_>>());
            }
            Self::Jenkins => abort(&pid),
            Self::Kill => shell.signal(Signal::SIGKILL),
        }
        shell.ended();
    }
}
