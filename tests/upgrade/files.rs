//! In a fixture, `fence TOKEN` is a state file, and `config` has every setting that the release accepted.

use std::fs;

use kit::{Directory, Fixture};

use crate::upgrade::Build::{self, Latest, Present};
use crate::upgrade::snapshot::Snapshot;

const V0_1_0_BUILD_1: &str = include_str!("fixtures/3073d74-files.txt");
const V0_1_0_BUILD_2: &str = include_str!("fixtures/2b857de-files.txt");
const V0_2_0: &str = include_str!("fixtures/4c7f1f7-files.txt");
const V0_3_0: &str = include_str!("fixtures/6ddf7f6-files.txt");
const V0_4_0: &str = include_str!("fixtures/0effb77-files.txt");
const V0_5_0: &str = include_str!("fixtures/a0ee2a31-files.txt");
const V0_6_0: &str = include_str!("fixtures/1bd7dd45-files.txt");
const V0_6_1: &str = include_str!("fixtures/880c8290-files.txt");
const V0_7_0: &str = include_str!("fixtures/1b0b24e7-files.txt");
const V0_8_0: &str = include_str!("fixtures/1aa683d7-files.txt");

#[test]
fn the_fence_state_of_each_release_keeps_its_token() {
    for text in [V0_1_0_BUILD_2, V0_2_0, V0_3_0, V0_4_0, V0_5_0, V0_6_0, V0_6_1, V0_7_0, V0_8_0] {
        let snapshot = Snapshot::parse(text);
        let section = snapshot.get(&["fence"]);
        let fixture = Fixture::<Directory>::new();
        fixture.secret("state", &section.text);
        let fence = |token: u64| Present.on(&fixture, &format!("fence --state state --token {token} true")).done();
        fence(section.number(1) - 1).assert_message(76, &[&section.words[1]]);
        fence(section.number(1)).is(0, "");
        // The release must still be able to read it.
        assert_eq!(fs::read_to_string(fixture.path("state")).unwrap(), section.text);
        fence(section.number(1) + 1).is(0, "");
        fence(section.number(1)).code(76);
    }
}

/// Each setting is tried alone, since some contradict each other.
fn accepts(build: Build, fixture: &Fixture<Directory>, setting: &str) -> bool {
    fixture.secret("config.toml", setting);
    fixture.secret("password", "secret");
    let done = build.on(fixture, "--config config.toml inspect job").done();
    done.status.code() == Some(1) && !done.stderr.contains("a mistake in the config file")
}

#[test]
#[ignore = "slow: takes 3 s"]
fn every_setting_of_each_release_is_accepted() {
    let fixture = Fixture::<Directory>::new();
    for text in [V0_1_0_BUILD_1, V0_1_0_BUILD_2, V0_2_0, V0_3_0, V0_4_0, V0_5_0, V0_6_0, V0_6_1, V0_7_0, V0_8_0] {
        for setting in Snapshot::parse(text).get(&["config"]).text.lines() {
            assert!(accepts(Present, &fixture, setting), "{setting}");
        }
    }
    assert!(!accepts(Present, &fixture, "unknown = 1"));
}

#[test]
fn the_settings_of_each_release_take_effect() {
    for text in [V0_1_0_BUILD_1, V0_1_0_BUILD_2, V0_2_0, V0_3_0, V0_4_0, V0_5_0, V0_6_0, V0_6_1, V0_7_0, V0_8_0] {
        let snapshot = Snapshot::parse(text);
        let is_chosen = |line: &&str| ["label ", "ttl ", "nonblock "].iter().any(|name| line.starts_with(name));
        let settings: Vec<_> = snapshot.get(&["config"]).text.lines().filter(is_chosen).collect();
        let fixture = Fixture::<Directory>::new();
        fixture.secret("config.toml", &settings.join("\n"));
        let holder = fixture.holder_until_go(&["--config", "config.toml"]);
        let held = fixture.held("job");
        assert!(held.ttl_ms == 30_000 && held.metadata.contains(r#""label":"nightly""#), "{held:?}");
        Present.on(&fixture, "--config config.toml run -k job true").done().code(75);
        fixture.go();
        holder.done().is(0, "");
    }
}

#[test]
#[ignore = "writes fixtures: scripts/upgrades.sh --capture"]
fn capture_files() {
    let fixture = Fixture::<Directory>::new();
    let mut snapshot = Snapshot::default();
    let settings = rlock::settings::file_keys().map(|(name, example)| format!("{name} = {example}"));
    let settings = settings.map(|setting| setting.replace("/etc/rlock/", ""));
    let settings: Vec<_> = settings.filter(|setting| accepts(Latest, &fixture, setting)).collect();
    let table = r#"keys."job:*" = { ttl = "1m", expect = "1h" }"#;
    assert!(accepts(Latest, &fixture, table));
    snapshot.add("config", &format!("{}\n{table}", settings.join("\n")));
    let token = Latest.token(&fixture, "job");
    Latest.on(&fixture, &format!("fence --state state --token {token} true")).done().is(0, "");
    snapshot.add(&format!("fence {token}"), &fs::read_to_string(fixture.path("state")).unwrap());
    snapshot.save("files");
}
