//! `--local-first`.

use kit::{Directory, Machine, Running, promptly};
use nix::sys::signal::Signal;

use super::Fixture;

type Host = kit::Fixture<Machine>;

fn start(stage: &Fixture, host: &Host, args: &[&str]) -> Running {
    host.hosting(stage.run("job", &[&["-q", "--local-first"], args].concat())).start()
}

#[test]
fn one_waiter_per_host_stands_in_the_servers_queue_and_each_host_keeps_its_order() {
    let (stage, [Some(one), Some(two)]) = (Fixture::new(), [Host::boot(), Host::boot()]) else { return };
    let mut runs = vec![stage.holder_until_go(&[])];
    for (name, host) in [("one", &one), ("two", &two)] {
        for at in 0..10 {
            let line = format!(
                "mkdir inside && echo {at} >> {name} && echo $RLOCK_TOKEN >> tokens && \
                 {} inspect --json job >> seen && rmdir inside",
                crate::RLOCK
            );
            runs.push(start(&stage, host, &["-c", &line]));
            host.held("job");
            host.waiting("job", at);
        }
    }
    stage.waiting("job", 2);
    stage.go();
    for run in runs {
        run.done().is(0, "");
    }
    assert_eq!(["one", "two"].map(|name| stage.lines(name).concat()), ["0123456789"; 2]);
    for (seen, token) in stage.reports("seen").iter().zip(stage.reports("tokens")) {
        assert!(seen["queue"].as_array().unwrap().len() <= 1, "{seen}");
        assert_eq!(seen["holders"][0]["token"], token, "the token is the server's");
    }
    assert!(stage.keys().is_empty() && one.keys().is_empty() && two.keys().is_empty());
}

#[test]
fn the_command_and_the_report_see_only_the_servers_claims() {
    let (stage, Some(host)) = (Fixture::new(), Host::boot()) else { return };
    stage.fifo("go");
    let line = "echo $RLOCK_KEY $RLOCK_TOKEN $RLOCK_CLAIM > seen; read x < go";
    let run = start(&stage, &host, &["-ka", "--report=report", "-c", line]);
    let seen = stage.written("seen");
    let a = stage.held("a");
    let job = stage.held("job");
    assert_eq!(seen, format!("a job {} {} {}@a,{}@job", a.number, job.number, a.id, job.id));
    assert_eq!(host.keys().len(), 2);
    stage.go();
    run.done().is(0, "");
    let report = stage.report();
    assert!(report["store"] == stage.name() && report["token"] == a.number, "{report}");
    assert_eq!(report["claims"].as_array().unwrap().len(), 2, "{report}");
}

#[test]
fn permits_count_across_hosts() {
    let (stage, [Some(one), Some(two)]) = (Fixture::new(), [Host::boot(), Host::boot()]) else { return };
    kit::needs!(stage.has_permits());
    let four = |host| [(); 4].map(|()| start(&stage, host, &["--permits=3", "sleep", "600"]));
    let _runs = [&one, &two].map(four);
    one.waiting("job", 1);
    two.waiting("job", 1);
    stage.waiting("job", 3);
    assert_eq!(stage.look("job").holders.len(), 3);
}

#[test]
fn busy_at_either_level_leaves_nothing_at_the_other() {
    let (stage, Some(host)) = (Fixture::new(), Host::boot()) else { return };
    let holder = host.holder_until_go(&[]);
    for wait in ["-n", "-w0.3"] {
        // The advice must lead to the store that is busy.
        start(&stage, &host, &[wait, "true"]).done().says(75, &[&format!("pid {}", holder.pid()), "--url local:"]);
    }
    if stage.speaks_redis() {
        assert_eq!(stage.server().calls("evalsha"), 0);
    }
    host.go();
    holder.done().code(0);
    let holder = stage.holder_until_go(&[]);
    for wait in ["-n", "-w0.3"] {
        start(&stage, &host, &[wait, "true"]).done().says(75, &[&format!("pid {}", holder.pid())]);
        assert!(host.keys().is_empty() && stage.look("job").queue.is_empty());
    }
}

#[test]
fn an_unreachable_server_frees_the_local_key_and_runs_nothing() {
    let (stage, Some(host)) = (Fixture::alone(), Host::boot()) else { return };
    stage.freeze();
    let done = start(&stage, &host, &["--store-timeout=1s", "touch", "ran"]).done();
    // Of several servers, the silent one is named.
    let silent = if stage.name().contains([' ', ',']) { format!(":{}", stage.server().port()) } else { stage.name() };
    // A chroot or a key prefix is not part of a server's name.
    done.says(69, &[if stage.speaks_redis() { &silent } else { silent.split('/').nth(2).unwrap() }]);
    assert!(host.keys().is_empty() && !stage.path("ran").exists());
}

#[test]
fn the_next_on_the_host_steps_in_for_a_killed_waiter() {
    let (stage, Some(host)) = (Fixture::new(), Host::boot()) else { return };
    kit::needs!(stage.can().ordered);
    let _holder = stage.holder_until_go(&[]);
    let first = start(&stage, &host, &["--ttl=1h", "true"]);
    stage.waiting("job", 1);
    let _second = start(&stage, &host, &["true"]);
    host.waiting("job", 1);
    first.signal(Signal::SIGKILL);
    promptly("the second has joined the server's queue", || stage.look("job").queue.len() == 2);
}

#[test]
fn losing_either_level_stops_the_command_and_frees_both() {
    let (stage, Some(host)) = (Fixture::new(), Host::boot()) else { return };
    for (name, url) in [("server", stage.url()), ("host", host.url())] {
        let run = start(&stage, &host, &["--ttl=1h", "-c", &format!("echo > {name}; exec sleep 600")]);
        stage.written(name);
        stage.rlock(["force-release", "--yes", "-w10", "--url", &url, "job"]).done().code(0);
        run.done().says(79, &["force-release"]);
        assert!(stage.keys().is_empty() && host.keys().is_empty(), "{name}");
    }
}

#[test]
fn a_nested_run_does_not_wait_for_its_parents_local_claim() {
    let (stage, Some(host)) = (Fixture::new(), Host::boot()) else { return };
    let inner = [crate::RLOCK, "run", "-n", "--local-first", "-kjob", "-kother", "echo", "in"];
    start(&stage, &host, &inner).done().is(0, "in\n");
}

#[test]
fn a_nested_run_that_comes_too_late_to_adopt_waits_for_its_parents_local_claim() {
    let (stage, Some(host)) = (Fixture::new(), Host::boot()) else { return };
    stage.fifo("go");
    let line = "(read x < go; $R run -q --local-first -k job true; echo $? > code) &";
    let outer = stage.run("job", &["-q", "--local-first", "-c", line]).env("R", crate::RLOCK);
    // The outer run stops as soon as it has closed its gate.
    let tracer = ["strace", "-o", "trace", "-e", "trace=ftruncate", "-e", "inject=ftruncate:signal=STOP:when=1"];
    let outer = host.hosting(outer.under(&tracer)).start();
    kit::until("the outer run stops", || stage.lines("trace").iter().any(|line| line.contains("stopped by SIGSTOP")));
    stage.go();
    kit::until("the nested run waits or ends", || !host.look("job").queue.is_empty() || stage.path("code").exists());
    kit::send(&kit::children(&outer.pid().to_string())[0], Signal::SIGCONT);
    outer.done().code(0);
    assert_eq!(stage.written("code"), "0");
}

#[test]
fn it_has_no_effect_if_the_store_is_local() {
    let (stage, Some(host)) = (kit::Fixture::<Directory>::new(), Host::boot()) else { return };
    host.hosting(host.run("job", &["-n", "--local-first", "--url=local:", "true"])).done().is(0, "");
    let _holder = host.holder_until_go(&[]);
    host.hosting(stage.run("job", &["-n", "--local-first", "true"])).done().is(0, "");
}

#[test]
fn a_waiter_on_the_host_deadlocks_no_nested_run() {
    let (stage, Some(host)) = (Fixture::new(), Host::boot()) else { return };
    stage.fifo("go");
    let line =
        "read x < go; $R run -n --local-first -k later echo in; RLOCK_CLAIM= $R run -n --local-first -k job true";
    let outer = host.hosting(stage.run("job", &["-c", line]).env("R", crate::RLOCK)).start();
    stage.held("job");
    let waiter = start(&stage, &host, &["-klater", "true"]);
    stage.waiting("job", 1);
    stage.go();
    assert_eq!(outer.done().code(64).stdout, "in\n");
    waiter.done().is(0, "");
}
