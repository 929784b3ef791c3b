//! Parses the command line, or explains in one line what is wrong with it. Values stay text; `settings` interprets them.

mod acquire_release;
mod common_codes;
mod dashes;
mod doctor;
mod empty_command;
mod fence;
mod force_release;
mod freeze;
mod global;
mod help;
mod hints;
mod hold;
mod key_option;
mod lock;
mod monitoring;
mod run;
mod subcommands;
pub(crate) mod title;
mod transfer;
mod usage_error;

use std::ffi::OsString;

use clap::parser::ValueSource;
use clap::{ArgMatches, CommandFactory as _, FromArgMatches as _, Parser};

pub use self::acquire_release::{AcquireArgs, Format};
pub use self::doctor::DoctorArgs;
pub use self::fence::FenceArgs;
pub use self::force_release::ForceRelease;
pub use self::freeze::{ClaimsFormat, FreezeArgs};
pub use self::global::Global;
pub(crate) use self::hold::HoldArgs;
pub use self::lock::LockArgs;
pub use self::monitoring::MonitorArgs;
pub use self::run::{OnLostArg, RunArgs};
pub use self::subcommands::{Cli, Shell, TaskArgs};
pub(crate) use self::transfer::TransferArgs;
pub(crate) use self::usage_error::takes_next_word;
use self::usage_error::{NO_SUBCOMMAND, explain, explain_dashed_value, similar_subcommand, wants_value};
use crate::registry;
use crate::text::{abridged, without_wrapping};

/// The maximum length of a usage error in characters, however long the argument that it quotes.
const LONGEST_ERROR: usize = 400;

/// `run` without the other subcommands. Nearly every invocation is a `run`, and building the full parser takes longer
/// than acquiring the lock.
#[derive(Debug, Parser)]
#[command(args_override_self = true)]
struct RunAlone {
    #[command(flatten)]
    global: Global,
    #[command(flatten)]
    run: RunArgs,
}

/// The options before the subcommand; the rest is left unparsed.
#[derive(Debug, Parser)]
#[command(args_override_self = true, allow_external_subcommands = true)]
struct LeadingOptions {
    #[command(flatten)]
    global: Global,
}

impl Global {
    fn note_source(&mut self, matches: &ArgMatches) -> Result<(), ParseExit> {
        if let Some(urls) = matches.get_raw("url").filter(|urls| urls.len() > 1) {
            let urls: Option<Vec<_>> = urls.map(|url| url.to_str()).collect();
            let wrong =
                || ParseExit::Usage("--url is repeated, and one value is not a URL; write each as redis://HOST".into());
            self.url = Some(urls.and_then(|urls| registry::joined(&urls)).ok_or_else(wrong)?.into());
        }
        let from_environment = |name| matches.value_source(name) == Some(ValueSource::EnvVariable);
        self.url_from_environment = from_environment("url");
        self.config_from_environment = from_environment("config");
        self.recovery_grace_from_environment = from_environment("recovery_grace");
        let unwrapped =
            |id| matches.get_raw(id)?.next()?.to_str().filter(|_| from_environment(id)).map(without_wrapping);
        self.url = unwrapped("url").map(Into::into).or(self.url.take());
        self.config = unwrapped("config").map(Into::into).or(self.config.take());
        self.recovery_grace = unwrapped("recovery_grace").map(Into::into).or(self.recovery_grace.take());
        let ids =
            matches.ids().map(clap::Id::as_str).filter(|id| matches.value_source(id) == Some(ValueSource::CommandLine));
        self.given = ids.filter_map(long_name).collect();
        self.given.sort();
        Ok(())
    }

    /// Merges in the options before the subcommand. If an option appears on both sides, clap keeps only the later one.
    /// That is right except for `--url`, which must not be dropped silently, and `-q`, which adds up.
    fn add_before(&mut self, args: &[OsString]) -> Result<(), ParseExit> {
        if args.get(1).is_none_or(|word| !word.as_encoded_bytes().starts_with(b"-")) {
            return Ok(());
        }
        let Ok(before) = LeadingOptions::command().try_get_matches_from(args) else { return Ok(()) };
        let Some((name, rest)) = before.subcommand() else { return Ok(()) };
        let rest = rest.get_many::<OsString>("").into_iter().flatten().cloned();
        let rest = [OsString::from("rlock"), name.into()].into_iter().chain(rest);
        let Ok(after) = Cli::command().try_get_matches_from(rest) else { return Ok(()) };
        let Some((_, after)) = after.subcommand() else { return Ok(()) };
        let has_url = |matches: &ArgMatches| matches.value_source("url") == Some(ValueSource::CommandLine);
        if has_url(&before) && has_url(after) {
            let advice = "pass only one, or all those of a quorum on the same side";
            return Err(ParseExit::Usage(format!("--url is given before `{name}` and after it; {advice}")));
        }
        self.quiet = before.get_count("quiet").saturating_add(after.get_count("quiet"));
        Ok(())
    }
}

/// Returns the long option name for the clap ID `id`, or `None` for an argument group.
fn long_name(id: &str) -> Option<String> {
    match id {
        "shell" => Some("command".into()),
        "shell_path" => Some("shell".into()),
        "once_name" => Some("name".into()),
        "give_up_with_parent" => Some("die-with-parent".into()),
        _ => (!id.starts_with(char::is_uppercase)).then(|| id.replace('_', "-")),
    }
}

/// Why parsing the command line gave no subcommand to run, and the text to print.
#[derive(Debug)]
pub enum ParseExit {
    /// Help or the version was requested: print to stdout and exit 0.
    Shown(String),
    /// No subcommand was given: print the short help.
    Nothing(String),
    /// The command line is wrong: print this one-line error.
    Usage(String),
    /// An environment variable is wrong: print this one-line error.
    Config(String),
}

/// Parses a command line. Options that have an environment variable fall back to it.
pub fn parse(args: impl IntoIterator<Item = impl Into<OsString>>) -> Result<Cli, ParseExit> {
    let mut args: Vec<OsString> = args.into_iter().map(Into::into).collect();
    if let Some(line) = dashes::mistake(&args) {
        return Err(ParseExit::Usage(abridged(&line, LONGEST_ERROR)));
    }
    if let Some(cli) = parse_run(&args) {
        empty_command::refuse(&args, &cli.task)?;
        return Ok(cli);
    }

    if args.get(1).is_some_and(|word| word == "help") {
        args.remove(1);
        args.truncate(2);
        args.push("--help".into());
    }

    let mut command = Cli::command();
    let named = args.iter().skip(1).find_map(|word| command.find_subcommand(word).map(clap::Command::get_name));
    let help = named.map_or("rlock --help".into(), |name| format!("rlock {name} --help"));
    if args.get(1).and_then(|word| word.to_str()).is_some_and(|w| w.starts_with("-k") || w.starts_with("--key")) {
        let misplaced = |name| format!("the subcommand must come before -k; try: rlock {name} -k KEY ...");
        return Err(ParseExit::Usage(named.map_or(NO_SUBCOMMAND.into(), misplaced)));
    }
    if matches!(named, Some("history" | "stats")) {
        attach_negative_age(&mut args);
    }

    let near = similar_subcommand(&command, &args);
    let help = near.map_or(help, |name| format!("rlock {name} (a similar subcommand), or rlock --help"));
    let matches = command.try_get_matches_from_mut(&args).map_err(|error| {
        let sub = args.iter().skip(1).find_map(|word| command.find_subcommand(word));
        let explained = explain_dashed_value(sub.unwrap_or(&command), &args, &error, &help);
        match explained.unwrap_or_else(|| explain(&error, &args, &help)) {
            ParseExit::Usage(line) => ParseExit::Usage(abridged(&line, LONGEST_ERROR)),
            other => other,
        }
    })?;

    let mut cli = Cli::from_arg_matches(&matches).map_err(|error| explain(&error, &args, &help))?;
    let own = matches.subcommand().map_or(&matches, |(_, sub)| sub);
    key_option::merge(&mut cli.task, own);
    join_lists(&mut cli.task, own);
    cli.global.note_source(own)?;
    cli.global.add_before(&args)?;
    empty_command::refuse(&args, &cli.task)?;
    Ok(cli)
}

/// Rewrites the journalctl form `--since -1h` as `--since=-1h`. Otherwise clap would read `-1h` as short options.
fn attach_negative_age(args: &mut Vec<OsString>) {
    let is_pair =
        |pair: &[OsString]| pair[0] == "--since" && matches!(pair[1].as_encoded_bytes(), [b'-', b'0'..=b'9', ..]);
    while let Some(at) = args.windows(2).take_while(|pair| pair[0] != "--").position(is_pair) {
        let age = args.remove(at + 1);
        args[at].extend(["=".into(), age]);
    }
}

/// The fast path for a valid `rlock [OPTIONS] run …`. Errors and help are left to the full parser.
fn parse_run(args: &[OsString]) -> Option<Cli> {
    let at = args.iter().skip(1).position(|word| word == "run")? + 1;
    let command = RunAlone::command();
    let before = &args[1..at];
    let after = &args[at + 1..];
    let names_url = |args: &[OsString]| args.iter().any(|word| word.as_encoded_bytes().starts_with(b"--url"));
    if !are_global(&command, before) || names_url(before) && names_url(after) {
        return None;
    }
    let matches = command.try_get_matches_from(args[..at].iter().chain(after)).ok()?;
    let RunAlone { mut global, run } = RunAlone::from_arg_matches(&matches).ok()?;
    global.note_source(&matches).ok()?;
    let mut task = TaskArgs::Run(Box::new(run));
    join_lists(&mut task, &matches);
    Some(Cli { global, task })
}

/// Joins the values of each repeated option that takes a list. `matches` are the subcommand's.
fn join_lists(task: &mut TaskArgs, matches: &ArgMatches) {
    let joined = |id| Some(matches.get_many::<String>(id)?.map(String::as_str).collect::<Vec<_>>().join(","));
    match task {
        TaskArgs::Run(run) => run.success_codes = joined("success_codes"),
        TaskArgs::Doctor(doctor) => {
            doctor.accept = joined("accept");
            doctor.subcommands = joined("subcommands");
        }
        _ => {}
    }
}

/// Whether `args` are global options with their values, which mean the same after the subcommand.
fn are_global(command: &clap::Command, args: &[OsString]) -> bool {
    let globals = || command.get_arguments().filter(|arg| arg.is_global_set());
    let is_flag = |letter| globals().any(|arg| arg.get_short() == Some(letter) && !arg.get_action().takes_values());
    let mut args = args.iter().map(|word| word.to_str().unwrap_or_default());
    while let Some(word) = args.next() {
        let is_global = match word.strip_prefix("--") {
            Some(long) => globals().any(|arg| arg.get_long() == long.split('=').next()),
            None => word.strip_prefix('-').is_some_and(|letters| !letters.is_empty() && letters.chars().all(is_flag)),
        };
        if !is_global || wants_value(command, word).is_some() && args.next().is_none() {
            return false;
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::usage_error::spelling;
    use super::*;

    fn parsed(line: &str) -> Result<Cli, ParseExit> {
        parse(["rlock"].into_iter().chain(line.split_whitespace()))
    }

    fn usage(line: &str) -> String {
        let Err(ParseExit::Usage(message)) = parsed(line) else { panic!("`{line}` is not a usage error") };
        assert!(!message.contains('\n'), "{message}");
        message
    }

    fn global(line: &str) -> Global {
        parsed(line).unwrap().global
    }

    fn run(line: &str) -> RunArgs {
        let TaskArgs::Run(run) = parsed(&format!("run -k k {line}")).unwrap().task else { panic!("{line}") };
        *run
    }

    #[test]
    #[ignore = "slow: takes 2 s"]
    fn the_last_value_of_a_repeated_option_wins() {
        let command = Cli::command();
        let mut count = 0;
        for sub in command.get_subcommands() {
            for arg in sub.get_arguments().chain(command.get_arguments()).filter(|arg| !arg.is_positional()) {
                let name = sub.get_name();
                let id = arg.get_id().as_str();
                let option = spelling(arg);
                let rest = match (name, id) {
                    (_, "help" | "version" | "keys" | "key_option" | "url" | "quiet" | "unset")
                    | ("run", "success_codes")
                    | ("doctor", "accept" | "subcommands") => continue,
                    ("run", "shell") | ("acquire", _) => "-k k",
                    ("run", _) => "-k k -- cmd",
                    ("hold", "unlock") => "9",
                    ("hold", _) => "-k k 9",
                    ("completions", _) => "bash",
                    ("freeze", "for") => "k",
                    ("freeze", _) => "--for 1 k",
                    ("doctor" | "init", _) => "",
                    ("fence", "shell") => "--state s --token 1",
                    ("fence", "state") => "--token 1 cmd",
                    ("fence", "token") => "--state s cmd",
                    ("fence", _) => "--state s --token 1 cmd",
                    _ => "k",
                };
                let possible = arg.get_possible_values();
                let (first, last) = match &possible[..] {
                    _ if !arg.get_action().takes_values() => ("", ""),
                    [first, last, ..] => (first.get_name(), last.get_name()),
                    _ => ("first", "last"),
                };
                let gap = if arg.is_require_equals_set() { '=' } else { ' ' };
                let line = format!("rlock {name} {option}{gap}{first} {option}{gap}{last} {rest}");
                parse(line.split_whitespace()).expect(&line);
                let matches = Cli::command().get_matches_from(line.split_whitespace());
                assert!(last.is_empty() || matches.subcommand().unwrap().1.get_raw(id).unwrap().eq([last]), "{line}");
                count += 1;
            }
        }
        assert!(count > 40, "{count}");
        assert!(parsed("--ttl 1 list").is_err() && parsed("-v list -v").is_ok());
        assert_eq!(run("-w 1 -w 2 cmd").lock.wait.unwrap(), "2");
        assert_eq!((run("-k b x").lock.keys.len(), global("list -q -q").quiet), (2, 2), "these accumulate");
    }

    #[test]
    fn repeated_lists_add_up() {
        assert_eq!(run("--success-codes 1 --success-codes 3,24 x").success_codes.unwrap(), "1,3,24");
        let doctor = |line: &str| {
            let TaskArgs::Doctor(doctor) = parsed(&format!("doctor {line}")).unwrap().task else { panic!("{line}") };
            doctor
        };
        assert_eq!(doctor("--accept fsync --accept ttl").accept.unwrap(), "fsync,ttl");
        assert_eq!(doctor("--acl k --for run --for list").subcommands.unwrap(), "run,list");
    }

    #[test]
    fn several_urls_are_joined_if_they_are_on_one_side() {
        for line in
            ["--url a://1 --url a://2 list", "list --url a://1 --url a://2", "run -k k --url a://1 --url a://2 x"]
        {
            assert_eq!(global(line).url.unwrap(), "a://1 a://2", "{line}");
        }
        for sub in ["run", "list", "inspect", "ttl", "force-release"] {
            let rest = if sub == "run" { "-k k --url b x" } else { "k --url b" };
            assert!(
                usage(&format!("{sub} --url a {rest}")).starts_with("--url is repeated, and one value is not a URL")
            );
            for before in ["--url a", "-v --url=a", "--config run --url list"] {
                let line = usage(&format!("{before} {sub} {rest}"));
                assert!(line.starts_with(&format!("--url is given before `{sub}` and after it")), "{line}");
                assert!(line.ends_with("quorum on the same side"), "{line}");
            }
        }
        for line in ["--url a list", "--url a run -k k -- x --url b", "-v list --url a"] {
            assert_eq!(global(line).url.unwrap(), "a", "{line}");
        }
    }

    #[test]
    fn global_options_work_on_both_sides_of_the_subcommand() {
        for given in ["--json --url u inspect k", "inspect k --json --url u", "--json list --json --url u"].map(global)
        {
            assert!(given.json && given.url.unwrap() == "u" && !given.url_from_environment);
        }
        assert_eq!(global("--store-timeout 1 list --store-timeout 2").store_timeout.unwrap(), "2");
        assert_eq!(global("--store-timeout 1 list").store_timeout.unwrap(), "1");
        assert_eq!(["-q run -q -k k x", "-q list", "list -q"].map(|line| global(line).quiet), [2, 1, 1]);
    }

    #[test]
    #[ignore = "slow: takes 5 s"]
    fn the_error_shows_how_to_pass_a_value_that_begins_with_a_dash() {
        let mut command = Cli::command();
        let mut count = 0;
        command.build();
        for sub in command.get_subcommands().filter(|sub| sub.get_name() != "completions") {
            let name = sub.get_name();
            for arg in sub.get_arguments().filter(|arg| takes_next_word(arg)) {
                let best = arg.get_long().map_or("-c".into(), |long| format!("--{long}"));
                let short = arg.get_short().into_iter().flat_map(|c| [format!("-{c}"), format!("-v{c}")]);
                let long = arg.get_all_aliases().into_iter().flatten().chain(arg.get_long());
                for typed in short.chain(long.map(|long| format!("--{long}"))) {
                    for word in ["-v", "-Z", "--json", "--no-such"] {
                        let line = usage(&format!("{name} {typed} {word} -- x"));
                        let begin = format!("{best} has no value, because {word} begins with a dash");
                        let end = format!("write {best}={word}; try: rlock {name} --help");
                        assert!(line.starts_with(&begin) && line.ends_with(&end), "{typed} {word}: {line}");
                        count += 1;
                    }
                }
                if arg.get_possible_values().is_empty() && best != "-c" {
                    let rest = match name {
                        "run" | "hold" => "-kk -- x",
                        "fence" if best == "--state" => "--token 1 x",
                        "fence" if best == "--token" => "--state s x",
                        "fence" => "--state s --token 1 x",
                        "acquire" => "-kk",
                        "freeze" if best != "--for" => "--for 1 k",
                        "doctor" if best == "--for" => "--acl k",
                        "doctor" | "init" => "",
                        _ => "-- x",
                    };
                    let advised = format!("rlock {name} {best}=-v {rest}");
                    let matches = Cli::command().try_get_matches_from(advised.split_whitespace()).expect(&advised);
                    let mut values = matches.subcommand().unwrap().1.get_raw(arg.get_id().as_str()).unwrap();
                    assert_eq!(values.next().unwrap(), "-v", "{advised}");
                }
            }
        }
        assert!(count > 100, "{count}");
        assert!(usage("--config -x list").contains("--config has no value, because -x"));
        let spaced = parse(["rlock", "run", "-k", "-a b", "x"]);
        assert!(matches!(spaced, Err(ParseExit::Usage(line)) if line.contains("write --key=-'a b'")));
        assert_eq!(run("-c=-x").shell.unwrap(), "-x");
        for line in ["inspect -x", "list -x", "ttl -x", "force-release -x"].map(usage) {
            assert!(line.contains("unknown option '-x'; if that is a key, put -- before it; try: rlock"), "{line}");
        }
    }

    #[test]
    fn parsing_stops_at_the_first_word_of_the_command() {
        assert_eq!(run("cmd -n --json -- -q").command, ["cmd", "-n", "--json", "--", "-q"]);
        assert_eq!(run("-- -n").command, ["-n"]);
        assert_eq!(run("-- cmd -- x").command, ["cmd", "--", "x"]);
        assert_eq!(run("-- -- x").command, ["--", "x"]);
        assert!(!run("cmd -n").lock.nonblock);
        let task = |first, second| parse(["rlock", "run", "-k", "k", first, second]).unwrap().task;
        assert!(matches!(task("cmd", ""), TaskArgs::Run(run) if run.command == ["cmd", ""]));
        assert!(matches!(task("-c", "a; b"), TaskArgs::Run(run) if run.shell == Some("a; b".into())));
    }

    #[test]
    fn the_fast_path_agrees_with_the_full_parser() {
        let ids = |of: &clap::Command| of.get_arguments().map(|arg| arg.get_id().clone()).collect::<BTreeSet<_>>();
        let mut full = Cli::command();
        let mut alone = RunAlone::command();
        full.build();
        alone.build();
        assert_eq!(ids(&alone), ids(full.find_subcommand("run").unwrap()));
        for line in [
            "rlock run -k k -q --ttl 3 -- x",
            "rlock run --url u --json -kk -c x",
            "rlock --url u -qq --store-timeout=1 run -kk run",
            "rlock --store-timeout 1 --json run --store-timeout 2 -kk x",
        ] {
            let args: Vec<OsString> = line.split(' ').map(OsString::from).collect();
            let mut full = Cli::try_parse_from(&args).unwrap();
            full.global.note_source(Cli::command().get_matches_from(&args).subcommand().unwrap().1).unwrap();
            assert_eq!(format!("{:?}", parse_run(&args)), format!("{:?}", Some(full)));
        }
        for before in ["--config", "--ttl 3", "-n", "-qn", "--", "-", "list", "--url a list", "--json x"] {
            let args: Vec<_> = format!("rlock {before} run x -kk y").split(' ').map(OsString::from).collect();
            assert!(!are_global(&RunAlone::command(), &args[1..args.len() - 4]), "{before}");
        }
    }

    #[test]
    fn flocks_options_work_or_get_a_hint() {
        assert!(run("--nb x").lock.nonblock && run("--nonblock x").lock.nonblock && run("-n x").lock.nonblock);
        assert_eq!(["--timeout 3 x", "-w3 x"].map(|line| run(line).lock.wait.unwrap()), ["3", "3"]);
        assert!(run("-e x").lock.exclusive && run("-x x").lock.exclusive);
        assert_eq!(run("-E 0 x").lock.conflict_exit_code.unwrap(), "0");
        for option in ["-u", "--unlock", "-o", "--close", "-F", "--no-fork"] {
            for line in [usage(&format!("run -k k {option} x")), usage(&format!("{option} /lock x"))] {
                assert!(line.starts_with(&format!("{option} is a flock option: ")), "{line}");
                assert!(line.ends_with("; try: rlock run --help"), "{line}");
            }
            assert!(!usage(&format!("ttl k {option}")).contains("flock"), "{option}");
        }
    }

    #[test]
    fn usage_errors_are_one_line_that_ends_with_what_to_try() {
        for (typed, begin, sub) in [
            ("frobnicate", "unknown subcommand 'frobnicate'", ""),
            ("acquire", "--key KEY is missing", "acquire "),
            ("fence x", "--state FILE and --token N are missing", "fence "),
            ("run -k k --", "no command follows --", "run "),
            ("run -k -- x", "a value is required for '--key <KEY>'", "run "),
            ("run -k", "a value is required for '--key <KEY>'", "run "),
            ("run -w -1 --bogus x", "unknown option '--bogus'", "run "),
            ("run -k k --tll 3 x", "unknown option '--tll'; a similar option exists: '--ttl'", "run "),
            ("run -k k -c x y", "the argument '-c <STRING>' cannot be used with", "run "),
            ("run -k k -n -w 3 y", "the argument '--nonblock' cannot be used with", "run "),
            ("run -k k --on-lost cry y", "invalid value 'cry' for '--on-lost <WHAT>'", "run "),
            ("rnu", "unknown subcommand 'rnu'", "run (a similar subcommand), or rlock "),
            ("help frobnicate", "unknown subcommand", ""),
            ("completions tcsh", "invalid value 'tcsh'", "completions "),
            ("force-release", "KEY is missing", "force-release "),
        ] {
            let line = usage(typed);
            assert!(line.starts_with(begin) && line.ends_with(&format!("try: rlock {sub}--help")), "{typed}: {line}");
        }
    }

    #[test]
    fn a_missing_subcommand_or_key_gets_the_form_of_a_run() {
        for typed in ["-k a -- true", "-n /run/lock/job.lock true", "/run/lock/job.lock true"] {
            assert_eq!(usage(typed), "the subcommand is missing; try: rlock run -k KEY -- COMMAND", "{typed}");
        }
        assert_eq!(usage("-k a run -- true"), "the subcommand must come before -k; try: rlock run -k KEY ...");
        let no_key = "the key is missing; put -k before the command";
        assert_eq!(usage("run x -k a"), format!("{no_key}, as in: rlock run -k KEY -- COMMAND"));
        assert_eq!(usage("run --once-per 0 3 * * * -k a x"), format!("{no_key}, and any cron expression in quotes"));
    }

    #[test]
    fn help_is_shown_on_request_and_without_a_subcommand() {
        let shown = |line| if let Err(ParseExit::Shown(text)) = parsed(line) { text } else { panic!("{line}") };
        assert!(["--help", "run -h", "--version"].map(shown).iter().all(|text| !text.is_empty()));
        assert_eq!(["help", "help run"].map(shown), ["--help", "run --help"].map(shown));
        for line in ["", "-v", "--json"] {
            let Err(ParseExit::Nothing(help)) = parsed(line) else { panic!("{line}") };
            assert_eq!(help, Cli::command().render_help().to_string());
        }
    }

    #[test]
    fn a_single_typo_gets_a_suggestion() {
        let similar_subcommand = |typed: &str| similar_subcommand(&Cli::command(), &["rlock".into(), typed.into()]);
        assert_eq!(
            ["rnu", "urn", "ru", "runn", "rum", "rin"].map(|typed| similar_subcommand(typed).unwrap()),
            ["run"; 6]
        );
        assert!(["rm", "nur", "ruler", ""].into_iter().all(|typed| similar_subcommand(typed).is_none()));
    }
}
