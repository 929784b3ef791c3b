//! Finds another program's open transaction that blocks rlock's requests.
//!
//! Every role may read `pg_locks` and call `pg_blocking_pids`. `pg_stat_activity` only adds to the description.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use super::{Client, Row};
use crate::clock::BootInstant;
use crate::store::StoreResult;
use crate::store::postgres::catalog::{HOLDER_NAME, TOOL_NAME};
use crate::store::postgres::{creation, sql};
use crate::text::{short, shown};
use crate::timing;

/// How long a transaction must last for `doctor` to report it.
const LEAST_AGE: Duration = Duration::from_secs(1);
/// How long a scout's finding explains timeouts. A request's last try may be too short for another scout.
const EXPLAINS_FOR: Duration = timing::LONGEST_WAITERS_TRY.saturating_mul(2);
/// The pid under which the server lists prepared transactions, which have no session.
const PREPARED: i32 = 0;

/// A transaction that blocks rlock's tables.
#[derive(Clone)]
pub(in crate::store::postgres) struct OpenTransaction {
    pid: i32,
    /// What this role may know of its session, such as its program.
    details: Vec<String>,
}

impl OpenTransaction {
    /// Describes the session in a `row` of [`sessions`].
    fn of(row: &Row) -> Option<Self> {
        let text = |column, before| {
            Some(row.text(column)).filter(|it| !it.is_empty()).map(|it| format!("{before}{}", shown(it, 64)))
        };
        let age = row.parse(4).ok().map(|seconds| format!("open for {}", short(Duration::from_secs(seconds))));
        let details = [text(1, ""), text(2, "role "), text(3, "from "), age].into_iter().flatten().collect();
        Some(Self { pid: row.parse(0).ok()?, details })
    }

    pub(in crate::store::postgres) fn what(&self) -> String {
        let details = if self.details.is_empty() { String::new() } else { format!(" ({})", self.details.join(", ")) };
        match self.pid {
            PREPARED => "a prepared transaction blocks rlock's tables".into(),
            pid => format!("an open transaction of server process {pid}{details} blocks rlock's tables"),
        }
    }

    pub(in crate::store::postgres) fn fix(&self) -> String {
        match self.pid {
            PREPARED => "find it in pg_prepared_xacts, and commit it or roll it back".into(),
            pid => format!("have its owner finish it, or end it with SELECT pg_terminate_backend({pid})"),
        }
    }
}

/// What a client and its scouts know of why its requests are overdue. Clones share it.
#[derive(Clone, Default)]
pub(super) struct Holdup(Arc<Mutex<HoldupFacts>>);

#[derive(Default)]
struct HoldupFacts {
    /// The server process of the client's connection. A pooler reports a fake pid.
    backend: Option<i32>,
    found: Option<(BootInstant, OpenTransaction)>,
}

impl Holdup {
    pub(super) fn set_backend(&self, pid: Option<i32>) {
        self.facts().backend = pid;
    }

    pub(super) fn set_found(&self, found: Option<OpenTransaction>) {
        self.facts().found = found.map(|found| (BootInstant::now(), found));
    }

    /// The transaction that has just blocked the client.
    pub(super) fn recent(&self) -> Option<OpenTransaction> {
        let (at, found) = self.facts().found.clone()?;
        (BootInstant::now().since(at) < EXPLAINS_FOR).then_some(found)
    }

    fn facts(&self) -> MutexGuard<'_, HoldupFacts> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Client {
    /// Finds the transaction that blocks the overdue request of the client with this `holdup`. Behind a pooler, that
    /// request's server process is unknown, so any request that waits for rlock's tables counts.
    pub(super) fn blocker_of(
        &mut self,
        holdup: &Holdup,
        deadline: BootInstant,
    ) -> StoreResult<Option<OpenTransaction>> {
        let own = holdup.facts().backend.unwrap_or(-1);
        let suspects =
            format!("pid IN (TABLE waiting) AND (pid = {own} OR NOT EXISTS (SELECT FROM locks WHERE pid = {own}))");
        let roots = self.roots(&suspects, deadline)?;
        self.first_foreign(&roots, deadline)
    }

    /// Finds a lasting transaction that blocks a request, or has locked rlock's tables or rows and so would block one.
    pub(in crate::store::postgres) fn lasting_blocker(
        &mut self,
        request_timeout: Duration,
    ) -> StoreResult<Option<OpenTransaction>> {
        // Only a transaction that has an id can have locked a row.
        let suspects = "pid IN (TABLE waiting) \
            OR mode IN ('ShareLock', 'ShareRowExclusiveLock', 'ExclusiveLock', 'AccessExclusiveLock') \
            OR mode IN ('RowShareLock', 'RowExclusiveLock') \
              AND pid IN (SELECT pid FROM locks WHERE locktype = 'transactionid')";
        let deadline = || BootInstant::now() + request_timeout;
        let before = self.roots(suspects, deadline())?;
        if before.is_empty() {
            return Ok(None);
        }
        self.sleep(BootInstant::now() + LEAST_AGE)?;
        let mut roots = self.roots(suspects, deadline())?;
        roots.retain(|root| before.iter().any(|earlier| earlier.text(1) == root.text(1)));
        self.first_foreign(&roots, deadline())
    }

    /// Follows the waits of the sessions that have one of the locks on rlock's tables that `suspects` selects. Returns
    /// the sessions that wait for nobody, each with its pid, its transaction, and whether this role may list sessions.
    /// Returns no rows if the server refuses the query.
    fn roots(&mut self, suspects: &str, deadline: BootInstant) -> StoreResult<Vec<Row>> {
        let statement = format!(
            "SET LOCAL jit = off; WITH RECURSIVE locks AS MATERIALIZED (SELECT coalesce(pid, {PREPARED}) AS pid, \
               locktype, database, relation, mode, granted, virtualtransaction FROM pg_locks), \
             waiting AS (SELECT pid FROM locks WHERE NOT granted), \
             chain AS (SELECT pid FROM locks WHERE relation IN ({}) AND ({suspects}) \
                 AND database = (SELECT oid FROM pg_database WHERE datname = current_database()) \
               UNION SELECT unnest(pg_blocking_pids(pid)) FROM chain WHERE pid IN (TABLE waiting)) \
             SELECT pid, min(virtualtransaction), has_table_privilege('pg_stat_activity', 'SELECT') \
             FROM chain JOIN locks USING (pid) WHERE pid NOT IN (TABLE waiting) GROUP BY pid ORDER BY pid",
            creation::existing(&self.url.schema)
        );
        Ok(self.on_primary(&statement, false, deadline)?.rows)
    }

    /// Describes the first of the `roots` that is not known to be one of rlock's own requests.
    fn first_foreign(&mut self, roots: &[Row], deadline: BootInstant) -> StoreResult<Option<OpenTransaction>> {
        let Some(first) = roots.first() else { return Ok(None) };
        let pid = first.parse(0)?;
        if pid == PREPARED || first.text(2) != "t" {
            return Ok(Some(OpenTransaction { pid, details: Vec::new() }));
        }
        let pids = roots.iter().map(|root| root.parse(0)).collect::<StoreResult<_>>()?;
        Ok(self.on_primary(&sessions(pids), false, deadline)?.rows.first().and_then(OpenTransaction::of))
    }
}

/// Returns a query for the oldest of these sessions' transactions. It omits rlock's requests and commits that wait for
/// a standby, since nobody has left them open. It never reads a session's query, which may have secrets.
fn sessions(pids: Vec<i32>) -> String {
    format!(
        "SELECT pid, application_name, usename, host(client_addr), \
           extract(epoch FROM clock_timestamp() - xact_start)::bigint FROM pg_stat_activity \
         WHERE pid = ANY ({}) AND wait_event IS DISTINCT FROM 'SyncRep' AND (state LIKE 'idle in%' \
           OR application_name NOT IN ('{HOLDER_NAME}', '{TOOL_NAME}', current_setting('application_name'))) \
         ORDER BY xact_start, pid LIMIT 1",
        sql::array("int", pids)
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::net::cancel::Cancel;
    use crate::store::Options;
    use crate::store::postgres::url::PostgresUrl;

    #[test]
    fn a_probe_that_runs_out_of_time_keeps_the_last_finding() {
        let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let url = PostgresUrl::parse(&format!("app@{}/app", silent.local_addr().unwrap())).unwrap();
        let mut scout = Client::new(url, &Options::default(), &Cancel::new().unwrap());
        let holdup = Holdup::default();
        holdup.set_found(Some(OpenTransaction { pid: 7, details: Vec::new() }));

        assert!(scout.probe(&holdup, &mut false, BootInstant::now()).is_err());
        assert_eq!(holdup.facts().found.as_ref().map(|(_, found)| found.pid), Some(7));
    }
}
