use std::path::Path;

use clap::CommandFactory as _;
use proptest::prelude::*;

use super::*;
use crate::cli::{self, Cli};
use crate::settings::file::File;
use crate::settings::resolve::resolve;

/// Generates the rows of the settings table in `docs/reference/configuration.md`.
fn manual() -> String {
    let mut rows = Vec::<(String, Vec<String>)>::new();
    for (scope, place) in [
        (SettingScope::Top, "above the first section"),
        (SettingScope::Table, "in a section"),
        (SettingScope::Either, "either"),
    ] {
        for (groups, words) in [
            (ALL, "all"),
            (&[Doctor, Other], "those that print tables"),
            (&[Doctor], "`doctor`"),
            (LOCKING, "`run`, `hold`, `acquire`"),
            (RUN_HOLD, "`run`, `hold`"),
            (RUN, "`run`"),
        ] {
            let settings = SETTINGS.iter().filter(|setting| setting.scope == scope && setting.groups == groups);
            rows.push((format!("{place} | {words}"), settings.map(|setting| format!("`{}`", setting.name)).collect()));
        }
    }
    assert_eq!(rows.iter().map(|(_, names)| names.len()).sum::<usize>(), SETTINGS.len());
    let rows = rows.iter().filter(|(_, names)| !names.is_empty());
    let lines: Vec<_> = rows.map(|(start, names)| format!("| {start} | {} |\n", names.join(", "))).collect();
    lines.concat()
}

#[test]
fn the_list_in_the_manual_is_current() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/docs/reference/configuration.md");
    let page = std::fs::read_to_string(path).unwrap();
    let head = "| place | subcommands | keys |\n|---|---|---|\n";
    let (before, rest) = page.split_once(head).unwrap();
    let current = format!("{before}{head}{}\n{}", manual(), rest.split_once("\n\n").unwrap().1);
    if std::env::var_os("RLOCK_BLESS").is_some() {
        return std::fs::write(path, current).unwrap();
    }
    assert!(page == current, "RLOCK_BLESS=1 cargo test --lib --test integration current rewrites {path}");
}

#[test]
fn the_settings_are_the_long_options_that_can_have_a_default() {
    let command = Cli::command();
    let options_of = |name| {
        let arguments = command.get_arguments().chain(command.find_subcommand(name).unwrap().get_arguments());
        arguments.filter_map(clap::Arg::get_long).collect::<Vec<_>>()
    };
    let mut wanted = options_of("run");
    wanted.retain(|name| !PER_RUN.contains(name) && !["config", "key", "trace", "unset"].contains(name));
    wanted.extend(["accept", "command"]);
    wanted.sort_unstable();
    assert_eq!(SETTINGS.iter().map(|setting| setting.name).collect::<Vec<_>>(), wanted);
    for setting in SETTINGS.iter().filter(|setting| setting.scope != SettingScope::Top && setting.is_used_by(Hold)) {
        assert!(options_of("hold").contains(&setting.name) || ["hold-tree", "skip"].contains(&setting.name));
    }
}

/// The settings that are defaults for options. `tests/cli/input/declared_commands.rs` has the rules for `command`.
fn options() -> impl Iterator<Item = &'static SettingSpec> {
    SETTINGS.iter().copied().filter(|setting| setting.name != COMMAND.name)
}

/// A command line for each subcommand that reads the config file.
fn command_lines() -> Vec<String> {
    let line = |name: &str| {
        let rest = match name {
            "completions" | "fence" => return None,
            "run" => "-k job -c true",
            "hold" => "-k job 9",
            "acquire" => "-k job --ttl 1m",
            "doctor" => "-k job",
            "freeze" => "job --for 1h",
            "renew" | "release" => "0123456789abcdef0123456789abcdef@job",
            "init" => return Some("rlock init".into()),
            _ => "job",
        };
        Some(format!("rlock {name} {rest}"))
    };
    Cli::command().get_subcommands().filter_map(|subcommand| line(subcommand.get_name())).collect()
}

fn parsed(line: &str) -> Cli {
    cli::parse(line.split(' ')).expect(line)
}

/// Resolves `cli` with the config `text`. Returns a debug dump of the effective settings, and the warnings.
fn outcome(cli: &Cli, text: &str) -> Result<(String, String), String> {
    let file = File::parse(Path::new("f"), text).unwrap();
    let (settings, task) = resolve(cli, file, Duration::ZERO).map_err(|error| error.to_string())?;
    let store = &settings.store;
    let effects = (store, store.url.tls_access(), settings.output, &settings.expected, task);
    Ok((format!("{effects:?}"), settings.input_warnings.join("\n")))
}

/// Returns a config line that gives `setting` a non-default value, and any other line that it needs to take effect.
fn sample(setting: &SettingSpec) -> (String, &'static str) {
    let value = match setting.name {
        "conflict-exit-code" | "wait-replicas" => "0",
        "kill-after" | "pause-at-most" | "store-timeout" | "ttl" => "7",
        "signal" => "'INT'",
        _ => setting.example,
    };
    let beside = match setting.name {
        "attempts" | "overdue-after" => "once-per = '1h'",
        "pause-at-most" => "on-lost = 'pause'",
        _ => "",
    };
    (format!("{} = {value}", setting.name), beside)
}

/// Builds a config file with `line` in the table `place`, or at the top level.
fn file_with(line: &str, place: Option<&str>, beside: &str) -> String {
    let url = if place.is_none() && line.starts_with("url") { "" } else { "url = 'rediss://h'" };
    let head = place.map(|name| format!("[keys.'{name}']")).unwrap_or_default();
    format!("{url}\n{head}\n{line}\n[keys.'*']\n{beside}\n")
}

#[test]
#[ignore = "slow: takes 3 s"]
fn every_setting_in_every_place_takes_effect_or_something_says_that_it_does_not() {
    kit::in_isolation(|| {
        let mut count = 0;
        for line in command_lines() {
            let cli = parsed(&line);
            let verbose = parsed(&format!("{line} -v"));
            for (setting, place) in options().flat_map(|it| [None, Some("j*"), Some("job")].map(|place| (it, place))) {
                check(&cli, &verbose, setting, place);
                count += 1;
            }
        }
        assert!(count > 2000, "{count}");
    });
}

fn check(cli: &Cli, verbose: &Cli, setting: &SettingSpec, place: Option<&str>) {
    let group = SubcommandGroup::of(&cli.task);
    let (line, beside) = sample(setting);
    let text = file_with(&line, place, beside);
    let context = format!("{text}{:?}", cli.task);
    let name = format!("`{}`", setting.name);
    let with = outcome(cli, &text);
    if setting.scope == if place.is_some() { SettingScope::Top } else { SettingScope::Table } {
        assert_eq!(with.is_err(), group.takes_lock(), "{context}");
        let said =
            if group == Doctor { mistakes(&text) } else { with.map_or_else(|error| error, |(_, warnings)| warnings) };
        return assert!(said.contains(&format!("f:3: {name}")), "{said}: {context}");
    }
    let (effects, warnings) = with.expect(&context);
    let has_effect = effects != outcome(cli, &file_with("", place, beside)).unwrap().0;
    let reads_tables = group.takes_lock() || group == Doctor;
    if setting.is_used_by(group) && (place.is_none() || reads_tables) {
        // The setting must have an effect, except for `hold-tree` in `hold`, which always waits for the whole tree.
        // `acquire` takes the file's `ttl` only in a CI job, and elsewhere needs its own.
        let exceptions = [("hold-tree", Hold), ("ttl", SubcommandGroup::Acquire)];
        return assert!(has_effect || exceptions.contains(&(setting.name, group)), "{context}");
    }
    let judges_jobs = matches!(cli.task, TaskArgs::Monitor(_) | TaskArgs::Freeze(_) | TaskArgs::Unfreeze(_))
        && ["expect", "once-per"].contains(&setting.name);
    assert!(!has_effect || judges_jobs, "{context}");
    // Only `hold` and `acquire` must warn of a job setting that they ignore. Elsewhere the manual's list is enough.
    let is_for_status = group == Hold && place == Some("job") && ["expect", "overdue-after"].contains(&setting.name);
    if group.takes_lock() && setting.scope != SettingScope::Top && !is_for_status {
        assert!(outcome(verbose, &text).unwrap().1.contains(&name), "{context}");
    }
    assert!(warnings.is_empty() || place == Some("job") && group.takes_lock(), "{warnings}: {context}");
}

fn mistakes(text: &str) -> String {
    let (settings, _) =
        resolve(&parsed("rlock doctor"), File::parse(Path::new("f"), text).unwrap(), Duration::ZERO).unwrap();
    settings.audit.mistakes().iter().map(ToString::to_string).collect::<Vec<_>>().join("\n")
}

#[test]
fn a_table_can_turn_every_setting_of_a_job_off() {
    kit::in_isolation(|| {
        let run = parsed("rlock run -k job -c true");
        for setting in options().filter(|setting| setting.scope != SettingScope::Top) {
            let (line, beside) = sample(setting);
            let text = file_with(&line, Some("j*"), beside) + &format!("[keys.job]\n{} = false", setting.name);
            // This switch is partly on by default.
            let off = if setting.name == FOLLOW_JOB.name() { "follow-job = false" } else { "" };
            assert_eq!(outcome(&run, &text), outcome(&run, &file_with(off, None, beside)), "{text}");
        }
    });
}

#[test]
#[ignore = "slow: takes 8 s"]
fn doctor_finds_every_value_that_a_run_refuses_and_no_other_subcommand_stops_at_it() {
    kit::in_isolation(|| {
        let run = parsed("rlock run -k job -c true");
        let others = ["rlock status", "rlock force-release job", "rlock doctor -k job"].map(parsed);
        let is_for_store = |setting: &SettingSpec| {
            FOR_TLS.iter().chain(FOR_PASSWORD).chain([&URL.spec()]).any(|it| it.name == setting.name)
        };
        for setting in SETTINGS.iter().filter(|setting| !is_for_store(setting)) {
            for value in ["'1h30'", "''", "-1", "0", "true", "99999999999", "1h", "[]"] {
                for place in [None, Some("j*"), Some("job")] {
                    let text = file_with(&format!("{} = {value}", setting.name), place, sample(setting).1);
                    let is_only_for_doctor = setting.name == "accept";
                    let found = mistakes(&text);
                    assert!(
                        outcome(&run, &text).is_err() == found.contains("f:3: ") || is_only_for_doctor,
                        "{found}: {text}"
                    );
                    assert!(others.iter().all(|cli| outcome(cli, &text).is_ok()), "{text}");
                }
            }
        }
    });
}

proptest! {
    #[test]
    fn one_slip_in_a_name_still_gets_a_suggestion(setting in 0..SETTINGS.len(), at: prop::sample::Index, other in ".{0,70}") {
        let name = SETTINGS[setting].name;
        prop_assert_eq!(nearest(&name.to_uppercase().replace('-', "_")).map(SettingSpec::name), Some(name));
        let mut slipped = name.to_owned();
        slipped.remove(at.index(name.len()));
        prop_assert!(nearest(&slipped).is_some());
        nearest(&other);
    }
}
