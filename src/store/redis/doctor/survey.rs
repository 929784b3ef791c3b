//! The facts that `doctor` has about one server, and how to read them. No I/O.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::Value;

use crate::net::dial::Endpoint;
use crate::store::doctor::{Offset, ServerReport, Tie};
use crate::store::redis::client::errors::CommandObstacle;
use crate::store::redis::router::topology;

/// The machine of a server on a unix socket or a loopback address.
pub(super) const THIS_HOST: &str = "this host";

/// The Kvrocks setting that corresponds to `appendfsync`.
pub(super) const KVROCKS_SYNC: &str = "rocksdb.write_options.sync";

/// The facts that `doctor` has gathered about one server.
#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub(in crate::store::redis) struct Survey {
    pub(in crate::store::redis) name: String,
    /// The server's IP address, or [`THIS_HOST`].
    pub(in crate::store::redis) machine: String,
    pub(in crate::store::redis) is_tls: bool,
    pub(in crate::store::redis) round_trip: Duration,
    pub(in crate::store::redis) clock: Option<Offset>,
    /// The fields of INFO, settings from CONFIG GET, and a sentinel's reply to SENTINEL MASTER.
    pub(in crate::store::redis) info: BTreeMap<String, String>,
    pub(in crate::store::redis) is_info_denied: bool,
    pub(in crate::store::redis) is_config_denied: bool,
    /// Whether the server has replicas but lacks the WAIT command.
    pub(in crate::store::redis) lacks_wait: bool,
    /// What keeps a script from calling INFO. Behind a proxy, that may differ from a plain call.
    pub(in crate::store::redis) script_info: Option<CommandObstacle>,
    /// Why `CLIENT TRACKING`, which reports changes of keys, cannot be used.
    pub(in crate::store::redis) tracking: Option<CommandObstacle>,
    /// The server's uptime on a monotonic clock. Read only for a quorum.
    pub(in crate::store::redis) steady_age: Option<Result<Duration, CommandObstacle>>,
    /// The missing or denied commands that would speed up the check that a server is still the master.
    pub(in crate::store::redis) confirmation_obstacles: BTreeMap<&'static str, CommandObstacle>,
    /// The commands that cannot be used.
    pub(in crate::store::redis) obstacles: BTreeMap<&'static str, CommandObstacle>,
    /// Why a permitted write failed.
    pub(in crate::store::redis) write_error: Option<String>,
}

impl Survey {
    pub(in crate::store::redis) fn add_info(&mut self, reply: &str) {
        let fields = reply.lines().map(|line| line.split_once(':').unwrap_or((line, "")));
        self.info.extend(fields.map(|(name, value)| (name.to_owned(), value.to_owned())));
    }

    pub(in crate::store::redis) fn get(&self, field: &str) -> Option<&str> {
        self.info.get(field).map(String::as_str)
    }

    pub(in crate::store::redis) fn number(&self, field: &str) -> Option<u64> {
        self.get(field)?.parse().ok()
    }

    pub(in crate::store::redis) fn mode(&self) -> Option<&str> {
        self.get("server_mode").or(self.get("redis_mode"))
    }

    /// Whether the server is Kvrocks, which stores data on disk and has no `appendonly` or eviction setting.
    pub(super) fn is_kvrocks(&self) -> bool {
        self.get("kvrocks_version").is_some()
    }

    /// Whether the server hides its settings from every user, as hosted servers do.
    pub(super) fn is_hosted(&self) -> bool {
        self.get("appendfsync").is_none() && !self.is_config_denied && !self.is_kvrocks()
    }

    pub(in crate::store::redis) fn is_replica(&self) -> bool {
        matches!(self.get("role"), Some("slave" | "replica"))
    }

    pub(in crate::store::redis) fn follows(&self, master: &Self) -> bool {
        self.is_replica() && self.get("master_replid") == master.get("master_replid")
    }

    /// A master's replicas, from fields such as `slave0:ip=10.0.0.2,port=6379,state=online`.
    pub(in crate::store::redis) fn replica_endpoints(&self) -> Vec<Endpoint> {
        let endpoint = |fields: &str| {
            let field = |start| fields.split(',').find_map(|field| field.strip_prefix(start));
            topology::endpoint(field("ip=")?, field("port=")?.parse().ok()?, None)
        };
        (0..self.info.len()).map_while(|at| self.get(&format!("slave{at}"))).filter_map(endpoint).collect()
    }

    /// The master that a sentinel names.
    pub(super) fn monitored(&self) -> Option<String> {
        Some(format!("{}:{}", self.get("ip")?, self.get("port")?))
    }

    /// Returns the product's name and version. Redis is checked last, because the other products also report a
    /// `redis_version`.
    pub(super) fn flavour(&self) -> Option<(&'static str, &str)> {
        let plain = if self.get("# KeyDB").is_some() { "KeyDB" } else { "Redis" };
        let fields = [
            ("Valkey", "valkey_version"),
            ("Dragonfly", "dragonfly_version"),
            ("Garnet", "garnet_version"),
            ("Kvrocks", "kvrocks_version"),
            (plain, "redis_version"),
        ];
        fields.into_iter().find_map(|(name, field)| Some((name, self.get(field)?.trim_start_matches("df-v"))))
    }

    /// Bytes until `maxmemory`, if there is one.
    pub(super) fn memory_left(&self) -> Option<u64> {
        Some(self.number("maxmemory").filter(|most| *most > 0)?.saturating_sub(self.number("used_memory")?))
    }

    pub(in crate::store::redis) fn commands(&self, wanted: CommandObstacle) -> Vec<&'static str> {
        self.obstacles.iter().filter(|(_, found)| **found == wanted).map(|(name, _)| *name).collect()
    }

    /// How many replicas a master has.
    pub(in crate::store::redis) fn replicas(&self) -> Option<u64> {
        if self.is_replica() { None } else { self.number("connected_slaves") }
    }

    pub(in crate::store::redis) fn node(&self) -> ServerReport {
        let text = |field| self.get(field).map(Value::from);
        let number = |field| self.number(field).map(Value::from);
        let facts = [
            ("tls", Some(self.is_tls.into())),
            ("flavour", self.flavour().map(|(name, _)| name.into())),
            ("version", self.flavour().map(|(_, version)| version.into())),
            ("role", if self.is_replica() { Some("replica".into()) } else { text("role") }),
            ("uptime_ms", self.number("uptime_in_seconds").map(|seconds| seconds.saturating_mul(1000).into())),
            ("master", self.monitored().map(Value::from)),
            ("replicas", self.replicas().map(Value::from)),
            ("min_replicas_to_write", number("min-replicas-to-write")),
            ("appendonly", self.number("aof_enabled").map(|flag| (flag == 1).into())),
            ("appendfsync", if self.number("aof_enabled") == Some(0) { None } else { text("appendfsync") }),
            ("maxmemory_policy", text("maxmemory_policy")),
            ("memory_used_bytes", number("used_memory")),
            ("memory_left_bytes", self.memory_left().map(Value::from)),
        ];
        let ties = [
            (Tie::Process, self.get("run_id")),
            (Tie::Data, self.get("master_replid")),
            (Tie::Machine, Some(&*self.machine)),
        ];
        ServerReport {
            name: self.name.clone(),
            round_trip: Some(self.round_trip),
            clock: self.clock,
            facts: facts.into_iter().filter_map(|(name, value)| Some((name, value?))).collect(),
            ties: ties.into_iter().filter_map(|(kind, value)| Some((kind, value?.to_owned()))).collect(),
        }
    }
}
