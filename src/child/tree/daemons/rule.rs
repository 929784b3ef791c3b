//! Decides which processes are daemons because of their relatives, without I/O.

use std::collections::HashMap;
use std::path::PathBuf;

/// What a background process is to its run. Only work needs the lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Role {
    Work,
    /// An orphaned `sleep`, or a `tail -f` that has children.
    Idle,
    /// The relay of a nested run's `--keep-stderr`. It says nothing about its parent.
    Relay,
    /// A listener in its first second. Its parent may only be waiting for it to be ready, as xvfb-run does.
    Starting,
    /// A daemon that has only left the session. Its parent may have arranged that, and wait for its work.
    Detached,
    Daemon,
}

/// How a process depends on others. Processes are given by their place in a list that has parents first.
#[derive(Clone, Debug, Default)]
pub(super) struct Relations {
    /// `None` for an orphan.
    pub(super) parent: Option<usize>,
    /// Its start time and its pid, which sort processes by age.
    pub(super) birth: (u64, i32),
    pub(super) is_subshell: bool,
    /// Whether it was asleep while its children were listed. A shell between two commands is not.
    pub(super) is_waiting: bool,
    /// Whether rlock has begun to stop it as work. Nothing that it does in its clean-up makes it a daemon.
    pub(super) is_stopped: bool,
    /// The pipe or FIFO that is its stdin.
    pub(super) input: Option<PathBuf>,
    /// The files and pipes that it has open for writing.
    pub(super) outputs: Vec<PathBuf>,
}

/// Returns the role of each process, given the `signs` that it shows by itself.
pub(super) fn roles(all: &[Relations], signs: Vec<Role>) -> Vec<Role> {
    let mut roles = signs;
    for (role, _) in roles.iter_mut().zip(all).filter(|(_, process)| process.is_stopped) {
        *role = Role::Work;
    }

    // Each rule can feed the others, as in `cd app && nohup server | ts | logger &`. Roles only rise, so this ends.
    loop {
        let before = roles.clone();
        for (at, least_child) in least_of_children(all, &before).into_iter().enumerate() {
            raise(all, &mut roles, at, as_wrapper(&all[at], least_child));
        }
        let writers = writers_of_pipes(all, &roles);
        for (at, process) in all.iter().enumerate() {
            // A descendant belongs to its daemon.
            let inherited = process.parent.map(|parent| roles[parent]).filter(|role| *role >= Role::Starting);
            raise(all, &mut roles, at, inherited.unwrap_or(Role::Work));
            // A reader cannot end before its daemon, as `tee` after `exec > >(tee log)`. A `sleep` that is older than
            // its reader only keeps the input of some work open, as in `sleep 60 | client &`.
            let keeps_open = |writer: &usize| roles[*writer] != Role::Idle || all[*writer].birth > process.birth;
            if process.input.as_ref().and_then(|pipe| writers.get(pipe)).is_some_and(|it| it.iter().any(keeps_open)) {
                raise(all, &mut roles, at, Role::Daemon);
            }
        }
        if roles == before {
            break;
        }
    }

    // Work below an idle process still counts, as in `(dump & exec sleep 60) &`. Sparing the parent would hide it.
    for (at, least_child) in least_of_children(all, &roles).into_iter().enumerate() {
        if roles[at] == Role::Idle && least_child == Some(Role::Work) {
            roles[at] = Role::Work;
        }
    }
    roles
}

fn raise(all: &[Relations], roles: &mut [Role], at: usize, role: Role) {
    if !all[at].is_stopped {
        roles[at] = roles[at].max(role);
    }
}

/// The role that a process gets from its children, of whose roles `least_child` is the lowest.
fn as_wrapper(process: &Relations, least_child: Option<Role>) -> Role {
    match least_child {
        _ if !process.is_waiting => Role::Work,
        // `sudo nginx &`, `npm start &` or `cd app && nohup server &`
        Some(Role::Daemon) => Role::Daemon,
        // `cd app && setsid server &`, but not `setsid --wait backup &`
        Some(Role::Detached) if process.is_subshell => Role::Detached,
        _ => Role::Work,
    }
}

fn least_of_children(all: &[Relations], roles: &[Role]) -> Vec<Option<Role>> {
    let mut least: Vec<Option<Role>> = vec![None; all.len()];
    for (process, &role) in all.iter().zip(roles).filter(|(_, role)| **role != Role::Relay) {
        if let Some(parent) = process.parent {
            least[parent] = Some(least[parent].map_or(role, |other| other.min(role)));
        }
    }
    least
}

/// The writers of each file or pipe, apart from work.
fn writers_of_pipes<'a>(all: &'a [Relations], roles: &[Role]) -> HashMap<&'a PathBuf, Vec<usize>> {
    let mut writers: HashMap<_, Vec<_>> = HashMap::new();
    for (at, process) in all.iter().enumerate().filter(|(at, _)| roles[*at] != Role::Work) {
        for output in &process.outputs {
            writers.entry(output).or_default().push(at);
        }
    }
    writers
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::Role::{Daemon, Detached, Idle, Relay, Starting, Work};
    use super::*;

    fn program(parent: Option<usize>) -> Relations {
        Relations { parent, is_waiting: true, ..Relations::default() }
    }

    fn subshell(parent: Option<usize>) -> Relations {
        Relations { is_subshell: true, ..program(parent) }
    }

    fn piped(parent: Option<usize>, input: Option<&str>, output: &str) -> Relations {
        Relations { input: input.map(Into::into), outputs: vec![output.into()], ..program(parent) }
    }

    /// Returns the places of the work.
    fn work(processes: &[(Relations, Role)]) -> Vec<usize> {
        let (all, signs): (Vec<_>, Vec<_>) = processes.iter().cloned().unzip();
        roles(&all, signs).iter().enumerate().filter(|(_, role)| **role == Work).map(|(at, _)| at).collect()
    }

    #[test]
    fn a_wrapper_waits_for_at_least_one_child_and_all_of_them_are_daemons() {
        let [top, child, grandchild] = [None, Some(0), Some(1)].map(program);
        assert_eq!(work(&[(top.clone(), Work)]), [0]);
        assert_eq!(work(&[(top.clone(), Work), (child.clone(), Work), (grandchild, Daemon)]), [0; 0]);
        assert_eq!(work(&[(top.clone(), Work), (child.clone(), Daemon), (child.clone(), Work)]), [0, 2]);
        assert_eq!(work(&[(top.clone(), Work), (child.clone(), Relay)]), [0]);
        assert_eq!(work(&[(top.clone(), Work), (child.clone(), Relay), (child.clone(), Daemon)]), [0; 0]);
        assert_eq!(work(&[(Relations { is_waiting: false, ..top }, Work), (child, Daemon)]), [0]);
    }

    #[test]
    fn a_child_that_has_only_left_the_session_frees_only_a_subshell() {
        let [top, child, grandchild] = [None, Some(0), Some(1)].map(program);
        assert_eq!(work(&[(subshell(None), Work), (child.clone(), Detached)]), [0; 0]);
        assert_eq!(work(&[(top.clone(), Work), (child.clone(), Detached)]), [0]);
        assert_eq!(work(&[(top.clone(), Work), (subshell(Some(0)), Work), (grandchild.clone(), Detached)]), [0]);
        assert_eq!(work(&[(top, Work), (child, Detached), (grandchild, Daemon)]), [0; 0]);
    }

    #[test]
    fn a_listener_that_is_starting_frees_its_children_but_not_its_parent() {
        assert_eq!(work(&[(subshell(None), Work), (program(Some(0)), Starting), (program(Some(1)), Work)]), [0]);
    }

    #[test]
    fn readers_follow_a_daemon_and_a_younger_sleep() {
        let pipeline = |sign| {
            let [first, second] = [piped(Some(0), None, "a"), piped(Some(0), Some("a"), "b")];
            work(&[(subshell(None), Work), (piped(Some(0), Some("b"), "log"), Work), (second, Work), (first, sign)])
        };
        assert_eq!(pipeline(Daemon), [0; 0]);
        assert_eq!(pipeline(Work), [0, 1, 2, 3]);
        let reader = Relations { birth: (5, 10), ..piped(None, Some("a"), "log") };
        for (birth, expected) in [((5, 9), &[1][..]), ((5, 11), &[]), ((6, 2), &[])] {
            assert_eq!(
                work(&[(Relations { birth, ..piped(None, None, "a") }, Idle), (reader.clone(), Work)]),
                expected
            );
        }
    }

    #[test]
    fn work_that_is_being_stopped_stays_work() {
        let stopped = Relations { is_stopped: true, ..subshell(None) };
        assert_eq!(work(&[(stopped.clone(), Daemon)]), [0]);
        assert_eq!(work(&[(stopped, Work), (program(Some(0)), Daemon)]), [0]);
    }

    proptest! {
        /// A stop leaves out a daemon with all its descendants, so no work may hide below one.
        #[test]
        fn no_work_has_a_daemon_as_its_parent(
            drawn in prop::collection::vec((0..8usize, any::<[bool; 2]>(), 0..6u8, 0..3u8, 0..7usize), 0..8),
        ) {
            let mut all = Vec::new();
            let mut signs = Vec::new();
            for (at, (parent, [is_subshell, is_waiting], input, output, sign)) in drawn.into_iter().enumerate() {
                let pipes = piped((parent < at).then_some(parent), Some(&input.to_string()), &output.to_string());
                all.push(Relations { is_subshell, is_waiting, ..pipes });
                let sign = *[Daemon, Detached, Starting, Idle].get(sign).unwrap_or(&Work);
                // Only an orphan is idle.
                signs.push(if sign == Idle && parent < at { Work } else { sign });
            }
            let has_daemon = signs.iter().any(|sign| *sign != Work);
            let roles = roles(&all, signs);
            for (process, role) in all.iter().zip(&roles) {
                prop_assert!(process.parent.is_none_or(|parent| roles[parent] <= *role));
                prop_assert!(has_daemon || *role == Work);
            }
        }
    }
}
