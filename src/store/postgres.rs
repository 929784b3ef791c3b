//! The PostgreSQL store, with a row for each key and for each claim.
//!
//! An operation takes two requests. The first reads a snapshot of some of the key's rows, and the client applies the
//! locking rule to it. The second writes the difference, provided that the rows it depends on have not changed. No
//! transaction or session state is needed between them, so a frozen client blocks nobody, and poolers work.
//! A waiter far back extends its place in the first request, and sends the second only if more has to change.

mod absence;
mod acl;
mod batch;
mod builds;
mod bulk;
mod catalog;
mod client;
mod creation;
mod doctor;
mod first_seen;
mod grace;
mod inspect;
mod layout;
mod ops;
mod place;
mod plan;
mod pooler;
mod records;
mod recovery;
mod sql;
mod standbys;
mod url;
mod wait;
mod write_fault;

use std::collections::HashMap;
use std::time::Duration;

use self::client::Client;
use self::place::Place;
use self::recovery::KnownLease;
pub(crate) use self::url::{Dialect, PostgresUrl};
use super::doctor::{DoctorReport, DoctorRequest};
use super::{
    ConnectionState, Features, Foreign, KeyStatus, Locking, MissingFeature, OpRequest, Outcome, Pace, Recovers,
    StoreResult, WriteFault,
};
use crate::claim::{ClaimId, Entry};
use crate::clock::BootInstant;
use crate::key::Key;
use crate::net::extended_wait::Scout;

/// What this process remembers of a claim that holds or waits.
struct ClaimState {
    /// The last seen version of the claim's row.
    version: u64,
    known_lease: Option<KnownLease>,
    place: Option<Place>,
}

struct Postgres {
    client: Client,
    grace: Duration,
    /// The grace after a promotion or a restore, if that is longer.
    grace_with_past: Duration,
    /// The last epoch for which the server was asked whether it was ever promoted, and its answer.
    promotion: Option<(Option<u64>, bool)>,
    claims: HashMap<(Key, ClaimId), ClaimState>,
    /// The holders that the last operation has found expired.
    losses: Vec<Entry>,
}

impl Postgres {
    fn new(client: Client) -> Self {
        Self {
            client,
            grace: Duration::ZERO,
            grace_with_past: Duration::ZERO,
            promotion: None,
            claims: HashMap::new(),
            losses: Vec::new(),
        }
    }

    fn schema(&self) -> &layout::Schema {
        &self.client.url.schema
    }
}

impl Locking for Postgres {
    fn name(&self) -> String {
        self.client.url.to_string()
    }

    fn features(&self) -> Features {
        let replicas = "the server's synchronous_standby_names says which replicas to wait for; omit --wait-replicas";
        Features {
            replicas: false,
            logs_out: true,
            reasons: vec![(MissingFeature::Replicas, replicas.into())],
            ..Features::all()
        }
    }

    fn connection(&self) -> ConnectionState {
        self.client.state()
    }

    fn scout(&self, _: &[&Key]) -> Option<Scout> {
        Some(self.client.scout())
    }

    fn apply(&mut self, request: OpRequest<'_>, deadline: BootInstant) -> Outcome {
        let outcome = self.operate(request.key, request.op, deadline);
        let pace = self.client.take_was_full().then_some(Pace::Full);
        outcome.unwrap_or_else(|error| Outcome { pace, ..Outcome::of(Err(error), self) })
    }

    fn wait(&mut self, claims: &[(&Key, ClaimId)], until: BootInstant) -> StoreResult<Option<ClaimId>> {
        self.await_wake_up(claims, until)
    }

    fn refresh_interval(&self, position: usize, next_expiry: Option<Duration>) -> Duration {
        self.rest(position, next_expiry)
    }

    fn inspect(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<KeyStatus> {
        self.key_status(key, deadline)
    }

    fn remove_foreign(&mut self, key: &Key, shown: &Foreign, deadline: BootInstant) -> StoreResult<bool> {
        let Some(version) = shown.seen.first() else { return Ok(false) };
        let statement = sql::remove_newer(self.schema(), key, &String::from_utf8_lossy(version));
        Ok(!self.client.write(&statement, deadline)?.is_empty())
    }

    fn diagnose(&mut self, request: &DoctorRequest, request_timeout: Duration) -> StoreResult<DoctorReport> {
        doctor::diagnose(self, request, request_timeout)
    }

    fn take_warning(&mut self) -> Option<String> {
        self.client.tables.warning.take()
    }

    fn write_fault(&mut self, _: Option<&Key>, deadline: BootInstant) -> Option<WriteFault> {
        write_fault::find(&mut self.client, deadline).map(WriteFault::Refuses)
    }

    fn go_idle(&mut self) {
        self.client.pause();
    }

    fn create_tables(&mut self, deadline: BootInstant) -> StoreResult<bool> {
        self.client.create_tables(deadline)
    }
}

impl Recovers for Postgres {
    fn set_grace(&mut self, grace: Duration) {
        self.grace = grace;
    }

    fn set_grace_with_past(&mut self, grace: Duration) {
        self.grace_with_past = grace;
    }

    fn hold_no_lease(&mut self) {
        self.client = self.client.without_lease();
    }

    /// Does nothing: the server's synchronous standbys already confirm that the primary is current.
    fn set_confirms(&mut self, _: bool) {}

    /// Does nothing: on PostgreSQL, waiters never restore lost holders. Each holder reclaims its own lock.
    fn forget_lost(&mut self, _: &Key, _: BootInstant) -> StoreResult<()> {
        Ok(())
    }
}

#[cfg(test)]
mod simulator;
