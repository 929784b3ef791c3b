//! The tree of a process: who is in it now, a signal to all of it, and its end.
//!
//! A process that leaves its parent, its group or its session stays in the tree, because the root is a subreaper:
//! orphans become its children. So the tree is exactly what /proc shows below the root.

use std::collections::{HashSet, VecDeque};
use std::io;
use std::thread;
use std::time::Duration;

use nix::sys::wait::WaitPidFlag;
use nix::unistd::{Pid, getpid};
use serde::{Deserialize, Serialize};

use super::Ending;
use crate::clock::Boot;
use crate::proc::{Stat, all_by_parent, children_of, children_of_first_thread, has_children_files, listed_children};
use crate::sys::{self, Change};

/// The pause between two looks at a tree that is dying.
const PAUSE: Duration = Duration::from_millis(1);

/// So few are looked at one by one.
const FEW: usize = 32;

/// How long a large tree is let alone for each process and thread in it: twice what the kernel takes to end one (9,000
/// threads of 1,000 processes in 100 ms).
const DYING: Duration = Duration::from_micros(25);

/// By how many of a large tree is judged whether it is dead.
const SAMPLE: usize = 16;

/// How often the root is asked for those who fell to it while the tree was looked through.
const MOST_PASSES: u32 = 4;

/// How many who ended are reaped before all are listed.
const MOST_BY_CHANCE: usize = 4;

/// How often in a row it may be found as large as before.
const MOST_IN_VAIN: u32 = 4;

/// How often a tree is looked at to be sure that nobody is in it.
const MOST_LOOKS: u32 = 50;

/// A process that is still there, for people.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Survivor {
    /// Its pid.
    pub pid: i32,
    /// Its name as the kernel has it, or `?`.
    pub comm: String,
    /// Why it is still there.
    pub why: Why,
}

/// Why a process is still there.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Why {
    /// It runs as somebody else: we may not signal it.
    NotPermitted,
    /// It was killed and has not died yet, as in uninterruptible sleep.
    NotDead,
}

/// What repeated looks at a tree have shown.
#[derive(Default)]
struct ScanHistory {
    /// Who was dead in the last look.
    dead: Option<HashSet<Pid>>,
    /// Who was alive in it.
    alive: HashSet<Pid>,
    /// That look has missed nobody.
    is_whole: bool,
    /// It has shown nobody new alive.
    is_settled: bool,
}

/// All processes below one, without that one.
#[derive(Clone, Debug)]
pub struct Tree {
    root: Pid,
    /// A child of the root that is not in the tree, though what is below it is.
    through: Option<Pid>,
    except: Vec<Pid>,
    kept: Vec<Pid>,
}

impl Tree {
    /// The tree below `root`.
    pub fn below(root: Pid) -> Self {
        Self { root, through: None, except: Vec::new(), kept: Vec::new() }
    }

    /// Without this child of the root, and with what is below it. When it dies, that falls to the root.
    #[must_use]
    pub fn through(self, child: Pid) -> Self {
        Self { through: Some(child), ..self }
    }

    /// Without these processes and what is below them.
    #[must_use]
    pub fn without(mut self, except: &[Pid]) -> Self {
        self.except.extend(except);
        self
    }

    /// With children that are never reaped here, so that their pids stay theirs.
    #[must_use]
    pub fn keeping(mut self, kept: impl IntoIterator<Item = Pid>) -> Self {
        self.kept.extend(kept);
        self
    }

    /// Those that live now, parents before their children.
    pub fn members(&self) -> Vec<Pid> {
        let found = self.walk(0).0.into_iter();
        found.filter(|found| !found.is_dead && is_there(&found.sent)).map(|found| found.pid).collect()
    }

    /// Sends `signal` to all of them once, and lets those that are stopped go on, so that they can act on it. Those
    /// that we may not signal are returned.
    pub fn signal(&self, signal: i32) -> Vec<Survivor> {
        let mut left = Vec::new();
        // All are found before the first has it: a parent that dies of it would hide its children from us.
        for pid in self.members() {
            match sys::kill(pid, signal) {
                Err(error) if is_forbidden(&error) => left.push(Survivor::of(pid, Why::NotPermitted)),
                // It may have ended meanwhile.
                _ => {
                    let _ = sys::kill(pid, libc::SIGCONT);
                }
            }
        }
        left
    }

    /// How many live now. None only when it is certain that nobody does. Where the one that is known to be `dead`, and
    /// is not reaped, is the only one who is, a single look is enough.
    pub fn count(&self, dead: Option<Pid>) -> usize {
        let mut history = ScanHistory { dead: dead.map(|dead| HashSet::from([dead])), ..ScanHistory::default() };
        for _ in 0..MOST_LOOKS {
            let left = self.send_all(0, &mut history);
            if history.is_whole || !left.is_empty() {
                return left.len();
            }
        }
        // They come and go faster than we look.
        1
    }

    /// Kills all of them, again and again until nobody is left, those that we may not signal excepted, or until
    /// `until`. What is left then is returned. It looks once at least.
    pub fn kill(&self, until: Boot) -> Vec<Survivor> {
        self.strike_many(until);
        let mut history = ScanHistory::default();
        loop {
            let began = Boot::now();
            let left = self.send_all(libc::SIGKILL, &mut history);
            self.reap();
            let is_done = history.is_whole && left.iter().all(|(_, why)| *why == Why::NotPermitted);
            if is_done || Boot::now() >= until {
                return left.into_iter().map(|(pid, why)| Survivor::of(pid, why)).collect();
            }
            // They need the processors to die: whoever looks leaves them at least as long as a look takes.
            if history.is_settled {
                thread::sleep(PAUSE.max(Boot::now().since(began)));
            }
        }
    }

    /// Kills a large tree and lets it die before it is looked at: to read what /proc says of thousands who are dying takes
    /// the locks and the processors that they need for it (1,000 processes of 9 threads were dead after 850 ms, and
    /// after 150 ms when nobody looked). It ends when few are left, or they do not become fewer.
    fn strike_many(&self, until: Boot) {
        let (mut least, mut in_vain) = (usize::MAX, 0);
        while in_vain < MOST_IN_VAIN {
            let struck = self.strike_first();
            self.reap();
            if struck.len() <= FEW || Boot::now() >= until {
                return;
            }
            in_vain = if struck.len() < least { 0 } else { in_vain + 1 };
            least = least.min(struck.len());
            let_die(&struck, until);
        }
    }

    /// Sends `signal` to all that live, and says who they are.
    fn send_all(&self, signal: i32, history: &mut ScanHistory) -> Vec<(Pid, Why)> {
        let (mut left, mut dead, mut is_steady) = (Vec::new(), HashSet::new(), true);
        let (found, seen) = self.walk(signal);
        for Scanned { pid, is_dead, sent } in found {
            match sent {
                _ if is_dead => drop(dead.insert(pid)),
                Ok(()) => left.push((pid, Why::NotDead)),
                Err(error) if is_forbidden(&error) => left.push((pid, Why::NotPermitted)),
                Err(_) => is_steady = false,
            }
        }
        // A process may fork and end while we look, and its child be missed. Who was dead in the look before this
        // one has no such child. And a list is not whole out of which somebody was reaped while it was read.
        history.is_whole = is_steady && seen.is_ok() && history.dead.as_ref().is_some_and(|were| dead.is_subset(were));
        history.dead = Some(dead);
        let alive = left.iter().map(|(pid, _)| *pid).collect();
        history.is_settled = is_steady && history.alive.is_superset(&alive);
        history.alive = alive;
        left
    }

    /// Whether [`Tree::reap`] may find somebody, if we are the root.
    pub fn has_dead(&self) -> bool {
        matches!(sys::wait_child(None, WaitPidFlag::WEXITED | WaitPidFlag::WNOWAIT), Ok(Some(_)))
    }

    /// Reaps our children that ended, if we are the root: the orphans of the tree among them.
    pub fn reap(&self) -> Vec<(Pid, Ending)> {
        if self.root != getpid() {
            return Vec::new();
        }
        let mut reaped = Vec::new();
        while let Ok(Some((pid, _))) = sys::wait_child(None, WaitPidFlag::WEXITED | WaitPidFlag::WNOWAIT) {
            // Who is kept stands in front of the others for ever. And the kernel looks at all children to find one that
            // ended: of 1,000 it found each in 0.8 ms, while they needed its locks to die.
            if self.kept.contains(&pid) || reaped.len() == MOST_BY_CHANCE {
                let others = children_of(self.root).into_iter().filter(|child| !self.kept.contains(child));
                reaped.extend(others.filter_map(reap_one));
                break;
            }
            reaped.extend(reap_one(pid));
        }
        reaped
    }

    /// Everybody below the root, also the dead who are not reaped, each with what became of sending `signal` to it, and
    /// whether all could be looked for. The signal goes out to all before anything else is asked: looking at those who
    /// must die takes the time, and the processors, that they need for it; and some live no longer than that.
    fn walk(&self, signal: i32) -> (Vec<Scanned>, io::Result<()>) {
        // Who only looks, and misses somebody, looks again.
        let passes = if signal == 0 { 1 } else { MOST_PASSES };
        let (struck, seen) = self.strike(signal, listed_children, passes);
        let look = |(pid, sent)| Scanned { pid, is_dead: Stat::of(pid).is_some_and(|stat| stat.is_dead()), sent };
        (struck.into_iter().map(look).collect(), seen)
    }

    /// Sends KILL to everybody below the root that is found at a glance: the children of first threads, which almost
    /// all are. Who was found. All are found before the first is killed: to look through a tree that dies takes four
    /// times as long. And before who wakes up to die: 1,000 processes of 9 threads let their killer go on so seldom
    /// that the last had its signal after 70 to 150 ms.
    fn strike_first(&self) -> Vec<Pid> {
        // Whoever may not is as good as the machine is idle.
        let _ = sys::raise_priority();
        let found: Vec<_> =
            self.strike(0, children_of_first_thread, MOST_PASSES).0.into_iter().map(|(pid, _)| pid).collect();
        for pid in &found {
            // Who may not be killed, or is gone, is seen by who looks.
            let _ = sys::kill(*pid, libc::SIGKILL);
        }
        // What follows is to look, and must not keep those from the processors who have to die.
        sys::restore_priority();
        found
    }

    /// Sends `signal` to everybody below the root and looks at nobody. What became of each, and whether all could be
    /// looked for: of those who could not nothing is known.
    fn strike(&self, signal: i32, list: Lister, passes: u32) -> (Vec<Struck>, io::Result<()>) {
        let (mut struck, mut seen) = (Vec::new(), Ok(()));
        let by_parent = if has_children_files() { None } else { Some(all_by_parent()) };
        let by_parent = by_parent.map(|map| map.unwrap_or_else(|error| blind(&mut seen, error)));
        let mut known: HashSet<Pid> = self.except.iter().copied().collect();
        known.insert(self.root);
        known.extend(self.through);
        let mut parents = VecDeque::new();
        // Whose parent died while we looked has fallen to the root.
        for _ in 0..passes {
            let before = struck.len();
            // The root comes last: what falls to it meanwhile is not missed.
            parents.extend(self.through.into_iter().chain([self.root]));
            while let Some(parent) = parents.pop_front() {
                let children = match &by_parent {
                    None => list(parent).unwrap_or_else(|error| blind(&mut seen, error)),
                    Some(map) => map.get(&parent).cloned().unwrap_or_default(),
                };
                for pid in children.into_iter().filter(|child| known.insert(*child)) {
                    struck.push((pid, sys::kill(pid, signal)));
                    parents.push_back(pid);
                }
            }
            if struck.len() == before {
                break;
            }
        }
        (struck, seen)
    }

    /// How many processes and threads there are, at a glance: what the kernel has to end, should the tree be killed.
    /// `most` where they are more, or could not be counted until `until`.
    pub fn tasks(&self, most: usize, until: Boot) -> usize {
        let roots = || self.through.into_iter().chain([self.root]);
        let (mut tasks, mut known, mut parents) =
            (0, roots().collect::<HashSet<_>>(), roots().collect::<VecDeque<_>>());
        known.extend(&self.except);
        let list = if has_children_files() { children_of_first_thread } else { |pid| Ok(children_of(pid)) };
        while let Some(parent) = parents.pop_front() {
            for pid in list(parent).unwrap_or_default().into_iter().filter(|child| known.insert(*child)) {
                if tasks >= most || Boot::now() >= until {
                    return most;
                }
                tasks += Stat::of(pid).map_or(0, |stat| stat.threads as usize);
                parents.push_back(pid);
            }
        }
        tasks
    }
}

/// Lists the children of a process.
type Lister = fn(Pid) -> io::Result<Vec<Pid>>;

/// A process that a signal was sent to, and whether it could be.
type Struck = (Pid, io::Result<()>);

/// A process that was found in a tree.
struct Scanned {
    pid: Pid,
    is_dead: bool,
    /// An error too where it was gone by then, or is not ours to signal.
    sent: io::Result<()>,
}

impl Survivor {
    fn of(pid: Pid, why: Why) -> Self {
        let comm = Stat::of(pid).map_or_else(|| "?".to_owned(), |stat| stat.comm);
        Self { pid: pid.as_raw(), comm, why }
    }
}

/// Waits until some of many who were killed are dead, but no longer than all of them may take, nor beyond `until`.
fn let_die(struck: &[Pid], until: Boot) {
    let sample: Vec<Pid> = struck.iter().step_by(struck.len().div_ceil(SAMPLE)).copied().collect();
    let alive = || sample.iter().filter_map(|pid| Stat::of(*pid)).filter(|stat| !stat.is_dead());
    let threads: u32 = alive().map(|stat| stat.threads).sum();
    let each = u32::try_from(struck.len() / sample.len()).unwrap_or(u32::MAX);
    let by = until.min(Boot::now() + DYING.saturating_mul(threads.saturating_mul(each)));
    while Boot::now() < by && alive().next().is_some() {
        thread::sleep(PAUSE);
    }
}

fn is_there(sent: &io::Result<()>) -> bool {
    sent.as_ref().err().is_none_or(is_forbidden)
}

fn is_forbidden(error: &io::Error) -> bool {
    error.raw_os_error() == Some(libc::EPERM)
}

fn reap_one(pid: Pid) -> Option<(Pid, Ending)> {
    let (pid, change) = sys::wait_child(Some(pid), WaitPidFlag::WEXITED).ok()??;
    match change {
        Change::Exited(code) => Some((pid, Ending::Code(code))),
        Change::Killed(signal) => Some((pid, Ending::Signal(signal))),
        Change::Stopped(_) | Change::Continued => None,
    }
}

/// Sends `signal` to `pid` alone, and says who it is if we may not.
pub(crate) fn signal(pid: Pid, signal: i32) -> Option<Survivor> {
    let sent = sys::kill(pid, signal);
    sent.is_err_and(|error| is_forbidden(&error)).then(|| Survivor::of(pid, Why::NotPermitted))
}

/// Nothing, and why nothing is known.
fn blind<T: Default>(seen: &mut io::Result<()>, error: io::Error) -> T {
    *seen = Err(error);
    T::default()
}

#[cfg(test)]
mod tests {
    use std::process::{Command, Stdio};

    use super::*;

    #[test]
    fn both_ways_to_look_find_the_same() {
        let script = "sleep 100 & sleep 100 & echo ready; wait";
        let mut shell = Command::new("sh").args(["-c", script]).stdout(Stdio::piped()).spawn().unwrap();
        let pid = Pid::from_raw(i32::try_from(shell.id()).unwrap());
        io::Read::read_exact(shell.stdout.as_mut().unwrap(), &mut [0; 6]).unwrap();
        let mut listed = children_of(pid);
        let mut scanned = all_by_parent().unwrap().remove(&pid).unwrap();
        listed.sort();
        scanned.sort();
        assert!(has_children_files(), "this kernel lists children; the test compares both ways");
        assert_eq!(listed.len(), 2);
        assert_eq!(listed, scanned);
        assert!(children_of(getpid()).contains(&pid));

        let tree = Tree::below(pid);
        assert_eq!(tree.members().len(), 2);
        assert_eq!(tree.clone().without(&listed[..1]).members(), &listed[1..]);
        assert_eq!(tree.kill(Boot::now() + Duration::from_secs(5)), []);
        assert_eq!(tree.members(), []);
        shell.wait().unwrap();
    }
}
