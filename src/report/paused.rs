//! How a run whose command is paused is found and shown.

use std::collections::HashSet;

use serde::Serialize;

use crate::claim::Owner;
use crate::claim::{ClaimId, Limit};
use crate::clock::ms;
use crate::job::{LogEntry, LogEvent};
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
    /// Finds this user's paused runs on this host, by their claim files. The store does not know of a pause, since a
    /// run pauses when it cannot reach the store.
    pub fn here(key: &str, store: &str) -> Vec<Self> {
        let ours = ClaimFile::paused().filter(|(_, info, _)| info.key == key && info.store == store);
        ours.map(|(claim, info, [held, paused])| Self {
            claim,
            token: info.limit.is_exclusive().then_some(info.token),
            limit: info.limit.into(),
            held_ms: ms(held),
            paused_ms: Some(ms(paused)),
            who: Owner::from_members(&info.metadata.unwrap_or_default()),
        })
        .collect()
    }

    /// Finds the runs that `--on-lost pause` may have paused and that could still resume, from the `log` of a free key.
    pub fn in_log(log: &[LogEntry], status: &KeyStatus) -> Vec<Self> {
        let is_open =
            |entry: &&LogEntry| matches!(entry.event, LogEvent::Acquired | LogEvent::Restored | LogEvent::Lost);
        let mut done: HashSet<_> = log.iter().filter(|entry| !is_open(entry)).map(|entry| entry.id).collect();
        let mut runs = Vec::new();
        // Take the last token from the log if needed, since some stores forget it once the key is free.
        let grants =
            log.iter().filter(|entry| entry.event == LogEvent::Acquired && entry.limit == Some(Limit::EXCLUSIVE));
        let last_token = if status.last_token == 0 { grants.filter_map(|entry| entry.token).next_back() } else { None };
        for entry in log.iter().filter(|entry| entry.token >= last_token.or(Some(status.last_token))) {
            let is_first = done.insert(entry.id);
            if is_first {
                runs.extend(Self::of_entry(entry, status.now_ms));
            }
        }
        runs
    }

    /// Builds the view from a log entry. Returns `None` unless the run had `--on-lost pause`.
    fn of_entry(entry: &LogEntry, now_ms: u64) -> Option<Self> {
        let limit = entry.limit?;
        let owner = Owner::from_members(&entry.metadata);
        owner.pause_at_most_ms?;
        let token = if limit.is_exclusive() { entry.token } else { None };
        let held_ms = now_ms.saturating_sub(entry.at_ms);
        Some(Self { claim: entry.id?, token, limit: limit.into(), held_ms, paused_ms: None, who: owner })
    }

    /// Formats the paused run, as in `backup@db1 (pg_dump, rlock pid 4121) for 12m of at most 1h`.
    pub fn line(&self) -> String {
        let at_most = short_ms(self.who.pause_at_most_ms.unwrap_or_default());
        match self.paused_ms {
            Some(paused_ms) => format!("{} for {} of at most {at_most}", self.who.in_full(), short_ms(paused_ms)),
            None => format!("{}, or dead: its lease expired, and it pauses for at most {at_most}", self.who.in_full()),
        }
    }
}
