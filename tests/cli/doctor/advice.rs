//! Follows `doctor`'s advice, then causes the fault that it was about. Jobs must go on, one at a time.

use std::collections::BTreeMap;
use std::fs;
use std::io::Write as _;

use kit::{Cluster, Cmd, Sentinel, Server, TestStore as _, ample, key, open, until};
use tempfile::{NamedTempFile, TempDir};

use super::{DURABLE, at, paste};

/// Records an overlap, which the kernel detects, and its start. Then runs until the file `go` exists.
const JUDGED: &str =
    "exec 9>>judge; flock -n 9 || echo >> overlaps; echo >> started; until [ -e go ]; do sleep 0.05; done";

/// Somebody who runs jobs on a store, and does what `doctor` says.
struct Operator {
    url: String,
    options: BTreeMap<String, String>,
    /// A configuration file that servers may include.
    config: NamedTempFile,
    dir: TempDir,
}

impl Operator {
    fn new(ttl: &str) -> Self {
        let options = BTreeMap::from([("--ttl".into(), ttl.into())]);
        Self { url: String::new(), options, config: NamedTempFile::new().unwrap(), dir: TempDir::new().unwrap() }
    }

    /// A server that keeps the advised settings when it restarts.
    fn server(&self) -> Server {
        Server::with(&[&format!("include {}", self.config.path().display())])
    }

    /// A subcommand with the options so far, and with the default grace unless another was advised.
    fn rlock(&self, line: &str) -> Cmd {
        let mut command = at(&self.url, line);
        command.0.env_remove("RLOCK_RECOVERY_GRACE").current_dir(&self.dir);
        command.0.args(self.options.iter().flat_map(|(name, value)| [name, value]));
        command
    }

    /// Follows the advice until there is nothing new. Of each finding's alternatives it takes the first that needs no
    /// further machine and starts with one of `verbs`. Returns the names of the problems that are left.
    fn follow_all(&mut self, servers: &[Server], verbs: &[&str]) -> String {
        let mut followed = Vec::new();
        loop {
            let report = self.rlock("doctor --json").done().json().remove(0);
            let findings = report["findings"].as_array().unwrap();
            let is_possible = |way: &&str| verbs.iter().any(|verb| way.starts_with(verb));
            let mut ways = findings.iter().filter_map(|one| one["fix"].as_str()?.split("; or ").find(is_possible));
            let Some(way) = ways.find(|way| !followed.contains(&(*way).to_owned())) else {
                let problems = findings.iter().filter(|one| one["severity"] == "problem");
                return problems.map(|one| one["check"].as_str().unwrap()).collect::<Vec<_>>().join(" ");
            };
            self.follow(way, servers);
            followed.push(way.to_owned());
        }
    }

    fn follow(&mut self, way: &str, servers: &[Server]) {
        if let Some(setting) = way.split(", ").next().unwrap().strip_prefix("CONFIG SET ") {
            writeln!(self.config, "{setting}").unwrap();
            for server in servers {
                paste(server, &format!("CONFIG SET {setting}"));
                until("the append-only file is written", || {
                    let info: String = server.query(&["INFO", "persistence"]);
                    info.contains("aof_rewrite_in_progress:0") && info.contains("aof_rewrite_scheduled:0")
                });
            }
            return;
        }
        let words: Vec<_> = way.split([' ', ',']).collect();
        let options =
            words.windows(2).filter(|pair| pair[0].starts_with("--") && pair[1].starts_with(char::is_numeric));
        self.options.extend(options.map(|pair| (pair[0].to_owned(), pair[1].to_owned())));
    }

    fn lines(&self, name: &str) -> usize {
        fs::read_to_string(self.dir.path().join(name)).unwrap_or_default().lines().count()
    }

    /// A holder, a waiter and a later run all succeed in spite of `fault`, which returns the server that has `job` then.
    fn jobs_survive<'a>(&self, fault: impl FnOnce() -> &'a Server) {
        let job = || {
            let mut run = self.rlock("run -q -k job");
            run.0.args(["-c", JUDGED]);
            run.start()
        };
        let mut holder = job();
        until("the first job starts", || self.lines("started") == 1 || holder.is_over());
        let mut waiter = job();
        let mut store = open(&self.url).0;
        until("the second job waits", || {
            waiter.is_over()
                || !store.features().ordered
                || store.inspect(&key("job"), ample()).unwrap().queue.len() == 1
        });
        let master = fault();
        let mut client = redis::Client::open(master.unix_url()).unwrap();
        let mut lease = || redis::Cmd::get("job").query::<String>(&mut client).ok();
        let first = until("the server has the lease", &mut lease);
        until("it is renewed", || holder.is_over() || lease().is_some_and(|now| now != first));
        assert!(!holder.is_over(), "{:?}: {:?}", self.options, holder.done());
        assert_eq!(self.lines("started"), 1);
        fs::write(self.dir.path().join("go"), "").unwrap();
        holder.done().code(0);
        waiter.done().code(0);
        job().done().code(0);
        assert_eq!([self.lines("started"), self.lines("overlaps")], [3, 0]);
    }

    /// Takes a lock that no process reclaims.
    fn acquire(&self) {
        at(&self.url, "acquire -k kept --ttl 1h").done().code(0);
    }

    fn has_kept_it(&self) {
        self.rlock("acquire --ttl=30s -n -k kept").done().code(75);
    }
}

const ANY: [&str; 2] = ["CONFIG SET ", "pass "];

/// Kills the first server, and returns the one of `heirs` that takes over.
fn fail_over<'a>(servers: &'a mut [Server], heirs: &[usize]) -> &'a Server {
    servers[0].stop();
    until("a replica is promoted", || heirs.iter().map(|at| &servers[*at]).find(|server| server.is_master()))
}

fn restarted(server: &mut Server) -> &Server {
    server.restart();
    server
}

#[test]
#[ignore = "needs Redis"]
fn a_single_server_keeps_its_locks_over_a_restart() {
    let mut operator = Operator::new("18s");
    let mut servers = [operator.server()];
    operator.url = servers[0].url();
    assert_eq!(operator.follow_all(&servers, &ANY), "");
    operator.acquire();
    operator.jobs_survive(|| restarted(&mut servers[0]));
    operator.has_kept_it();
}

#[test]
#[ignore = "slow: takes 29 s"]
fn a_server_that_cannot_be_changed_outwaits_the_leases_that_it_forgot() {
    let mut operator = Operator::new("12s");
    let mut servers = [Server::start()];
    operator.url = servers[0].url();
    assert_eq!(operator.follow_all(&servers, &["pass "]), "");
    operator.jobs_survive(|| {
        operator.rlock("acquire --ttl=30s -k kept").done().code(0);
        let end_ms = open(&operator.url).0.inspect(&key("kept"), ample()).unwrap().holders[0].until_ms;
        servers[0].restart();
        let mut run = operator.rlock("run -q -k kept");
        run.0.args(["date", "+%s%3N"]);
        let started_ms: u64 = run.done().code(0).stdout.trim().parse().unwrap();
        assert!(started_ms >= end_ms, "{started_ms} is before {end_ms}");
        &servers[0]
    });
}

#[test]
#[ignore = "slow: takes 10 s"]
fn a_cache_keeps_its_locks_when_it_is_full() {
    let mut operator = Operator::new("18s");
    let servers = [Server::with(&[DURABLE[0], DURABLE[1], "maxmemory 4mb", "maxmemory-policy allkeys-lru"])];
    operator.url = servers[0].url();
    assert_eq!(operator.follow_all(&servers, &ANY), "");
    operator.acquire();
    operator.jobs_survive(|| {
        let mut cache = servers[0].connect();
        let mut entries = 0..;
        until("the main key of a lock is evicted", || {
            let mut batch = redis::pipe();
            for entry in entries.by_ref().take(200) {
                batch.set_ex(format!("cache:{entry}"), "x".repeat(1000), 3600);
            }
            batch.exec(&mut cache).unwrap();
            !servers[0].query::<bool>(&["EXISTS", "kept"])
        });
        &servers[0]
    });
    operator.has_kept_it();
    assert_eq!(operator.follow_all(&servers, &ANY), "");
}

#[test]
#[ignore = "needs Redis"]
fn under_sentinel_jobs_outlive_the_master() {
    let mut operator = Operator::new("3s");
    let mut place = Sentinel::with_failover();
    operator.url = place.url();
    assert_eq!(operator.follow_all(place.servers(), &["CONFIG SET ", "pass --ttl", "pass --wait-replicas"]), "");
    assert_eq!((&*operator.options["--ttl"], operator.options.get("--wait-replicas")), ("20s", None));
    operator.jobs_survive(|| fail_over(place.servers_mut(), &[1, 2]));
}

#[test]
#[ignore = "slow: takes 11 s"]
fn under_sentinel_jobs_leave_a_master_that_is_cut_off() {
    let mut operator = Operator::new("30s");
    let place = Sentinel::with_failover();
    operator.url = place.url();
    assert_eq!(operator.follow_all(place.servers(), &["CONFIG SET "]), "");
    operator.jobs_survive(|| {
        place.partition();
        until("a replica is promoted", || place.servers()[1..].iter().find(|server| server.is_master()))
    });
    operator.rlock("acquire --ttl=30s -k other").done().code(0);
    assert!(!place.servers()[0].query::<bool>(&["EXISTS", "other"]));
}

/// Three masters with one replica each.
fn small_cluster(lines: &[&str]) -> Cluster {
    let place = Cluster::with(&[&["cluster-node-timeout 1500"], lines].concat());
    place.servers()[3..].iter().for_each(super::deployments::linked);
    place
}

#[test]
#[ignore = "slow: takes 44 s"]
fn in_a_cluster_with_one_replica_each_jobs_outlive_a_master() {
    let mut operator = Operator::new("3s");
    let mut place = small_cluster(&[]);
    operator.url = place.url();
    assert_eq!(operator.follow_all(place.servers(), &ANY), "");
    operator.jobs_survive(|| fail_over(place.servers_mut(), &[3]));
}

#[test]
#[ignore = "slow: takes 10 s"]
fn settings_that_need_every_replica_are_taken_back() {
    let mut operator = Operator::new("30s");
    let mut place = small_cluster(&["min-replicas-to-write 1"]);
    operator.url = place.url();
    operator.options.insert("--wait-replicas".into(), "1".into());
    // Only the replicas have it now, where it does no harm until they are promoted.
    place.servers()[..3].iter().for_each(|master| paste(master, "CONFIG SET min-replicas-to-write 0"));
    operator.follow_all(place.servers(), &["CONFIG SET min-replicas", "pass --wait-replicas"]);
    operator.jobs_survive(|| fail_over(place.servers_mut(), &[3]));
}

#[test]
#[ignore = "slow: takes 7 s"]
fn a_quorum_keeps_its_locks_over_the_restart_of_every_server() {
    let mut operator = Operator::new("18s");
    let mut servers = [(); 3].map(|()| operator.server());
    operator.url = servers.each_ref().map(Server::url).join(" ") + "?quorum-max-ttl=0";
    // They are all on this machine.
    assert_eq!(operator.follow_all(&servers, &ANY), "independence");
    operator.acquire();
    operator.jobs_survive(|| {
        servers.iter_mut().for_each(Server::stop);
        servers[..2].iter_mut().for_each(Server::restart);
        &servers[0]
    });
    operator.has_kept_it();
}
