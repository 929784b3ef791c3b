//! Catches typing mistakes that clap would accept as something else. `-skip` would be read as `-s -k ip`, and in
//! `--supersede 7` the number would become the command.

use std::ffi::{OsStr, OsString};

use clap::{Arg, Command, CommandFactory as _};
use strsim::damerau_levenshtein;

use super::Cli;
use super::usage_error::wants_value;
use crate::text::{abridged, is_slip_for, is_typographic_dash};

/// The minimum length of a long option whose typos are detected. Typos of shorter names look too much like a short
/// option with a value, such as `-kex`.
const LEAST_LENGTH_FOR_TYPOS: usize = 4;

/// The maximum number of digits of a build number that an error quotes.
const LONGEST_SHOWN: usize = 20;

/// Returns an error message for the first option with wrong dashes or a missing `=`. Ignores the wrapped command.
pub(super) fn mistake(args: &[OsString]) -> Option<String> {
    let words = || args.iter().skip(1).take_while(|word| *word != "--").map(|word| word.to_str().unwrap_or_default());
    let has_detached_build = words().zip(words().skip(1)).any(|(word, next)| is_detached_build(word, next));
    // Return early if no word looks suspicious: building the parser takes longer than acquiring a lock.
    if !has_detached_build
        && !words().any(|word| word.starts_with(is_typographic_dash) || after_one_dash(word).is_some())
    {
        return None;
    }
    let cli = Cli::command();
    let mut subcommand = None;
    let mut words = words().peekable();
    while let Some(word) = words.next() {
        if let Some(line) = explain(&cli, word) {
            return Some(line);
        }
        if let Some(build) = words.peek().filter(|next| is_detached_build(word, next)) {
            let build = abridged(build, LONGEST_SHOWN);
            return Some(format!("--supersede takes its number after an equals sign; write --supersede={build}"));
        }
        if subcommand.into_iter().chain([&cli]).any(|command| wants_value(command, word).is_some()) {
            words.next();
        } else if !word.starts_with('-') {
            match subcommand {
                None => subcommand = Some(cli.find_subcommand(OsStr::new(word))?),
                // The remaining words belong to the wrapped command.
                Some(command) if command.get_positionals().any(Arg::is_trailing_var_arg_set) => return None,
                Some(_) => {}
            }
        }
    }
    None
}

fn is_detached_build(word: &str, next: &str) -> bool {
    word == "--supersede" && !next.is_empty() && next.bytes().all(|byte| byte.is_ascii_digit())
}

/// The name in `-name` and `-name=value`, if it is too long for a usual pair of flags such as `-qq`.
fn after_one_dash(word: &str) -> Option<&str> {
    let name = word.strip_prefix('-')?.split('=').next()?;
    (name.len() > 2 && !name.starts_with('-')).then_some(name)
}

fn explain(cli: &Command, word: &str) -> Option<String> {
    if let Some(name) = after_one_dash(word) {
        if !is_near_long(cli, name) && !is_no_cluster(cli, name) && !begins_like_long(cli, name) {
            return None;
        }
        let exact = long_names(cli).find(|long| *long == name);
        let long = exact.or_else(|| long_names(cli).find(|long| is_slip_for(name, long))).unwrap_or(name);
        let advice = format!("put spaces between those, or write --{long}");
        return Some(format!("-{name} has one dash, so it would be read as short options; {advice}"));
    }
    let name = word.strip_prefix(is_typographic_dash)?.trim_start_matches(|c| c == '-' || is_typographic_dash(c));
    let name = name.split('=').next()?;
    let dashes = if name.len() == 1 { "-" } else { "--" };
    let is_option = name.len() <= 1 || long_names(cli).any(|long| long == name);
    is_option.then(|| format!("`{word}` begins with a typographic dash, so it is not an option; write {dashes}{name}"))
}

/// Whether `name` is a long option, or is one typo away from one.
fn is_near_long(cli: &Command, name: &str) -> bool {
    // A typo must keep the first letter: `-kreport` means `-k report`, not `--report`.
    let is_typo = |long: &str| {
        let is_near = long.len() >= LEAST_LENGTH_FOR_TYPOS && long.len().abs_diff(name.len()) <= 1;
        is_near && long.get(..1) == name.get(..1) && damerau_levenshtein(long, name) == 1
    };
    long_names(cli).any(|long| long == name || is_typo(long))
}

/// Whether `name` begins with the first word of a long option, as `-skip-if-held` does.
fn begins_like_long(cli: &Command, name: &str) -> bool {
    let is_words = name.chars().all(|c| c.is_ascii_lowercase() || matches!(c, '-' | '_'));
    let begins = |long: &str| long.split('-').next().is_some_and(|first| first.len() > 2 && name.starts_with(first));
    is_words && long_names(cli).any(begins)
}

/// Whether `-name` cannot be a cluster of short options, because a letter in it is not an option. clap may miss that:
/// at the `h` of `-hush` it prints the help and exits 0.
fn is_no_cluster(cli: &Command, name: &str) -> bool {
    let is_short = |letter: char, takes_value: bool| {
        let has_letter = |arg: &Arg| {
            arg.get_short() == Some(letter) || arg.get_all_short_aliases().is_some_and(|all| all.contains(&letter))
        };
        options(cli).any(|arg| has_letter(arg) && arg.get_action().takes_values() == takes_value)
    };
    let after_flags = name.chars().find(|letter| !is_short(*letter, false));
    // Leave `-p6379` to clap, which names the unknown `-p` and does not repeat its value.
    let has_value = name.chars().next() == after_flags && !name.chars().all(|c| c.is_ascii_lowercase() || c == '-');
    name != "help"
        && !has_value
        && after_flags.is_some_and(|letter| letter.is_ascii_lowercase() && !is_short(letter, true))
}

fn options(cli: &Command) -> impl Iterator<Item = &Arg> {
    cli.get_subcommands().chain([cli]).flat_map(Command::get_arguments)
}

/// Returns the long options of all subcommands, to catch those typed with one dash. Even `acquire`, which has no
/// `--skip`, would read `-skip` as `-s -k ip`.
fn long_names(cli: &Command) -> impl Iterator<Item = &str> {
    options(cli).filter_map(Arg::get_long_and_visible_aliases).flatten().chain(["version"])
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn mistake_in(line: &str) -> Option<String> {
        mistake(&["rlock"].into_iter().chain(line.split(' ')).map(OsString::from).collect::<Vec<_>>())
    }

    #[test]
    fn every_long_option_with_one_dash_is_caught() {
        for long in long_names(&Cli::command()).filter(|long| long.len() > 2) {
            for line in [format!("run -k job -{long} -- x"), format!("-{long}=1 list"), format!("ttl a -{long}")] {
                assert!(mistake_in(&line).is_some_and(|why| why.ends_with(&format!("write --{long}"))), "{line}");
            }
        }
    }

    #[test]
    fn typos_and_typographic_dashes_are_caught() {
        for (line, right) in [
            ("run -k job -skp x", "--skip"),
            ("run -k job -skip-if-held x", "--skip-if-held"),
            ("run -k job -shared-lock x", "--shared-lock"),
            ("run -k job -kill x", "--kill"),
            ("run -keys job x", "--key"),
            ("run -k job -nowait x", "--nowait"),
            ("check job -hush", "--hush"),
            ("run -kill_after 3 -k job x", "--kill-after"),
            ("run -k job –skip x", "--skip"),
            ("inspect job —json", "--json"),
            ("run –k job x", "-k"),
            ("run -k job — x", "--"),
        ] {
            assert!(mistake_in(line).is_some_and(|why| why.ends_with(&format!("write {right}"))), "{line}");
        }
    }

    #[test]
    fn short_options_values_and_the_commands_words_pass() {
        for line in [
            "run -kjob -nqq x",
            "run -skjob -w10m x",
            "run -kex -kreport -kskip -eskip:10.0.0.1 x",
            "run -help",
            "history -n20 job",
            "run -k job find . -since",
            "run -k job -- -skip",
            "run -k job --label –skip x",
            "run -k job --label=-skip x",
            "fence --state s --token 1 java -verbose",
            "inspect –2026",
        ] {
            assert_eq!(mistake_in(line), None, "{line}");
        }
    }

    proptest! {
        #[test]
        fn nothing_after_the_separator_is_judged(words in prop::collection::vec("[-–]?[a-zü=]{0,8}", 0..5)) {
            prop_assert_eq!(mistake_in(&format!("run -k job -- {}", words.join(" "))), None);
            prop_assert!(mistake_in(&words.join(" ")).is_none_or(|why| why.contains(" write -")));
        }
    }
}
