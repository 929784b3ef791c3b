//! A suggested command reaches the same store from any shell and directory.

use kit::{Cmd, Done, Fixture, Redis, Server};

fn suggested(busy: Cmd) -> String {
    let done = busy.done().code(75);
    done.stderr.rsplit_once("(see: ").and_then(|(_, rest)| rest.strip_suffix(")\n")).expect(&done.stderr).to_owned()
}

/// Runs `line` as somebody would whose shell has another directory, and this `RLOCK_URL`.
fn paste(fixture: &Fixture<Redis>, shell: &str, line: &str, url: &str) -> Done {
    let mut pasted = fixture.through(shell, &["-c", line]).env("RLOCK_URL", url);
    let path = format!("{}:/usr/bin:/bin", kit::binary().parent().unwrap().display());
    pasted.0.current_dir("/").env("PATH", path);
    pasted.done()
}

#[test]
#[ignore = "needs Redis"]
fn a_suggestion_names_the_store_wherever_that_came_from() {
    let fixture = Fixture::on(Server::with(&["user app on >hunter2 ~* +@all"]));
    let url = fixture.url();
    let with_user = url.replace("//", "//app@");
    let elsewhere = format!("local:{}", fixture.path("locks").display());
    fixture.rlock(["acquire", "-k", "job", "--ttl", "1h"]).done().code(0);
    fixture.secret("password", "hunter2");
    let busy = |options: &[&str]| fixture.run("job", &[options, &["-nv", "true"]].concat());
    for command in [
        busy(&[]),
        busy(&["--url", &url]).env("RLOCK_URL", &elsewhere),
        busy(&["--url", &with_user, "--password-file", "password"]),
    ] {
        paste(&fixture, "sh", &suggested(command), &elsewhere).code(0);
    }

    fixture.write("config", format!("url = '{url}'"));
    let mut from_file = busy(&["--config", "config"]);
    from_file.0.env_remove("RLOCK_URL");
    paste(&fixture, "sh", &suggested(from_file), &elsewhere).code(0);

    let secret = url.replace("//", "//app:hunter2@");
    let line = suggested(busy(&[]).env("RLOCK_URL", &secret));
    assert!(!line.contains("hunter2"), "{line}");
    paste(&fixture, "sh", &line, &secret).code(0);
    paste(&fixture, "sh", &format!("unset RLOCK_URL; {line}"), "")
        .assert_only_message(78, "set RLOCK_URL to its whole URL");
}

#[test]
#[ignore = "needs Redis"]
fn advice_for_a_url_with_a_password_runs_in_that_store_or_not_at_all() {
    let fixture = Fixture::on(Server::with(&["user app on >hunter2 ~* +@all"]));
    let secret = fixture.url().replace("//", "//app:hunter2@");
    let others = [format!("local:{}", fixture.path("locks").display()), format!("{secret}/1")];
    let retry = |status: Cmd| {
        let done = status.done().code(1);
        assert!(!done.stderr.contains("hunter2"), "{done:?}");
        let line = done.stderr.lines().find(|line| line.ends_with("-- COMMAND")).expect(&done.stderr);
        line.replace("COMMAND", "sh -c 'echo ran; exit 2'")
    };
    fixture.run("job", &["--once=v1", "-c", "exit 2"]).env("RLOCK_URL", &secret).done().code(2);

    let line = retry(fixture.rlock(["status"]).env("RLOCK_URL", &secret));
    paste(&fixture, "sh", &line, &secret).is(2, "ran\n");
    for other in &others {
        paste(&fixture, "sh", &line, other).assert_only_message(78, "set RLOCK_URL to its whole URL");
    }

    fixture.secret("config", &format!("url = '{secret}'"));
    let mut from_file = fixture.rlock(["status", "--config", "config"]);
    from_file.0.env_remove("RLOCK_URL");
    let line = retry(from_file);
    for other in &others {
        paste(&fixture, "sh", &line, other).is(2, "ran\n");
    }
    let shown = fixture.rlock(["inspect", "job"]).env("RLOCK_URL", &secret).done().stdout;
    assert!(shown.contains("v1, attempt 4"), "{shown}");
}

#[test]
#[ignore = "needs zsh and fish"]
fn a_suggestion_names_the_key_in_every_shell() {
    let fixture = Fixture::single();
    for key in ["=ls", "%self", r"a\\b\", "it's", "a!b", "^a", "{a,b}", "a?"] {
        fixture.rlock(["acquire", "-k", key, "--ttl", "1h"]).done().code(0);
        let line = suggested(fixture.run(key, &["-nv", "true"]));
        for shell in ["sh", "bash", "zsh", "fish"] {
            let done = paste(&fixture, shell, &line, &fixture.url()).code(0);
            assert_eq!(done.stdout.lines().next(), Some(key), "{shell}: {line}");
        }
    }
}

#[test]
#[ignore = "needs Redis"]
fn the_retry_of_a_declared_job_has_the_jobs_login_and_not_the_monitors() {
    let fixture = kit::Fixture::<kit::Redis>::single();
    fixture.server().query::<()>(&["ACL", "SETUSER", "runner", "on", ">hunter2", "~*", "+@all"]);
    let of_job = fixture.url().replace("//", "//runner:hunter2@");
    fixture.write("config", "[keys.good]\ncommand = ['cat', 'input']\nonce-per = '200d'");
    fixture.run("good", &["--config=config"]).env("RLOCK_URL", &of_job).done().code(1);

    fixture.secret("password", "pw");
    let of_monitor = super::unwritable::monitor(fixture.server(), "monitor", "").replace(":pw@", "@");
    let status = fixture.rlock(["status", "--json", "--password-file=password"]).env("RLOCK_URL", of_monitor).done();
    assert!(!status.stdout.contains("hunter2"), "{status:?}");
    let advice = &status.json()[0]["advice"][0];
    assert!(advice["text"].as_str().unwrap().contains("with the job's usual RLOCK_URL"), "{advice}");

    fixture.write("input", "done\n");
    let retry = kit::pasted(advice["command"].as_str().unwrap());
    fixture.rlock(&retry[1..]).env("RLOCK_URL", &of_job).done().is(0, "done\n");
}
