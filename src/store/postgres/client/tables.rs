//! Creates the tables, and notices when they are dropped or restored.

use super::connection::Reply;
use super::{Client, Row, errors};
use crate::clock::BootInstant;
use crate::store::postgres::catalog::{Blocker, Catalog};
use crate::store::postgres::creation;
use crate::store::postgres::layout::{Excerpt, FORMAT, Origin};
use crate::store::{StoreError, StoreResult};

/// A missing table, a failed check, and a missing primary key.
const OF_CHANGED_TABLES: [&str; 3] = [errors::NO_TABLE, "22012", "42P10"];

/// What this process has seen of the tables.
#[derive(Default)]
pub(in crate::store::postgres) struct Tables {
    origin: Origin,
    were_replaced: bool,
    are_away: bool,
    missing_since: Option<BootInstant>,
}

impl Tables {
    /// Whether the last request has found them missing or incomplete.
    pub(in crate::store::postgres) fn are_away(&self) -> bool {
        self.are_away
    }

    /// Whether they may lack grants, given the origin that they have on record.
    pub(in crate::store::postgres) fn are_restored(&self, recorded: Origin) -> bool {
        if recorded.is_known() { recorded.is_replaced_by(self.origin) } else { self.were_replaced }
    }

    /// Whether the origin on record is up to date.
    pub(in crate::store::postgres) fn have_origin(&self, recorded: Origin) -> bool {
        recorded == self.origin
    }

    pub(super) fn begin_request(&mut self) {
        self.are_away = false;
    }

    fn note_origin(&mut self, origin: Origin) {
        self.were_replaced |= self.origin.is_replaced_by(origin);
        self.origin = origin;
        self.missing_since = None;
    }
}

impl Client {
    pub(in crate::store::postgres) fn catalog(&mut self, deadline: BootInstant) -> StoreResult<Catalog> {
        let reply = self.on_primary(&Catalog::statement(&self.url.schema), false, deadline)?;
        serde_json::from_str(self.rows_of(reply)?.first().map_or("", |row| row.text(0))).map_err(|why| {
            StoreError::Config(format!("{} does not describe itself as PostgreSQL does: {why}", self.url))
        })
    }

    /// Fails if the tables are incomplete.
    fn examine_tables(&mut self, deadline: BootInstant) -> StoreResult<Catalog> {
        let catalog = self.catalog(deadline)?;
        self.tables.are_away = !catalog.is_whole();
        if self.tables.are_away && catalog.has_tables() {
            self.tables.were_replaced = true;
            return Err(catalog.incomplete(&self.url));
        }
        Ok(catalog)
    }

    pub(in crate::store::postgres) fn create_tables(&mut self, deadline: BootInstant) -> StoreResult<()> {
        let catalog = self.examine_tables(deadline)?;
        if catalog.has_tables() {
            return Ok(());
        }
        let now = BootInstant::now();
        let has_seen_tables = self.tables.origin.is_known() || self.tables.were_replaced;
        let absence = has_seen_tables.then(|| now.since(*self.tables.missing_since.get_or_insert(now)));
        if let Some(objection) = catalog.objection(&self.url, absence) {
            return Err(objection);
        }
        // Behind a pooler, a holder may have no session of its own that would show it.
        let statement = creation::by_run(&self.url.schema, has_seen_tables || self.is_pooled());
        let reply = self.on_primary(&statement, true, deadline)?;
        self.rows_of(reply).map(drop)
    }

    /// The session that the first epoch of new tables has to wait for, given the `excerpt` of the last request.
    pub(in crate::store::postgres) fn blocker_of_epoch(
        &mut self,
        excerpt: &Excerpt,
        deadline: BootInstant,
    ) -> StoreResult<Option<Blocker>> {
        let are_new = excerpt.epoch.is_none() && !self.tables.have_origin(excerpt.origin);
        Ok(if are_new { self.catalog(deadline)?.locked_out_session() } else { None })
    }

    /// Records the origin, and begins an epoch if the `excerpt` of the last request has none.
    pub(in crate::store::postgres) fn begin_epoch(
        &mut self,
        excerpt: &Excerpt,
        deadline: BootInstant,
    ) -> StoreResult<()> {
        let is_loss = self.tables.are_restored(excerpt.origin);
        if let Some(blocker) = self.blocker_of_epoch(excerpt, deadline)? {
            self.tables.are_away = true;
            return Err(blocker.error(&self.url));
        }
        let statements = creation::begin_epoch(&self.url.schema, self.tables.origin, is_loss);
        self.write(&statements, deadline).map(drop)
    }

    /// The rows behind those of [`creation::check`]; `None` if there are no tables.
    pub(super) fn rows_after_check(&mut self, reply: Reply, deadline: BootInstant) -> StoreResult<Option<Vec<Row>>> {
        if let Some(format) = reply.rows.first().filter(|format| format.parse(0) != Ok(FORMAT)) {
            return Err(errors::other_format(&self.url, format.text(0)));
        }
        if let Some(origin) = reply.rows.get(1) {
            self.tables.note_origin(Origin { indexes: Some(origin.parse(0)?), constraints: Some(origin.parse(1)?) });
        }
        match reply.error.as_ref().map(|error| error.code.as_str()) {
            Some(errors::NO_TABLE) if reply.rows.is_empty() => return Ok(None),
            Some(errors::DUPLICATE) => return Ok(Some(Vec::new())),
            // A restore gives the rights back last.
            Some(code) if code == errors::DENIED || OF_CHANGED_TABLES.contains(&code) => {
                if !self.examine_tables(deadline)?.has_tables() {
                    return Ok(None);
                }
                if code != errors::DENIED {
                    return Err(StoreError::Unavailable(format!("{}: rlock's tables are being changed", self.url)));
                }
            }
            _ => {}
        }
        Ok(Some(self.rows_of(reply)?.into_iter().skip(2).collect()))
    }
}
