//! In a fixture, `fence TOKEN` is a state file, and `config` has every setting that the release accepted.

use std::fs;

use kit::{Directory, Fixture};

use crate::Build::{self, First, Present, Second};
use crate::snapshot::Snapshot;

const FIRST: &str = include_str!("fixtures/3073d74-files.txt");
const SECOND: &str = include_str!("fixtures/2b857de-files.txt");

#[test]
fn the_fence_state_of_the_second_release_keeps_its_token() {
    let fixture = Snapshot::parse(SECOND);
    let section = fixture.get(&["fence"]);
    let stage = Fixture::<Directory>::new();
    stage.secret("state", &section.text);
    let fence = |token: u64| Present.on(&stage, &format!("fence --state state --token {token} true")).done();
    fence(section.number(1) - 1).says(76, &[&section.words[1]]);
    fence(section.number(1)).is(0, "");
    // The release must still be able to read it.
    assert_eq!(fs::read_to_string(stage.path("state")).unwrap(), section.text);
    fence(section.number(1) + 1).is(0, "");
    fence(section.number(1)).code(76);
}

/// Each setting is tried alone, since some contradict each other.
fn accepts(build: Build, stage: &Fixture<Directory>, setting: &str) -> bool {
    stage.secret("config.toml", setting);
    stage.secret("password", "secret");
    build.on(stage, "--config config.toml inspect job").done().status.code() == Some(1)
}

#[test]
fn every_setting_of_each_release_is_accepted() {
    let stage = Fixture::<Directory>::new();
    for text in [FIRST, SECOND] {
        for setting in Snapshot::parse(text).get(&["config"]).text.lines() {
            assert!(accepts(Present, &stage, setting), "{setting}");
        }
    }
    assert!(!accepts(Present, &stage, "unknown = 1"));
}

#[test]
fn the_settings_of_each_release_take_effect() {
    for text in [FIRST, SECOND] {
        let fixture = Snapshot::parse(text);
        let is_chosen = |line: &&str| ["label ", "ttl ", "nonblock "].iter().any(|name| line.starts_with(name));
        let settings: Vec<_> = fixture.get(&["config"]).text.lines().filter(is_chosen).collect();
        let stage = Fixture::<Directory>::new();
        stage.secret("config.toml", &settings.join("\n"));
        let holder = stage.holder_until_go(&["--config", "config.toml"]);
        let held = stage.held("job");
        assert!(held.ttl_ms == 30_000 && held.record.contains(r#""label":"nightly""#), "{held:?}");
        Present.on(&stage, "--config config.toml run -k job true").done().code(75);
        stage.go();
        holder.done().is(0, "");
    }
}

#[test]
#[ignore = "replaces the fixtures: tests/upgrades.sh --capture"]
fn capture_files() {
    for release in [First, Second] {
        let stage = Fixture::<Directory>::new();
        let mut fixture = Snapshot::default();
        let settings = rlock::settings::file_keys().map(|(name, example)| format!("{name} = {example}"));
        let settings = settings.map(|setting| setting.replace("/etc/rlock/", ""));
        let settings: Vec<_> = settings.filter(|setting| accepts(release, &stage, setting)).collect();
        fixture.add("config", &settings.join("\n"));
        if release == Second {
            let token = release.token(&stage, "job");
            release.on(&stage, &format!("fence --state state --token {token} true")).done().is(0, "");
            fixture.add(&format!("fence {token}"), &fs::read_to_string(stage.path("state")).unwrap());
        }
        fixture.save(release, "files");
    }
}
