//! The command line: what is typed becomes the options of `options.rs`, or one line that says what is wrong with it.

mod options;

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, CommandFactory as _, FromArgMatches as _, Parser};
use strsim::damerau_levenshtein;

pub use self::options::{
    Cli, Completions, ForceRelease, Global, Inspect, List, OnLostArg, RunArgs, Shell, TaskArgs, Ttl,
};
use crate::text::quoted;

/// `run` without its siblings. Nearly every start is one, and to build the whole definition takes longer than to take
/// the lock.
#[derive(Debug, Parser)]
#[command(args_override_self = true)]
struct RunAlone {
    #[command(flatten)]
    global: Global,
    #[command(flatten)]
    run: RunArgs,
}

/// The options before the subcommand, and the rest as it is.
#[derive(Debug, Parser)]
#[command(args_override_self = true, allow_external_subcommands = true)]
struct Before {
    #[command(flatten)]
    global: Global,
}

impl Global {
    fn note_source(&mut self, matches: &ArgMatches) -> Result<(), Stop> {
        if matches.get_raw("url").is_some_and(|urls| urls.len() > 1) {
            return Err(several_urls("several --url are given"));
        }
        let from_environment = |name| matches.value_source(name) == Some(ValueSource::EnvVariable);
        self.url_from_environment = from_environment("url");
        self.config_from_environment = from_environment("config");
        Ok(())
    }

    /// Adds what stands before the subcommand. Of an option that stands after it too the parser keeps that one alone, as
    /// it should; but several `--url` are no choice, and each `-q` counts.
    fn add_before(&mut self, words: &[OsString]) -> Result<(), Stop> {
        if words.get(1).is_none_or(|word| !word.as_encoded_bytes().starts_with(b"-")) {
            return Ok(());
        }
        let Ok(before) = Before::command().try_get_matches_from(words) else { return Ok(()) };
        let Some((name, rest)) = before.subcommand() else { return Ok(()) };
        let rest = rest.get_many::<OsString>("").into_iter().flatten().cloned();
        let rest = [OsString::from("rlock"), name.into()].into_iter().chain(rest);
        let Ok(after) = Cli::command().try_get_matches_from(rest) else { return Ok(()) };
        let Some((_, after)) = after.subcommand() else { return Ok(()) };
        let is_typed = |matches: &ArgMatches| matches.value_source("url") == Some(ValueSource::CommandLine);
        if is_typed(&before) && is_typed(after) {
            return Err(several_urls(&format!("--url is given before `{name}` and after it")));
        }
        self.quiet = before.get_count("quiet").saturating_add(after.get_count("quiet"));
        Ok(())
    }
}

/// One of several servers must not stand for all of them.
fn several_urls(what: &str) -> Stop {
    Stop::Usage(format!("{what}; several will mean a quorum, which is not offered yet: give one"))
}

/// What is printed instead of running.
#[derive(Debug)]
pub enum Stop {
    /// Help or version was asked for: to stdout, and all is well.
    Shown(String),
    /// Nothing was asked for: the short help.
    Nothing(String),
    /// The command line is wrong; one line.
    Usage(String),
    /// The environment is wrong; one line.
    Config(String),
}

/// Reads a command line, and the environment for the options that have a variable.
pub fn parse<I>(words: I) -> Result<Cli, Stop>
where
    I: IntoIterator,
    I::Item: Into<OsString>,
{
    let mut words: Vec<OsString> = words.into_iter().map(Into::into).collect();
    if let Some(cli) = parse_run(&words) {
        return Ok(cli);
    }
    if words.get(1).is_some_and(|word| word == "help") {
        words.remove(1);
        words.truncate(2);
        words.push("--help".into());
    }
    let mut command = Cli::command();
    let named = words.iter().skip(1).find_map(|word| command.find_subcommand(word).map(clap::Command::get_name));
    let help = named.map_or("rlock --help".into(), |name| format!("rlock {name} --help"));
    let is_key =
        |word: &OsString| word.to_str().is_some_and(|word| word.starts_with("-k") || word.starts_with("--key"));
    if words.get(1).is_some_and(is_key) {
        let wrong = if named.is_some() { "must stand" } else { "is missing" };
        let line = format!("the subcommand {wrong} before -k, as in: rlock run -k KEY -- COMMAND; try: {help}");
        return Err(Stop::Usage(line));
    }
    let near = nearest(&command, &words);
    let help = near.map_or(help, |name| format!("rlock {name} (a similar subcommand), or rlock --help"));
    let matches = command.try_get_matches_from_mut(&words).map_err(|error| {
        let sub = words.iter().skip(1).find_map(|word| command.find_subcommand(word));
        dashed(sub.unwrap_or(&command), &words, &error, &help).unwrap_or_else(|| stop(&error, &help))
    })?;
    let mut cli = Cli::from_arg_matches(&matches).map_err(|error| stop(&error, &help))?;
    cli.global.note_source(matches.subcommand().map_or(&matches, |(_, sub)| sub))?;
    cli.global.add_before(&words)?;
    Ok(cli)
}

/// A command line that begins with `run` and is right. Everything else is the whole parser's: the errors, and help.
fn parse_run(words: &[OsString]) -> Option<Cli> {
    let words = words.get(1..).filter(|words| words.first().is_some_and(|word| word == "run"))?;
    let matches = RunAlone::command().try_get_matches_from(words).ok()?;
    let RunAlone { mut global, run } = RunAlone::from_arg_matches(&matches).ok()?;
    global.note_source(&matches).ok()?;
    Some(Cli { global, task: TaskArgs::Run(Box::new(run)) })
}

/// The subcommand that the first word is one slip away from, where the parser sees none: its measure is too strict for
/// short words.
fn nearest(command: &clap::Command, words: &[OsString]) -> Option<String> {
    let typed = words.get(1)?.to_str()?;
    let names = command.get_subcommands().map(clap::Command::get_name);
    names.filter(|name| name.len() <= 4).find(|name| damerau_levenshtein(typed, name) == 1).map(str::to_owned)
}

/// Where the error is that an option has no value since the word after it begins with a dash: a value was forgotten, or
/// it is that word.
fn dashed(command: &clap::Command, words: &[OsString], error: &clap::Error, help: &str) -> Option<Stop> {
    let Some(ContextValue::String(named)) = error.get(ContextKind::InvalidArg) else { return None };
    let is_meant = |arg: &Arg, word: &str| match error.kind() {
        ErrorKind::InvalidValue => *named == arg.to_string(),
        ErrorKind::UnknownArgument => word.starts_with(named.as_str()),
        _ => false,
    };
    let (option, word) = words.windows(2).find_map(|pair| {
        let (option, word) = (pair[0].to_str()?, pair[1].to_string_lossy());
        let arg = wants_value(command, option)?;
        let has_dash = word.starts_with('-') && !matches!(&*word, "-" | "--");
        (has_dash && is_meant(arg, &word)).then(|| (best_typed(arg), word))
    })?;
    let bare = word.trim_start_matches('-');
    let word = format!("{}{}", &word[..word.len() - bare.len()], quoted(bare));
    Some(Stop::Usage(format!(
        "{option} has no value, for {word} begins with a dash and is taken for an option; if it is the value, write \
         {option}={word}; try: {help}"
    )))
}

/// The option at the end of this word, where its value is to be the next word.
fn wants_value<'a>(command: &'a clap::Command, word: &str) -> Option<&'a Arg> {
    let valued = || command.get_arguments().filter(|arg| arg.get_action().takes_values() && !arg.is_positional());
    if let Some(long) = word.strip_prefix("--") {
        let is_alias = |arg: &Arg| arg.get_all_aliases().is_some_and(|names| names.contains(&long));
        return valued().find(|arg| arg.get_long() == Some(long) || is_alias(arg));
    }
    // Of several letters only the last can want the next word: what follows such a letter is its value.
    let letters = word.strip_prefix('-')?;
    let of = |letter| valued().find(|arg| arg.get_short() == Some(letter));
    let (at, arg) = letters.char_indices().find_map(|(at, letter)| Some((at + letter.len_utf8(), of(letter)?)))?;
    (at == letters.len()).then_some(arg)
}

/// `--key`, or `-c` where there is no long form.
fn best_typed(arg: &Arg) -> String {
    arg.get_long().map_or_else(|| format!("-{}", arg.get_short().unwrap_or('-')), |long| format!("--{long}"))
}

/// The parser's words as one line that ends in what to try.
fn stop(error: &clap::Error, help: &str) -> Stop {
    let text = error.render().to_string();
    match error.kind() {
        ErrorKind::DisplayHelp | ErrorKind::DisplayVersion => return Stop::Shown(text),
        ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand | ErrorKind::MissingSubcommand => {
            return Stop::Nothing(Cli::command().render_help().to_string());
        }
        ErrorKind::UnknownArgument => {
            if let Some(ContextValue::String(option)) = error.get(ContextKind::InvalidArg)
                && let Some(hint) =
                    options::flock_hint(option).filter(|_| matches!(help, "rlock --help" | "rlock run --help"))
            {
                return Stop::Usage(format!("{option} is flock's: {hint}; try: rlock run --help"));
            }
        }
        _ => {}
    }
    // The tip to put a word after `--` is right for a key; it would make an option a part of the command.
    let takes_key = ["inspect", "list", "ttl", "force-release"].iter().any(|sub| help == format!("rlock {sub} --help"));
    let marks = ["\nUsage:", "\nFor more information", "\n  tip: to pass"];
    let end = marks[..if takes_key { 2 } else { 3 }].iter().filter_map(|mark| text.find(mark)).min();
    let said = text[..end.unwrap_or(text.len())].trim_start_matches("error: ").replace("\n  tip: ", "; ");
    let line = said.split_whitespace().collect::<Vec<_>>().join(" ").replace(" ; ", "; ");
    // The parser blames the option for a variable that is empty.
    if line.contains("'--config <FILE>'") && std::env::var_os("RLOCK_CONFIG").is_some_and(|path| path.is_empty()) {
        return Stop::Config("RLOCK_CONFIG is empty; give a file, or unset it to use /etc/rlock/config.toml".into());
    }
    Stop::Usage(format!("{line}; try: {help}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn usage(words: &[&str]) -> String {
        let Err(Stop::Usage(line)) = parse(words) else { panic!("{words:?} is no usage error") };
        line
    }

    fn run(words: &[&str]) -> RunArgs {
        match parse([&["rlock", "run", "-k", "k"], words].concat()).map(|cli| cli.task) {
            Ok(TaskArgs::Run(run)) => *run,
            other => panic!("{other:?}"),
        }
    }

    /// Every option of every subcommand, twice: a flag is one, and of two values the last counts.
    #[test]
    fn an_option_given_twice_counts_as_its_last() {
        let mut count = 0;
        for sub in Cli::command().get_subcommands() {
            let name = sub.get_name();
            let rest: &[&str] = match name {
                "run" => &["-k", "k"],
                "list" => &[],
                "completions" => &["bash"],
                _ => &["k"],
            };
            let globals = Cli::command();
            for arg in sub.get_arguments().chain(globals.get_arguments()).filter(|arg| !arg.is_positional()) {
                let id = arg.get_id().as_str();
                if matches!(id, "help" | "version" | "keys" | "url" | "quiet") {
                    continue;
                }
                let option = match (arg.get_long(), arg.get_short()) {
                    (Some(long), _) => format!("--{long}"),
                    (None, short) => format!("-{}", short.unwrap()),
                };
                let possible: Vec<String> = arg.get_possible_values().iter().map(|one| one.get_name().into()).collect();
                let takes_value = arg.get_action().takes_values();
                let values = if possible.len() > 1 { possible } else { vec!["first".into(), "last".into()] };
                let mut words = vec!["rlock", name];
                for value in &values[..2] {
                    words.push(&option);
                    words.extend(takes_value.then_some(value.as_str()));
                }
                words.extend(rest);
                words.extend((name == "run" && id != "shell").then_some(["--", "cmd"]).into_iter().flatten());
                assert!(parse(&words).is_ok(), "{words:?}: {:?}", parse(&words));
                let matches = Cli::command().get_matches_from(&words);
                let given = matches.subcommand().unwrap().1.get_raw(id).map(Iterator::collect::<Vec<_>>);
                assert!(!takes_value || given.as_deref() == Some(&[values[1].as_ref()]), "{words:?}: {given:?}");
                count += 1;
            }
        }
        assert!(count > 40, "{count}");
        let both = parse(["rlock", "--ttl", "1", "list"]).is_err() && parse(["rlock", "-v", "list", "-v"]).is_ok();
        assert!(both && run(&["-w", "1", "-w", "2", "cmd"]).wait.as_deref() == Some("2"));
        // These are lists.
        assert!(
            matches!(parse(["rlock", "run", "-k", "a", "-k", "b", "x"]).unwrap().task, TaskArgs::Run(run) if run.keys.len() == 2)
        );
        assert!(parse(["rlock", "list", "-q", "-q"]).unwrap().global.quiet == 2);
        for words in [&["rlock", "list"][..], &["rlock", "run", "-k", "k"]] {
            assert!(usage(&[words, &["--url", "a", "--url", "b", "x"]].concat()).contains("several --url"));
        }
    }

    #[test]
    fn several_urls_are_refused_wherever_they_stand() {
        for sub in [&["run", "-k", "k"][..], &["list"], &["inspect", "k"], &["ttl", "k"], &["force-release", "k"]] {
            for before in [&["--url", "a"][..], &["-v", "--url=a"], &["--config", "run", "--url", "list"]] {
                let words = [&["rlock"], before, sub, &["--url", "b"], &["x"][..usize::from(sub[0] == "run")]].concat();
                let line = usage(&words);
                assert!(line.starts_with(&format!("--url is given before `{}` and after it", sub[0])), "{line}");
                assert!(line.contains("quorum, which is not offered yet") && line.ends_with("give one"), "{line}");
            }
        }
        let one = |words: &[&str]| parse(words).unwrap().global.url.unwrap();
        assert_eq!(one(&["rlock", "--url", "a", "list"]), "a");
        assert_eq!(one(&["rlock", "--url", "a", "run", "-k", "k", "--", "x", "--url", "b"]), "a");
        assert_eq!(one(&["rlock", "-v", "list", "--url", "b"]), "b");
    }

    #[test]
    fn other_options_on_both_sides_count_as_on_one() {
        let global = |words: &[&str]| parse(words).unwrap().global;
        let timeout = |words| global(words).store_timeout.unwrap();
        assert_eq!(timeout(&["rlock", "--store-timeout", "1", "list", "--store-timeout", "2"]), "2");
        assert_eq!(timeout(&["rlock", "--store-timeout", "1", "list"]), "1");
        assert_eq!(global(&["rlock", "-q", "run", "-q", "-k", "k", "x"]).quiet, 2);
        assert_eq!((global(&["rlock", "-q", "list"]).quiet, global(&["rlock", "list", "-q"]).quiet), (1, 1));
        assert!(global(&["rlock", "--json", "list", "--json"]).json);
    }

    /// Each option that takes a value, and a word with a dash after it: one that is an option, and one that is none.
    #[test]
    fn a_value_with_a_dash_is_told_how_to_be_given() {
        let (mut command, mut count) = (Cli::command(), 0);
        command.build();
        for sub in command.get_subcommands().filter(|sub| sub.get_name() != "completions") {
            let name = sub.get_name();
            for arg in sub.get_arguments().filter(|arg| arg.get_action().takes_values() && !arg.is_positional()) {
                let best = arg.get_long().map_or("-c".into(), |long| format!("--{long}"));
                let short = arg.get_short().map(|letter| format!("-{letter}"));
                let aliases = arg.get_all_aliases().unwrap_or_default().into_iter().map(|alias| format!("--{alias}"));
                let group = arg.get_short().filter(|_| name == "run").map(|letter| format!("-v{letter}"));
                let long = arg.get_long().map(|long| format!("--{long}"));
                for typed in short.into_iter().chain(aliases).chain(group).chain(long) {
                    for word in ["-v", "-Z", "--json", "--no-such"] {
                        let line = usage(&["rlock", name, &typed, word, "--", "x"]);
                        let begin = format!("{best} has no value, for {word} begins with a dash");
                        let end = format!("write {best}={word}; try: rlock {name} --help");
                        assert!(line.starts_with(&begin) && line.ends_with(&end), "{typed} {word}: {line}");
                        count += 1;
                    }
                }
                // And that is how it is given.
                let given = format!("{best}=-v");
                let words = ["rlock", name, &given, "-kk", "--", "x"];
                let taken = Cli::command().try_get_matches_from(words.iter().filter(|w| name == "run" || **w != "-kk"));
                let raw =
                    taken.as_ref().ok().and_then(|all| all.subcommand()?.1.get_raw(arg.get_id().as_str())?.next());
                let is_free = arg.get_possible_values().is_empty() && best != "-c";
                assert!(!is_free || raw == Some("-v".as_ref()), "{words:?}: {taken:?}");
            }
        }
        assert!(count > 100, "{count}");
        assert!(usage(&["rlock", "--config", "-x", "list"]).contains("--config has no value, for -x"));
        assert!(usage(&["rlock", "run", "-k", "-a b", "x"]).contains("write --key=-'a b'"));
        assert_eq!(run(&["-c=-x"]).shell.unwrap(), "-x");
        for sub in ["inspect", "list", "ttl", "force-release"] {
            assert!(usage(&["rlock", sub, "-x"]).contains("found; to pass '-x' as a value, use '-- -x'; try: rlock"));
        }
        // Where nothing follows there is nothing to say of a dash.
        for words in [&["rlock", "run", "-k", "--", "x"][..], &["rlock", "run", "-k"]] {
            assert!(usage(words).starts_with("a value is required for '--key <KEY>'"), "{}", usage(words));
        }
        assert!(usage(&["rlock", "run", "-w", "-1", "--bogus", "x"]).starts_with("unexpected argument '--bogus'"));
    }

    #[test]
    fn parsing_stops_at_the_first_word_of_the_command() {
        assert_eq!(run(&["cmd", "-n", "--json", "--", "-q"]).command, ["cmd", "-n", "--json", "--", "-q"]);
        assert_eq!(run(&["--", "-n"]).command, ["-n"]);
        assert_eq!(run(&["--", "cmd", "--", "x"]).command, ["cmd", "--", "x"]);
        assert_eq!(run(&["--", "--", "x"]).command, ["--", "x"]);
        assert_eq!(run(&["cmd", ""]).command, ["cmd", ""]);
        assert!(!run(&["cmd", "-n"]).nonblock);
        assert_eq!(run(&["-c", "a; b"]).shell.unwrap(), "a; b");
    }

    #[test]
    fn run_alone_takes_what_the_whole_parser_takes() {
        let options = |command: &clap::Command| {
            let mut names: Vec<_> = command.get_arguments().map(|arg| arg.get_id().to_string()).collect();
            names.sort();
            names
        };
        let mut whole = Cli::command();
        whole.build();
        let mut alone = RunAlone::command();
        alone.build();
        assert_eq!(options(&alone), options(whole.find_subcommand("run").unwrap()));
        for words in [&["-k", "k", "-q", "--ttl", "3", "--", "x"][..], &["--url", "u", "--json", "-kk", "-c", "x"]] {
            let words: Vec<OsString> = ["rlock", "run"].iter().chain(words).map(OsString::from).collect();
            let matches = Cli::command().try_get_matches_from(&words).unwrap();
            let whole = Cli::from_arg_matches(&matches).unwrap();
            assert_eq!(format!("{:?}", parse_run(&words).unwrap()), format!("{whole:?}"));
        }
    }

    #[test]
    fn flocks_spellings_work() {
        assert!(run(&["--nb", "x"]).nonblock && run(&["--nonblock", "x"]).nonblock && run(&["-n", "x"]).nonblock);
        assert_eq!(run(&["--timeout", "3", "x"]).wait.unwrap(), "3");
        assert_eq!(run(&["-w3", "x"]).wait.unwrap(), "3");
        assert!(run(&["-e", "x"]).exclusive && run(&["-x", "x"]).exclusive);
        assert_eq!(run(&["-E", "0", "x"]).conflict_exit_code.unwrap(), "0");
    }

    #[test]
    fn global_options_stand_before_or_after_the_subcommand() {
        for words in
            [["rlock", "--json", "--url", "u", "inspect", "k"], ["rlock", "inspect", "k", "--json", "--url", "u"]]
        {
            let cli = parse(words).unwrap();
            assert!(cli.global.json && cli.global.url.unwrap() == "u" && !cli.global.url_from_environment);
        }
    }

    #[test]
    fn usage_errors_are_one_line_that_ends_in_what_to_try() {
        for (words, begin, end) in [
            (&["rlock", "frobnicate"][..], "unrecognized subcommand 'frobnicate'", "try: rlock --help"),
            (
                &["rlock", "run", "--", "x"],
                "the following required arguments were not provided: --key <KEY>",
                "try: rlock run --help",
            ),
            (
                &["rlock", "run", "-k", "k"],
                "the following required arguments were not provided",
                "try: rlock run --help",
            ),
            (
                &["rlock", "run", "-k", "k", "--tll", "3", "x"],
                "unexpected argument '--tll' found; a similar argument exists: '--ttl'",
                "try: rlock run --help",
            ),
            (
                &["rlock", "run", "-k", "k", "-c", "x", "y"],
                "the argument '-c <STRING>' cannot be used with",
                "try: rlock run --help",
            ),
            (
                &["rlock", "run", "-k", "k", "-n", "-w", "3", "y"],
                "the argument '--nonblock' cannot be used with",
                "try: rlock run --help",
            ),
            (
                &["rlock", "run", "-k", "k", "--on-lost", "cry", "y"],
                "invalid value 'cry' for '--on-lost <WHAT>'",
                "try: rlock run --help",
            ),
            (
                &["rlock", "-k", "a", "--", "true"],
                "the subcommand is missing before -k, as in: rlock run -k KEY",
                "try: rlock --help",
            ),
            (
                &["rlock", "-k", "a", "run", "--", "true"],
                "the subcommand must stand before -k, as in: rlock run -k KEY",
                "try: rlock run --help",
            ),
            (
                &["rlock", "rnu"],
                "unrecognized subcommand 'rnu'",
                "try: rlock run (a similar subcommand), or rlock --help",
            ),
            (&["rlock", "help", "frobnicate"], "unrecognized subcommand", "try: rlock --help"),
            (&["rlock", "completions", "tcsh"], "invalid value 'tcsh'", "try: rlock completions --help"),
            (&["rlock", "force-release"], "the following required", "try: rlock force-release --help"),
        ] {
            let line = usage(words);
            assert!(line.starts_with(begin) && line.ends_with(end) && !line.contains('\n'), "{words:?}: {line}");
        }
    }

    #[test]
    fn flocks_other_options_each_get_a_hint() {
        for option in ["-s", "--shared", "-u", "--unlock", "-o", "--close", "-F", "--no-fork"] {
            for words in [&["rlock", "run", "-k", "k", option, "x"][..], &["rlock", option, "/lock", "x"]] {
                let line = usage(words);
                assert!(line.starts_with(&format!("{option} is flock's: ")), "{line}");
                assert!(line.ends_with("; try: rlock run --help") && !line.contains('\n'), "{line}");
            }
            assert!(!usage(&["rlock", "ttl", "k", option]).contains("flock"), "{option}");
        }
    }

    #[test]
    fn with_nothing_to_do_it_is_the_short_help() {
        for words in [&["rlock"][..], &["rlock", "-v"], &["rlock", "--json"]] {
            let Err(Stop::Nothing(help)) = parse(words) else { panic!("{words:?}") };
            assert_eq!(help, Cli::command().render_help().to_string());
        }
    }

    #[test]
    fn help_and_version_are_shown() {
        let shown = |words: &[&str]| match parse(words) {
            Err(Stop::Shown(text)) => text,
            other => panic!("{words:?}: {other:?}"),
        };
        for words in [&["rlock", "--help"][..], &["rlock", "run", "-h"], &["rlock", "--version"]] {
            assert!(!shown(words).is_empty(), "{words:?}");
        }
        assert_eq!(shown(&["rlock", "help"]), shown(&["rlock", "--help"]));
        assert_eq!(shown(&["rlock", "help", "run"]), shown(&["rlock", "run", "--help"]));
    }

    #[test]
    fn one_slip_is_forgiven() {
        let nearest = |typed: &str| nearest(&Cli::command(), &["rlock".into(), typed.into()]);
        let all = ["rnu", "urn", "ru", "runn", "rum", "rin"].map(nearest);
        assert!(all.iter().all(|meant| meant.as_deref() == Some("run")), "{all:?}");
        assert!(["rm", "nur", "ruler", ""].into_iter().all(|typed| nearest(typed).is_none()));
    }
}
