//! The hosts that have gone from one program of a job to another, as in a rollout from `backup` to `backup-v2`.

use serde::{Deserialize, Serialize};

use crate::job::MOST_HOSTS;

/// The last moves, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(super) struct Moves(Vec<ProgramMove>);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct ProgramMove {
    host: String,
    from: String,
    to: String,
    state: MoveState,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum MoveState {
    /// The host has not started the old program since.
    Made,
    /// The host has started both programs in two successive periods, so they are two jobs.
    Both,
    /// The host has gone back.
    #[default]
    #[serde(other)]
    Undone,
}

impl ProgramMove {
    fn has(&self, [one, other]: [&str; 2]) -> bool {
        self.from == one && self.to == other || self.from == other && self.to == one
    }
}

impl Moves {
    /// Notes that `host` has gone `from` one program `to` another.
    pub(super) fn add(&mut self, host: &str, from: &str, to: &str) {
        // web1 has gone on to `backup-v3`, and web2 may still have `backup`.
        let earlier = self.0.iter().filter(|it| it.host == host && it.to == from && it.state == MoveState::Made);
        let sources: Vec<_> = earlier.map(|it| it.from.clone()).chain([from.into()]).collect();

        for from in sources {
            if from != to && !self.0.iter().any(|it| it.host == host && it.has([&from, to])) {
                self.0.push(ProgramMove { host: host.into(), from, to: to.into(), state: MoveState::Made });
            }
        }
        self.0.drain(..self.0.len().saturating_sub(MOST_HOSTS));
    }

    /// Judges the moves of `host` anew, which has just started `program`. `has` says whether the host has started a
    /// program in the previous period, and in this one.
    pub(super) fn review(&mut self, host: &str, program: &str, has: impl Fn(&str) -> [bool; 2]) {
        for it in self.0.iter_mut().filter(|it| it.host == host && it.state != MoveState::Both) {
            let (old, new) = (has(&it.from), has(&it.to));
            if old == [true; 2] && new == [true; 2] && program == it.to {
                // The crontab has `backup` at 02:00 and `prune` at 03:00.
                it.state = MoveState::Both;
            } else if program == it.from {
                // The canary was rolled back, or the crontab has a weekly `prune` beside the nightly `backup`.
                it.state = MoveState::Undone;
            } else if old == [false; 2] && new == [true; 2] {
                // The canary's second try has lasted for a whole period.
                it.state = MoveState::Made;
            }
        }
    }

    /// Whether a host other than `ignored` has gone from one of the `programs` to the other, and none has both.
    pub(super) fn join(&self, programs: [&str; 2], ignored: Option<&str>) -> bool {
        let moves = || self.0.iter().filter(|it| it.has(programs));
        moves().any(|it| it.state == MoveState::Made && Some(it.host.as_str()) != ignored)
            && moves().all(|it| it.state != MoveState::Both)
    }
}
