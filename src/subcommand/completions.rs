//! `rlock completions`: shell scripts that complete rlock's options, keys and the wrapped command.

use std::collections::HashSet;
use std::env;

use clap::{Command, CommandFactory as _};
use clap_complete::shells::{Bash, Fish, Zsh};

use super::client::RetryingClient;
use crate::cli::{Cli, Shell};
use crate::exit::{Exit, ExitKind};
use crate::report;
use crate::settings::Settings;
use crate::store::{Found, Scope, SearchQuery};
use crate::text::escape;

/// The scripts set this variable for `rlock list`, which then prints the names of keys for them.
const FOR_KEYS: &str = "_RLOCK_COMPLETE_KEYS";
const PERIODS: &str = "hour day week month";

/// Prints the completion script for `shell`.
pub fn completions(shell: Shell) -> anyhow::Result<Exit> {
    report::print(&script(shell))?;
    Ok(ExitKind::Ok.exit())
}

/// Whether a completion script has called this process for the names of keys.
pub(crate) fn asks_for_keys() -> bool {
    env::var_os(FOR_KEYS).is_some()
}

/// Prints the keys that have a log, a holder or a waiter. Each is printed as soon as it is found, since the script
/// stops a long search. Leaves out the keys that nobody could type.
pub(crate) fn keys(settings: &Settings) -> anyhow::Result<Exit> {
    let mut client = RetryingClient::open(settings)?;
    let mut printed = HashSet::new();
    let mut visit = |found| match found {
        Found::Key(key, _) if escape(key.as_str()) == key.as_str() && printed.insert(key.clone()) => {
            report::print(&format!("{key}\n")).is_ok()
        }
        _ => true,
    };
    // A user may have the right to only the logs, or only the locks. The first search does without the former.
    for scope in [Scope::Names, Scope::Logged] {
        let searched = client.request(|store, deadline| {
            store.search(SearchQuery { scope, pattern: None, request_timeout: deadline.left() }, &mut visit)
        });
        match searched {
            Err(error) if ExitKind::of(&error) == ExitKind::Refused => {}
            searched => return searched.map(|()| ExitKind::Ok.exit()),
        }
    }
    Ok(ExitKind::Ok.exit())
}

/// The completion script for `shell`.
pub fn script(shell: Shell) -> String {
    let mut command = without_hidden_options(Cli::command());
    let mut out = Vec::new();
    match shell {
        Shell::Bash => clap_complete::generate(Bash, &mut command, "rlock", &mut out),
        Shell::Zsh => clap_complete::generate(Zsh, &mut command, "rlock", &mut out),
        Shell::Fish => clap_complete::generate(Fish, &mut command, "rlock", &mut out),
    }
    let generated = String::from_utf8_lossy(&out);
    let filled_in = |text: &str| {
        text.replace("@FOR_KEYS@", FOR_KEYS)
            .replace("@PERIODS@", PERIODS)
            .replace("@VALUED@", &valued(&command).join(" "))
    };
    match shell {
        Shell::Bash => generated.into_owned() + &filled_in(include_str!("completions/dynamic.bash")),
        Shell::Zsh => {
            let keyed = generated
                .replace(":KEY:' \\", ":KEY:_rlock_keys' \\")
                .replace(" -- The keys:' \\", " -- The keys:_rlock_keys' \\")
                .replace("; all by default:' \\", "; all by default:_rlock_keys' \\")
                .replace(":PATTERN:' \\", ":PATTERN:_rlock_keys' \\")
                .replace(r"\[a-z\]:' \", r"\[a-z\]:_rlock_keys' \")
                .replace(":PERIOD:' \\", &format!(":PERIOD:({PERIODS})' \\"))
                // `--supersede` takes its value only after `=`, which `clap_complete` ignores.
                .replace("'--supersede=[", "'--supersede=-[")
                .replace(":SIGNAL:' \\", ":SIGNAL:_signals' \\")
                .replace("    (rlock)\n", "    (rlock)\n        local -A _rlock_opt_args=(\"${(@kv)opt_args}\")\n");
            keyed.replacen("_rlock() {", &(filled_in(include_str!("completions/dynamic.zsh")) + "\n_rlock() {"), 1)
        }
        Shell::Fish => {
            let of_run = |line: &str| {
                let line = line
                    .replace("__fish_rlock_using_subcommand run", "__rlock_in_options run")
                    // Drop `-n` of `history`: fish would apply it to `run -nk` too, and take `k` for its value.
                    .replace(" -s n -l lines ", " -l lines ")
                    .replace("__fish_rlock_using_subcommand fence", "__rlock_in_options fence");
                let line = if line.contains(" -l supersede ") { line.replace(" -r -f", "") } else { line };
                let values = match line {
                    _ if line.contains(" -l key ") || line.contains(" -l acl ") => " -a \"(__rlock_keys)\"\n",
                    _ if line.contains(" -l signal ") => " -a \"(string split ' ' (kill -l))\"\n",
                    _ if line.contains(" -l once-per ") => &format!(" -a \"{PERIODS}\"\n"),
                    _ => "\n",
                };
                line + values
            };
            generated.lines().map(of_run).collect::<String>() + &filled_in(include_str!("completions/dynamic.fish"))
        }
    }
}

/// A copy with only the options that the help shows, because `clap_complete` offers hidden ones too.
fn without_hidden_options(mut cli: Command) -> Command {
    cli.build();
    let copy = |command: &Command| {
        let shown = command.get_arguments().filter(|arg| !arg.is_hide_set());
        Command::new(command.get_name().to_owned())
            .about(command.get_about().cloned().unwrap_or_default())
            .disable_help_flag(true)
            .args(shown.map(|arg| arg.clone().global(false)))
    };
    copy(&cli)
        .version(env!("CARGO_PKG_VERSION"))
        .disable_version_flag(true)
        .disable_help_subcommand(true)
        .subcommands(cli.get_subcommands().map(copy))
}

/// Every spelling of every option that takes the next word as its value.
fn valued(command: &Command) -> Vec<String> {
    let all = std::iter::once(command).chain(command.get_subcommands()).flat_map(Command::get_arguments);
    let mut names = Vec::new();
    for option in all.filter(|arg| crate::cli::takes_next_word(arg)) {
        names.extend(option.get_short_and_visible_aliases().iter().flatten().map(|short| format!("-{short}")));
        names.extend(option.get_long_and_visible_aliases().iter().flatten().map(|long| format!("--{long}")));
    }
    // Omit `-n`, which takes a value only in `history`. In `run`, the command may follow it.
    names.retain(|name| name != "-n");
    names.sort();
    names.dedup();
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_option_is_offered_only_where_it_has_an_effect() {
        let fish = script(Shell::Fish);
        let is_offered = |subcommand: &str, option: &str| {
            let subcommand = format!(" {subcommand}\" ");
            fish.lines().any(|line| line.contains(&subcommand) && line.contains(&format!(" -l {option} ")))
        };
        assert!(is_offered("ttl", "url") && is_offered("ttl", "json") && is_offered("fence", "quiet"));
        assert!(!is_offered("ttl", "log-entries") && !is_offered("init", "json") && !is_offered("fence", "url"));
    }
}
