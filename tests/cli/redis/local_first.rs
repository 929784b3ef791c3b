//! `--local-first`.

use kit::{Directory, Machine, Running, promptly, until};
use nix::sys::signal::Signal;

use super::Fixture;

type Host = kit::Fixture<Machine>;

fn boot() -> Host {
    Host::boot().expect("only root can mount another /run")
}

fn start(fixture: &Fixture, host: &Host, args: &[&str]) -> Running {
    host.hosting(fixture.run("job", &[&["-q", "--local-first"], args].concat())).start()
}

#[test]
#[ignore = "needs root"]
fn one_waiter_per_host_stands_in_the_servers_queue_and_each_host_keeps_its_order() {
    let fixture = Fixture::new();
    let one = boot();
    let two = boot();
    let mut runs = vec![fixture.holder_until_go(&[])];
    for (name, host) in [("one", &one), ("two", &two)] {
        for at in 0..10 {
            let line = format!(
                "mkdir inside && echo {at} >> {name} && echo $RLOCK_TOKEN >> tokens && \
                 {} inspect --json job >> seen && rmdir inside",
                kit::quoted(kit::binary())
            );
            runs.push(start(&fixture, host, &["-c", &line]));
            host.held("job");
            host.waiting("job", at);
        }
    }
    fixture.waiting("job", 2);
    fixture.go();
    for run in runs {
        run.done().is(0, "");
    }
    assert_eq!(["one", "two"].map(|name| fixture.lines(name).concat()), ["0123456789"; 2]);
    for (seen, token) in fixture.reports("seen").iter().zip(fixture.reports("tokens")) {
        assert!(seen["queue"].as_array().unwrap().len() <= 1, "{seen}");
        assert_eq!(seen["holders"][0]["token"], token, "the token is the server's");
    }
    assert!(fixture.keys().is_empty() && one.keys().is_empty() && two.keys().is_empty());
}

#[test]
#[ignore = "needs root"]
fn the_command_and_the_report_see_only_the_servers_claims() {
    let fixture = Fixture::new();
    let host = boot();
    fixture.fifo("go");
    let line = "echo $RLOCK_KEY $RLOCK_TOKEN $RLOCK_CLAIM > seen; read x < go";
    let run = start(&fixture, &host, &["-ka", "--report=report", "-c", line]);
    let seen = fixture.written("seen");
    let a = fixture.held("a");
    let job = fixture.held("job");
    assert_eq!(seen, format!("a job {} {} {}@a,{}@job", a.token, job.token, a.id, job.id));
    assert_eq!(host.keys().len(), 2);
    fixture.go();
    run.done().is(0, "");
    let report = fixture.report();
    assert!(report["store"] == fixture.name() && report["token"] == a.token, "{report}");
    assert_eq!(report["claims"].as_array().unwrap().len(), 2, "{report}");
}

#[test]
#[ignore = "needs root"]
fn permits_count_across_hosts() {
    let fixture = Fixture::new();
    let one = boot();
    let two = boot();
    kit::needs!(fixture.has_permits());
    let four = |host| [(); 4].map(|()| start(&fixture, host, &["--permits=3", "sleep", "600"]));
    let _runs = [&one, &two].map(four);
    one.waiting("job", 1);
    two.waiting("job", 1);
    fixture.waiting("job", 3);
    assert_eq!(fixture.inspect("job").holders.len(), 3);
}

#[test]
#[ignore = "needs root"]
fn busy_at_either_level_leaves_nothing_at_the_other() {
    let fixture = Fixture::new();
    let host = boot();
    let holder = host.holder_until_go(&["--label=here"]);
    // Only a timeout, which is a failure of the job, reaches the server: to log it, and to raise the alarm.
    for (wait, requests) in [("-n", 0), ("-w0.3", 2)] {
        start(&fixture, &host, &[wait, "true"]).done().assert_message(75, &[", here) for ", "(--local-first)"]);
        if fixture.speaks_redis() {
            until("the server has counted them", || fixture.server().calls("evalsha") == requests);
        }
    }
    assert!(fixture.inspect("job").is_unknown());
    assert_eq!(fixture.rlock(["history", "--failed", "--json", "job"]).done().json()[0]["cause"], "timed_out");
    // The advice must lead to the store that is busy.
    start(&fixture, &host, &["-nv", "true"]).done().assert_message(75, &["--url local:"]);
    host.go();
    holder.done().code(0);
    let _holder = fixture.holder_until_go(&["--label=there"]);
    for wait in ["-n", "-w0.3"] {
        start(&fixture, &host, &[wait, "true"]).done().assert_message(75, &[", there) for "]);
        assert!(host.keys().is_empty() && fixture.inspect("job").queue.is_empty());
    }
}

#[test]
#[ignore = "needs root"]
fn an_unreachable_server_frees_the_local_key_and_runs_nothing() {
    let fixture = Fixture::alone();
    let host = boot();
    fixture.freeze();
    let done = start(&fixture, &host, &["--store-timeout=1s", "touch", "ran"]).done();
    // Of several servers, the silent one is named.
    let silent =
        if fixture.name().contains([' ', ',']) { format!(":{}", fixture.server().port()) } else { fixture.name() };
    // A chroot or a key prefix is not part of a server's name.
    done.assert_message(69, &[if fixture.speaks_redis() { &silent } else { silent.split('/').nth(2).unwrap() }]);
    assert!(host.keys().is_empty() && !fixture.path("ran").exists());
}

#[test]
#[ignore = "needs root"]
fn the_next_on_the_host_steps_in_for_a_killed_waiter() {
    let fixture = Fixture::new();
    let host = boot();
    kit::needs!(fixture.features().ordered);
    let _holder = fixture.holder_until_go(&[]);
    let first = start(&fixture, &host, &["--ttl=1h", "true"]);
    fixture.waiting("job", 1);
    let _second = start(&fixture, &host, &["true"]);
    host.waiting("job", 1);
    first.signal(Signal::SIGKILL);
    promptly("the second has joined the server's queue", || fixture.inspect("job").queue.len() == 2);
}

#[test]
#[ignore = "needs root"]
fn losing_either_level_stops_the_command_and_frees_both() {
    let fixture = Fixture::new();
    let host = boot();
    for (name, url) in [("server", fixture.url()), ("host", host.url())] {
        let run = start(&fixture, &host, &["--ttl=1h", "-c", &format!("echo > {name}; exec sleep 600")]);
        fixture.written(name);
        fixture.rlock(["force-release", "--yes", "-w10", "--url", &url, "job"]).done().code(0);
        run.done().assert_message(79, &["force-release"]);
        assert!(fixture.keys().is_empty() && host.keys().is_empty(), "{name}");
    }
}

#[test]
#[ignore = "needs root"]
fn a_nested_run_does_not_wait_for_its_parents_local_claim() {
    let fixture = Fixture::new();
    let host = boot();
    let inner = [crate::cli::program(), "run", "-n", "--local-first", "-kjob", "-kother", "echo", "in"];
    start(&fixture, &host, &inner).done().is(0, "in\n");
}

#[test]
#[ignore = "needs root and strace"]
fn a_nested_run_that_comes_too_late_to_adopt_waits_for_its_parents_local_claim() {
    comes_too_late_to_adopt("");
    // Now the outer run exits before the nested one has listed its open files.
    comes_too_late_to_adopt("strace -y -o slow -e trace=getdents64 -e inject=getdents64:delay_enter=500ms");
}

fn comes_too_late_to_adopt(wrapper: &str) {
    let fixture = Fixture::new();
    let host = boot();
    fixture.fifo("go");
    let line =
        &format!(r#"(trap '' HUP; read x < go; {wrapper} "$R" run -q --local-first -k job true; echo $? > code) &"#);
    let outer = fixture.run("job", &["-q", "--local-first", "-c", line]).env("R", crate::cli::program());
    // The outer run stops as soon as it has closed its claim file.
    let tracer = ["strace", "-o", "trace", "-e", "trace=ftruncate", "-e", "inject=ftruncate:signal=STOP:when=1"];
    let outer = host.hosting(outer.under(&tracer)).start();
    kit::until("the outer run stops", || fixture.lines("trace").iter().any(|line| line.contains("stopped by SIGSTOP")));
    fixture.go();
    kit::until("the nested run waits or ends", || {
        let is_listing = wrapper.is_empty() || fixture.lines("slow").concat().contains("/fd>");
        is_listing && !host.inspect("job").queue.is_empty() || fixture.path("code").exists()
    });
    kit::send(&kit::children(&outer.pid().to_string())[0], Signal::SIGCONT);
    outer.done().code(0);
    assert_eq!(fixture.written("code"), "0");
}

#[test]
#[ignore = "needs root"]
fn it_has_no_effect_if_the_store_is_local() {
    let fixture = kit::Fixture::<Directory>::new();
    let host = boot();
    host.hosting(host.run("job", &["-n", "--local-first", "--url=local:", "true"])).done().is(0, "");
    let _holder = host.holder_until_go(&[]);
    host.hosting(fixture.run("job", &["-n", "--local-first", "true"])).done().is(0, "");
}

#[test]
#[ignore = "needs root"]
fn a_waiter_on_the_host_deadlocks_no_nested_run() {
    let fixture = Fixture::new();
    let host = boot();
    fixture.fifo("go");
    let line = r#"read x < go; "$R" run -n --local-first -k later echo in
        RLOCK_CLAIM= "$R" run -n --local-first -k job true"#;
    let outer = host.hosting(fixture.run("job", &["-c", line]).env("R", crate::cli::program())).start();
    fixture.held("job");
    let waiter = start(&fixture, &host, &["-klater", "true"]);
    fixture.waiting("job", 1);
    fixture.go();
    assert_eq!(outer.done().code(64).stdout, "in\n");
    waiter.done().is(0, "");
}
