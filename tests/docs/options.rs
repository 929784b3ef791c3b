//! The manual's tables of all options, made from the help of the command line.

use std::collections::HashMap;
use std::fmt::Write as _;

use clap::{Arg, CommandFactory as _};
use rlock::cli::Cli;

use crate::docs::{assert_current, between_markers};

pub(crate) const OPTIONS_PAGE: &str = "docs/reference/options.md";

/// The page, with fresh tables between its two markers.
pub(crate) fn options_page() -> String {
    let mut command = Cli::command();
    command.build();
    let global: Vec<String> = command.get_arguments().filter(|arg| arg.is_global_set()).map(row).collect();
    let mut text = format!("\n### Global options\n{}", table(&global));

    // A row stands under the first subcommand that has it, and the later ones only name the option.
    let mut first_with_row = HashMap::new();
    for subcommand in command.get_subcommands() {
        let name = subcommand.get_name();
        let mut rows = Vec::new();
        let mut repeated = Vec::new();
        for arg in subcommand.get_arguments().filter(|arg| is_own_option(arg)) {
            if *first_with_row.entry(row(arg)).or_insert(name) == name {
                rows.push(row(arg));
            } else {
                repeated.push(format!("`{}`", names(arg).last().unwrap()));
            }
        }

        let _ = write!(text, "\n### rlock {name}\n\n{}.\n{}", subcommand.get_about().unwrap(), table(&rows));
        if !repeated.is_empty() {
            let sentence = format!("As described above, it takes {}.", repeated.join(", "));
            let _ = writeln!(text, "\n{sentence}");
        }
    }
    between_markers(OPTIONS_PAGE, "options", &(text + "\n"))
}

fn is_own_option(arg: &Arg) -> bool {
    !arg.is_global_set() && !arg.is_positional() && !arg.is_hide_set() && arg.get_id() != "help"
}

/// The short name and the long name, as far as the option has them.
fn names(arg: &Arg) -> Vec<String> {
    let short = arg.get_short().map(|letter| format!("-{letter}"));
    short.into_iter().chain(arg.get_long().map(|long| format!("--{long}"))).collect()
}

fn row(arg: &Arg) -> String {
    let usage = arg.to_string();
    let value = usage.strip_prefix(names(arg).last().unwrap()).unwrap();
    let cells = [format!("`{}{value}`", names(arg).join(", ")), arg.get_help().unwrap().to_string()];
    format!("| {} |\n", cells.map(|cell| cell.replace('|', "\\|")).join(" | "))
}

fn table(rows: &[String]) -> String {
    if rows.is_empty() { String::new() } else { format!("\n| option | meaning |\n|---|---|\n{}", rows.concat()) }
}

#[test]
fn the_tables_of_options_are_current() {
    assert_current(OPTIONS_PAGE, &options_page());
}
