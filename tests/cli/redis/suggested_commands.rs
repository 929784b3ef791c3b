//! Lines that are meant to be pasted into a shell.

use kit::{Done, pasted};

use super::Fixture;

/// Names that a shell would misread without quoting. A key may have a zero-width space only in a script like Khmer.
const NAMES: [&str; 8] =
    ["-n", "--", "a;b|c&(d)<e>#~!", "it's", "a$Home `id \"x\\", "~root", "*", "-5%\\ ក\u{200b}\u{2028}'"];

/// The text between two markers in stderr.
#[track_caller]
fn between<'a>(done: &'a Done, before: &str, after: &str) -> &'a str {
    let (_, rest) = done.stderr.split_once(before).unwrap_or_else(|| panic!("no {before:?}: {done:?}"));
    rest.rsplit_once(after).unwrap_or_else(|| panic!("no {after:?}: {done:?}")).0
}

#[test]
#[ignore = "needs Redis"]
fn suggested_rlock_commands_quote_the_key() {
    let fixture = Fixture::new();
    for name in NAMES {
        fixture.redis::<()>(&["SET", name, "x"]);
        let busy = fixture.rlock(["run", &format!("--key={name}"), "-nv", "--", "true"]).done().code(75);
        let inspect = pasted(&format!("rlock {}", between(&busy, "(see: rlock ", ")\n")));
        assert_eq!(inspect.last().unwrap(), name);
        fixture.rlock(&inspect[1..]).done().code(0);
        let force = pasted(between(&busy, "only its program or `", "` frees it"));
        assert_eq!(force.last().unwrap(), name);
        fixture.rlock([&force[1..2], &["-y".into()], &force[2..]].concat()).done().code(0);
        assert!(!fixture.is_held(name));
    }
    let free = fixture.rlock(["inspect", "--", "-*"]).done().code(1);
    let list = pasted(between(&free, "(see: ", ")\n"));
    assert_eq!(list, ["rlock", "list", "--all", "--url", &fixture.url(), "--", "-*"]);
    fixture.rlock(&list[1..]).done().code(0);
}

#[test]
#[ignore = "needs Redis"]
fn a_line_for_redis_cli_names_the_user_and_the_key() {
    let fixture = Fixture::single();
    for (user, encoded) in [("app", "app"), ("we;ird'&-", "we%3bird%27%26-")] {
        fixture.redis::<()>(&["ACL", "SETUSER", user, "on", ">pw", "~*", "+@all"]);
        let file = fixture.path("pw");
        fixture.secret("pw", "pw");
        let port = fixture.server().port();
        let socket = fixture.server().socket().display().to_string();
        for name in NAMES {
            fixture.redis::<()>(&["RPUSH", name, "x"]);
            for (url, place) in [
                (
                    format!("redis://{encoded}@127.0.0.1:{port}"),
                    vec!["-u".to_owned(), format!("redis://127.0.0.1:{port}")],
                ),
                (format!("unix://{socket}?user={encoded}"), vec!["-s".into(), socket.clone(), "-n".into(), "0".into()]),
            ] {
                let login = ["--url", &url, "--password-file", file.to_str().unwrap()];
                let done =
                    fixture.rlock(login.iter().chain(&["force-release", "-y", "--now", "--", name])).done().code(1);
                let told = pasted(between(&done, "(to remove it: ", ")\n"));
                let rest = ["--user", user, "--askpass", "DEL", name].map(str::to_owned);
                assert_eq!(told, [vec!["redis-cli".to_owned()], place, rest.to_vec()].concat());
            }
        }
        fixture.redis::<()>(&["FLUSHALL"]);
    }
}

#[test]
#[ignore = "needs Redis"]
fn a_rule_for_a_user_names_that_user() {
    let fixture = Fixture::single();
    for (user, encoded) in [("we;ird'&#~", "we%3bird%27%26%23~"), ("$HOME", "$HOME"), ("*", "*")] {
        fixture.redis::<()>(&["ACL", "SETUSER", user, "on", "nopass"]);
        let url = format!("redis://{encoded}@127.0.0.1:{}", fixture.server().port());
        let run = ["--url", &url, "run", "-k", "a;b", "-n", "--", "true"];
        let refused = fixture.rlock(run).done().code(77);
        let rule = pasted(between(&refused, "grant it with: ", "\n"));
        fixture.redis::<()>(&rule.iter().map(String::as_str).collect::<Vec<_>>());
        fixture.rlock(run).done().is(0, "");
    }
}
