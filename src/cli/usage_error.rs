//! Explains in one line what is wrong with a command line.

use std::ffi::OsString;
use std::slice;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Arg, CommandFactory as _};
use strsim::damerau_levenshtein;

use super::{Cli, ParseExit, hints};
use crate::text::{is_slip_for, quoted};

/// The error for a command line that has the options of `run`, but no subcommand.
pub(super) const NO_SUBCOMMAND: &str = "the subcommand is missing; try: rlock run -k KEY -- COMMAND";

/// The subcommands whose operands are keys or patterns, which may begin with a dash.
const TAKE_KEYS: [&str; 12] = [
    "status",
    "retire",
    "history",
    "stats",
    "check",
    "metrics",
    "inspect",
    "list",
    "ttl",
    "force-release",
    "freeze",
    "unfreeze",
];

/// Returns the subcommand of up to four letters that is one typo away from the first argument. clap's own similarity
/// measure is too strict for short names.
pub(super) fn similar_subcommand(command: &clap::Command, args: &[OsString]) -> Option<String> {
    let typed = args.get(1)?.to_str()?;
    let names = command.get_subcommands().map(clap::Command::get_name);
    names.filter(|name| name.len() <= 4).find(|name| damerau_levenshtein(typed, name) == 1).map(str::to_owned)
}

/// Explains an option whose value is missing because the next word begins with a dash. Either the user forgot the
/// value, or meant that word.
pub(super) fn explain_dashed_value(
    command: &clap::Command,
    args: &[OsString],
    error: &clap::Error,
    help: &str,
) -> Option<ParseExit> {
    let Some(ContextValue::String(named)) = error.get(ContextKind::InvalidArg) else { return None };
    let is_meant = |arg: &Arg, word: &str| match error.kind() {
        ErrorKind::InvalidValue => *named == arg.to_string(),
        ErrorKind::UnknownArgument => word.starts_with(named.as_str()),
        _ => false,
    };
    let (option, word) = args.windows(2).find_map(|pair| {
        let option = pair[0].to_str()?;
        let word = pair[1].to_string_lossy();
        let arg = wants_value(command, option)?;
        let has_dash = word.starts_with('-') && !matches!(&*word, "-" | "--");
        (has_dash && is_meant(arg, &word)).then(|| (spelling(arg), word))
    })?;
    let bare = word.trim_start_matches('-');
    let word = format!("{}{}", &word[..word.len() - bare.len()], quoted(bare));
    Some(ParseExit::Usage(format!(
        "{option} has no value, because {word} begins with a dash and is taken for an option; if it is the value, write \
         {option}={word}; try: {help}"
    )))
}

/// Whether `arg` is an option whose value may be the next word.
pub(crate) fn takes_next_word(arg: &Arg) -> bool {
    arg.get_action().takes_values() && !arg.is_positional() && !arg.is_require_equals_set()
}

/// The option that `word` ends with, if it takes the next word as its value.
pub(super) fn wants_value<'a>(command: &'a clap::Command, word: &str) -> Option<&'a Arg> {
    let valued = || command.get_arguments().filter(|arg| takes_next_word(arg));
    if let Some(long) = word.strip_prefix("--") {
        let is_alias = |arg: &Arg| arg.get_all_aliases().is_some_and(|names| names.contains(&long));
        return valued().find(|arg| arg.get_long() == Some(long) || is_alias(arg));
    }
    // In a cluster such as `-nk`, only the last letter can take the next word. In `-kn`, `n` is the value of `-k`.
    let letters = word.strip_prefix('-')?;
    let of = |letter| valued().find(|arg| arg.get_short() == Some(letter));
    let (at, arg) = letters.char_indices().find_map(|(at, letter)| Some((at + letter.len_utf8(), of(letter)?)))?;
    (at == letters.len()).then_some(arg)
}

/// The long form (`--key`) if there is one, otherwise the short form (`-c`).
pub(super) fn spelling(arg: &Arg) -> String {
    arg.get_long().map_or_else(|| format!("-{}", arg.get_short().unwrap_or('-')), |long| format!("--{long}"))
}

/// Condenses clap's message into one line: what is wrong, and what to try.
pub(super) fn explain(error: &clap::Error, args: &[OsString], help: &str) -> ParseExit {
    // rlock's styles add no colours. Without `ansi`, clap would drop the control characters in the user's arguments.
    let text = error.render().ansi().to_string();
    let line = match (error.kind(), error.get(ContextKind::InvalidArg), error.get(ContextKind::InvalidSubcommand)) {
        (ErrorKind::DisplayHelp | ErrorKind::DisplayVersion, ..) => return ParseExit::Shown(text),
        (ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand | ErrorKind::MissingSubcommand, ..) => {
            return ParseExit::Nothing(Cli::command().render_help().to_string());
        }
        (ErrorKind::UnknownArgument, Some(ContextValue::String(word)), _) => {
            if help == "rlock --help" && hints::is_option_of_run(word) {
                return ParseExit::Usage(NO_SUBCOMMAND.into());
            }
            if let Some(hint) = hints::for_flock_option(word)
                && matches!(help, "rlock --help" | "rlock run --help")
            {
                return ParseExit::Usage(format!("{word} is a flock option: {hint}; try: rlock run --help"));
            }
            unknown_argument(error, word, help)
        }
        (ErrorKind::InvalidSubcommand, _, Some(ContextValue::String(word))) => {
            // flock takes a lock file here.
            if word.starts_with('/') {
                return ParseExit::Usage(NO_SUBCOMMAND.into());
            }
            if let Some(hint) = hints::for_subcommand(word) {
                return ParseExit::Usage(format!("unknown subcommand '{word}'; {hint}"));
            }
            let similar = similar(error, ContextKind::SuggestedSubcommand, word, "subcommand");
            hints::for_url(word)
                .unwrap_or_else(|| format!("unknown subcommand '{word}'{}", similar.unwrap_or_default()))
        }
        (ErrorKind::MissingRequiredArgument, Some(ContextValue::Strings(names)), _) => {
            return ParseExit::Usage(missing(names, args, help));
        }
        _ => {
            let trailers = ["\nUsage:", "\nFor more information", "\n  tip: to pass"];
            let end = trailers.iter().filter_map(|trailer| text.find(trailer)).min();
            text[..end.unwrap_or(text.len())].trim_start_matches("error: ").replace("\n  tip: ", "; ")
        }
    };
    let line = line.split_whitespace().collect::<Vec<_>>().join(" ").replace(" ; ", "; ");

    // Name an empty `RLOCK_CONFIG` as the mistake, since clap's message blames `--config`.
    if line.contains("'--config <FILE>'") && std::env::var_os("RLOCK_CONFIG").is_some_and(|path| path.is_empty()) {
        return ParseExit::Config(
            "RLOCK_CONFIG is empty; name a file, or unset it to use /etc/rlock/config.toml".into(),
        );
    }
    ParseExit::Usage(format!("{line}; try: {help}"))
}

/// Explains the required arguments with these `names`, as clap writes them, that `args` lack.
fn missing(names: &[String], args: &[OsString], help: &str) -> String {
    if help == "rlock run --help" && names == ["--key <KEY>"] {
        let takes_cron = |word: &str| word.starts_with("--once-per") || word.starts_with("--expect");
        let has_cron = args.iter().filter_map(|word| word.to_str()).any(takes_cron);
        let how = if has_cron { ", and any cron expression in quotes" } else { ", as in: rlock run -k KEY -- COMMAND" };
        return format!("the key is missing; put -k before the command{how}");
    }
    let names: Vec<_> = names.iter().map(|name| name.replace(['<', '>', '.'], "")).collect();
    format!("{} {} missing; try: {help}", names.join(" and "), if names.len() == 1 { "is" } else { "are" })
}

/// Explains a `word` that the subcommand of `help` does not take.
fn unknown_argument(error: &clap::Error, word: &str, help: &str) -> String {
    let subcommand = help.strip_prefix("rlock ").and_then(|rest| rest.strip_suffix(" --help"));
    let subcommand = subcommand.filter(|name| !name.contains(' '));
    if let Some(line) = hints::for_url(word).or_else(|| hints::for_argument(word, subcommand)) {
        return line;
    }

    let as_key = || {
        let may_be_key = word.starts_with('-') && !word.starts_with("--") && TAKE_KEYS.contains(&subcommand?);
        may_be_key.then(|| "; if that is a key, put -- before it".into())
    };
    let hint = similar(error, ContextKind::SuggestedArg, word, "option").or_else(|| misplaced(error)).or_else(as_key);
    let what = if word.starts_with('-') { "unknown option" } else { "unexpected argument" };
    format!("{what} '{word}'{}", hint.unwrap_or_default())
}

/// Returns a clause with those of clap's suggestions for which `typed` may be a slip.
fn similar(error: &clap::Error, kind: ContextKind, typed: &str, noun: &str) -> Option<String> {
    let names = match error.get(kind)? {
        ContextValue::String(name) => slice::from_ref(name),
        ContextValue::Strings(names) => names,
        _ => return None,
    };
    let names: Vec<_> = names.iter().filter(|name| is_slip_for(typed, name)).map(String::as_str).collect();
    match names[..] {
        [] => None,
        [name] => Some(format!("; a similar {noun} exists: '{name}'")),
        _ => Some(format!("; some similar {noun}s exist: '{}'", names.join("', '"))),
    }
}

/// Returns clap's tip that an option before the subcommand belongs after it, as in `'list --all' exists`.
fn misplaced(error: &clap::Error) -> Option<String> {
    let ContextValue::StyledStrs(tips) = error.get(ContextKind::Suggested)? else { return None };
    let ContextValue::String(typed) = error.get(ContextKind::InvalidArg)? else { return None };
    tips.iter().map(|tip| format!("; {tip}")).find(|tip| tip.ends_with(&format!(" {typed}' exists")))
}
