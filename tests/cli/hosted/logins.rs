//! `--password-command`, and logins that expire, are slow, or are refused in other words.

use std::thread;
use std::time::Duration;

use kit::{Cmd, Fate, Proxy, Redis, Server, dies, is_alive, until};
use nix::sys::signal::Signal;

use super::rlock;

type Fixture = kit::Fixture<Redis>;

/// The user `app` has the password in the file `token`.
fn with_token() -> Fixture {
    let fixture = Fixture::on(Server::with(&["user app on >first-token ~* +@all"]));
    fixture.secret("token", "first-token\n");
    fixture
}

fn as_app(fixture: &Fixture, args: &[&str]) -> Cmd {
    fixture.run("job", args).env("RLOCK_URL", fixture.url().replace("//", "//app@"))
}

#[test]
#[ignore = "needs Redis"]
fn holders_and_waiters_outlast_a_rotation() {
    for source in ["--password-command=cat token", "--password-file=token"] {
        let fixture = with_token();
        fixture.fifo("go");
        let holder = as_app(&fixture, &[source, "-q", "-c", "read x < go"]).start();
        fixture.held("job");
        let waiter = as_app(&fixture, &[source, "-q", "-c", "echo ran"]).start();
        fixture.waiting("job", 1);
        fixture.redis::<()>(&["ACL", "SETUSER", "app", "resetpass", ">second-token"]);
        let logins = fixture.server().calls("auth");
        fixture.redis::<()>(&["CLIENT", "KILL", "USER", "app"]);
        until("the old token is refused again and again", || fixture.server().calls("auth") > logins + 8);
        fixture.secret("token", "second-token\n");
        fixture.go();
        holder.done().code(0);
        assert_eq!(waiter.done().code(0).stdout, "ran\n", "{source}");
    }
}

#[test]
#[ignore = "needs Redis"]
fn the_config_files_command_is_for_its_own_url() {
    let fixture = with_token();
    let url = fixture.url().replace("//", "//app@");
    fixture.write("own", format!("url = '{url}'\npassword-command = 'cat token'"));
    fixture.write("other", "url = 'redis://app@other'\npassword-command = 'touch asked; cat token'");
    as_app(&fixture, &["--config=own", "true"]).done().is(0, "");
    as_app(&fixture, &["--config=other", "true"]).done().assert_message(77, &["pass --password-command"]);
    assert!(!fixture.path("asked").exists());
    as_app(&fixture, &["--password-command=true", "--password-file=token", "true"])
        .done()
        .assert_message(64, &["mutually exclusive"]);
    as_app(&fixture, &["--password-command= ", "true"]).done().assert_message(64, &["is empty"]);
}

#[test]
#[ignore = "needs Redis"]
fn a_command_that_fails_is_explained_without_its_output() {
    let fixture = with_token();
    for (line, code, why) in [
        ("echo hunter2; echo hunter2 >&2; exit 3", 78, "failed with exit code 3"),
        ("hunter2", 78, "was not found"),
        ("true hunter2", 78, "prints no password"),
        ("echo hunter2; echo hunter2", 78, "several lines"),
        ("yes hunter2", 78, "more than 16384 bytes"),
        ("echo hunter2", 77, "check the user and the password command"),
    ] {
        let done = as_app(&fixture, &["--password-command", line, "touch", "ran"]).done();
        done.assert_message(code, &[why]);
        assert!(!format!("{done:?}").contains("hunter2") && !fixture.path("ran").exists(), "{done:?}");
    }
    assert_eq!(fixture.redis::<u32>(&["DBSIZE"]), 0);
}

#[test]
#[ignore = "needs Redis"]
fn a_command_that_hangs_ends_at_the_time_limit_or_with_rlock() {
    let hangs = "--password-command=sleep 100 & echo $! > pid; wait";
    let fixture = with_token();
    let done = as_app(&fixture, &[hangs, "-v", "--store-timeout=2", "true"]).done();
    assert!(matches!(done.status.code(), Some(69 | 78)) && done.stderr.contains("password command"), "{done:?}");
    assert!(done.stderr.contains("manually") && !done.stderr.contains("check the server"), "{done:?}");
    dies(&fixture.written("pid"));

    let fixture = with_token();
    let run = as_app(&fixture, &[hangs, "--store-timeout=1h", "true"]).start();
    let pid = fixture.written("pid");
    run.signal(Signal::SIGKILL);
    dies(&pid);
}

/// The holder's command must be stopped in time while rlock waits for a token.
#[test]
#[ignore = "needs Redis"]
fn a_command_that_hangs_does_not_delay_the_deadline() {
    let fixture = with_token();
    let command = "--password-command=cat token || sleep 100";
    let holder = as_app(&fixture, &[command, "--ttl=6s", "-c", "echo $$ > pid; exec sleep 100"]).start();
    let pid = fixture.written("pid");
    std::fs::remove_file(fixture.path("token")).unwrap();
    fixture.redis::<()>(&["ACL", "SETUSER", "app", "resetpass", ">second-token"]);
    fixture.redis::<()>(&["CLIENT", "KILL", "USER", "app"]);
    rlock(&fixture, "run -q -k job true").done().code(0);
    assert!(!is_alive(&pid));
    holder.done().code(79);
}

/// A helper may leave an agent behind, which `--hold-tree` would wait for if it were part of the tree.
#[test]
#[ignore = "needs Redis"]
fn the_command_is_not_part_of_the_tree() {
    let fixture = with_token();
    fixture.write("agent", "echo $$; exec sleep 100 > /dev/null");
    let command = "--password-command={ setsid sh agent & } | cat >> agents; cat token";
    fixture.fifo("go");
    let holder = as_app(&fixture, &[command, "--hold-tree", "-c", "echo > up; read x < go"]).start();
    fixture.written("up");
    let before = fixture.lines("agents").len();
    fixture.redis::<()>(&["CLIENT", "KILL", "USER", "app"]);
    until("it logs in again", || fixture.lines("agents").len() > before);
    fixture.go();
    holder.done().is(0, "");
    for agent in fixture.lines("agents") {
        assert!(is_alive(&agent));
        kit::send(&agent, Signal::SIGKILL);
    }
}

#[test]
#[ignore = "needs Redis"]
fn a_slow_command_and_a_slow_login_get_the_whole_store_timeout() {
    let fixture = with_token();
    let proxy = Proxy::on_requests(fixture.server().port(), |_, request| {
        if String::from_utf8_lossy(request).contains("\r\nAUTH\r\n") {
            thread::sleep(Duration::from_millis(3500));
        }
        Fate::Pass
    });
    let url = proxy.url().replace("//", "//app@");
    let slow_login = fixture.run("a", &["-q", "--password-file=token", "true"]).env("RLOCK_URL", url).start();
    as_app(&fixture, &["-q", "--password-command=sleep 3.5; cat token", "true"]).done().is(0, "");
    slow_login.done().is(0, "");
}

/// Azure puts `ERR` before the code.
#[test]
#[ignore = "needs Redis"]
fn a_refused_login_is_77_and_writes_nothing() {
    let fixture = with_token();
    let proxy = Proxy::rewriting(fixture.server().port(), &[("-WRONGPASS", "-ERR WRONGPASS")]);
    rlock(&fixture, "run -k warm true").done().is(0, "");
    fixture.redis::<()>(&["FLUSHALL"]);
    for url in [fixture.url(), proxy.url()] {
        let run = fixture.run("job", &["--store-timeout=5", "true"]).env("RLOCK_URL", url.replace("//", "//app:no@"));
        run.done().assert_message(77, &["refuses the login"]);
        assert_eq!(fixture.redis::<u32>(&["DBSIZE"]), 0);
    }
}

#[test]
#[ignore = "needs Redis"]
fn the_registered_parameters_of_a_url_work() {
    let fixture = Fixture::on(Server::start());
    fixture.redis::<()>(&["ACL", "SETUSER", "default", ">p&w"]);
    let url = format!("{}?db=3&password=p%26w&protocol=3", fixture.url());
    rlock(&fixture, "acquire --ttl=30s -k job").env("RLOCK_URL", url).done().code(0);
    fixture.redis::<()>(&["SELECT", "3"]);
    assert!(fixture.redis::<bool>(&["EXISTS", "job"]));
    let azure = "cache:6380,password=hunter2,ssl=True,abortConnect=False";
    rlock(&fixture, "list").env("RLOCK_URL", azure).done().assert_message(78, &["write rediss://:PASSWORD@HOST:PORT"]);
}
