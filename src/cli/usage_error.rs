//! Explains in one line what is wrong with a command line.

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Arg, CommandFactory as _};
use strsim::damerau_levenshtein;

use super::{Cli, ParseExit};
use crate::text::quoted;

/// The man pages of section 7, and their aliases.
const TOPICS: &str = "\
    changing-stores ci configuration consul cron etcd etcd-zookeeper-consul exit-codes fencing guarantees guide hosts \
    input install local locks logins migrating monitoring once pausing postgres queues redis redis-failover \
    redis-hosted redis-quorum redis-recovery remote scripts steps stores terms troubleshooting upgrading zookeeper";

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

/// Condenses clap's message into one line that ends with what to try.
pub(super) fn explain(error: &clap::Error, args: &[OsString], help: &str) -> ParseExit {
    // rlock's styles add no colours. Without `ansi`, clap would drop the control characters in the user's arguments.
    let text = error.render().ansi().to_string();
    match error.kind() {
        ErrorKind::DisplayHelp | ErrorKind::DisplayVersion => return ParseExit::Shown(text),
        ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand | ErrorKind::MissingSubcommand => {
            return ParseExit::Nothing(Cli::command().render_help().to_string());
        }
        ErrorKind::UnknownArgument => {
            if let Some(ContextValue::String(option)) = error.get(ContextKind::InvalidArg)
                && matches!(help, "rlock --help" | "rlock run --help")
                && let Some(hint) = flock_hint(option)
            {
                return ParseExit::Usage(format!("{option} is a flock option: {hint}; try: rlock run --help"));
            }
            if let Some(ContextValue::String(option)) = error.get(ContextKind::InvalidArg)
                && let Some(hint) = help.split(' ').nth(1).and_then(|subcommand| instead_of(option, subcommand))
            {
                return ParseExit::Usage(format!("{option} is not taken here: {hint}; try: {help}"));
            }
        }
        ErrorKind::InvalidSubcommand => {
            if let Some(ContextValue::String(word)) = error.get(ContextKind::InvalidSubcommand)
                && let Some(hint) = [synonym_hint(word).map(String::from), topic_hint(word)]
                    .into_iter()
                    .flatten()
                    .reduce(|one, other| one + "; " + &other)
            {
                return ParseExit::Usage(format!("unrecognized subcommand '{word}'; {hint}; try: rlock --help"));
            }
        }
        _ => {}
    }
    // Keep clap's tip to put an unknown `-word` after `--` only where it may be a key. In `run`, following the tip
    // would pass an option to the command.
    let takes_key =
        ["status", "retire", "history", "stats", "check", "metrics", "inspect", "list", "ttl", "force-release"]
            .iter()
            .any(|sub| help == format!("rlock {sub} --help"));
    let trailers = ["\nUsage:", "\nFor more information", "\n  tip: to pass"];
    let end = trailers[..if takes_key { 2 } else { 3 }].iter().filter_map(|trailer| text.find(trailer)).min();
    let message = text[..end.unwrap_or(text.len())].trim_start_matches("error: ").replace("\n  tip: ", "; ");
    let line = message.split_whitespace().collect::<Vec<_>>().join(" ").replace(" ; ", "; ");
    // Name an empty `RLOCK_CONFIG` as the mistake, since clap's message blames `--config`.
    if line.contains("'--config <FILE>'") && std::env::var_os("RLOCK_CONFIG").is_some_and(|path| path.is_empty()) {
        return ParseExit::Config(
            "RLOCK_CONFIG is empty; give a file, or unset it to use /etc/rlock/config.toml".into(),
        );
    }
    if error.kind() == ErrorKind::MissingRequiredArgument && help == "rlock run --help" && line.ends_with("--key <KEY>")
    {
        let takes_cron = |word: &str| word.starts_with("--once-per") || word.starts_with("--expect");
        let how = if args.iter().filter_map(|word| word.to_str()).any(takes_cron) {
            "and any cron expression in quotes"
        } else {
            "as in `rlock run -k KEY -- COMMAND`"
        };
        return ParseExit::Usage(format!("{line}; put -k before the command, {how}; try: {help}"));
    }
    ParseExit::Usage(format!("{line}; try: {help}"))
}

/// Advice for a flock(1) option that rlock lacks.
fn flock_hint(option: &str) -> Option<&'static str> {
    Some(match option {
        "-u" | "--unlock" => "the lock is released when the command exits; for a descriptor, use rlock hold -u FD",
        "-o" | "--close" => "omit it, the command never inherits the lock",
        "-F" | "--no-fork" => "omit it, rlock must keep running to renew and release the lock",
        _ => return None,
    })
}

/// Advice for an option that only other subcommands or other tools have.
fn instead_of(option: &str, subcommand: &str) -> Option<&'static str> {
    match (option, subcommand) {
        ("-k" | "--key", _) => instead_of_a_key(subcommand),
        ("--no-wait" | "--nowait", "run" | "hold" | "acquire") => Some("give -n to fail at once if the lock is busy"),
        ("--redis-url" | "--redis", _) => Some("name the store with --url"),
        ("--skip", "hold") => Some("after exit code 0 the script would go on unlocked; give -n -qq, and test for 75"),
        ("--expect" | "--overdue-after", "hold") => Some("put it in the key's table of the config file"),
        ("--once" | "--once-per" | "--metrics" | "--keep-stderr" | "--success-codes", "hold") => {
            Some("it needs the script's exit code, so start the script with `rlock run`")
        }
        _ => None,
    }
}

/// Returns advice for `-k` given to a subcommand that takes a pattern or a claim instead.
fn instead_of_a_key(subcommand: &str) -> Option<&'static str> {
    Some(match subcommand {
        "list" | "status" | "stats" | "metrics" | "export" => "give the key, or a pattern such as 'job:*', without it",
        "renew" => "give the claim that acquire printed",
        "release" => "give the claim that acquire printed, or free the key with `rlock force-release KEY`",
        _ => return None,
    })
}

/// Suggests the rlock equivalent of another tool's subcommand, such as `unlock`.
fn synonym_hint(word: &str) -> Option<&'static str> {
    Some(match word.to_lowercase().as_str() {
        "ls" | "ps" | "locks" | "show" | "info" | "get" | "who" | "describe" => {
            "`rlock list` shows the keys in use, and `rlock inspect KEY` one of them"
        }
        "unlock" | "force-unlock" | "break" | "clear" | "free" | "kill" | "stop" | "rm" | "remove" | "del"
        | "delete" => "`rlock force-release KEY` frees a key, and `rlock list` shows those in use",
        "lock" | "exec" => {
            "`rlock run -k KEY -- COMMAND` locks for one command, and `rlock acquire -k KEY` for several"
        }
        "freeze" | "unfreeze" | "thaw" => {
            "`rlock acquire --next` freezes a key, and `rlock release` ends that (man rlock-locks, A freeze)"
        }
        "log" | "logs" => "`rlock history KEY` shows the log of a key",
        "extend" | "refresh" => "`rlock renew CLAIM` extends a lease",
        "watch" | "top" => "`rlock list --watch` keeps showing the keys in use",
        "version" => "`rlock --version` prints the version",
        _ => return None,
    })
}

/// Returns a hint that names the man page about `word`.
fn topic_hint(word: &str) -> Option<String> {
    let word = word.to_lowercase();
    let topic = match word.as_str() {
        "once-per" => "once",
        "config" => "configuration",
        "queue" | "supersede" => "queues",
        "tls" => "logins",
        "flock" => "migrating",
        "expect" | "overdue-after" => "monitoring",
        word => TOPICS.split(' ').find(|topic| *topic == word)?,
    };
    Some(format!("it is a topic of the manual (man rlock-{topic})"))
}
