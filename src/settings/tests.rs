use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use super::values::key;
use super::*;
use crate::cli;
use crate::exit::ExitKind::{self, Config, Usage};
use crate::lock::lease::OnLost;

/// Parses the arguments after `rlock`. `RLOCK_URL=…` among them stands in for the environment variable.
fn parsed(line: &str) -> Cli {
    let args = format!("rlock {}", line.replace("RLOCK_URL=", "--url="));
    let mut cli = cli::parse(args.split_whitespace().map(|word| word.trim_matches('\''))).expect(line);
    if cli.global.url_from_environment {
        cli.global.url = None;
    }
    cli.global.url_from_environment = line.contains("RLOCK_URL=");
    cli
}

fn resolved(line: &str, file: &str) -> Result<(Settings, Task), Error> {
    resolve(&parsed(line), File::parse(Path::new("/f.toml"), file).expect(file), Duration::ZERO)
}

fn store(options: &str, file: &str) -> StoreSettings {
    resolved(&format!("list {options}"), file).expect(options).0.store
}

fn run(options: &str, file: &str) -> RunSettings {
    match resolved(&format!("run -k k {options} -- cmd"), file) {
        Ok((_, Task::Run(run))) => *run,
        other => panic!("{other:?}"),
    }
}

/// Asserts that `run` fails with one line that starts with `text` and does not reveal the password.
fn rejected(options: &str, file: &str, code: ExitKind, text: &str) -> String {
    let error = resolved(&format!("run -k k {options} -- cmd"), file).expect_err(text);
    let line = error.to_string();
    assert!(error.code == code && line.starts_with(text), "{options} {file:?}: {error:?}");
    assert!(!line.contains('\n') && !line.contains("hunter2"), "{line}");
    line
}

const S: fn(u64) -> Duration = Duration::from_secs;

#[test]
fn the_defaults_match_the_manual() {
    let run = run("", "");
    assert_eq!((run.ttl, run.kill_delay, run.wait, run.busy_code), (S(30), S(5), None, 75));
    assert_eq!((run.on_lost, run.signal, run.forward, run.report), (OnLost::Terminate, 15, true, None));
    assert_eq!(run.command, Some(Command::Argv(vec!["cmd".into()])));
    let (settings, _) = resolved("list", "").unwrap();
    assert_eq!((settings.store.timeout, settings.output), (S(30), Output::default()));
}

#[test]
fn options_override_the_file_which_overrides_the_defaults() {
    let file = "ttl = 60\nsignal = 'INT'\nkill-after = '2s'\non-lost = 'kill'\nconflict-exit-code = 3\nlabel = 'f'\n\
                no-forward = true\nreport = '/r'\nstore-timeout = '5s'\n";
    let from_file = run("", file);
    assert_eq!((from_file.ttl, from_file.signal, from_file.kill_delay), (S(60), 2, S(2)));
    assert_eq!((from_file.on_lost, from_file.busy_code, from_file.forward), (OnLost::Kill, 3, false));
    assert_eq!((from_file.label.as_deref(), from_file.report), (Some("f"), Some(ReportTarget::File("/r".into()))));
    let typed = run("--ttl 20 --signal HUP --kill-after 1 --on-lost warn -E 4 --label o", file);
    assert_eq!((typed.ttl, typed.signal, typed.kill_delay), (S(20), 1, S(1)));
    assert_eq!((typed.on_lost, typed.busy_code, typed.label.as_deref()), (OnLost::Warn, 4, Some("o")));
    assert_eq!((store("", file).timeout, store("--store-timeout 0.5", file).timeout), (S(5), S(1) / 2));
}

#[test]
fn durations_must_be_in_range() {
    for text in ["0", "500us", "1month", "99999999999999999999s"] {
        let why = format!("--ttl `{text}` is out of range; give a duration from 2s to 24h");
        rejected(&format!("--ttl {text}"), "", Usage, &why);
    }
    rejected("--ttl -1", "", Usage, "--ttl `-1` is not a duration");
    rejected("--ttl soon", "", Usage, "--ttl `soon` is not a duration; give one from 2s to 24h");
    rejected("", "\nttl = 1\n", Config, "/f.toml:2: `ttl` `1` is out of range");
    rejected("--store-timeout 0", "", Usage, "--store-timeout `0` is out of range; give a duration from 100ms to 24h");
    rejected("-w 400d", "", Usage, "--wait `400d` is out of range");
}

#[test]
fn the_time_to_stop_may_exceed_the_ttl() {
    let kill_delays = ["--kill-after 2m", "--kill-after 0", "--ttl 2"].map(|options| run(options, "").kill_delay);
    assert_eq!(kill_delays, [S(120), S(0), S(2) / 6]);
    assert_eq!(run("--ttl 10", "kill-after = 50").kill_delay, S(50));
}

#[test]
fn waiting_can_be_limited_or_turned_off() {
    for (options, file) in [("-n", ""), ("-w 0", ""), ("", "nonblock = true"), ("-n", "wait = 7")] {
        assert_eq!(run(options, file).wait, Some(S(0)), "{options} {file}");
    }
    assert_eq!((run("-w 1.5", "").wait, run("", "wait = 7").wait), (Some(S(3) / 2), Some(S(7))));
    assert_eq!((run("", "nonblock = false").wait, run("-w 3", "nonblock = true").wait), (None, Some(S(3))));
    rejected("", "nonblock = true\nwait = 7", Config, "/f.toml:2: `wait` and `nonblock` are mutually exclusive");
}

#[test]
fn skip_is_nonblock_quiet_and_code_0() {
    let (settings, task) = resolved("run -k k --skip x", "wait = 7\nconflict-exit-code = 3").unwrap();
    let Task::Run(run) = task else { panic!("{task:?}") };
    assert_eq!((settings.output.quiet, run.wait, run.busy_code), (2, Some(S(0)), 0));
}

#[test]
fn errors_name_the_source_and_the_accepted_values() {
    rejected("-E 256", "", Usage, "--conflict-exit-code `256` is not an exit code; give 0 to 255");
    rejected("-E -1", "", Usage, "--conflict-exit-code `-1` is not an exit code");
    rejected("", "conflict-exit-code = 256", Config, "/f.toml:1: `conflict-exit-code` `256` is not an exit code");
    rejected("--signal FOO", "", Usage, "--signal `FOO` is not a signal; give a name or a number");
    rejected(
        "",
        "on-lost = 'cry'",
        Config,
        "/f.toml:1: `on-lost` `cry` is unknown; give terminate, pause, kill or warn",
    );
    rejected("--report ''", "", Usage, "--report is empty");
    rejected("--report fd:x", "", Usage, "--report fd:x is not a descriptor");
    rejected("--report fd:-1", "", Usage, "--report fd:-1 is not a descriptor");
    rejected("--report fd:2", "", Usage, "--report fd:2 belongs to the command");
    assert_eq!(run("--report fd:3", "").report, Some(ReportTarget::Fd(3)));
    rejected("--permits 0", "", Usage, "--permits `0` is not a number of holders");
    rejected("--url gopher://h", "", Usage, "--url: the URL ");
    rejected("RLOCK_URL=gopher://h", "", Config, "RLOCK_URL: the URL ");
    rejected("", "\nurl = 'gopher://h'", Config, "/f.toml:2: `url`: the URL ");
    rejected("RLOCK_URL=", "url = 'redis://file'", Config, "RLOCK_URL is empty; give a URL");
}

#[test]
fn keys_are_checked_in_every_subcommand() {
    for bad in ["''", "a\x1bb", "a}b", "{}a", &"x".repeat(513)] {
        for args in ["run -k KEY x", "inspect a KEY", "ttl KEY", "force-release KEY"] {
            let error = resolved(&args.replace("KEY", bad), "").unwrap_err();
            let line = error.to_string();
            assert!(error.code == Usage && line.starts_with("the key "), "{args}: {line}");
            assert!(line.len() < 250 && !line.contains('\x1b'), "{line}");
        }
    }
    assert!(key(OsStr::from_bytes(b"\xff")).unwrap_err().to_string().contains("not valid UTF-8"));
}

#[test]
fn the_local_store_is_the_default() {
    for (store, unconfigured) in [(store("", ""), true), (store("", "url = 'local:'"), false)] {
        assert_eq!((store.url.name(), store.unconfigured), (Url::local().0.name(), unconfigured));
    }
    assert!(store("--url redis://typed", "url = 'redis://file'").url.name().contains("typed"));
    assert!(store("", "url = 'redis://file'").url.name().contains("file"));
}

#[test]
fn a_password_in_the_url_is_rejected_on_the_command_line_and_with_a_password_file() {
    assert!(rejected("--url redis://u:hunter2@h", "", Usage, "--url with a password").contains("--password-file"));
    let why = "--password-file would not be used: RLOCK_URL has a password";
    rejected("RLOCK_URL=redis://u:hunter2@h --password-file /p", "", Usage, why);
    assert!(store("RLOCK_URL=redis://u:hunter2@h", "").url.has_password());
    assert!(store("RLOCK_URL=redis://u:hunter2@h", "password-file = '/p'").url.has_password());
    assert!(store("", "url = 'redis://u:hunter2@h'").url.has_password());
    assert!(!store("--url redis://u@h", "").url.has_password());
    assert!(!store("RLOCK_URL=redis://u@h --password-file /p", "").url.has_password());
}

#[test]
fn the_configured_password_is_sent_only_to_the_configured_store() {
    let used = |options: &str| store(options, "url = 'redis://app@db1'\npassword-file = '/p'").options.password_file;
    for options in ["", "--url redis://app@db1", "--url redis://app@db1:6379/3", "--url valkey://app@db1"] {
        assert_eq!(used(options), Some("/p".into()), "{options}");
    }
    for url in ["redis://db1", "redis://other@db1", "redis://app@db2", "redis://app@db1:6380", "local:", "unix:///s"] {
        assert_eq!(used(&format!("--url {url}")), None, "{url}");
        assert_eq!(used(&format!("--url {url} --password-file /own")), Some("/own".into()), "{url}");
    }
    assert_eq!(store("--url redis://app@db1", "password-file = '/p'").options.password_file, None);
}

#[test]
fn force_release_takes_a_claim_and_a_wait() {
    let id = "0123456789abcdef0123456789abcdef";
    let (_, task) = resolved(&format!("force-release k --claim {id} -y -w 3"), "").unwrap();
    let Task::ForceRelease(force) = task else { panic!("{task:?}") };
    assert_eq!((force.claim.unwrap().to_string().as_str(), force.wait, force.yes), (id, Some(S(3)), true));
    for line in ["force-release k --claim 12", "force-release k -w soon"] {
        assert_eq!(resolved(line, "").unwrap_err().code, Usage);
    }
}

#[test]
fn a_password_file_must_be_a_readable_nonempty_file() {
    let dir = kit::tempdir();
    let file = dir.path().join("config.toml");
    let empty = dir.path().join("empty");
    std::fs::write(&file, "url = 'redis://h'\n").unwrap();
    std::fs::write(&empty, "").unwrap();
    let read = |password_file: &Path| {
        let mut cli = parsed("list");
        cli.global.config = Some(file.clone());
        cli.global.password_file = Some(password_file.into());
        Settings::read(&cli).map(|(settings, _)| settings.store.options.password_file)
    };
    assert_eq!(read(&file), Ok(Some(file.clone())));
    let fails = |path, why| read(path).is_err_and(|error| error.code == Config && error.to_string().contains(why));
    assert!(fails(&empty, "is empty; write the password into it"));
    assert!(fails(dir.path(), "cannot read the password file"));
    assert!(fails(Path::new("/proc/nonexistent/password"), "cannot read the password file"));
}
