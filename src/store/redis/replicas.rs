//! What a master says of its replicas, and how far they have caught up with it.

use std::time::Duration;

use redis::{Cmd, Value, cmd};

use super::acl::rights::Purpose;
use super::client::Client;
use super::client::connection::Connection;
use super::client::errors::{self, CommandObstacle};
use super::client::reply::text;
use super::router::topology::endpoint;
use crate::clock::{BootInstant, ms};
use crate::key::Key;
use crate::net::dial::Endpoint;
use crate::store::StoreErrorKind::{Indeterminate, NotReplicated};
use crate::store::{StoreError, StoreResult};

/// The highest `lag` of a healthy replica: it reports every second, and `lag` is a difference of whole seconds.
const USUAL_LAG: u64 = 2;

/// The reply to `INFO replication`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Replication {
    /// The replication id, within which offsets can be compared.
    pub(super) replid: String,
    pub(super) offset: u64,
    /// Whether the server has a replication backlog, and so had a replica recently (by default within the hour).
    pub(super) has_backlog: bool,
    /// How many replicas are connected. `endpoints` lists them all, and `replicas` only those past their initial sync.
    pub(super) connected: usize,
    pub(super) endpoints: Vec<Endpoint>,
    pub(super) replicas: Vec<Replica>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Replica {
    /// The replication offset that the replica has acknowledged.
    pub(super) offset: u64,
    /// A lower bound on how long the replica's acknowledgement is overdue.
    pub(super) silence: Duration,
}

/// The result of querying a replica directly.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReplicaProbe {
    /// The replica has the master's writes up to this offset.
    Has(u64),
    /// Nothing listens on the replica's port.
    Closed,
    Silent,
    /// The replica follows another master or gave no offset, or this host could not send the query.
    Unknown,
}

impl Replication {
    pub(super) fn parse(info: &str) -> Option<Self> {
        let fields = || info.lines().filter_map(|line| line.split_once(':'));
        let field = |wanted| fields().find(|(name, _)| *name == wanted).map(|(_, value)| value);
        Some(Self {
            replid: field("master_replid").unwrap_or_default().into(),
            offset: field("master_repl_offset")?.parse().ok()?,
            has_backlog: field("repl_backlog_active") == Some("1"),
            connected: field("connected_slaves")?.parse().ok()?,
            endpoints: fields().filter_map(|(_, value)| Replica::address(value)).collect(),
            replicas: fields().filter_map(|(_, value)| Replica::parse(value)).collect(),
        })
    }

    /// The number of replicas to assume: those online, but at least 1 if the backlog shows a recent replica.
    pub(super) fn least_replicas(&self) -> usize {
        self.replicas.len().max(self.has_backlog.into())
    }

    /// Whether the master replicates its writes, or did recently. A service such as MemoryDB feeds replicas from its
    /// own log instead.
    pub(super) fn feeds_replicas(&self) -> bool {
        self.has_backlog || self.connected > 0
    }

    /// How many of the responsive replicas have reported `offset`.
    pub(super) fn copies(&self, offset: u64) -> usize {
        self.replicas.iter().filter(|replica| replica.silence.is_zero() && replica.offset >= offset).count()
    }

    /// Counts the replicas whose acknowledgements are not overdue.
    pub(super) fn responsive(&self) -> usize {
        self.replicas.iter().filter(|replica| replica.silence.is_zero()).count()
    }
}

impl Replica {
    pub(super) fn new(offset: u64, lag: u64) -> Self {
        Self { offset, silence: Duration::from_secs(lag.saturating_sub(USUAL_LAG)) }
    }

    /// Parses `ip=10.0.0.2,port=6379,state=online,offset=42,lag=0`.
    fn parse(text: &str) -> Option<Self> {
        // Clamp `lag` to 0: Redis computes it from two clocks, so it is briefly -1 in each second.
        let lag = part(text, "lag=")?.parse::<i64>().ok()?.max(0).unsigned_abs();
        let offset = part(text, "offset=")?.parse().ok()?;
        part(text, "state=").is_none_or(|state| state == "online").then(|| Self::new(offset, lag))
    }

    fn address(text: &str) -> Option<Endpoint> {
        endpoint(part(text, "ip=")?, part(text, "port=")?.parse().ok()?, None)
    }
}

fn part<'a>(text: &'a str, start: &str) -> Option<&'a str> {
    text.split(',').find_map(|part| part.strip_prefix(start))
}

impl Client {
    /// Reads `INFO replication`. Returns `None` if the server lacks or denies INFO.
    pub(super) fn replication(&mut self, deadline: BootInstant) -> StoreResult<Option<Replication>> {
        let reply = self.after_write(cmd("INFO").arg("replication"), deadline)?;
        Ok(reply.ok().and_then(|reply| Replication::parse(&text(&reply)?)))
    }

    /// Pipelines [`Self::replication`] with WAIT. Also returns how many replicas acknowledged this connection's writes
    /// within `timeout`.
    pub(super) fn replication_and_copies(
        &mut self,
        count: usize,
        timeout: Duration,
        deadline: BootInstant,
    ) -> StoreResult<(Option<Replication>, usize)> {
        let commands = [cmd("INFO").arg("replication").clone(), wait(count, timeout)];
        let replies = self.request_after_write(None, deadline, &mut |connection| connection.pipeline(&commands))?;
        let copies = redis::from_redis_value_ref(&replies[1]).unwrap_or(0);
        Ok((text(&replies[0]).and_then(|info| Replication::parse(&info)), copies))
    }

    /// Waits up to `timeout` for `count` replicas to have this connection's writes, and returns how many do.
    pub(super) fn acknowledged(
        &mut self,
        count: usize,
        timeout: Duration,
        deadline: BootInstant,
    ) -> StoreResult<Result<usize, CommandObstacle>> {
        let reply = self.after_write(&wait(count, timeout), deadline)?;
        Ok(reply.and_then(|reply| redis::from_redis_value(reply).map_err(|_| CommandObstacle::Lacking)))
    }

    /// Sends `command` on the connection of the last write. Any error reply counts as an unusable command, because
    /// hosted servers word that error in their own ways.
    pub(super) fn after_write(
        &mut self,
        command: &Cmd,
        deadline: BootInstant,
    ) -> StoreResult<Result<Value, CommandObstacle>> {
        let mut send = |connection: &mut Connection| match command.query(connection) {
            Err(err) if err.code().is_some() => Ok(Err(errors::obstacle(&err).unwrap_or(CommandObstacle::Lacking))),
            reply => reply.map(Ok),
        };
        self.request_after_write(None, deadline, &mut send)
    }

    /// Waits until the replicas of `--wait-replicas` have this connection's writes.
    pub(super) fn replicate(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<()> {
        if self.wait_replicas() == 0 {
            return Ok(());
        }
        let needed = self.wait_replicas() as usize;
        let command = wait(needed, deadline.left().saturating_sub(self.reply_margin()));
        let have: usize = self.request_after_write(Some(key), deadline, &mut |connection| command.query(connection))?;
        if have >= needed {
            return Ok(());
        }
        let what = format!("{have} of the {needed} replicas of --wait-replicas acknowledged the lock in time");
        Err(NotReplicated.error(format!("{}: {what}; check the replicas", self.name())))
    }

    /// Fails if the server shows fewer replicas than `--wait-replicas` demands. Writes nothing.
    pub(super) fn check_replicas(&mut self, deadline: BootInstant) -> StoreResult<()> {
        let needed = self.wait_replicas() as usize;
        if needed == 0 {
            return Ok(());
        }
        let query = |connection: &mut Connection| cmd("INFO").arg("replication").query::<String>(connection);
        let info = self.request((Purpose::Replicate, None), deadline, query).ok();
        match info.and_then(|info| Replication::parse(&info)).map(|found| found.replicas.len()) {
            Some(have) if have < needed => {
                let what = format!("{have} of the {needed} replicas of --wait-replicas are online");
                Err(NotReplicated.error(format!("{}: {what}; check the replicas", self.name())))
            }
            _ => Ok(()),
        }
    }

    /// Queries a replica for its offset in the replication stream `replid`.
    pub(super) fn probe(mut self, replid: &str, deadline: BootInstant) -> ReplicaProbe {
        let query = |connection: &mut Connection| cmd("INFO").arg("replication").query::<String>(connection);
        match self.request((Purpose::Replicate, None), deadline, query) {
            Ok(info) => {
                let own = Replication::parse(&info).filter(|own| own.replid == replid);
                own.map_or(ReplicaProbe::Unknown, |own| ReplicaProbe::Has(own.offset))
            }
            Err(_) if self.is_port_closed() => ReplicaProbe::Closed,
            Err(StoreError { kind: Indeterminate, .. }) => ReplicaProbe::Silent,
            Err(_) => ReplicaProbe::Unknown,
        }
    }
}

fn wait(count: usize, timeout: Duration) -> Cmd {
    // A timeout of zero would block forever.
    cmd("WAIT").arg(count).arg(ms(timeout).max(1)).clone()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn only_replicas_that_are_online_count(offset: u64, lag in -2..9_i64, noise in "[^\n:]*") {
            let line = |state| format!("slave0:ip=::1,port=7,state={state},offset={offset},lag={lag}\r\n");
            let info = format!("{noise}\r\nconnected_slaves:2\r\n{}{}master_repl_offset:9\r\n", line("wait_bgsave"), line("online"));
            let silence = Duration::from_secs(lag.max(2).unsigned_abs() - 2);
            let replicas = vec![Replica { offset, silence }];
            let endpoints = vec![endpoint("::1", 7, None).unwrap(); 2];
            let expected = Replication { offset: 9, connected: 2, endpoints, replicas, ..Replication::default() };
            prop_assert_eq!(Replication::parse(&info), Some(expected));
            prop_assert_eq!(Replication::parse(&noise), None);
        }
    }
}
