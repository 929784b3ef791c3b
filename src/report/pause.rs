//! The notices of `--on-lost pause`, and how a paused run is shown.

use std::collections::HashSet;
use std::time::Duration;

use serde::Serialize;

use super::Owner;
use super::notice::run::STARVED;
use crate::child::{BlockReason, PauseBlocker};
use crate::claim::ClaimId;
use crate::clock::ms;
use crate::history::{LogEntry, LogEvent};
use crate::lock::claim_file::ClaimFile;
use crate::signal;
use crate::store::KeyStatus;
use crate::text::{escape, short, short_ms};

/// Something that concerns a pause. `error` is the store's last error.
#[derive(Clone, Copy)]
#[expect(missing_docs, reason = "each case is described by its text below")]
pub enum PauseNotice<'a> {
    Paused { at_most: Duration, error: Option<&'a str> },
    Resumed(Duration),
    Expired { at_most: Duration, error: Option<&'a str> },
    Failed(&'a PauseBlocker),
    Signal(i32),
    Suspended(Duration),
    Overran,
    Overtaken,
    Found(&'a PausedView),
}

impl PauseNotice<'_> {
    /// The text; `hint` says how to inspect the key.
    pub(super) fn text(self, hint: &str) -> String {
        match self {
            Self::Paused { at_most, error } => format!(
                "paused: not renewed in time ({}); the command waits up to {} for the lease",
                error.unwrap_or(STARVED),
                short(at_most)
            ),
            Self::Resumed(length) => format!("resumed after a pause of {}: the lease is renewed", short(length)),
            Self::Expired { at_most, error } => format!(
                "the lease is lost: not renewed within --pause-at-most {} ({}); the command is killed ({hint})",
                short(at_most),
                error.unwrap_or(STARVED)
            ),
            Self::Failed(PauseBlocker { pid, comm, why }) => {
                let why = match why {
                    BlockReason::NotPermitted => "belongs to another user",
                    BlockReason::Guards => "guards the command of a nested rlock",
                    BlockReason::StoppedByOther => "was stopped by somebody else, who could continue it",
                    BlockReason::Runs => "does not stop, or was continued",
                };
                format!("the command cannot be paused: pid {pid} ({}) {why} (see: man rlock-hosts)", escape(comm))
            }
            Self::Signal(libc::SIGTSTP) => "Ctrl-Z is ignored while the command is paused; Ctrl-C ends the run".into(),
            Self::Signal(number) => {
                format!("{} ends the run; a paused command cannot clean up", signal::name(number))
            }
            Self::Suspended(left) => {
                format!("stopped; the lease ends in {}, and then another may take the key", short(left))
            }
            Self::Overran => "--max-runtime has expired during a pause; the command is killed".into(),
            Self::Overtaken => {
                format!("the lease is lost: another held the key during the pause; the command is killed ({hint})")
            }
            Self::Found(run) => format!("paused on this host: {}", run.line()),
        }
    }
}

/// A run whose command is paused.
#[derive(Clone, Debug, Serialize)]
pub struct PausedView {
    /// The claim.
    pub claim: ClaimId,
    /// The fencing token of an exclusive claim.
    pub token: Option<u64>,
    /// How many claims may hold at once, this one included; 0 is no limit.
    pub limit: u32,
    /// Time since the grant.
    pub held_ms: u64,
    /// Time since the command was stopped; null if the run is known only from the log, and may be dead.
    pub paused_ms: Option<u64>,
    /// The owner.
    #[serde(flatten)]
    pub who: Owner,
}

impl PausedView {
    /// This user's paused runs on this host. They cannot tell the store: they are paused because they do not reach it.
    pub fn here(key: &str, store: &str) -> Vec<Self> {
        let ours = ClaimFile::paused().filter(|(_, charter, _)| charter.key == key && charter.store == store);
        ours.map(|(claim, charter, [held, paused])| Self {
            claim,
            token: charter.limit.is_exclusive().then_some(charter.number),
            limit: charter.limit.into(),
            held_ms: ms(held),
            paused_ms: Some(ms(paused)),
            who: Owner::from_members(&charter.record.unwrap_or_default()),
        })
        .collect()
    }

    /// The runs that could still resume, going by the `log` of a free key.
    pub fn in_log(log: &[LogEntry], look: &KeyStatus) -> Vec<Self> {
        let is_open =
            |entry: &&LogEntry| matches!(entry.event, LogEvent::Acquired | LogEvent::Restored | LogEvent::Lost);
        let mut done: HashSet<_> = log.iter().filter(|entry| !is_open(entry)).map(|entry| entry.id).collect();
        let open = log.iter().filter(|entry| entry.token >= Some(look.number) && done.insert(entry.id));
        open.filter_map(|entry| {
            let limit = entry.limit?;
            let who = Owner::from_members(&entry.record);
            who.pause_at_most_ms?;
            let token = entry.token.filter(|_| limit.is_exclusive());
            let held_ms = look.now_ms.saturating_sub(entry.at_ms);
            Some(Self { claim: entry.id?, token, limit: limit.into(), held_ms, paused_ms: None, who })
        })
        .collect()
    }

    /// `backup@db1 pid 4121 (pg_dump) for 12m of at most 1h`.
    pub fn line(&self) -> String {
        let at_most = short_ms(self.who.pause_at_most_ms.unwrap_or_default());
        match self.paused_ms {
            Some(paused_ms) => format!("{} for {} of at most {at_most}", self.who.shown(), short_ms(paused_ms)),
            None => format!("{}, or dead: its lease expired, and it pauses for at most {at_most}", self.who.shown()),
        }
    }
}
