//! Creates the tables, and notices when they are dropped or restored.

use super::connection::Reply;
use super::{Client, Row, errors};
use crate::clock::BootInstant;
use crate::store::StoreErrorKind::{Config, Unavailable};
use crate::store::postgres::catalog::{Blocker, Catalog, Roles};
use crate::store::postgres::creation;
use crate::store::postgres::first_seen::FirstSeen;
use crate::store::postgres::layout::{FORMAT, Origin, Snapshot};
use crate::store::{Reason, StoreError, StoreResult};
use crate::timing;

/// The SQLSTATEs that mean the tables are being changed: a missing table, a failed check, and a missing primary key.
const OF_CHANGED_TABLES: [&str; 3] = [errors::NO_TABLE, "22012", "42P10"];

/// What this process has seen of the tables.
#[derive(Default)]
pub(in crate::store::postgres) struct SeenTables {
    origin: Origin,
    /// The sum of the constraints' oids. Unlike the origin, it stays the same when an Aurora server starts.
    constraints: u64,
    /// The number of rows in `rlock_format`. A copy of only the schema has none, and is no restore.
    format_rows: usize,
    were_replaced: bool,
    are_unusable: bool,
    is_locked_out: bool,
    /// The origin of the tables in which this role was refused the write of [`FirstSeen`].
    first_seen_refused_in: Option<Origin>,
    /// When the tables were last found missing and the error for that, unless they have turned up since.
    missing: Option<(BootInstant, StoreError)>,
    /// Tells a run at once that the tables are missing, while it keeps trying.
    pub(in crate::store::postgres) warning: Option<String>,
}

impl SeenTables {
    /// Whether the last request found the tables missing or incomplete.
    pub(in crate::store::postgres) fn are_unusable(&self) -> bool {
        self.are_unusable
    }

    /// Whether the tables of the last request's `snapshot` were restored from a dump, and so may lack granted locks.
    pub(in crate::store::postgres) fn are_restored(&self, snapshot: &Snapshot) -> bool {
        if snapshot.origin.is_known() {
            snapshot.origin.is_replaced_by(self.origin)
        } else {
            self.were_replaced || snapshot.first_seen.is_some_and(|stored| stored.shows_restore(self.constraints))
        }
    }

    /// Whether the last request was refused for missing privileges.
    pub(super) fn is_locked_out(&self) -> bool {
        self.is_locked_out
    }

    /// Whether `recorded`, the fingerprint of oids stored in the tables, matches their actual oids.
    pub(in crate::store::postgres) fn have_origin(&self, recorded: Origin) -> bool {
        recorded == self.origin
    }

    /// When a run first saw the tables of the last request's `snapshot`. That is now, unless a time is stored.
    pub(in crate::store::postgres) fn first_seen(&self, snapshot: &Snapshot) -> FirstSeen {
        let is_restored = self.are_restored(snapshot);
        FirstSeen::updated(snapshot.first_seen, self.constraints, is_restored, snapshot.now_ms())
    }

    /// Returns a stand-in for the stored [`FirstSeen`] if this role may not store it, and `snapshot` shows that a run
    /// has already begun an epoch on these tables.
    pub(in crate::store::postgres) fn assumed_first_seen(&self, snapshot: &Snapshot) -> Option<FirstSeen> {
        let epoch = snapshot.epoch?;
        let may_assume = self.first_seen_refused_in == Some(self.origin) && self.have_origin(snapshot.origin);
        may_assume.then(|| FirstSeen::updated(snapshot.first_seen, self.constraints, false, epoch))
    }

    pub(super) fn begin_request(&mut self) {
        self.are_unusable = false;
        self.is_locked_out = false;
    }

    fn note_origin(&mut self, origin: Origin) {
        self.were_replaced |= self.origin.is_replaced_by(origin);
        self.origin = origin;
        self.missing = None;
    }

    /// Replaces the `error` of a read that ran into its `deadline` just after the tables were found missing. A run's
    /// last try may have almost no time, and must not hide the cause.
    pub(super) fn explain_timeout(&self, error: StoreError, deadline: BootInstant) -> StoreError {
        let is_late = error.is_transient() && deadline.left().is_zero();
        let missing = self.missing.as_ref().filter(|(at, _)| is_late && deadline.since(*at) < timing::LONGEST_TRY);
        missing.map_or(error, |(_, missing)| missing.clone())
    }
}

impl Client {
    pub(in crate::store::postgres) fn catalog(&mut self, deadline: BootInstant) -> StoreResult<Catalog> {
        self.catalog_with(Roles::Entitled, deadline)
    }

    fn catalog_with(&mut self, roles: Roles, deadline: BootInstant) -> StoreResult<Catalog> {
        let reply = self.on_primary(&Catalog::statement(&self.url.schema, roles), false, deadline)?;
        serde_json::from_slice(self.rows_of(reply)?.first().map_or("", |row| row.text(0)).as_bytes())
            .map_err(|why| Config.error(format!("{} does not describe itself as PostgreSQL does: {why}", self.url)))
    }

    /// The sum of the primary keys' oids when the tables were created. Unlike the whole catalog, it needs
    /// no right to `pg_stat_activity`.
    fn created_as(&mut self, deadline: BootInstant) -> StoreResult<Option<u64>> {
        let reply = self.on_primary(&creation::created_as(&self.url.schema), false, deadline)?;
        Ok(self.rows_of(reply)?.first().and_then(|row| row.parse(0).ok()))
    }

    /// Fails if the catalog shows that the tables are missing or incomplete.
    fn examine_tables(&mut self, deadline: BootInstant) -> StoreResult<()> {
        let catalog = self.catalog(deadline)?;
        self.tables.are_unusable = !catalog.is_whole();
        if !catalog.has_tables() {
            let error = catalog.missing(&self.url, self.keeps_leases);
            if self.keeps_leases && self.tables.missing.is_none() {
                self.tables.warning = Some(error.text.clone());
            }
            self.tables.missing = Some((BootInstant::now(), error.clone()));
            return Err(error);
        }
        self.tables.missing = None;
        self.tables.were_replaced |= self.tables.are_unusable;
        if self.tables.are_unusable { Err(catalog.incomplete(&self.url)) } else { Ok(()) }
    }

    /// Creates the tables if they are missing, and returns whether they were.
    pub(in crate::store::postgres) fn create_tables(&mut self, deadline: BootInstant) -> StoreResult<bool> {
        match self.on_tables("", false, deadline) {
            Err(error) if error.reason == Some(Reason::NoTables) => {}
            result => return result.map(|_| false),
        }
        if let Some(error) = self.catalog(deadline)?.creation_error(&self.url) {
            return Err(error);
        }
        // Always require a grace behind a pooler, where a holder may have no server session that would reveal it.
        let reply = self.on_primary(&creation::by_init(&self.url.schema, self.is_pooled()), true, deadline)?;
        self.rows_of(reply).map(|_| true)
    }

    /// If `snapshot` shows new tables, finds a session that lacks the privileges to reclaim its lock in them.
    /// The grace must not begin before that session has regained them.
    pub(in crate::store::postgres) fn blocker_of_epoch(
        &mut self,
        snapshot: &Snapshot,
        deadline: BootInstant,
    ) -> StoreResult<Option<Blocker>> {
        let are_new = snapshot.epoch.is_none() && !self.tables.have_origin(snapshot.origin);
        if are_new { self.locked_out_session(snapshot, deadline) } else { Ok(None) }
    }

    fn locked_out_session(&mut self, snapshot: &Snapshot, deadline: BootInstant) -> StoreResult<Option<Blocker>> {
        let left = self.tables.first_seen(snapshot).wait_for_rights_left(snapshot.now_ms());
        if left.is_zero() {
            return Ok(None);
        }
        let mut catalog = self.catalog(deadline)?;
        if catalog.should_try_all_roles() {
            catalog = self.catalog_with(Roles::All, deadline)?;
        }
        Ok(catalog.locked_out_session(left))
    }

    /// Fails if a session has turned up that is locked out of restored tables, and makes the grace wait for it.
    /// The first look can miss a holder whose pooled connection another client has just used.
    pub(in crate::store::postgres) fn check_rights_again(
        &mut self,
        snapshot: &Snapshot,
        deadline: BootInstant,
    ) -> StoreResult<()> {
        let Some(blocker) = self.locked_out_session(snapshot, deadline)? else { return Ok(()) };
        self.write(&creation::forget_origin(&self.url.schema), deadline)?;
        Err(blocker.error(&self.url))
    }

    /// Stores when the tables of the last request's `snapshot` were first seen. A refusal is no error if
    /// [`SeenTables::assumed_first_seen`] has a stand-in.
    pub(in crate::store::postgres) fn store_first_seen(
        &mut self,
        snapshot: &Snapshot,
        deadline: BootInstant,
    ) -> StoreResult<()> {
        // A dump from before the first run has no record that would show a restore.
        if snapshot.first_seen.is_none() && !snapshot.origin.is_known() {
            self.tables.were_replaced |= match self.created_as(deadline)? {
                Some(sum) if self.tables.format_rows > 0 => sum != self.tables.constraints,
                _ => self.catalog(deadline)?.has_pg_restore(),
            };
        }
        let first_seen = self.tables.first_seen(snapshot);
        let statement = creation::store_first_seen(&self.url.schema, snapshot.first_seen, first_seen);
        let stored = self.write(&statement, deadline);
        self.tables.first_seen_refused_in = self.tables.is_locked_out.then_some(self.tables.origin);
        if self.tables.assumed_first_seen(snapshot).is_some() { Ok(()) } else { stored.map(drop) }
    }

    /// Stores the fingerprint of the tables' oids, and starts the grace if the last request's `snapshot` shows a crash,
    /// a promotion or a restore.
    pub(in crate::store::postgres) fn begin_epoch(
        &mut self,
        snapshot: &Snapshot,
        deadline: BootInstant,
    ) -> StoreResult<()> {
        let is_loss = self.tables.are_restored(snapshot);
        if let Some(blocker) = self.blocker_of_epoch(snapshot, deadline)? {
            self.tables.are_unusable = true;
            return Err(blocker.error(&self.url));
        }
        let statements = creation::begin_epoch(&self.url.schema, self.tables.origin, is_loss);
        self.write(&statements, deadline).map(drop)
    }

    /// Validates the rows of [`creation::check`] and returns the remaining rows.
    pub(super) fn rows_after_check(&mut self, reply: Reply, deadline: BootInstant) -> StoreResult<Vec<Row>> {
        if let Some(format) = reply.rows.first().filter(|format| format.parse(0) != Ok(FORMAT)) {
            return Err(errors::other_format(&self.url, format.text(0)));
        }
        if let Some(origin) = reply.rows.get(1) {
            self.tables.note_origin(Origin { indexes: Some(origin.parse(0)?), constraints: Some(origin.parse(1)?) });
            self.tables.constraints = origin.parse(2)?;
            self.tables.format_rows = reply.rows[0].parse(1)?;
        }
        match reply.error.as_ref().map(|error| error.code.as_str()) {
            Some(errors::DUPLICATE) => return Ok(Vec::new()),
            // A permission error can also mean a restore in progress, since a restore grants privileges last.
            Some(code) if code == errors::DENIED || OF_CHANGED_TABLES.contains(&code) => {
                self.examine_tables(deadline)?;
                if code != errors::DENIED {
                    return Err(Unavailable.error(format!("{}: rlock's tables are being changed", self.url)));
                }
            }
            _ => {}
        }
        self.tables.is_locked_out = reply.error.as_ref().is_some_and(|error| error.code == errors::DENIED);
        let rows = self.rows_of(reply);
        let rows = if self.tables.were_replaced { rows.map_err(errors::as_outage) } else { rows };
        Ok(rows?.into_iter().skip(2).collect())
    }
}
