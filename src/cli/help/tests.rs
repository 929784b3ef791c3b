use std::collections::BTreeSet;

use clap::CommandFactory as _;

use super::*;
use crate::cli::{Cli, ParseExit, parse};
use crate::exit;

/// For each subcommand: a valid command line, the global options that its help shows besides `STORE`, and its exit
/// codes.
const SUBCOMMANDS: &[(&str, &str, &str)] = &[
    ("run -k k true", "quiet verbose json WRITING", "0 1 64 69 70 71 73 75 77 78 79 124 126 127"),
    ("hold -k k 9", "json quiet verbose WRITING", "0 64 69 70 71 73 75 77 78 79"),
    ("acquire -k k", "quiet verbose json WRITING", "0 64 69 70 71 75 77 78 79"),
    ("renew c", "json WRITING", "0 64 69 70 71 77 78 79"),
    ("release c", "json quiet WRITING", "0 64 69 70 71 75 77 78 79"),
    ("inspect k", "json verbose recovery_grace", "0 1 64 69 70 71 77 78"),
    ("list", "json quiet", "0 64 69 70 71 77 78"),
    ("ttl k", "json verbose", "0 1 64 69 70 71 77 78"),
    ("force-release k", "json quiet verbose WRITING", "0 1 64 69 70 71 75 77 78"),
    ("freeze k --for 1", "quiet WRITING", "0 1 64 69 70 71 75 77 78"),
    ("unfreeze k", "quiet WRITING", "0 1 64 69 70 71 77 78"),
    ("status", "json quiet log_entries", "0 1 64 69 70 71 77 78"),
    ("history k", "json", "0 64 69 70 71 77 78"),
    ("stats", "json quiet", "0 64 69 70 71 77 78"),
    ("check k", "json quiet log_entries log_max_age", "0 1 64 69 70 71 77 78"),
    ("metrics", "quiet", "0 64 69 70 71 73 77 78"),
    ("retire k", "quiet log_entries log_max_age", "0 1 64 69 70 71 77 78"),
    ("fence --state s --token 1 true", "quiet", "64 70 71 75 76 78 79 126 127"),
    ("doctor", "json recovery_grace", "0 1 64 69 70 71 77 78"),
    ("init", "quiet", "0 64 69 70 71 77 78"),
    ("export", "quiet verbose", "0 1 64 69 70 71 77 78"),
    ("import", "quiet verbose log_entries log_max_age", "0 1 64 69 70 71 77 78"),
    ("completions bash", "", "0 64 70 71"),
];

fn name_of(line: &str) -> &str {
    line.split(' ').next().unwrap()
}

/// Returns the built subcommand `name`, with a fixed help width.
fn subcommand(name: &str) -> Command {
    let mut cli = Cli::command().term_width(100);
    cli.build();
    cli.find_subcommand(name).unwrap().clone()
}

fn help(name: &str, flag: &str) -> String {
    help_in(100, name, flag)
}

fn help_in(columns: usize, name: &str, flag: &str) -> String {
    Cli::command().term_width(columns).try_get_matches_from(["rlock", name, flag]).unwrap_err().to_string()
}

fn headings(help: &str) -> Vec<&str> {
    help.lines().filter(|line| !line.starts_with(' ')).filter_map(|line| line.strip_suffix(':')).collect()
}

#[test]
fn the_table_has_every_subcommand() {
    let cli = Cli::command();
    assert!(cli.get_subcommands().map(Command::get_name).eq(SUBCOMMANDS.iter().map(|(line, ..)| name_of(line))));
}

#[test]
fn every_subcommand_is_in_one_group() {
    let Err(ParseExit::Shown(help)) = parse(["rlock", "-h"]) else { panic!("no help") };
    assert!(help.contains("\nEveryday commands:\n  run            Run a command"), "{help}");
    for (line, ..) in SUBCOMMANDS {
        assert_eq!(help.matches(&format!("\n  {} ", name_of(line))).count(), 1, "{line}");
    }
}

#[test]
fn the_options_of_run_and_acquire_are_grouped() {
    let run = "Arguments, Options, Lock options, Once options, Waiting options, Command options, Lost lease options, \
               Output options, Store options";
    let acquire = "Options, Lock options, Waiting options, Output options, Store options";
    for (name, expected) in [("run", run), ("acquire", acquire)] {
        assert_eq!(headings(&help(name, "--help")).join(", "), format!("Examples, {expected}, Exit codes"));
        assert!(help(name, "-h").contains("\nOptions:\n  -k, --key <KEY>"));
    }
}

#[test]
fn every_option_of_run_and_acquire_is_in_one_section() {
    let mut placed: Vec<_> = LOCKING_SECTIONS.iter().flat_map(|(_, ids)| ids.iter().copied()).collect();
    placed.sort_unstable();
    let all = ["run", "hold", "acquire"].map(subcommand);
    let options = all.iter().flat_map(Command::get_arguments).filter(|arg| !arg.is_positional());
    let mut ids: Vec<_> = options.map(|arg| arg.get_id().as_str()).filter(|id| *id != "help").collect();
    ids.sort_unstable();
    ids.dedup();
    assert_eq!(placed, ids);
}

#[test]
fn a_subcommand_shows_only_the_global_options_that_affect_it() {
    for (line, others, _) in SUBCOMMANDS {
        let name = name_of(line);
        let others = others.replace("WRITING", &WRITING.join(" "));
        let has_store = !matches!(name, "fence" | "completions");
        let help = help(name, "--help");
        for arg in subcommand(name).get_arguments().filter(|arg| arg.is_global_set()) {
            let id = arg.get_id().as_str();
            let is_usual = has_store && (id == "url" || STORE.contains(&id)) || id == "trace" && name != "completions";
            let is_expected = is_usual || others.split(' ').any(|other| other == id);
            assert_eq!(!arg.is_hide_set(), is_expected, "{name}: {id}");
            let start = arg.get_short().map_or("    ".into(), |short| format!("-{short}, "));
            let is_listed = help.contains(&format!("\n  {start}--{}", arg.get_long().unwrap()));
            assert_eq!(is_listed, is_expected, "{name}: {id}");
        }
    }
}

#[test]
#[ignore = "slow: takes 3 s"]
fn a_hidden_option_is_accepted_on_both_sides_of_the_subcommand() {
    let global = |line: String| {
        // Ignore `given`, which also lists the subcommand's own options.
        format!("{:?}", crate::cli::Global { given: Vec::new(), ..parse(line.split(' ')).expect(&line).global })
    };
    for arg in Cli::command().get_arguments() {
        let value = if arg.get_action().takes_values() { " 7" } else { "" };
        let option = format!("--{}{value}", arg.get_long().unwrap());
        let expected = global(format!("rlock run {option} -k k true"));
        assert_ne!(expected, global("rlock run -k k true".into()), "{option}");
        for (line, ..) in SUBCOMMANDS {
            let (name, rest) = line.split_at(name_of(line).len());
            assert_eq!(global(format!("rlock {option} {line}")), expected, "{option} {line}");
            assert_eq!(global(format!("rlock {name} {option}{rest}")), expected, "{line} {option}");
        }
    }
}

#[test]
fn every_subcommand_lists_its_exit_codes() {
    for (line, _, expected) in SUBCOMMANDS {
        let help = help(name_of(line), "--help");
        let section = help.split("Exit codes:\n").nth(1).unwrap().split("\n\n").next().unwrap();
        let codes: Vec<u8> = section.lines().filter_map(|line| line.split_whitespace().next()?.parse().ok()).collect();
        assert_eq!(codes.iter().map(u8::to_string).collect::<Vec<_>>().join(" "), *expected, "{line}");
        assert!(codes.iter().all(|code| exit::TABLE.iter().any(|(kind, ..)| kind.number() == *code)));
        assert!(section.lines().all(|line| line.starts_with("  ")), "a line is too long: {section}");
    }
}

#[test]
fn the_help_names_every_store() {
    let Err(ParseExit::Shown(short)) = parse(["rlock", "-h"]) else { panic!("no help") };
    for scheme in ["redis://", "etcd://", "zk://", "consul://", "local:"] {
        assert!(short.contains(scheme), "{scheme}");
    }
    let about = Cli::command().get_long_about().unwrap().to_string();
    assert!(["Redis", "etcd", "ZooKeeper", "Consul"].iter().all(|store| about.contains(store)));
}

/// Examples must not wrap, because a wrapped line would be pasted as two commands.
#[test]
fn the_examples_come_first_and_are_not_wrapped() {
    for name in Cli::command().get_subcommands().map(Command::get_name) {
        let help = help_in(80, name, "--help");
        let examples = text(subcommand(name).get_before_long_help());
        assert_eq!(headings(&help)[0], "Examples", "{name}");
        for example in examples.lines().take_while(|line| !line.is_empty()) {
            assert!(help.lines().any(|line| line == example), "{name}: {example}");
        }
    }
}

#[test]
fn the_short_help_leaves_tls_and_exit_codes_to_the_long_one() {
    for name in SUBCOMMANDS.iter().map(|(line, ..)| name_of(line)) {
        let help = help(name, "-h");
        assert!(!help.contains("--tls") && !help.contains("Exit codes"), "{help}");
    }
}

/// The words of `text` that look like options. `-qq` counts as `-q`.
fn options_in(text: &str) -> BTreeSet<String> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '-');
    let option = |word: &str| match word.as_bytes() {
        [b'-', b'-', b'a'..=b'z', ..] => Some(word.to_owned()),
        [b'-', letter, ..] if letter.is_ascii_alphabetic() => Some(word[..2].to_owned()),
        _ => None,
    };
    words.filter_map(option).collect()
}

#[test]
fn the_short_help_lists_every_option_that_it_mentions() {
    // These belong to the other programs in the examples.
    let foreign = [("run", "-F -f -o"), ("inspect", "-r")];
    for name in SUBCOMMANDS.iter().map(|(line, ..)| name_of(line)) {
        let help = help_in(1000, name, "-h");
        let (_, options) = help.split_once("\nOptions:\n").unwrap();
        let names = options.lines().filter_map(|line| line.trim_start().split("  ").next());
        let aliases = options.lines().filter_map(|line| Some(line.split_once("[alias: ")?.1));
        let others = foreign.iter().filter(|(of, _)| *of == name).map(|(_, words)| *words);
        let known: BTreeSet<_> = names.chain(aliases).chain(others).flat_map(options_in).collect();
        assert_eq!(options_in(&help).difference(&known).collect::<Vec<_>>(), [""; 0], "{help}");
    }
}

#[test]
fn the_short_help_has_all_options_that_are_a_subcommands_own() {
    for name in SUBCOMMANDS.iter().map(|(line, ..)| name_of(line)) {
        let is_whole = subcommand(name).get_arguments().all(|arg| arg.is_global_set() || !arg.is_hide_short_help_set());
        assert_eq!(is_whole, !matches!(name, "run" | "hold" | "acquire"), "{name}");
    }
}

#[test]
fn the_short_help_of_run_has_the_options_of_a_monitored_job() {
    let help = help("run", "-h");
    assert!(["--overdue-after <DUR>", "--name <NAME>", "--keep-stderr"].iter().all(|it| help.contains(it)), "{help}");
}

#[test]
fn the_short_help_of_run_has_every_kind_of_lock() {
    let help = help("run", "-h");
    assert!(help.contains("\n  -s, --shared ") && help.contains("\n      --permits <N> "), "{help}");
}

/// The lines below the heading of the global options.
fn global_options(help: &str) -> Vec<&str> {
    help.split("\nGlobal options").nth(1).unwrap().lines().skip(1).take_while(|line| !line.is_empty()).collect()
}

#[test]
fn the_long_help_of_rlock_has_a_line_for_each_global_option() {
    let mut cli = Cli::command().term_width(80);
    let help = cli.render_long_help().to_string();
    let lines = global_options(&help);
    assert_eq!(lines.len(), cli.get_arguments().count(), "{help}");
    for (line, arg) in lines.into_iter().zip(cli.get_arguments()) {
        let start = arg.get_short().map_or("    ".into(), |short| format!("-{short}, "));
        assert!(line.starts_with(&format!("  {start}{arg}  ")) && line.len() <= 80, "{arg}: {line}");
    }
}

#[test]
fn the_short_help_of_rlock_lacks_only_the_options_for_tls_and_the_log() {
    let mut cli = Cli::command().term_width(80);
    let (short, long) = (cli.render_help().to_string(), cli.render_long_help().to_string());
    let mut expected = global_options(&long);
    expected.retain(|line| !line.contains("--tls-") && !line.contains("--log-"));
    assert_eq!(global_options(&short), expected);
}
