//! Renews or releases many claims with one read and one transaction.
//!
//! Each operation is decided and committed as it would be alone, under its own conditions. One that needs more than
//! that, or meets a conflict, is left to be sent alone.

use std::time::Duration;

use super::ops::{FIRST_WAITER_LIMIT, Planning, Proposal};
use super::{Postgres, inspect, sql};
use crate::claim::Op;
use crate::clock::{BootInstant, ms};
use crate::store::bulk::MOST_KEYS;
use crate::store::{Batches, OpRequest, Outcome, StoreResult};

/// How long a batch waits for a key that another transaction has locked, while it keeps its own keys locked.
const LOCK_TIMEOUT: Duration = Duration::from_millis(100);

impl Batches for Postgres {
    fn apply_all(&mut self, batch: &[OpRequest<'_>], deadline: BootInstant) -> StoreResult<Vec<Option<Outcome>>> {
        let timeout = deadline.left();
        let mut outcomes = vec![None; batch.len()];
        // Keep each transaction short, since other runs on its keys wait for its end.
        for (requests, outcomes) in batch.chunks(MOST_KEYS).zip(outcomes.chunks_mut(MOST_KEYS)) {
            let proposals = self.propose_all(requests, BootInstant::now() + timeout);
            let done = proposals.and_then(|all| self.commit_all(requests, all, outcomes, BootInstant::now() + timeout));
            if let Err(error) = done {
                outcomes.fill(Some(Outcome::of(Err(error), self)));
                break;
            }
        }
        Ok(outcomes)
    }
}

impl Postgres {
    /// Reads the keys of `requests`, and returns the proposal of each that one commit can settle, with its index.
    fn propose_all(
        &mut self,
        requests: &[OpRequest<'_>],
        deadline: BootInstant,
    ) -> StoreResult<Vec<(usize, Proposal)>> {
        let sent = BootInstant::now();
        let query = |request: &OpRequest<'_>| self.snapshot_query(request.key, Some(request.op), FIRST_WAITER_LIMIT);
        let queries: Vec<_> = requests.iter().map(query).collect();
        let snapshots = self.read_snapshots(&queries, deadline)?.into_iter().enumerate();
        let prepared = |(at, snapshot): (_, Option<_>)| Some((at, snapshot.filter(|it| self.is_prepared(it))?));
        let snapshots: Vec<_> = snapshots.filter_map(prepared).collect();
        let Some((_, first)) = snapshots.first() else { return Ok(Vec::new()) };
        let epoch = first.epoch;
        let grace = self.grace_for(first, deadline)?;

        let mut proposals = Vec::new();
        for (at, snapshot) in snapshots {
            let OpRequest { key, op, .. } = requests[at];
            // A waiter's commit would keep the whole transaction from waiting for the disk and the standbys.
            if snapshot.epoch != epoch || snapshot.newer.is_some() || matches!(op, Op::Acquire(_)) {
                continue;
            }
            match self.propose((key, op), snapshot, FIRST_WAITER_LIMIT, grace, (sent, deadline))? {
                Planning::Proposed(proposal) if proposal.losses.is_empty() => proposals.push((at, *proposal)),
                _ => {}
            }
        }
        Ok(proposals)
    }

    /// Commits `proposals` in one transaction, and sets the outcome of each whose conditions still hold.
    fn commit_all(
        &mut self,
        requests: &[OpRequest<'_>],
        mut proposals: Vec<(usize, Proposal)>,
        outcomes: &mut [Option<Outcome>],
        deadline: BootInstant,
    ) -> StoreResult<()> {
        if proposals.is_empty() {
            return Ok(());
        }
        // All transactions lock their keys in order, and a pooler's flag last, so that none can deadlock.
        proposals.sort_by_cached_key(|(at, _)| requests[*at].key);
        let mut statements = vec![sql::set_local("lock_timeout", ms(LOCK_TIMEOUT))];
        statements.extend(proposals.iter().map(|(_, proposal)| proposal.commit.clone()));
        statements.extend(proposals.iter().find_map(|(_, proposal)| proposal.flag.clone()));
        let rows = self.client.write(&statements.join("; "), deadline)?;
        for ((at, proposal), rows) in proposals.into_iter().zip(rows.split_inclusive(|row| row.text(0) == "lineup")) {
            let OpRequest { key, op, .. } = requests[at];
            let lineup = rows.get(1).map(inspect::lineup);
            outcomes[at] = lineup.map(|lineup| self.conclude((key, op), proposal, &lineup, deadline));
        }
        Ok(())
    }
}
