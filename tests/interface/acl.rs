//! The ACL rules that the last release gave out still suffice. An administrator does not revisit them at an upgrade.

use kit::{Cluster, Cmd, Directory, Fixture, PgServer, Quorum, Redis, Sentinel, Server, TestStore, pasted, until};

use crate::interface::facts::{Facts, RELEASE, recorded};
use crate::interface::{output, started, typed};

const SUBCOMMANDS: &str = "run hold acquire renew release force-release inspect ttl list history stats check metrics \
    status retire freeze unfreeze export import doctor";
/// The releases whose SQL has created tables on PostgreSQL. Those tables still exist.
const WITH_TABLES: [&str; 7] = ["6ddf7f6", "0effb77", "a0ee2a31", "1bd7dd45", "880c8290", "1b0b24e7", RELEASE];
const READERS: &str = "inspect ttl list history stats check metrics status export";

/// A store that has a user for each subcommand, of the same name.
struct Limited<'a, P>(&'a Fixture<P>);

impl<'a, P: TestStore> Limited<'a, P> {
    /// Gives each user the release's rule `name`, or without a name the rule for its own subcommand.
    fn new(fixture: &'a Fixture<P>, servers: &[Server], name: Option<&str>) -> Self {
        let rules = Facts::parse(&recorded(RELEASE, "acl.txt"));
        for user in SUBCOMMANDS.split(' ') {
            let rule = pasted(&rules.words(name.unwrap_or(user)).join(" "));
            for server in servers {
                let mut command = redis::cmd("ACL");
                command.arg(&["SETUSER", user, "reset", "on", ">pw"]).arg(&rule).exec(&mut server.connect()).unwrap();
            }
        }
        let limited = Self(fixture);
        // The rule is in force, and searches must pass over the keys of others.
        limited.rlock("run -k other true").done().code(77);
        output(fixture, "acquire -k other --ttl 1h");
        limited
    }

    fn rlock(&self, line: &str) -> Cmd {
        let user = line.split(' ').next().unwrap();
        typed(self.0, line).env("RLOCK_URL", self.0.url().replace("app@", "").replace("://", &format!("://{user}:pw@")))
    }

    #[track_caller]
    fn works(&self, line: &str) -> String {
        let done = self.rlock(line).done().code(0);
        assert!(!done.stderr.contains("ACL"), "{line}: {done:?}");
        done.stdout
    }

    /// Everything but `doctor`.
    fn locks_and_inspects(&self) {
        self.contends();
        self.takes_steps();
        self.force_releases();
        let history = self.works("history job:a");
        for part in ["acquired", "succeeded", "busy", "released", "stuck"] {
            assert!(history.contains(part), "no {part} in {history}");
        }
        for line in ["stats", "check job:a --max-age 1h", "metrics"] {
            assert!(self.works(line).contains("job:a"), "{line}");
        }
        assert!(self.works("metrics").contains("rlock_runs_total{"));
    }

    fn holds_and_retires(&self) {
        let hold = self.rlock("hold -k job:h 9").under(&["sh", "-c", r#"exec 9< .; "$@""#, "sh"]);
        hold.done().is(0, "");
        self.0.freed("job:h");
        self.works("run -k job:e --expect 1h --keep-stderr true");
        assert!(self.works("status job:e").contains("expected every 1h"));
        self.works("retire job:e");
    }

    fn freezes(&self) {
        self.works("run -k job:z true");
        self.works("freeze job:z* --for 1h");
        assert!(self.0.is_held("job:z"));
        self.works("unfreeze job:*");
        assert!(!self.0.is_held("job:z"));
    }

    fn exports_and_imports(&self) {
        assert!(self.works("export job:*").contains(r#""key":"job:o""#));
        let old = Fixture::<Directory>::new();
        output(&old, "run -k job:m --once a --supersede=2 true");
        self.0.write("export", output(&old, "export"));
        self.works("import export");
        assert_eq!(self.works("run -k job:m --once a echo ran"), "");
    }

    fn contends(&self) {
        let holder = started(self.0, self.rlock("run -k job:a --ttl 1h"));
        self.rlock("run -k job:a -n true").done().code(75);
        self.rlock("run -k job:a -w 2.3 true").done().code(75);
        let waiter = self.rlock("run -k job:a true").start();
        // A quorum stores nothing of a waiter.
        if self.0.features().ordered {
            self.0.waiting("job:a", 1);
        }
        for line in ["inspect job:a", "ttl --json job:a", "list"] {
            assert!(self.works(line).contains("job:a"), "{line}");
        }
        self.0.go();
        holder.done().code(0);
        waiter.done().code(0);
        self.works("run -k job:a -k job:b -s true");
        if self.0.has_permits() {
            self.works("run -k job:a --permits 2 true");
            self.works("run -k job:a --supersede=1 --next true");
        }
        assert_eq!([(); 2].map(|()| self.works("run -k job:o --once a echo ran")), ["ran\n", ""]);
        self.works("run -k job:c --hold-at-least 1h true");
        assert!(self.0.is_held("job:c"));
    }

    fn takes_steps(&self) {
        let claim = self.works("acquire -k job:a --ttl 1h");
        self.rlock("acquire --ttl=30s -k job:a -w 2.3").done().code(75);
        self.works(&format!("renew {claim}"));
        self.rlock("run -k job:a -n true").env("RLOCK_CLAIM", claim.trim_end()).done().code(0);
        self.works(&format!("release {claim}"));
        assert!(!self.0.is_held("job:a"));
    }

    fn force_releases(&self) {
        let holder = started(self.0, self.rlock("run -k job:a --ttl 1m"));
        self.works("force-release --yes --reason stuck job:a");
        holder.done().code(79);
        let claim = self.works("acquire -k job:a --ttl 1h");
        self.works("force-release --yes --now job:a");
        output(self.0, "acquire -k job:a --ttl 1h");
        self.rlock(&format!("renew {claim}")).done().code(79);
        self.rlock(&format!("release {claim}")).done().code(79);
    }

    /// `doctor` sees enough to judge, and asks for no further permission but the optional ones, in a note.
    fn satisfies_doctor(&self) {
        let mut report = self.rlock("doctor --json -k job:a").done().json().remove(0);
        report["findings"]
            .as_array_mut()
            .unwrap()
            .retain(|one| one["check"] != "tracking" && one["check"] != "partition" || one["severity"] != "note");
        assert!(report["complete"] == true && !report.to_string().contains("ACL SETUSER"), "{report}");
    }
}

impl Limited<'_, Redis> {
    fn removes_foreign_locks(&self) {
        for lock in [["SET", "job:f", "value"].as_slice(), &["HSET", "job:f", "field", "value"]] {
            self.0.redis::<()>(lock);
            self.rlock("run -k job:f -w 2.3 true").done().code(75);
            self.works("force-release --yes --now job:f");
            self.works("run -k job:f -n true");
        }
    }
}

fn suffices_on_one_server<'a>(fixture: &'a Fixture<Redis>, name: Option<&str>) -> Limited<'a, Redis> {
    let limited = Limited::new(fixture, std::slice::from_ref(fixture.server()), name);
    limited.freezes();
    limited.locks_and_inspects();
    limited.removes_foreign_locks();
    limited.holds_and_retires();
    limited.exports_and_imports();
    limited
}

#[test]
#[ignore = "needs Redis"]
fn the_rule_in_the_manual_suffices() {
    suffices_on_one_server(&Fixture::single(), Some("readme")).satisfies_doctor();
}

#[test]
#[ignore = "needs Redis"]
fn doctors_rule_suffices() {
    for name in ["all", "no-star"] {
        suffices_on_one_server(&Fixture::single(), Some(name)).satisfies_doctor();
    }
}

#[test]
#[ignore = "needs Redis"]
fn doctors_rule_for_each_subcommand_suffices() {
    let fixture = Fixture::single();
    let limited = suffices_on_one_server(&fixture, None);
    assert_eq!(limited.rlock("doctor --json").done().json()[0]["nodes"][0]["facts"]["role"], "master");
    let holder = started(&fixture, limited.rlock("run -k job:r --ttl 20s"));
    let first = fixture.held("job:r").until_ms;
    until("the lease is renewed", || fixture.held("job:r").until_ms > first);
    fixture.go();
    holder.done().code(0);
}

fn suffices<'a, P: TestStore>(fixture: &'a Fixture<P>, servers: &[Server], name: &str) -> Limited<'a, P> {
    let limited = Limited::new(fixture, servers, Some(name));
    limited.locks_and_inspects();
    limited.satisfies_doctor();
    limited
}

struct ThirdDatabase(Server);

impl TestStore for ThirdDatabase {
    fn start() -> Self {
        Self(Server::start())
    }

    fn url(&self) -> String {
        self.0.url() + "/3"
    }
}

#[test]
#[ignore = "needs Redis"]
fn doctors_rule_suffices_in_another_database() {
    let fixture = Fixture::<ThirdDatabase>::new();
    suffices(&fixture, std::slice::from_ref(&fixture.store.0), "database");
}

#[test]
#[ignore = "needs Redis"]
fn doctors_rule_suffices_under_sentinel() {
    let fixture = Fixture::<Sentinel>::new();
    fixture.store.servers()[0].await_replicas(2);
    suffices(&fixture, fixture.store.servers(), "sentinel").works("run -k job:w --wait-replicas 1 true");
}

#[test]
#[ignore = "needs Redis"]
fn doctors_rule_suffices_in_a_cluster() {
    let fixture = Fixture::<Cluster>::new();
    suffices(&fixture, fixture.store.servers(), "cluster");
}

#[test]
#[ignore = "needs Redis"]
fn doctors_rule_suffices_on_a_quorum() {
    let fixture = Fixture::<Quorum<3>>::new();
    suffices(&fixture, fixture.store.servers(), "quorum");
}

#[test]
#[ignore = "needs Redis"]
fn the_rule_for_a_hosted_cluster_suffices() {
    let fixture = Fixture::<Cluster>::new();
    suffices(&fixture, fixture.store.servers(), "hosted-cluster");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn doctors_statements_suffice_on_postgres() {
    for release in WITH_TABLES {
        let fixture = Fixture::at(PgServer::empty(""));
        let server = &fixture.store;
        server.sql("CREATE ROLE locker ROLE app; CREATE ROLE reader");
        server.sql(&recorded(release, "acl-postgres.sql"));
        for user in SUBCOMMANDS.split(' ') {
            let is_reader = READERS.split(' ').any(|name| name == user);
            let role = if is_reader { "reader" } else { "locker" };
            server.sql(&format!("CREATE USER \"{user}\" PASSWORD 'pw' IN ROLE {role}"));
        }
        let limited = Limited(&fixture);
        limited.locks_and_inspects();
        limited.holds_and_retires();
        // 0.3.0 had neither subcommand, and so gave no rights for them.
        if release != WITH_TABLES[0] {
            limited.exports_and_imports();
        }
    }
}

/// Without the runs in progress, a log would hide that a run has lost its lease.
#[test]
#[ignore = "needs Redis"]
fn a_rule_without_hvals_is_told_to_add_it() {
    let fixture = Fixture::single();
    let limited = Limited::new(&fixture, std::slice::from_ref(fixture.server()), None);
    limited.works("run -k job:a true");
    for user in ["history", "stats"] {
        fixture.redis::<()>(&["ACL", "SETUSER", user, "-hvals"]);
        limited.rlock(&format!("{user} job:a")).done().assert_message(77, &["ACL SETUSER", "+hvals"]);
    }
}
