//! `-k` for the subcommands whose keys are operands, so that it works wherever a key is given.

use std::ffi::OsString;

use clap::{Arg, ArgAction, ArgMatches, Command, ValueHint, value_parser};

use super::{MonitorArgs, TaskArgs};

const OPERANDS: &str = "keys";
const OPTION: &str = "key_option";

/// Adds `-k` to `subcommand` if it takes keys as positional arguments.
pub(super) fn add(subcommand: Command) -> Command {
    if !subcommand.get_positionals().any(|arg| arg.get_id() == OPERANDS) {
        return subcommand;
    }
    let needs_key = subcommand.get_name() != "check";
    let option = Arg::new(OPTION)
        .short('k')
        .long("key")
        .value_name("KEY")
        .value_hint(ValueHint::Other)
        .value_parser(value_parser!(OsString))
        .action(ArgAction::Append)
        .display_order(0)
        .help("Same as the argument KEY");
    subcommand.arg(option).mut_arg(OPERANDS, |operands| {
        if needs_key { operands.required(false).required_unless_present(OPTION) } else { operands }
    })
}

/// Stores the positional and the `-k` keys in `task`, in command-line order. `matches` are the subcommand's.
pub(super) fn merge(task: &mut TaskArgs, matches: &ArgMatches) {
    let keys = match task {
        TaskArgs::Inspect { keys, .. } | TaskArgs::Ttl { keys, .. } => keys,
        TaskArgs::Monitor(MonitorArgs::Check(args)) => &mut args.keys,
        TaskArgs::ForceRelease(args) => &mut args.keys,
        _ => return,
    };
    let placed = |id| matches.indices_of(id).into_iter().flatten().zip(matches.get_raw(id).into_iter().flatten());
    let mut all: Vec<_> = placed(OPERANDS).chain(placed(OPTION)).collect();
    all.sort_unstable();
    *keys = all.into_iter().map(|(_, key)| key.to_owned()).collect();
}
