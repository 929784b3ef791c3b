//! Hostile arguments, config files and replies, fed to the real binary.

use std::fs;
use std::process::{Output, Stdio};

use proptest::prelude::*;

use crate::replies::{CannedReply, FakeServer};
use crate::{SECRET, config, mutated};

/// Runs `rlock` with these further variables. Its log is off, since its store may be the user's default one.
fn rlock(args: &[&str], environment: &[(&str, &str)]) -> Output {
    let mut command = kit::isolated("timeout");
    command.args(["20", env!("CARGO_BIN_EXE_rlock"), "--log-entries=0"]).args(args).stdin(Stdio::null());
    command.envs(environment.iter().copied()).output().unwrap()
}

/// The lines on stderr. Each must have rlock's prefix, no control characters and no password.
#[track_caller]
fn lines(output: &Output) -> Vec<String> {
    let text = String::from_utf8(output.stderr.clone()).expect("UTF-8");
    assert!(!text.contains(SECRET), "{text}");
    assert!(!text.contains("internal error"), "{text}");
    let lines: Vec<_> = text.lines().map(str::to_owned).collect();
    for line in &lines {
        assert!(line.starts_with("rlock: ") && !line.contains(char::is_control), "{text:?}");
    }
    let plain = |c: char| c == '\n' || !c.is_control();
    assert!(String::from_utf8_lossy(&output.stdout).chars().all(plain), "{:?}", output.stdout);
    lines
}

/// An almost valid argument.
fn argument() -> impl Strategy<Value = String> {
    let secret = format!(
        "(redis|valkey|unix|local|redis\\+unix|rediss|etcd):(//)?([a-z%0-9]{{0,5}}:{SECRET}@)?[a-z0-9:/.?=&%#\\[\\]-]{{0,20}}"
    );
    let claim = "[0-9a-f]{30,33}@[a-z%:,0-9]{0,12}(,[0-9a-f]{32}@.{0,9})?";
    let whole = prop_oneof![
        3 => proptest::string::string_regex(&secret).unwrap(),
        2 => claim.prop_map(String::from),
        2 => "[0-9]{0,22}(\\.[0-9]{0,12})?(s|ms|m|h|d|y|us)?( ?[0-9]{1,3}(s|h))?",
        1 => "[a-z{}:*]{0,20}(:rlock1:)?",
        1 => any::<String>(),
    ];
    mutated(whole.prop_map(String::into_bytes)).prop_map(|bytes| String::from_utf8_lossy(&bytes).replace('\0', ""))
}

/// An almost valid config file.
fn file() -> impl Strategy<Value = Vec<u8>> {
    let names = "ttl|url|wait|json|label|kill-after|on-lost|report|signal|conflict-exit-code|jitter|x";
    let values = prop_oneof![
        Just("true".to_owned()),
        Just(format!("\"redis://u:{SECRET}@h\"")),
        "[0-9]{1,25}(\\.[0-9]{1,3})?",
        "\"[^\"\\\\\\x00-\\x1f]{0,20}\"",
        "\\[.{0,9}\\]",
        ".{0,12}",
    ];
    // Under any other name a URL is just an invalid value, which the error quotes.
    let value = |name: &str, value: String| if name == "url" { value } else { value.replace(SECRET, "pass") };
    let line = (names, values).prop_map(move |(name, text)| format!("{name} = {}\n", value(&name, text)));
    let text = proptest::collection::vec(line, 0..5).prop_map(|lines| lines.concat().into_bytes());
    mutated(prop_oneof![4 => text, 1 => proptest::collection::vec(any::<u8>(), 0..200)])
}

proptest! {
    #![proptest_config(config(400))]

    /// The command does not exist, so a valid command line exits with 127 before contacting a store.
    #[test]
    fn any_argument_is_handled(place in 0..8_usize, argument in argument()) {
        let options = ["--url", "-k", "--ttl", "--wait", "--label", "--signal", "--kill-after"];
        // In any other option a URL is just an invalid value, which the error quotes.
        let argument = if matches!(place, 0 | 7) { argument } else { argument.replace(SECRET, "pass") };
        let own = options.get(place).map(|option| format!("{option}={argument}"));
        let own = own.map(|own| own.replacen("-k=", "-k", 1));
        let args: Vec<&str> = ["run", "-kjob"].into_iter().chain(own.as_deref()).chain(["--", "/proc/no/such"]).collect();
        // A second key would not replace the first.
        let args: Vec<_> = args.into_iter().filter(|arg| place != 1 || *arg != "-kjob").collect();
        let from = if argument.len() % 2 == 0 { "RLOCK_URL" } else { "RLOCK_CLAIM" };
        let environment = [(from, argument.as_str())];
        let output = rlock(&args, if place == 7 { &environment } else { &[] });
        let messages = lines(&output);
        prop_assert!(matches!(output.status.code(), Some(64 | 78 | 127)), "{:?} {:?}", args, output);
        prop_assert_eq!(messages.len(), 1, "{:?} {:?}", args, output);
    }

    #[test]
    fn any_config_file_is_handled(text in file()) {
        let dir = kit::tempdir();
        let path = dir.path().join("rlock.toml");
        fs::write(&path, text).unwrap();
        // Override any report that the file names with one that cannot be created.
        let config = ["run", "--config", path.to_str().unwrap(), "--report=/proc/no/such/report", "-kjob", "--", "/proc/no/such"];
        let output = rlock(&config, &[]);
        let messages = lines(&output);
        prop_assert!(matches!(output.status.code(), Some(64 | 73 | 78)), "{:?}", output);
        prop_assert_eq!(messages.len(), 1, "{:?}", output);
    }
}

/// rlock must not trust an announced length: it reports the bad reply even with only 64 MiB of address space.
#[test]
fn an_announced_length_takes_no_memory() {
    let server = FakeServer::start();
    let url = format!("redis://127.0.0.1:{}", server.port);
    for length in ["2147483647", "4294967296", "1099511627776", "9223372036854775807", "-5"] {
        for kind in "$*=!%~|>".chars() {
            let bytes = format!("{kind}{length}\r\n").into_bytes();
            server.set(CannedReply { bytes, chunk: 99, hangs_up: true });
            let args =
                ["--as=67108864", env!("CARGO_BIN_EXE_rlock"), "inspect", "job", "--url", &url, "--store-timeout=0.1"];
            let output = kit::isolated("prlimit").args(args).output().unwrap();
            let messages = lines(&output);
            assert!(matches!(output.status.code(), Some(69 | 78)), "{kind}{length}: {output:?}");
            assert_eq!(messages.len(), 1, "{kind}{length}: {output:?}");
        }
    }
}
