//! The help of the command line, and the exit codes that it shares with the manual.

use std::fmt::Write as _;

use clap::CommandFactory as _;
use rlock::cli::Cli;
use rlock::exit;

use crate::docs::{assert_current, between_markers, read};

pub(crate) const EXIT_CODES_PAGE: &str = "docs/reference/exit-codes.md";

/// Every fixed exit code with its meaning.
pub(crate) fn exit_codes() -> impl Iterator<Item = (u8, &'static str)> {
    exit::TABLE.iter().map(|(code, _, text)| (code.number(), *text)).filter(|(code, _)| *code < 128)
}

/// Whether `arg` is one of the global options for the store, which only rlock(1) describes.
pub(crate) fn is_about_the_store(arg: &clap::Arg) -> bool {
    arg.is_global_set() && (arg.get_id() == "url" || arg.get_help_heading() == Some("Store options"))
}

/// The page of exit codes, with a fresh table between its two markers.
pub(crate) fn exit_codes_page() -> String {
    let mut rows = "| code | meaning |\n|---|---|\n| as is | the command ran: its own code |\n\
                    | signal | a signal killed the command: rlock dies of the same signal (or exits 128 + n), as it does if \
                    signalled while waiting |\n"
        .to_owned();
    for (code, text) in exit_codes() {
        let _ = writeln!(rows, "| {code} | {text} |");
    }
    between_markers(EXIT_CODES_PAGE, "exit codes", &rows)
}

#[test]
fn the_table_of_exit_codes_is_current() {
    assert_current(EXIT_CODES_PAGE, &exit_codes_page());
}

#[test]
fn the_help_of_run_matches_the_exit_code_table() {
    let command = Cli::command();
    let after = command.find_subcommand("run").unwrap().get_after_long_help().unwrap().to_string();
    for (code, text) in exit_codes().filter(|(code, _)| *code > 1 && *code != exit::ExitKind::Stale.number()) {
        let text = text.split(';').next().unwrap();
        let line = format!("\n  {code:<5}{}", text.replace('`', ""));
        assert!(after.contains(&line), "{line:?} is not in the help of run:\n{after}");
    }
}

#[test]
fn every_option_has_a_help_text_without_a_full_stop() {
    let mut command = Cli::command();
    command.build();
    for sub in std::iter::once(&command).chain(command.get_subcommands()) {
        for arg in sub.get_arguments() {
            let help = arg.get_help().map(ToString::to_string).unwrap_or_default();
            assert!(!help.is_empty() && !help.ends_with('.'), "{} {}: {help:?}", sub.get_name(), arg.get_id());
        }
    }
}

#[test]
fn the_manual_lists_every_key_of_the_config_file() {
    let page = read("docs/reference/configuration.md");
    let (_, table) = page.split_once("## All settings").unwrap();
    for (name, _) in rlock::settings::file_keys() {
        assert!(table.contains(&format!("`{name}`")), "{name}");
    }
}

#[test]
fn every_option_has_its_text_in_the_help_and_in_man() {
    let letters = |text: &str| text.replace("\\*(Aq", "").replace(|c: char| !c.is_alphanumeric(), "");
    let mut command = Cli::command();
    command.build();
    for sub in command.get_subcommands() {
        let name = sub.get_name();
        let help = letters(&kit::rlock([name, "--help"]).done().code(0).stdout);
        let page = letters(&read(&format!("man/rlock-{name}.1")));
        for arg in sub.get_arguments().filter(|arg| !arg.is_hide_set()) {
            let is_in_main_page = is_about_the_store(arg);
            for paragraph in paragraphs(arg) {
                assert!(help.contains(&letters(&paragraph)), "rlock {name} --help lacks: {paragraph}");
                assert!(is_in_main_page || page.contains(&letters(&paragraph)), "rlock-{name}(1) lacks: {paragraph}");
            }
        }
    }
    let page = letters(&read("man/rlock.1"));
    for paragraph in command.get_arguments().flat_map(paragraphs) {
        assert!(page.contains(&letters(&paragraph)), "rlock(1) lacks: {paragraph}");
    }
}

fn paragraphs(arg: &clap::Arg) -> Vec<String> {
    arg.get_long_help().or(arg.get_help()).unwrap().to_string().split("\n\n").map(Into::into).collect()
}
