//! The fields of `--json` and `--report`, with their types.

use kit::{
    ConsulPrefix, Directory, Etcd, Fixture, Postgres, Quorum, Redis, Server, TestStore, ZooKeeper, json_lines, until,
};
use nix::sys::signal::Signal;
use serde_json::Value;

use crate::interface::facts::Facts;
use crate::interface::{output, started, typed};

/// Fields whose values are a fixed set, which scripts compare with.
const ENUMERATED: [&str; 8] = ["v", "cause", "outcome", "event", "result", "status", "kind", "state"];

/// Adds `PATH:TYPE`, and `PATH=VALUE` if the field is enumerated. A field that was null must be able to be null again.
fn describe(path: &str, value: &Value, words: &mut Vec<String>) {
    let kind = match value {
        Value::Null => return words.push(format!("{path}:null")),
        Value::Bool(_) => "boolean",
        Value::Number(number) if number.is_f64() => "float",
        Value::Number(_) => "integer",
        Value::String(text) if humantime::parse_rfc3339(text).is_ok() => "time",
        Value::String(_) => "string",
        Value::Array(_) => "list",
        Value::Object(_) => "object",
    };
    words.push(format!("{path}:{kind}"));
    if ENUMERATED.contains(&path.rsplit('.').next().unwrap()) {
        words.push(format!("{path}={value}"));
    }
    for item in value.as_array().into_iter().flatten() {
        describe(&format!("{path}[]"), item, words);
    }
    for (name, field) in value.as_object().into_iter().flatten() {
        describe(&format!("{path}.{name}"), field, words);
    }
}

impl Facts {
    fn add_json(&mut self, subject: &str, lines: &[Value]) {
        assert!(!lines.is_empty(), "{subject} printed nothing");
        let mut words = Vec::new();
        for line in lines {
            describe("", line, &mut words);
        }
        words.sort();
        self.add(subject, words);
    }

    /// Runs `line` with `--json`, and adds its output to the facts of its subcommand.
    fn add_output<P: TestStore>(&mut self, fixture: &Fixture<P>, line: &str) {
        let done = typed(fixture, &format!("--json {line}")).done();
        assert_ne!(done.stdout, "", "{line}: {done:?}");
        self.add_json(line.split(' ').next().unwrap(), &done.json());
    }

    /// Leaves out the findings, which on most stores depend on the host.
    fn add_doctor<P: TestStore>(&mut self, fixture: &Fixture<P>) {
        let mut report = typed(fixture, "doctor --json").done().json().remove(0);
        report["findings"].as_array_mut().unwrap().clear();
        self.add_json("doctor", &[report]);
    }
}

/// Every optional field of an owner has a value. A holder that misses a wake-up renews before the test gives up.
const OWNER: &str = "-k job -k other --ttl 1m --label note --on-lost pause --report report";

fn a_holder_and_a_waiter<P: TestStore>(fixture: &Fixture<P>, facts: &mut Facts) {
    output(fixture, &format!("run {OWNER} true"));
    let holder = started(fixture, typed(fixture, &format!("run {OWNER}")));
    let waiter = typed(fixture, &format!("run {OWNER} true")).start();
    fixture.waiting("job", 1);
    typed(fixture, &format!("run {OWNER} -n true")).done().code(75);
    for line in ["inspect job free", "list", "ttl job free", "check job free --max-age 1h"] {
        facts.add_output(fixture, line);
    }
    for line in ["inspect job", "list"] {
        fixture.write("changes", "");
        let _watch = fixture.through("sh", &["-c", &format!("exec \"$R\" {line} --watch --json > changes")]).start();
        facts.add_json(&format!("{line} --watch"), &json_lines(&fixture.written("changes"))[..1]);
    }
    waiter.signal(Signal::SIGTERM);
    waiter.ended();
    facts.add_output(fixture, "force-release --yes --reason why --label note job free");
    holder.done().code(79);
}

/// `--once`, the queue options, and the subcommands that take a claim.
fn options_and_steps<P: TestStore>(fixture: &Fixture<P>, facts: &mut Facts) {
    for (rest, code) in [("a true", 0), ("a true", 0), ("b false", 1), ("b --attempts 1 true", 75)] {
        typed(fixture, &format!("run -k once --report report --once {rest}")).done().code(code);
    }
    for line in ["inspect once", "history once", "stats once", "check once --max-age 1h"] {
        facts.add_output(fixture, line);
    }
    output(fixture, "run -k tolerant --success-codes 1 --report report false");
    facts.add_output(fixture, "history tolerant");
    if fixture.features().slots {
        output(fixture, "run -k pool --permits 2 --report report true");
    }
    if fixture.features().supersede {
        let _holder = started(fixture, typed(fixture, "run -k deploy --supersede=2 --ttl 1h"));
        typed(fixture, "run -k deploy --supersede=1 --report report true").done().code(75);
        let _waiter = fixture.waiter("deploy", 1, &["--supersede=3", "true"]);
        facts.add_output(fixture, "inspect deploy");
    }
    if fixture.features().detached {
        let claim = output(fixture, "acquire -k step --ttl 1h");
        for subcommand in ["renew", "release", "release", "renew"] {
            facts.add_output(fixture, &format!("{subcommand} {claim}"));
        }
        output(fixture, "freeze cold --for 1h --reason why");
        output(fixture, "run -k cold --skip --report report true");
        for line in ["inspect cold", "status cold", "history cold"] {
            facts.add_output(fixture, line);
        }
    }
    facts.add_json("--report", &fixture.reports("report"));
}

/// Jobs that are expected, failing, held, stuck and retired.
fn monitored_jobs<P: TestStore>(fixture: &Fixture<P>, facts: &mut Facts) {
    output(fixture, "run -k watched:daily --once-per day --once-name name true");
    output(fixture, "run -k watched:failing --expect 1h true");
    fixture.run("watched:failing", &["--keep-stderr", "-c", "echo why >&2; exit 2"]).done().code(2);
    let _running = started(fixture, typed(fixture, "run -k watched:running --ttl 1h"));
    for line in ["status watched:*", "check watched:*", "history --failed", "stats watched:*"] {
        facts.add_output(fixture, line);
    }
    facts.add_output(fixture, "inspect -v watched:daily watched:failing");
    let _stuck = started(fixture, typed(fixture, "run -k stuck --ttl 1h --warn-held 0.1"));
    until("the job is stuck", || !typed(fixture, "status stuck").done().status.success());
    facts.add_output(fixture, "status stuck");
    typed(fixture, "run -k named --name first --expect day false").done().code(1);
    facts.add_output(fixture, "status named");
    output(fixture, "retire --job first named");
    facts.add_output(fixture, "history named");
    typed(fixture, "run -k excused --once-per day --attempts 1 false").done().code(1);
    facts.add_output(fixture, "status excused");
    output(fixture, "retire --dismiss excused");
    facts.add_output(fixture, "history excused");
    output(fixture, "retire watched:failing");
    facts.add_output(fixture, "history watched:failing");
}

fn json_of<P: TestStore>(fixture: &Fixture<P>) -> Facts {
    let mut facts = Facts::default();
    a_holder_and_a_waiter(fixture, &mut facts);
    output(fixture, "run -k kept --hold-at-least 1h --report report true");
    typed(fixture, "run -k job --report report false").done().code(1);
    for line in ["acquire -k a -k b --ttl 1h", "acquire -k c -s --ttl 1h", "acquire -k d --permits 2 --ttl 1h"] {
        facts.add_json("acquire", &json_lines(&output(fixture, &format!("{line} --format json"))));
    }
    for line in ["acquire -k e --ttl 30s", "inspect c d", "force-release --yes --now a", "history job a", "stats job"] {
        facts.add_output(fixture, line);
    }
    facts.add_doctor(fixture);
    options_and_steps(fixture, &mut facts);
    monitored_jobs(fixture, &mut facts);
    facts
}

#[test]
fn fields_remain_in_a_directory() {
    json_of(&Fixture::<Directory>::new()).include("json-local.txt");
}

#[test]
#[ignore = "needs Redis"]
fn fields_remain_on_redis() {
    let fixture = Fixture::single();
    let mut facts = json_of(&fixture);
    fixture.redis::<()>(&["SET", "foreign", "value", "EX", "3600"]);
    for line in
        ["inspect foreign", "force-release --yes foreign", "force-release --yes --now foreign", "doctor --acl *"]
    {
        facts.add_output(&fixture, line);
    }
    // A server that keeps nothing on disk always has a finding.
    facts.add_output(&fixture, "doctor");
    facts.include("json-redis.txt");
}

#[test]
#[ignore = "needs Redis"]
fn the_fields_of_a_quorum_remain() {
    let mut fixture = Fixture::<Quorum<3>>::new();
    fixture.store.servers_mut()[2].stop();
    let mut facts = Facts::default();
    output(&fixture, "acquire -k job --ttl 1h");
    for line in ["inspect job", "list", "ttl job", "force-release --yes --now job"] {
        facts.add_output(&fixture, line);
    }
    monitored_jobs(&fixture, &mut facts);
    facts.include("json-quorum.txt");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn the_fields_of_postgres_remain() {
    let fixture = Fixture::<Postgres>::new();
    let mut facts = json_of(&fixture);
    facts.add_output(&fixture, "doctor --acl *");
    facts.include("json-postgres.txt");
}

#[test]
#[ignore = "needs etcd"]
fn the_fields_of_etcd_remain() {
    let fixture = Fixture::<Etcd>::new();
    let mut facts = Facts::default();
    facts.add_doctor(&fixture);
    output(&fixture, "acquire -k job --ttl 1h");
    let _waiter = fixture.store.client(&["lock", "job"]).start();
    until("etcdctl waits", || fixture.inspect("job").foreign_queue.len() == 1);
    facts.add_output(&fixture, "inspect -v job");
    options_and_steps(&fixture, &mut facts);
    monitored_jobs(&fixture, &mut facts);
    facts.include("json-etcd.txt");
}

fn doctor_and_records_of<P: TestStore>() -> Facts {
    let mut facts = Facts::default();
    let fixture = Fixture::<P>::new();
    facts.add_doctor(&fixture);
    options_and_steps(&fixture, &mut facts);
    monitored_jobs(&fixture, &mut facts);
    facts
}

#[test]
#[ignore = "needs ZooKeeper"]
fn the_fields_of_zookeeper_remain() {
    doctor_and_records_of::<ZooKeeper>().include("json-zk.txt");
}

#[test]
#[ignore = "needs Consul"]
fn the_fields_of_consul_remain() {
    doctor_and_records_of::<ConsulPrefix>().include("json-consul.txt");
}

#[test]
#[ignore = "needs Redis"]
fn the_fields_of_a_run_in_trouble_remain() {
    let fixture = Fixture::<Redis>::on(Server::with_own_clock(&["user app on >pw ~* +@all"]));
    let mut facts = Facts::default();
    let app = fixture.url().replace("://", "://app:pw@");
    let _paused =
        started(&fixture, typed(&fixture, "run -k job --ttl 5s --on-lost pause --label note").env("RLOCK_URL", app));
    fixture.redis::<()>(&["ACL", "SETUSER", "app", "-eval", "-evalsha"]);
    let paused = until("the run is paused", || {
        let view = typed(&fixture, "inspect --json job").done().json().remove(0);
        view["paused"][0]["paused_ms"].is_number().then(|| view["paused"].clone())
    });
    facts.add_json("inspect, paused", &[paused]);

    let late = started(&fixture, typed(&fixture, "run -k late --ttl 1h"));
    late.signal(Signal::SIGSTOP);
    until("rlock is stopped", || kit::state(&late.pid().to_string()) == Some('T'));
    fixture.server().set_clock(40 * 60 * 1000);
    let overdue = until("a renewal is overdue", || {
        let view = typed(&fixture, "inspect --json late").done().json().remove(0);
        Some(view["holders"][0]["not_renewed_ms"].clone()).filter(|value| !value.is_null())
    });
    facts.add_json("inspect, not_renewed_ms", &[overdue]);
    facts.include("json-trouble.txt");
}
