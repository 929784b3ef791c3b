//! Checks that the generated files in the repository are up to date: the completions, the man pages and the
//! README's blocks. `RLOCK_BLESS=1 cargo test --test docs current` rewrites them.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

mod commands;
mod fencing;
mod fields;
mod install;
mod markdown;
mod tidy;

use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use clap::CommandFactory as _;
use clap_mangen::Man;
use rlock::cli::{Cli, Shell};
use rlock::exit;
use rlock::settings::{DEFAULT_PATH, file_keys};
use rlock::subcommand::completions::script;

const COMPLETIONS: [(Shell, &str, &str); 3] = [
    (Shell::Bash, "completions/rlock.bash", "bash"),
    (Shell::Zsh, "completions/_rlock", "zsh"),
    (Shell::Fish, "completions/rlock.fish", "fish"),
];

const ENVIRONMENT: [(&str, &str); 10] = [
    ("RLOCK_URL", "The store, unless --url is given. May contain a password."),
    ("RLOCK_CONFIG", "The config file, unless --config is given."),
    ("RLOCK_RECOVERY_GRACE", "The grace after a restart or failover of Redis, unless --recovery-grace is given."),
    ("RLOCK_KEY", "Set for the command: the locked key."),
    (
        "RLOCK_TOKEN",
        "Set for the command: a fencing token that increases with every grant of the key. A resource that rejects \
         tokens lower than one it has seen is safe from stale holders.",
    ),
    ("RLOCK_CLAIM", "Set for the command: the held claims, outermost first, each as id@key."),
    ("TERM", "If dumb or unset, progress is printed as plain lines, without colour."),
    ("NO_COLOR", "If set and not empty, disables colour."),
    ("COLUMNS", "The width of the help if the output is not a terminal."),
    ("PATH", "The search path for the command."),
];

/// The DURATIONS section of the man pages.
const DURATIONS: &str = "A duration is a number of seconds (30, 0.5) or a sum of numbers with units (500ms, 90s, \
    1m30s, 2h, 1d12h). The units are us, ms, s, m, h, d and w. Quote a duration that contains spaces. Durations cannot \
    be negative, and each option has a range, which its error message states. 0 means no limit for --max-runtime, and \
    no waiting for --wait. In the config file, use a string (\"30s\") or a number of seconds.";

/// Conventions shared by all JSON output.
const JSON: &str = "Each line is one object. Fields ending in _ms are milliseconds; fields ending in _at are RFC 3339 \
    timestamps in UTC. Later versions only add fields.";

fn root(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(path)
}

/// Asserts that the file contains `text`, after writing it if `RLOCK_BLESS` is set.
#[track_caller]
fn is_current(path: &str, text: &str) {
    if std::env::var_os("RLOCK_BLESS").is_some() {
        std::fs::write(root(path), text).unwrap();
    }
    let found = std::fs::read_to_string(root(path)).unwrap_or_default();
    let differs = found.lines().zip(text.lines()).position(|(a, b)| a != b);
    assert!(
        found == text,
        "{path} is not current from line {}; RLOCK_BLESS=1 cargo test --test docs current rewrites it",
        differs.map_or(found.lines().count().min(text.lines().count()), |at| at) + 1
    );
}

#[test]
fn the_completions_are_current_and_valid() {
    for (shell, path, program) in COMPLETIONS {
        is_current(path, &script(shell));
        let checked = Command::new(program).arg("-n").arg(root(path)).output();
        let checked = checked.unwrap_or_else(|_| panic!("{program} must be installed; tests/run.sh does that"));
        assert!(checked.status.success() && checked.stderr.is_empty(), "{path}: {checked:?}");
    }
}

#[test]
fn the_man_pages_are_current() {
    let mut command = Cli::command();
    command.build();
    let mut pages = vec![("rlock".to_owned(), page(&command))];
    for sub in command.get_subcommands() {
        pages.push((format!("rlock-{}", sub.get_name()), page(sub)));
    }
    for (name, text) in &pages {
        is_current(&format!("man/{name}.1"), text);
        let checked = Command::new("man").args(["--warnings", "-l"]).arg(root(&format!("man/{name}.1"))).output();
        let checked = checked.expect("man must be installed; tests/run.sh does that");
        assert!(checked.status.success() && checked.stderr.is_empty(), "{name}: {checked:?}");
    }
    let mut there: Vec<String> = std::fs::read_dir(root("man"))
        .unwrap()
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .collect();
    let mut made: Vec<String> = pages.iter().map(|(name, _)| format!("{name}.1")).collect();
    made.extend(
        ["fencing", "hosts", "monitoring", "redis", "steps", "stores", "upgrading"]
            .map(|topic| format!("rlock-{topic}.7")),
    );
    there.sort();
    made.sort();
    assert_eq!(there, made, "man/ holds the pages of the subcommands, the handwritten ones and no others");
}

/// The page of a command, in the order of flock(1).
fn page(command: &clap::Command) -> String {
    let mut out = Vec::new();
    let after = command.get_after_long_help().map(ToString::to_string).unwrap_or_default();
    let man =
        Man::new(command.clone().after_long_help("").mut_args(with_aliases)).date("").source("rlock").manual("rlock");
    man.render_title(&mut out).unwrap();
    man.render_name_section(&mut out).unwrap();
    out.extend(synopsis(command).into_bytes());
    man.render_description_section(&mut out).unwrap();
    if command.get_subcommands().next().is_some() {
        man.render_subcommands_section(&mut out).unwrap();
    }
    man.render_options_section(&mut out).unwrap();
    let mut page = String::from_utf8(out).unwrap();
    if !matches!(command.get_name(), "completions" | "fence") {
        let _ = writeln!(page, ".SH \"DURATIONS\"\n{}", roff(DURATIONS));
    }
    json(&mut page, command.get_name());
    match part(&after, "Exit codes:") {
        Some(codes) => verbatim(&mut page, "EXIT STATUS", codes),
        None => table(&mut page, "EXIT STATUS", &codes(command.get_name())),
    }
    if command.get_name() != "fence" {
        table(&mut page, "ENVIRONMENT", &ENVIRONMENT.map(|(name, text)| (name.to_owned(), text)));
        let keys: Vec<_> = file_keys().map(|(name, example)| format!("{name} = {example}")).collect();
        let file = format!(
            "A TOML file with defaults for these long options, shown with example values: {}. Unknown keys are errors.",
            keys.join("; ")
        );
        table(&mut page, "FILES", &[(DEFAULT_PATH.to_owned(), &file)]);
    }
    if let Some(examples) = part(&after, "Examples:") {
        verbatim(&mut page, "EXAMPLES", examples);
    }
    let others = if command.get_name() == "rlock" {
        ".BR rlock\\-run (1),\n.BR rlock\\-inspect (1),\n.BR rlock\\-list (1),\n.BR rlock\\-ttl (1),\n\
         .BR rlock\\-force\\-release (1),\n.BR rlock\\-fence (1),\n.BR rlock\\-fencing (7),\n.BR rlock\\-steps (7),\n\
         .BR rlock\\-hosts (7),\n.BR rlock\\-monitoring (7),\n.BR rlock\\-upgrading (7),\n.BR flock (1)"
    } else if matches!(command.get_name(), "history" | "stats" | "check" | "metrics") {
        ".BR rlock (1),\n.BR rlock\\-monitoring (7)"
    } else if command.get_name() == "doctor" {
        ".BR rlock (1),\n.BR rlock\\-redis (7)"
    } else if matches!(command.get_name(), "acquire" | "renew" | "release") {
        ".BR rlock (1),\n.BR rlock\\-steps (7)"
    } else if matches!(command.get_name(), "run" | "fence") {
        ".BR rlock (1),\n.BR rlock\\-fencing (7)"
    } else {
        ".BR rlock (1)"
    };
    let _ = writeln!(page, ".SH \"SEE ALSO\"\n{others}");
    page
}

/// The SYNOPSIS section: literals in bold, placeholders in italics.
fn synopsis(command: &clap::Command) -> String {
    let with_subs: Vec<&clap::Command> = command.get_subcommands().collect();
    let each = if with_subs.is_empty() { vec![command] } else { with_subs };
    let usage = |command: &clap::Command| {
        let usage = command.clone().render_usage().to_string();
        let lines = usage.trim_start_matches("Usage: ").lines().map(|line| line.trim().to_owned());
        lines.collect::<Vec<_>>()
    };
    let lines: Vec<String> = each
        .into_iter()
        .flat_map(usage)
        .map(|line| line.split(' ').map(styled).collect::<Vec<_>>().join(" "))
        .collect();
    format!(".SH SYNOPSIS\n{}\n", lines.join("\n.br\n"))
}

/// One word of a usage line.
fn styled(word: &str) -> String {
    if let Some(inner) = word.strip_prefix('[').and_then(|word| word.strip_suffix(']')) {
        return format!("[{}]", styled(inner));
    }
    if let Some(inner) = word.strip_suffix("...") {
        return format!("{}...", styled(inner));
    }
    if let Some(inner) = word.strip_prefix('<').and_then(|word| word.strip_suffix('>')) {
        return format!("\\fI{}\\fR", roff(inner));
    }
    let font = if word.chars().all(char::is_uppercase) { 'I' } else { 'B' };
    format!("\\f{font}{}\\fR", roff(word))
}

/// Appends an option's aliases to its help.
fn with_aliases(arg: clap::Arg) -> clap::Arg {
    let long = arg.get_all_aliases().unwrap_or_default().into_iter().map(|name| format!("--{name}"));
    let short = arg.get_all_short_aliases().unwrap_or_default().into_iter().map(|name| format!("-{name}"));
    let also: Vec<String> = short.chain(long).collect();
    match arg.get_help().map(ToString::to_string) {
        Some(help) if !also.is_empty() => arg.help(format!("{help} [also: {}]", also.join(", "))),
        _ => arg,
    }
}

/// Documents the fields and outcomes of a subcommand's JSON output.
fn json(page: &mut String, name: &str) {
    let mut part = |heading: &str, of: fields::Type| {
        let _ = writeln!(page, ".PP\n{}", roff(heading));
        for (name, text) in fields::documented(of) {
            let _ = writeln!(page, ".TP\n.B {}\n{}", roff(&name), roff(&text));
        }
    };
    let heading = if name == "run" { "REPORT" } else { "JSON" };
    match name {
        "run" => {
            part(&format!("{JSON} --report appends one at the end of the run, whatever the outcome."), fields::REPORT);
            outcomes(page);
        }
        "inspect" | "list" => {
            part(&format!("{JSON} With --json there is one object per key."), fields::KEY);
            part("Each element of holders:", fields::HOLDER);
            part("Each element of queue:", fields::WAITER);
            part("The fields of foreign:", fields::FOREIGN);
            part("Each element of servers:", fields::SERVER);
        }
        "doctor" => {
            part(&format!("{JSON} --json prints one."), fields::CHECKUP);
            part("Each element of nodes:", fields::NODE);
            part("Each element of findings:", fields::FINDING);
            part("The fields of timeline:", fields::TIMELINE);
            part("With --acl, instead:", fields::ACL);
        }
        "acquire" => part(&format!("{JSON} --format json prints one."), fields::ACQUIRED),
        "history" => part(&format!("{JSON} With --json there is one object per entry."), fields::ENTRY),
        "stats" => part(&format!("{JSON} With --json there is one object per key."), fields::STATS),
        "check" => part(&format!("{JSON} With --json there is one object per key."), fields::CHECK),
        "ttl" => part(&format!("{JSON} With --json there is one object per key."), fields::TTL),
        "force-release" => {
            part(&format!("{JSON} With --json there is one object per key."), fields::RELEASE);
            part("The outcomes:", fields::OUTCOMES_OF_RELEASE);
        }
        _ => return,
    }
    let at = page.rfind(&format!(".PP\n{}", roff(JSON))).unwrap();
    page.replace_range(at..at + ".PP\n".len(), &format!(".SH \"{heading}\"\n"));
}

/// The outcomes of a run. Several codes may share one.
fn outcomes(page: &mut String) {
    let mut meanings = std::collections::BTreeMap::<_, Vec<_>>::new();
    meanings.insert("ran", vec!["the command ran under the lock and ended by itself; code and signal are its own"]);
    for (_, outcome, text) in exit::TABLE.iter().filter(|(_, outcome, _)| !matches!(*outcome, "ran" | "stale")) {
        meanings.entry(outcome).or_default().extend(text.split(';').next());
    }
    page.push_str(".PP\nThe outcomes:\n");
    for (outcome, texts) in meanings {
        let _ = writeln!(page, ".TP\n.B {outcome}\n{}", roff(&texts.join("; ")));
    }
}

/// Every fixed exit code with its meaning.
fn exit_codes() -> impl Iterator<Item = (u8, &'static str)> {
    exit::TABLE.iter().map(|(code, _, text)| (code.number(), *text)).filter(|(code, _)| *code < 128)
}

/// The exit codes of a subcommand whose help does not list them.
fn codes(name: &str) -> Vec<(String, &'static str)> {
    let is_its = |code: u8| match name {
        "rlock" => true,
        "inspect" | "ttl" => matches!(code, 0 | 1 | 64 | 69..=71 | 77 | 78),
        "list" | "history" | "stats" => matches!(code, 0 | 64 | 69..=71 | 77 | 78),
        _ => matches!(code, 0 | 64 | 71),
    };
    exit_codes().filter(|(code, _)| is_its(*code)).map(|(code, text)| (code.to_string(), text)).collect()
}

/// The lines below a heading, to the next empty line.
fn part<'a>(text: &'a str, heading: &str) -> Option<&'a str> {
    let (_, rest) = text.split_once(&format!("{heading}\n"))?;
    Some(rest.split("\n\n").next().unwrap_or(rest))
}

fn roff(text: &str) -> String {
    let plain = text.replace('\\', "\\e").replace('-', "\\-").replace('`', "");
    if plain.starts_with(['.', '\'']) { format!("\\&{plain}") } else { plain }
}

fn verbatim(page: &mut String, heading: &str, text: &str) {
    let _ = writeln!(page, ".SH \"{heading}\"\n.nf");
    for line in text.lines() {
        let _ = writeln!(page, "{}", roff(line.strip_prefix("  ").unwrap_or(line)));
    }
    let _ = writeln!(page, ".fi");
}

fn table(page: &mut String, heading: &str, rows: &[(String, &str)]) {
    let _ = writeln!(page, ".SH \"{heading}\"");
    for (name, text) in rows {
        let _ = writeln!(page, ".TP\n.B {}\n{}", roff(name), roff(text));
    }
}

#[test]
fn the_help_and_the_exit_codes_in_the_readme_are_current() {
    let readme = std::fs::read_to_string(root("README.md")).unwrap();
    let mut command = Cli::command().term_width(100);
    command.build();
    let help = command.find_subcommand_mut("run").unwrap().clone().term_width(100).render_help().to_string();
    let text = replaced(&readme, "help", &format!("```text\n{}\n```", help.trim_end()));
    let mut rows = "| code | meaning |\n|---|---|\n| as is | the command ran: its own code |\n\
                    | signal | a signal killed the command: rlock dies of the same signal (or exits 128 + n), as it does if \
                    signalled while waiting |\n"
        .to_owned();
    for (code, text) in exit_codes() {
        let _ = writeln!(rows, "| {code} | {text} |");
    }
    is_current("README.md", &replaced(&text, "exit codes", rows.trim_end()));
}

/// Replaces the text between the two markers for `name`.
fn replaced(text: &str, name: &str, by: &str) -> String {
    let begin = format!("<!-- {name} -->\n");
    let end = format!("\n<!-- end of {name} -->");
    let (before, rest) = text.split_once(&begin).unwrap_or_else(|| panic!("the README lacks {begin:?}"));
    let (_, after) = rest.split_once(&end).unwrap_or_else(|| panic!("the README lacks {end:?}"));
    format!("{before}{begin}{by}{end}{after}")
}

#[test]
fn the_help_of_run_matches_the_exit_code_table() {
    let command = Cli::command();
    let after = command.find_subcommand("run").unwrap().get_after_long_help().unwrap().to_string();
    for (code, text) in exit_codes().filter(|(code, _)| *code > 1 && *code != exit::Code::Stale.number()) {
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
