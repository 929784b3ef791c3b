//! What is particular to Consul. `scripts/consul.sh` adds the long forms and a newer server.

mod access;
mod clients;
mod cluster;
mod releases;
mod variables;
mod waiters;

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use kit::{
    Calls as _, ConsulPrefix, EXITS_ON_TERM, Fate, Proxy, TTL, TestStore as _, acquire_request, ample, consul_url, id,
    key, open, until,
};
use rlock::claim::{AcquireRequest, AcquireResult, Limit, RenewRequest, RenewResult};
use rlock::clock::BootInstant;
use serde_json::{Value, json};

use crate::store::support::{StoreExt as _, runs};

type Fixture = kit::Fixture<ConsulPrefix>;

fn destroy(place: &ConsulPrefix, session: &str) {
    place.agent.call("PUT", &format!("session/destroy/{session}"), "");
}

#[track_caller]
fn assert_nothing_is_left(place: &ConsulPrefix) {
    assert_eq!((place.stored(), place.sessions("job")), (Value::Null, vec![]));
}

#[test]
#[ignore = "needs Consul"]
fn the_token_is_the_index_of_the_lock_and_only_the_ttl_ends_the_session() {
    let place = ConsulPrefix::start();
    let mut store = open(place.url().split('?').next().unwrap()).0;
    let token = store.acquire("job", 1);
    expect!(store.try_renew("job", 1), Ok(RenewResult::Renewed { left_ms: 30_000, .. }));
    let lock = place.stored()[0].take();
    assert_eq!([&lock["ModifyIndex"], &lock["Flags"]], [token, 3_304_740_253_564_472_344]);
    let session = &place.agent.call("GET", &format!("session/info/{}", lock["Session"].as_str().unwrap()), "")[0];
    assert_eq!(json!([session["Behavior"], session["LockDelay"]]), json!(["release", 30_000_000_000_u64]));
    assert!(!session.to_string().contains("serfHealth"), "{session}");
    expect!(store.try_acquire("job", 2), Ok(AcquireResult::Busy { .. }));
    store.release("job", 1);
    assert_nothing_is_left(&place);
    assert!(store.acquire("job", 3) > token, "a release starts no lock delay");
}

#[test]
#[ignore = "needs Consul"]
fn a_waiter_does_not_get_the_room_that_it_saw_once_another_has_taken_it() {
    for limit in [1, 2] {
        let place = ConsulPrefix::start();
        let [mut holder, mut first, mut second] = runs(&place.url());
        let claim = |bits| AcquireRequest { limit: Limit::of(limit), ..acquire_request(bits, true) };
        for at in 0..limit.into() {
            holder.send_acquire(&key("job"), &claim(10 + at), ample()).unwrap();
        }
        expect!(first.send_acquire(&key("job"), &claim(2), ample()), Ok(AcquireResult::Waiting { position: 0, .. }));
        expect!(second.send_acquire(&key("job"), &claim(3), ample()), Ok(AcquireResult::Waiting { .. }));
        holder.try_renew("job", 10).unwrap();
        first.stays_asleep("job", 2);
        holder.release("job", 10);
        first.is_woken("job", 2);
        expect!(second.send_acquire(&key("job"), &claim(3), ample()), Ok(AcquireResult::Granted { .. }));
        expect!(first.send_acquire(&key("job"), &claim(2), ample()), Ok(AcquireResult::Waiting { .. }));
    }
}

#[test]
#[ignore = "needs Consul"]
fn a_run_without_a_log_makes_six_requests_and_none_of_them_can_be_replayed() {
    for kind in ["-x", "--permits=2"] {
        let fixture = Fixture::new();
        let sent = Arc::new(Mutex::new(Vec::new()));
        let log = Arc::clone(&sent);
        let proxy = Proxy::on_requests(fixture.store.agent.port, move |_, chunk| {
            log.lock().unwrap().push(String::from_utf8_lossy(chunk).into_owned());
            Fate::Pass
        });
        let url = consul_url(&[proxy.port()], &fixture.store.prefix);
        let clocks = kit::Clocks::new();
        clocks.slow(fixture.run("job", &[kind, "--log-entries=0", "--url", &url, "true"])).done().is(0, "");
        let sent = sent.lock().unwrap();
        assert_eq!(sent.iter().filter(|request| !request.contains("&wait=")).count(), 6, "{sent:#?}");
        let replay = || {
            for request in sent.iter().filter(|request| request.starts_with("PUT /v1/txn")) {
                let reply = fixture.store.agent.call("PUT", "txn", request.split_once("\r\n\r\n").unwrap().1);
                assert!(reply["Errors"].is_array(), "{request}");
            }
        };
        replay();
        assert_nothing_is_left(&fixture.store);
        let _next = fixture.holder_until_go(&[kind]);
        replay();
    }
}

#[test]
#[ignore = "needs Consul"]
fn a_run_survives_the_loss_of_any_reply_and_any_transient_error() {
    let fixture = Fixture::new();
    let errors = [
        "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n",
        "HTTP/1.1 408 \r\nContent-Length: 0\r\n\r\n",
        "HTTP/1.1 429 \r\nContent-Length: 0\r\n\r\n",
        "HTTP/1.1 500 \r\nContent-Length: 17\r\n\r\nNo cluster leader",
    ];
    for (nth, error) in (0..9).flat_map(|nth| errors.map(Some).into_iter().chain([None]).map(move |error| (nth, error)))
    {
        let count = AtomicUsize::new(0);
        let port = fixture.store.agent.port;
        let fate = move |bad| if count.fetch_add(1, Ordering::Relaxed) == nth { bad } else { Fate::Pass };
        let proxy = match error {
            Some(error) => Proxy::on_requests(port, move |_, _| fate(Fate::Reply(error))),
            None => Proxy::on_replies(port, move |_| fate(Fate::Close)),
        };
        let url = consul_url(&[kit::free_port(), proxy.port()], &fixture.store.prefix);
        fixture.run("job", &["-qn", "--url", &url, "echo", "ran"]).done().is(0, "ran\n");
        assert_eq!(fixture.store.stored(), Value::Null, "{nth} {error:?}");
    }
}

#[test]
#[ignore = "needs Consul"]
fn a_run_that_gives_up_after_an_unanswered_grant_leaves_no_ghost() {
    let fixture = Fixture::new();
    let replies = AtomicUsize::new(0);
    // The read and the session are answered.
    let proxy = Proxy::on_replies(fixture.store.agent.port, move |_| {
        if replies.fetch_add(1, Ordering::Relaxed) < 2 { Fate::Pass } else { Fate::Drop }
    });
    let url = consul_url(&[proxy.port()], &fixture.store.prefix);
    fixture.run("job", &["--store-timeout=4s", "--url", &url, "true"]).done().code(69);
    kit::promptly("the key is free", || !fixture.is_held("job"));
}

#[test]
#[ignore = "needs Consul"]
fn a_waiter_whose_session_ends_starts_over() {
    let fixture = Fixture::new();
    let mut holder = open(&fixture.url()).0;
    holder.acquire("job", 1);
    let waiter = fixture.waiter("job", 1, &["-q", "touch", "ran"]);
    let end_session = || {
        let own = fixture.store.sessions("job").into_iter().find(|(_, pid)| *pid == waiter.pid().to_string());
        destroy(&fixture.store, &own.unwrap().0);
    };
    end_session();
    fixture.waiting("job", 1);
    assert!(!fixture.path("ran").exists());
    end_session();
    holder.release("job", 1);
    waiter.done().is(0, "");
    assert_nothing_is_left(&fixture.store);
}

#[test]
#[ignore = "needs Consul"]
fn the_lock_delay_keeps_the_place_of_a_holder_whose_session_ends_early() {
    let case = |kind| {
        let fixture = Fixture::new();
        let url = fixture.url().replace("delay=0s", "delay=8s");
        let holder = fixture.run("job", &[kind, "--ttl=1h", "--url", &url, "-c", EXITS_ON_TERM]).start();
        fixture.written("pid");
        let ended = BootInstant::now();
        destroy(&fixture.store, &fixture.store.sessions("job")[0].0);
        holder.done().assert_own_message(79, &["`job`"]);
        fixture.run("job", &["-n", "true"]).done().assert_message(75, &["lock delay", "at most"]);
        let _other_permit = (kind != "-x").then(|| fixture.holder_until_go(&["-n", kind]));
        fixture.run("job", &["-q", kind, "true"]).done().is(0, "");
        assert!(BootInstant::now().since(ended) >= Duration::from_secs(8), "{kind}");
        assert!(kind != "-x" || fixture.store.stored().is_null());
    };
    std::thread::scope(|scope| {
        for kind in ["-x", "--permits=2"] {
            scope.spawn(move || case(kind));
        }
    });
}

#[test]
#[ignore = "needs Consul"]
fn the_lock_delay_keeps_more_permits_than_one_transaction_can_test() {
    for (delay, expected) in [("delay=60s", 0), ("delay=0s", 18)] {
        let place = ConsulPrefix::start();
        let mut store = open(&place.url().replace("delay=0s", delay)).0;
        let mut is_granted = |bits: &u128| {
            let permit = AcquireRequest { limit: Limit::of(18), ..acquire_request(*bits, false) };
            matches!(store.send_acquire(&key("job"), &permit, ample()).unwrap(), AcquireResult::Granted { .. })
        };
        assert_eq!((1..20).filter(&mut is_granted).count(), 18);
        for (session, _) in place.sessions("job") {
            destroy(&place, &session);
        }
        assert_eq!((21..40).filter(is_granted).count(), expected, "{delay}");
    }
}

#[test]
#[ignore = "needs Consul"]
fn one_lock_delay_among_many_dead_holders_keeps_out_every_other_limit() {
    for has_delay in [true, false] {
        let place = ConsulPrefix::start();
        let put = |path: &str, body: Value| place.agent.call("PUT", path, &body.to_string());
        let session = put("session/create", json!({"LockDelay": if has_delay { "60s" } else { "0s" }}))["ID"].take();
        let session = session.as_str().unwrap();
        let dir = format!("kv/{}/job", place.prefix);
        put(&format!("{dir}/{session}?acquire={session}"), Value::Null);
        // Ninety others sort before it: more than a grant and one further transaction can test.
        let others = (0..90).map(|at| format!("00000000-0000-0000-0000-{at:012}"));
        let holders: Value = others.chain([session.into()]).map(|session| (session, true)).collect();
        put(&format!("{dir}/.lock?flags=16210313421097356768"), json!({"Limit": 91, "Holders": holders}));
        destroy(&place, session);
        let mut store = open(&place.url()).0;
        let is_free = store.status("job").is_free();
        for limit in [1, 2] {
            let result = store.send_acquire(
                &key("job"),
                &AcquireRequest { limit: Limit::of(limit), ..acquire_request(limit.into(), false) },
                ample(),
            );
            assert_eq!([matches!(result, Ok(AcquireResult::Granted { .. })), is_free], [!has_delay; 2], "{result:?}");
            if !has_delay {
                store.release("job", limit.into());
            }
        }
    }
}

#[test]
#[ignore = "needs Consul"]
fn confirming_an_unanswered_grant_takes_one_request_and_a_renewal_two() {
    let place = ConsulPrefix::start();
    let sent = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&sent);
    let seen = Arc::clone(&sent);
    let lossy =
        Proxy::on_replies(
            place.agent.port,
            move |_| {
                if seen.load(Ordering::Relaxed) == 3 { Fate::Close } else { Fate::Pass }
            },
        );
    let proxy = Proxy::on_requests(lossy.port(), move |_, _| {
        count.fetch_add(1, Ordering::Relaxed);
        Fate::Pass
    });
    let mut store = kit::open_unlogged(&consul_url(&[proxy.port()], &place.prefix));
    store.try_acquire("job", 1).unwrap_err();
    store.acquire("job", 1);
    assert_eq!(sent.load(Ordering::Relaxed), 3 + 1);
    expect!(store.try_renew("job", 1), Ok(RenewResult::Renewed { .. }));
    assert_eq!(sent.load(Ordering::Relaxed), 3 + 1 + 2);
}

#[test]
#[ignore = "needs Consul"]
fn a_grant_that_expires_while_it_is_confirmed_is_no_force_release() {
    let place = ConsulPrefix::start();
    let proxy = Proxy::on_requests(place.agent.port, |_, request| {
        Fate::Replace(String::from_utf8_lossy(request).replace("session/renew/", "session/destroy/"))
    });
    let expired = Proxy::on_replies(proxy.port(), |reply| {
        let not_found = "HTTP/1.1 404 \r\nContent-Length: 24\r\n\r\nSession id 'x' not found";
        if reply.trim_ascii_end().ends_with(b"true") { Fate::Replace(not_found.into()) } else { Fate::Pass }
    });
    let mut store = kit::open_unlogged(&consul_url(&[expired.port()], &place.prefix));
    store.acquire("job", 1);
    let again = store.send_acquire(&key("job"), &acquire_request(1, true), ample());
    expect!(again, Ok(AcquireResult::Granted { .. } | AcquireResult::Waiting { .. }));
}

#[test]
#[ignore = "needs Consul"]
fn a_longer_ttl_keeps_the_token_and_a_kept_key_passes_on_time() {
    for limit in [Limit::EXCLUSIVE, Limit::of(2)] {
        let place = ConsulPrefix::start();
        let [mut store, mut other] = runs(&place.url());
        let job = key("job");
        let token = expect!(store.send_acquire(&job, &AcquireRequest { limit, ..acquire_request(1, false) }, ample()), Ok(AcquireResult::Granted { token, .. }) => token);
        other.send_renew(&job, &RenewRequest { ttl_ms: 90_000, ..kit::renew_request(1) }, ample()).unwrap();
        expect!(store.try_renew("job", 1), Ok(RenewResult::Renewed { left_ms: 90_000, .. }));
        assert_eq!((store.status("job").holders[0].token, place.sessions("job").len()), (token, 1));
        let end = BootInstant::now() + Duration::from_millis(298);
        store.send_finish(&job, id(1), Duration::from_millis(300), TTL, ample()).unwrap();
        assert_eq!(store.try_renew("job", 1), Ok(RenewResult::Gone));
        until("it passes", || matches!(other.try_acquire("job", 2), Ok(AcquireResult::Granted { .. })));
        assert!(end.left().is_zero() && place.sessions("job").len() == 2, "it passes while the session still lives");
    }
}

#[test]
#[ignore = "needs Consul"]
fn two_spellings_of_a_path_are_one_key() {
    let line = r#""$R" run -n -k a//b printenv RLOCK_KEY"#;
    Fixture::new().run("/a/b/", &["-n", "-k", "a/./b", "-c", line]).env("R", kit::binary()).done().is(0, "a/b\n");
}

#[test]
#[ignore = "needs Consul"]
fn what_consul_cannot_do_is_refused_with_the_way_out() {
    let fixture = Fixture::new();
    let _holder = fixture.holder_until_go(&["--permits=3"]);
    for (line, code, part) in [
        ("run -k job --permits=2 true", 78, "pass --permits 3"),
        ("run -k job -s true", 78, "omit --shared"),
        ("run -k job --max-queue=1 true", 78, "omit --max-queue"),
        ("run -k a/../.. true", 78, "omit the `..`"),
        (&format!("renew --ttl=61s --url consul://h {}@job", id(1)), 78, "?node="),
        (&format!("run -k a --url {}&dc=none true", fixture.url()), 78, "correct ?dc="),
        (&format!("run -k a --url {}&ns=team true", fixture.url()), 78, "omit ?ns="),
        ("run -k job --ttl=9s --url consul://h true", 78, "under 10s"),
        ("run -k job --ttl=61s --url consul://h true", 78, "?node="),
        ("list --url consul://h?lock-delay=2m", 64, "from 0s to 1m"),
        ("list --url consul://secret@h", 64, "--password-file"),
        (&format!("run -k a --url {}&node=none true", fixture.url()), 78, "register"),
    ] {
        fixture.rlock(line.split(' ')).done().assert_message(code, &[part]);
    }
    let shown = fixture.rlock(["inspect", "-v", "job"]).done().code(0).stdout;
    assert!(
        ["no order", "/job/.lock\n", "0xe0f69a2baa414de0", "lock delay"].iter().all(|part| shown.contains(part)),
        "{shown}"
    );
    // The first words of Consul 1.21.5 for a name with a colon.
    let refusal = "HTTP/1.1 500 \r\nContent-Length: 16\r\n\r\ninvalid key name";
    let proxy = Proxy::on_requests(fixture.store.agent.port, move |_, _| Fate::Reply(refusal));
    fixture
        .run("job:backup", &["--url", &consul_url(&[proxy.port()], ""), "true"])
        .done()
        .assert_message(78, &["job/backup"]);
}

#[test]
#[ignore = "needs Consul"]
fn the_last_permit_removes_the_semaphore_unless_a_lock_delay_runs() {
    for (first, last, dies) in [(1, 2, false), (2, 1, false), (1, 2, true)] {
        let place = ConsulPrefix::start();
        let mut store = open(place.url().split('?').next().unwrap()).0;
        let mut take = |bits| {
            let claim = AcquireRequest { limit: Limit::of(2), ..acquire_request(bits, false) };
            expect!(store.send_acquire(&key("job"), &claim, ample()), Ok(AcquireResult::Granted { .. }));
        };
        take(1);
        let session = place.sessions("job").remove(0).0;
        take(2);
        if dies {
            destroy(&place, &session);
        } else {
            store.release("job", first);
        }
        store.release("job", last);
        assert_eq!(!place.stored().is_null(), dies, "{}", place.stored());
    }
}

#[test]
#[ignore = "needs Consul"]
fn a_pattern_and_a_log_may_have_the_first_slash_of_their_key() {
    let fixture = Fixture::new();
    let _holder = fixture.holder("/slash/a", &["sleep", "600"]);
    for line in ["list /slash/*", "stats /slash/*", "history /slash//a"] {
        until(line, || fixture.rlock(line.split(' ').chain(["--json"])).done().code(0).json().len() == 1);
    }
}
