//! How a run whose command is paused is found and shown.

use std::collections::HashSet;

use serde::Serialize;

use super::Owner;
use crate::claim::ClaimId;
use crate::clock::ms;
use crate::history::{LogEntry, LogEvent};
use crate::lock::claim_file::ClaimFile;
use crate::store::KeyStatus;
use crate::text::short_ms;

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
        let ours = ClaimFile::paused().filter(|(_, info, _)| info.key == key && info.store == store);
        ours.map(|(claim, info, [held, paused])| Self {
            claim,
            token: info.limit.is_exclusive().then_some(info.number),
            limit: info.limit.into(),
            held_ms: ms(held),
            paused_ms: Some(ms(paused)),
            who: Owner::from_members(&info.record.unwrap_or_default()),
        })
        .collect()
    }

    /// The runs that could still resume, going by the `log` of a free key.
    pub fn in_log(log: &[LogEntry], status: &KeyStatus) -> Vec<Self> {
        let is_open =
            |entry: &&LogEntry| matches!(entry.event, LogEvent::Acquired | LogEvent::Restored | LogEvent::Lost);
        let mut done: HashSet<_> = log.iter().filter(|entry| !is_open(entry)).map(|entry| entry.id).collect();
        let open = log.iter().filter(|entry| entry.token >= Some(status.number) && done.insert(entry.id));
        open.filter_map(|entry| {
            let limit = entry.limit?;
            let who = Owner::from_members(&entry.record);
            who.pause_at_most_ms?;
            let token = entry.token.filter(|_| limit.is_exclusive());
            let held_ms = status.now_ms.saturating_sub(entry.at_ms);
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
