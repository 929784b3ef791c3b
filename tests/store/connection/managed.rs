//! The habits of managed servers and proxies: no CONFIG, renamed and forbidden commands, eviction.

use kit::{Calls as _, Fate, PATIENCE, Proxy, Server, TTL, ample, id, key, open};
use rlock::claim::RenewResult;
use rlock::registry::Url;
use rlock::store::StoreErrorKind::Refused;
use rlock::store::doctor::DoctorRequest;
use rlock::store::{Options, StoreError};

use crate::store::support::{StoreExt as _, is_misconfigured, run};

fn without(commands: &str) -> Server {
    let lines: Vec<_> = commands.split(' ').map(|name| format!("rename-command {name} hidden-{name}")).collect();
    Server::with(&lines.iter().map(String::as_str).collect::<Vec<_>>())
}

/// What the doctor's `check` finds; empty for nothing.
fn found(url: &str, check: &str) -> String {
    let request = DoctorRequest {
        key: Some(key("k")),
        scratch: key("scratch"),
        id: id(9),
        ttl: TTL,
        kill_delay: TTL / 6,
        sit_out: None,
        keeps_log: true,
    };
    let findings = open(url).0.diagnose(&request, PATIENCE).unwrap().findings;
    findings.into_iter().filter(|finding| finding.check == check).map(|finding| finding.what).collect()
}

#[test]
#[ignore = "needs Redis"]
fn no_administrative_command_is_needed() {
    let server = without("CONFIG INFO CLIENT SCRIPT DEBUG KEYS COMMAND ACL HELLO DBSIZE WAIT ROLE PUBLISH");
    let mut store = open(&server.url()).0;
    store.acquire("k", 1);
    expect!(store.try_renew("k", 1), Ok(RenewResult::Renewed { .. }));
    assert_eq!(store.names(None), ["k"]);
    store.release("k", 1);
    assert_eq!(found(&server.url(), "commands"), "");
    assert_eq!(found(&server.url(), "fsync"), "appendfsync cannot be checked without CONFIG GET");
}

#[test]
#[ignore = "needs Redis"]
fn the_first_request_names_every_command_that_the_script_misses() {
    let server = without("TIME ZADD BLPOP");
    is_misconfigured(open(&server.url()).0.try_acquire("k", 1), "script, TIME, ZADD; have it enabled");
    assert_eq!(found(&server.url(), "commands"), "the server lacks BLPOP, TIME, ZADD");

    let server = Server::with(&["user default on nopass ~* +@all -time -zadd"]);
    let text = expect!(open(&server.url()).0.try_acquire("k", 1), Err(StoreError { kind: Refused, text, .. }) => text);
    assert!(text.contains("may not run TIME, ZADD; grant it with: ACL SETUSER default "), "{text}");
    assert_eq!(redis::cmd("DBSIZE").query(&mut server.connect()), Ok(0));
}

#[test]
#[ignore = "needs Redis"]
fn doctor_finds_each_permission_that_is_missing() {
    let server = Server::with(&["user app on >pw"]);
    let url = server.url().replace("://", "://app:pw@");
    let rule = kit::pasted(&Url::parse(&url).unwrap().acl("k", &[], &Options::default()).unwrap());
    // The other rights are optional, and have findings of their own.
    let is_needed =
        |word: &&String| word.starts_with('+') && !["+info", "+hello", "+client|tracking"].contains(&word.as_str());
    for missing in rule.iter().filter(is_needed) {
        run(&server, &["ACL", "SETUSER", "app", "-@all"]);
        run(&server, &rule.iter().filter(|word| *word != missing).map(String::as_str).collect::<Vec<_>>());
        assert_eq!(found(&url, "permissions"), format!("the user may not run {}", missing[1..].to_uppercase()));
    }
    assert_eq!(found(&url, "keys"), "");
    run(&server, &["ACL", "SETUSER", "app", "+@all", "resetkeys", "~k"]);
    assert!(found(&url, "keys").contains("side keys") && found(&url, "permissions").is_empty());
}

#[test]
#[ignore = "needs Redis"]
fn a_ban_on_scripts_is_named() {
    const LACKS: &str = "lacks Lua scripts (EVAL and EVALSHA)";
    for names in ["EVAL", "EVAL EVALSHA"] {
        is_misconfigured(open(&without(names).url()).0.try_acquire("k", 1), LACKS);
    }
    let server = Server::start();
    let refusals = [
        "-unsupported command 'evalsha'\r\n",
        "-ERR command 'EVAL' is not allowed\r\n",
        "-ERR scripting is disabled\r\n",
        // Valkey 9.1 without its Lua module.
        "-ERR Could not find scripting engine 'lua'\r\n",
    ];
    for refusal in refusals.map(Some).into_iter().chain([None]) {
        let proxy = Proxy::on_requests(server.port(), move |_, request| {
            let is_script = request.windows(4).any(|part| part == b"EVAL");
            if is_script { refusal.map_or(Fate::Close, Fate::Reply) } else { Fate::Pass }
        });
        // To a run, a proxy that just hangs up looks like an outage.
        if refusal.is_some() {
            is_misconfigured(open(&proxy.url()).0.try_acquire("k", 1), LACKS);
        }
        assert_eq!(found(&proxy.url(), "commands"), "the server lacks EVAL, EVALSHA");
    }
}

#[test]
#[ignore = "needs Redis"]
fn a_user_whose_rule_lacks_the_database_is_advised_to_add_it() {
    let server = Server::start();
    // As Valkey 9.1 does. Database 0 is never selected, so there it refuses each command that has a key.
    let proxy = Proxy::on_requests(server.port(), |_, request| {
        let is_denied = ["SELECT", "job"].iter().any(|word| String::from_utf8_lossy(request).contains(word));
        if is_denied { Fate::Reply("-NOPERM No permissions to access database\r\n") } else { Fate::Pass }
    });
    for db in [0, 3] {
        for line in ["run -k job true", "doctor -k job"] {
            let done = kit::rlock(line.split(' ')).env("RLOCK_URL", format!("{}/{db}", proxy.url())).done();
            done.assert_message(77, &[&format!("ACL SETUSER default db={db}")]);
        }
    }
}

#[test]
#[ignore = "needs Redis"]
fn a_policy_is_found_exactly_if_it_evicts_a_held_lock() {
    let server = Server::start();
    let policies =
        "noeviction allkeys-lru allkeys-lfu allkeys-random volatile-lru volatile-lfu volatile-random volatile-ttl";
    let mut store = open(&server.url()).0;
    for policy in policies.split(' ') {
        let evicts = policy != "noeviction";
        run(&server, &["CONFIG", "SET", "maxmemory-policy", policy]);
        let token = store.acquire(policy, 1);
        run(&server, &["CONFIG", "SET", "maxmemory", "1"]);
        assert_eq!(found(&server.url(), "eviction").contains(policy), evicts, "{policy}");
        assert!(found(&server.url(), "memory").starts_with("0 B of"), "{policy}");
        // Under the other policies, the lock is pinned.
        let is_lost = policy.starts_with("allkeys");
        assert_eq!(store.status(policy).is_free(), is_lost, "{policy}");
        run(&server, &["CONFIG", "SET", "maxmemory", "100mb"]);
        // Unless another has taken the key meanwhile, the next renewal repairs the damage.
        let renewal = store.send_renew(
            &key(policy),
            &rlock::claim::RenewRequest { token: Some(token), ..kit::renew_request(1) },
            ample(),
        );
        assert_eq!(expect!(renewal, Ok(RenewResult::Renewed { restored, .. }) => restored), is_lost, "{policy}");
        store.release(policy, 1);
    }
}
