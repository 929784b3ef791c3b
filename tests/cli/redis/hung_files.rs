//! Config, password and TLS files on a file system that hangs.

use std::fs;
use std::os::unix::fs::symlink;

use kit::{Cmd, Fixture, Running, Server, TestStore, Tls, until};
use nix::sys::signal::Signal;

use crate::cli::support::sandbox::HUNG;

fn hung<P: TestStore>(fixture: &Fixture<P>, line: &str) -> Cmd {
    fixture.rlock(line.split(' ')).under(&HUNG)
}

/// How many threads of `run` are reading a file.
fn readers(run: &Running) -> usize {
    let threads = fs::read_dir(format!("/proc/{}/task", run.pid())).unwrap().flatten();
    threads.filter(|thread| fs::read_to_string(thread.path().join("comm")).is_ok_and(|name| name == "file\n")).count()
}

#[test]
#[ignore = "needs root"]
fn a_file_that_hangs_at_startup_is_78() {
    let fixture = super::Fixture::single();
    let cases = [("--config", "cannot read hung/file"), ("--password-file", "cannot read the password file hung/file")];
    let runs = cases
        .map(|(option, _)| hung(&fixture, &format!("run -kjob --store-timeout=1 {option} hung/file echo")).start());
    for (run, (_, what)) in runs.into_iter().zip(cases) {
        run.done().assert_only_message(78, &format!("{what} within 2s; check whether its file system hangs"));
    }
}

#[test]
#[ignore = "needs root"]
fn a_zone_file_that_hangs_is_78_but_keeps_nobody_from_freeing_a_key() {
    let fixture = super::Fixture::single();
    let start =
        |line| hung(&fixture, &format!("--store-timeout=2 {line}")).env("TZ", fixture.path("hung/zone")).start();
    for run in ["run -kjob echo 02:30", "run -kjob --once-per=day echo", "status", "history --since=today"].map(start) {
        run.done().assert_message(78, &["the time zone's file", "within 2s; check whether its file system hangs"]);
    }
    start("run -kjob true db1").done().is(0, "");
    fixture.fifo("fifo");
    let on_fifo = fixture.run("daily", &["--once-per=day", "true"]).env("TZ", fixture.path("fifo"));
    on_fifo.done().assert_only_message(0, "is not known here, so the job's periods count in UTC");
    // `inspect` advises a retry of this run, by the key's table.
    fixture.write("config", "[keys.job]\nonce-per = 'day'");
    fixture.run("job", &["--once=v1", "false"]).done().code(1);
    for line in ["acquire --ttl=30s -kjob", "inspect --config=config job", "list", "force-release --yes job"] {
        start(line).done().code(0);
    }
}

#[test]
#[ignore = "needs root"]
fn a_file_of_psql_that_hangs_is_78() {
    let fixture = super::Fixture::single();
    let run = |url| hung(&fixture, "run -kjob echo").env("RLOCK_URL", url).env("HOME", "hung").start();
    for run in ["postgres:///app?host=/unused", "postgres://?service=app"].map(run) {
        run.done().assert_only_message(78, "check whether its file system hangs");
    }
}

#[test]
#[ignore = "needs root and openssl"]
fn a_tls_file_that_hangs_is_69_on_every_store() {
    let fixture = Fixture::<Tls>::new();
    fixture.fifo("roots");
    for scheme in ["rediss", "etcds", "consuls", "zks"] {
        let run = |options: &str| {
            let url = format!("{scheme}://127.0.0.1:{}", fixture.store.port());
            hung(&fixture, &format!("run -qkjob --store-timeout=0.5 --url={url} {options}echo"))
        };
        run("--tls-ca=hung/ca ")
            .done()
            .assert_own_message(69, &["cannot read tls-ca hung/ca in time", "file system hangs"]);
        run("")
            .env("SSL_CERT_FILE", "roots")
            .done()
            .assert_own_message(69, &["cannot read this host's root certificates in time"]);
    }
}

#[test]
#[ignore = "needs root and openssl"]
fn a_signal_ends_the_wait_for_a_file() {
    let fixture = Fixture::<Tls>::new();
    let url = format!("rediss://127.0.0.1:{}", fixture.store.port());
    for option in ["--config", "--password-file", "--tls-ca"] {
        for task in ["run -kjob echo", "acquire --ttl=30s -kjob", "list"] {
            let run = hung(&fixture, &format!("--store-timeout=1h --url={url} {option}=hung/file {task}")).start();
            until("it reads the file", || readers(&run) > 0);
            run.signal(Signal::SIGTERM);
            assert_eq!(run.done().died(Signal::SIGTERM).stdout, "");
        }
    }
}

/// Makes `file` hang under a holder, which must then renew on new connections, and release.
fn reconnects_without<P: TestStore>(fixture: &Fixture<P>, server: &Server, options: &str, file: &std::path::Path) {
    fixture.fifo("go");
    fixture.write("job", "echo > started; read x < go");
    let holder = hung(fixture, &format!("run -kjob {options} sh job")).start();
    fixture.written("started");
    fs::remove_file(file).unwrap();
    symlink(fixture.path("hung/file"), file).unwrap();
    for _ in 0..3 {
        redis::cmd("CLIENT").arg(&["KILL", "TYPE", "normal"]).exec(&mut server.connect()).unwrap();
        let before = server.calls("evalsha");
        until("it renews on a new connection", || server.calls("evalsha") > before);
    }
    assert_eq!(readers(&holder), 1);
    fixture.go();
    holder.done().is(0, "");
    assert_eq!(redis::cmd("EXISTS").arg("job").query(&mut server.connect()), Ok(false));
}

#[test]
#[ignore = "needs root"]
fn a_holder_outlives_a_password_file_that_hangs() {
    let fixture = super::Fixture::on(Server::with(&["user app on >secret ~* +@all"]));
    fixture.secret("password", "secret");
    let options = format!("--url={} --password-file=password", fixture.server().url().replace("//", "//app@"));
    reconnects_without(&fixture, fixture.server(), &options, &fixture.path("password"));
}

#[test]
#[ignore = "needs root and openssl"]
fn a_holder_outlives_a_tls_file_that_hangs() {
    let fixture = Fixture::<Tls>::new();
    reconnects_without(
        &fixture,
        &fixture.store.servers()[0],
        "-q",
        fixture.store.certificates.path("client.key").as_ref(),
    );
}

#[test]
#[ignore = "needs Redis"]
fn a_pipe_is_refused_at_once() {
    let fixture = super::Fixture::single();
    fixture.fifo("fifo");
    for args in ["--config fifo", "--password-file fifo", "--config <(echo)", "--password-file <(echo secret)"] {
        let line = format!(r#"exec "$R" {args} run -kjob echo"#);
        fixture.through("bash", &["-c", &line]).done().assert_only_message(78, "it is not a regular file");
    }
}

/// The keeper can be forked only once the thread that read the file has gone.
#[test]
#[ignore = "needs Redis"]
fn runs_with_a_config_file_start_their_keepers() {
    let fixture = super::Fixture::single();
    fixture.write("config", "ttl = '1m'\n");
    let runs: Vec<_> = (0..40).map(|at| fixture.run(&at.to_string(), &["--config=config", "echo"]).start()).collect();
    for run in runs {
        run.done().is(0, "\n");
    }
}
