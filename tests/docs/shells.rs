//! Every example in the help and the manual parses in bash and in zsh.

use clap::CommandFactory as _;
use rlock::cli::Cli;

use crate::docs::markdown::{blocks, inline_code};
use crate::docs::{pages, read};

/// Patterns that are meant to match the files of a release.
const RELEASE_FILES: [&str; 2] = ["./rlock_*", "rlock-*"];

fn examples_of_the_help() -> Vec<String> {
    let command = Cli::command();
    let mut examples = Vec::new();
    for args in command.get_subcommands().map(|sub| vec![sub.get_name(), "--help"]).chain([vec!["--help"]]) {
        let help = kit::rlock(&args).done().code(0).stdout;
        let (_, rest) = help.split_once("Examples:\n").expect(&help);
        examples.extend(rest.lines().take_while(|line| !line.is_empty()).map(String::from));
    }
    examples
}

fn examples_of_the_manual() -> Vec<String> {
    let mut examples = Vec::new();
    for page in pages().iter().map(|path| read(path)) {
        for block in blocks(&page) {
            let typed = block.text.lines().filter_map(|line| line.trim_start_matches("web2").strip_prefix("$ "));
            match block.language.as_str() {
                // A script with `#!` names its own shell.
                "sh" if !block.text.starts_with("#!") => examples.push(block.text.clone()),
                "console" => examples.extend(typed.map(String::from)),
                _ => {}
            }
        }
        let commands = inline_code(&page).into_iter().filter(|(_, code)| code.starts_with("rlock "));
        examples.extend(commands.map(|(_, code)| code.replace("\\|", "|")));
    }
    examples
}

/// Returns a word that zsh takes for a pattern of files. Unlike bash, it fails the command if nothing matches.
fn stray_pattern(example: &str) -> Option<String> {
    let mut quote = None;
    let mut bare = String::new();
    for c in example.chars() {
        match quote {
            Some(open) if c == open => quote = None,
            Some(_) => {}
            None if c == '\'' || c == '"' => quote = Some(c),
            None => bare.push(c),
        }
    }

    let without_arithmetic = bare.lines().map(|line| line.split("$((").next().unwrap_or_default().replace("$?", ""));
    let words = without_arithmetic.collect::<Vec<_>>().join(" ");
    let is_meant = |word: &str| word == "[" || RELEASE_FILES.iter().any(|start| word.starts_with(start));
    words.split_whitespace().find(|word| word.contains(['*', '?', '[']) && !is_meant(word)).map(String::from)
}

#[test]
#[ignore = "needs zsh"]
fn every_example_parses_in_bash_and_zsh() {
    assert_eq!(stray_pattern("jq -r .holders[].host").as_deref(), Some(".holders[].host"));
    let examples = [examples_of_the_help(), examples_of_the_manual()].concat();
    assert!(examples.len() > 200, "only {} were found", examples.len());

    let mut failures = Vec::new();
    for example in &examples {
        failures.extend(stray_pattern(example).map(|word| format!("zsh expands {word} in: {example}")));
        for shell in ["bash", "zsh"] {
            let parsed = kit::isolated(shell).args(["-n", "-c", example]).output().unwrap();
            failures.extend((!parsed.status.success()).then(|| format!("{shell} rejects: {example}")));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}
