//! No password reaches a message or the store.

use std::io::{Read as _, Write as _};
use std::net::TcpListener;
use std::thread;

use kit::{Directory, Done, Fixture};

const PASSWORD: &str = "s3cr@t/hunter2";
const ENCODED: &str = "s3cr%40t%2fhunter2";

/// All that the subcommands print about the key `job`.
fn shown(rlock: impl Fn(&[&str]) -> Done) -> String {
    let lines = ["history", "history --json", "status", "status --json", "inspect -v job", "metrics", "export"];
    lines.map(|line| rlock(&line.split(' ').collect::<Vec<_>>())).map(|done| done.stdout + &done.stderr).concat()
}

fn shown_in(fixture: &Fixture<Directory>) -> String {
    shown(|args| fixture.rlock(args).done())
}

#[test]
fn a_piece_of_shell_is_not_stored_as_the_programs_name() {
    for command in [
        &["PGPASSWORD=hunter2", "pg_dump", "app"][..],
        &["PGPASSWORD=a/hunter2", "pg_dump"],
        &["mysqldump -phunter2 app"],
        &["cd /srv && TOKEN=hunter2 ./sync"],
        &["./sync.sh --token=hunter2"],
    ] {
        let fixture = Fixture::<Directory>::new();
        let done = fixture.run("job", &[&["--expect=1h", "--report=report", "--"], command].concat()).done().code(127);
        let log = std::fs::read_to_string(fixture.store.path().join("logs/job")).unwrap();
        let all = [done.stderr, fixture.report().to_string(), log, shown_in(&fixture)].concat();
        assert!(all.contains("command not found") && !all.contains("hunter2"), "{all}");
    }
}

#[test]
fn a_program_with_an_unusual_name_keeps_it() {
    let fixture = Fixture::<Directory>::new();
    kit::copied("/bin/false", &fixture.path("night=run 2"));
    fixture.run("job", &["./night=run 2"]).done().code(1);
    fixture.run("job", &["pg_dupm"]).done().code(127);
    let history = fixture.rlock(["history"]).done().stdout;
    assert!(history.contains("(night=run 2, rlock") && history.contains("(pg_dupm, rlock"), "{history}");
}

#[test]
fn a_piece_of_shell_that_an_earlier_release_has_stored_is_not_shown() {
    // The second is what remained of a password after its last slash.
    for stored in ["PGPASSWORD=hunter2", "b.hunter2.hunter2."] {
        let fixture = Fixture::<Directory>::new();
        fixture.run("job", &["--expect=1h", "PGPASSWORD_hunter2"]).done().code(127);
        let path = fixture.store.path().join("logs/job");
        let log = std::fs::read_to_string(&path).unwrap();
        std::fs::write(path, log.replace("PGPASSWORD_hunter2", stored).replace("plain_cmd", "other_one")).unwrap();
        let all = shown_in(&fixture);
        assert!(log.contains("hunter2") && all.contains("command not found") && !all.contains("hunter2"), "{all}");
    }
}

#[test]
fn a_refused_line_is_not_repeated_if_it_may_have_a_password_or_be_stored() {
    let fixture = Fixture::<Directory>::new();
    for line in ["PGPASSWORD=hunter2 pg_dump | gzip", "pg_dump postgres://app:hunter2@db1 | gzip"] {
        let done = fixture.run("job", &["--once=v1", "-c", line]).done();
        assert!(
            done.stderr.contains("'set -o pipefail; YOUR COMMAND'") && !done.stderr.contains("hunter2"),
            "{done:?}"
        );
    }
    let nested = r#""$R" run -k job --keep-stderr "$R" run -k inner --once v1 -c 'mysqldump -phunter2 | gzip'"#;
    fixture.through("sh", &["-c", nested]).done().code(64);
    let all = shown_in(&fixture);
    assert!(all.contains("pipefail") && !all.contains("hunter2"), "{all}");
}

/// What `rlock list` says if the server answers every request with `reply`. `url` has `PORT` for the server's port.
fn told(url: &str, reply: Vec<u8>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = url.replace("PORT", &listener.local_addr().unwrap().port().to_string());
    let server = thread::spawn(move || {
        let (mut socket, _) = listener.accept().unwrap();
        while socket.read(&mut [0; 8192]).is_ok_and(|length| length > 0) && socket.write_all(&reply).is_ok() {}
    });
    let done = kit::rlock(["list", "--trace"]).env("RLOCK_URL", url).done().code(77);
    server.join().unwrap();
    done.stderr
}

#[test]
fn a_servers_error_is_withheld_only_if_it_repeats_the_password() {
    let of_postgres: fn(&str) -> Vec<u8> = |text| {
        let fields = format!("SFATAL\0C28P01\0M{text}\0\0");
        [b"E", &u32::try_from(fields.len() + 4).unwrap().to_be_bytes()[..], fields.as_bytes()].concat()
    };
    let of_consul = |text: &str| format!("HTTP/1.1 403 No\r\nContent-Length: {}\r\n\r\n{text}", text.len()).into();
    for (url, reply) in [
        (format!("postgres://app:{ENCODED}@127.0.0.1:PORT/app?sslmode=disable"), of_postgres),
        (format!("consul://:{ENCODED}@127.0.0.1:PORT"), of_consul),
    ] {
        // The longer texts are cut within the password.
        for start in [0, 190, 290].map(|length| "x".repeat(length)) {
            let said = told(&url, reply(&format!("{start}{PASSWORD} is wrong")));
            assert!(said.contains("is not shown") && !said.contains("s3cr"), "{said}");
        }
        assert!(told(&url, reply("the vault is sealed")).contains("the vault is sealed"));
    }
}

#[test]
#[ignore = "needs Redis"]
fn kept_stderr_has_none_of_rlocks_credentials() {
    let server = kit::Server::start();
    redis::cmd("ACL")
        .arg(&["SETUSER", "app", "on", &format!(">{PASSWORD}"), "~*", "+@all"])
        .exec(&mut server.connect())
        .unwrap();
    let fixture = Fixture::<Directory>::new();
    fixture.secret("password", PASSWORD);
    let url = server.url().replace("//", &format!("//app:{ENCODED}@"));
    let on_redis = |args: &[&str]| fixture.rlock(args).env("RLOCK_URL", &url).done();
    let from_file = format!("--url={} --password-file=password", server.url().replace("//", "//app@"));
    // The last line leaves only the end of the password in the 2 KiB that are kept.
    let cut = "{ cat password; head -c 2040 /dev/zero | tr '\\0' x; }";
    for (options, line) in [("-q", "echo \"down: $RLOCK_URL\""), (&from_file, "cat password"), ("-q", cut)] {
        for redirection in ["", "2> err"] {
            let run = format!("\"$R\" run -k job --keep-stderr {options} -c \"$0 >&2; false\" {redirection}");
            fixture.through("sh", &["-c", &run, line]).env("RLOCK_URL", &url).done().code(1);
        }
    }
    let all = shown(on_redis);
    assert!(all.contains("down: redis://app:***@") && !all.contains("hunter2"), "{all}");

    on_redis(&["run", "--url", &fixture.url(), "-kjob", "--keep-stderr", "-c", "echo $RLOCK_URL >&2; false"]).code(1);
    assert!(!shown_in(&fixture).contains("hunter2"));
}
