//! The pages of section 1, made from the help of the command line.

use std::fmt::Write as _;

use clap::CommandFactory as _;
use clap_mangen::Man;
use rlock::cli::Cli;
use rlock::exit;
use rlock::settings::{DEFAULT_PATH, file_keys};

use super::{see_also, topics};
use crate::docs::fields;
use crate::docs::help::{exit_codes, is_about_the_store};

const ENVIRONMENT: [(&str, &str); 17] = [
    ("RLOCK_URL", "The store, unless --url is given. May contain a password."),
    ("RLOCK_CONFIG", "The config file, unless --config is given."),
    (
        "RLOCK_FOLLOW_JOB",
        "If true, turns --follow-job on wherever it can work, except for acquire --ttl. If false, \
         only that option follows a CI job.",
    ),
    ("RLOCK_RECOVERY_GRACE", "The grace after a restart or a failover, unless --recovery-grace is given."),
    ("RLOCK_TRACE", "If true, turns --trace on."),
    ("RLOCK_KEY", "Set for the command: the locked key."),
    (
        "RLOCK_TOKEN",
        "Set for the command: a fencing token that increases with every grant of the key. A resource that rejects \
         tokens lower than one it has seen is safe from stale holders.",
    ),
    ("RLOCK_SLOT", "Set for the command with --permits N: a number from 1 to N that no other holder has."),
    ("RLOCK_CLAIM", "Set for the command: the held claims, outermost first, each as id@key."),
    ("RLOCK_TURN", "Set for the command of a nested run, and read by the runs inside it: their turns."),
    ("RLOCK_ONCE", "Set for the command: the ID of --once or --once-per."),
    ("RLOCK_AGAIN", "Set for the command, to 1, if --again has forgotten that ID."),
    (
        "PG*, ETCDCTL_*, CONSUL_*",
        "Fallbacks for those stores; see rlock-postgres(7), rlock-etcd(7) and rlock-consul(7).",
    ),
    ("TERM", "If dumb or unset, progress is printed as plain lines, without colour."),
    ("NO_COLOR", "If set and not empty, disables colour."),
    ("COLUMNS", "The width of the help if the output is not a terminal."),
    ("PATH", "The search path for the command."),
];

/// The DURATIONS section of rlock(1).
const DURATIONS: &str = "A duration is a number of seconds (30, 0.5) or a sum of numbers with units (500ms, 90s, \
    1m30s, 2h, 1d12h). The units are us, ms, s, m, h, d, w, months and y, in either case. Only M is refused, since it could \
    mean minutes or months; --log-max-age, --max-age and --since read it as months, with a warning. Quote a duration \
    that contains spaces. Durations cannot be negative, and each option has a range, which its error message states. \
    --wait takes 0 for no waiting, and forever. --max-runtime and --warn-held take 0 or never for no limit. In the \
    config file, use a string (\"30s\") or a number of seconds.";

/// Conventions shared by all JSON output.
const JSON: &str = "Each line is one object. Fields ending in _ms are milliseconds; fields ending in _at are RFC 3339 \
    timestamps in UTC. Later versions only add fields.";

/// The path and the text of each page.
pub(super) fn pages() -> Vec<(String, String)> {
    let mut command = Cli::command();
    command.build();
    let mut pages = vec![("man/rlock.1".to_owned(), page(&command))];
    for sub in command.get_subcommands() {
        pages.push((format!("man/rlock-{}.1", sub.get_name()), page(sub)));
    }
    pages
}

/// The page of a command, with its examples first. What all have in common stands only in rlock(1).
fn page(command: &clap::Command) -> String {
    let mut out = Vec::new();
    let after = command.get_after_long_help().map(ToString::to_string).unwrap_or_default();
    let before = command.get_before_long_help().or(command.get_before_help()).unwrap().to_string();
    let is_main = command.get_name() == "rlock";
    let is_shared = |arg: &clap::Arg| !is_main && is_about_the_store(arg);
    let own = command.clone().mut_args(|arg| if is_shared(&arg) { arg.hide(true) } else { with_full_text(arg) });
    let man = Man::new(own).date("").source("rlock").manual("rlock");
    man.render_title(&mut out).unwrap();
    man.render_name_section(&mut out).unwrap();
    let mut opening = synopsis(command);
    verbatim(&mut opening, "EXAMPLES", part(&before, "Examples:").unwrap());
    out.extend(opening.into_bytes());
    man.render_description_section(&mut out).unwrap();
    if is_main {
        man.render_subcommands_section(&mut out).unwrap();
    }
    man.render_options_section(&mut out).unwrap();
    let mut page = String::from_utf8(out).unwrap();
    let shared = command.get_arguments().filter(|arg| is_shared(arg) && !arg.is_hide_set());
    let names: Vec<_> = shared.map(|arg| styled(&format!("--{}", arg.get_long().unwrap()))).collect();
    if !names.is_empty() {
        let text = "rlock(1) describes these, and also durations, the environment and the config file";
        let _ = writeln!(page, ".SH \"GLOBAL OPTIONS\"\n.nh\n.ad l\n{text}: {}.", names.join(", "));
    }
    json(&mut page, command.get_name());
    let all_codes: Vec<_> = exit_codes().map(|(code, text)| (code.to_string(), text)).collect();
    match part(&after, "Exit codes:") {
        Some(codes) => verbatim(&mut page, "EXIT STATUS", codes),
        None => table(&mut page, "EXIT STATUS", &all_codes),
    }
    if is_main {
        let _ = writeln!(page, ".SH \"DURATIONS\"\n{}", roff(DURATIONS));
        table(&mut page, "ENVIRONMENT", &ENVIRONMENT.map(|(name, text)| (name.to_owned(), text)));
        let keys: Vec<_> = file_keys().map(|(name, example)| format!("{name} = {example}")).collect();
        let file = format!(
            "A TOML file with defaults for these long options, shown with example values: {}. rlock-configuration(7) has the rest.",
            keys.join("; ")
        );
        table(&mut page, "FILES", &[(DEFAULT_PATH.to_owned(), &file)]);
    }
    page += &see_also(&related(command));
    page
}

/// The pages that a command's page refers to. That of rlock itself names them all.
fn related(command: &clap::Command) -> Vec<(String, u8)> {
    if command.get_name() == "rlock" {
        let subcommands = command.get_subcommands().map(|sub| (format!("rlock-{}", sub.get_name()), 1));
        let topics = topics::ALL.iter().map(|topic| (topic.man_name(), 7));
        return subcommands.chain(topics).chain([("flock".to_owned(), 1)]).collect();
    }
    let topics: &[&str] = match command.get_name() {
        "run" => &["locks", "configuration", "guarantees", "fencing", "cron", "once", "ci"],
        "hold" => &["scripts", "locks", "guarantees"],
        "acquire" | "renew" | "release" => &["ci", "locks"],
        "inspect" | "list" | "ttl" | "force-release" => &["troubleshooting"],
        "status" | "retire" | "history" | "stats" | "check" | "metrics" => &["monitoring"],
        "freeze" | "unfreeze" => &["locks", "monitoring"],
        "doctor" => &["stores", "redis"],
        "export" | "import" => &["stores"],
        "init" => &["postgres"],
        "fence" => &["fencing"],
        _ => &["install"],
    };
    let topics = topics.iter().map(|topic| (format!("rlock-{topic}"), 7));
    [("rlock".to_owned(), 1)].into_iter().chain(topics).collect()
}

/// The SYNOPSIS section: literals in bold, placeholders in italics.
fn synopsis(command: &clap::Command) -> String {
    let subcommands: Vec<&clap::Command> = command.get_subcommands().collect();
    let each = if subcommands.is_empty() { vec![command] } else { subcommands };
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

/// Gives an option a long help, without which `clap_mangen` has no text for what `-h` hides. It names the aliases.
fn with_full_text(arg: clap::Arg) -> clap::Arg {
    let long = arg.get_all_aliases().unwrap_or_default().into_iter().map(|name| format!("--{name}"));
    let short = arg.get_all_short_aliases().unwrap_or_default().into_iter().map(|name| format!("-{name}"));
    let also: Vec<String> = short.chain(long).collect();
    let mut text = arg.get_long_help().or(arg.get_help()).unwrap().to_string();
    if !also.is_empty() {
        text.insert_str(text.find("\n\n").unwrap_or(text.len()), &format!(" [also: {}]", also.join(", ")));
    }
    arg.long_help(text)
}

/// Documents the fields and outcomes of a subcommand's JSON output.
fn json(page: &mut String, name: &str) {
    let mut part = |heading: &str, of: fields::Type| list_fields(page, heading, of);
    let heading = if name == "run" { "REPORT" } else { "JSON" };
    match name {
        "run" => {
            part(&format!("{JSON} --report appends one at the end of the run, whatever the outcome."), fields::REPORT);
            outcomes(page);
            list_fields(page, "--dry-run writes no report. With --json, it prints this object:", fields::DRY_RUN);
        }
        "inspect" | "list" => {
            part(&format!("{JSON} With --json there is one object per key."), fields::KEY);
            part("Each element of holders:", fields::HOLDER);
            part("Each element of queue:", fields::WAITER);
            part("The fields of foreign:", fields::FOREIGN);
            part("Each element of servers:", fields::SERVER);
        }
        "doctor" => {
            part(&format!("{JSON} --json prints one."), fields::DOCTOR);
            part("Each element of nodes:", fields::NODE);
            part("Each element of findings:", fields::FINDING);
            part("The fields of timeline:", fields::TIMELINE);
            part("With --acl, instead:", fields::ACL);
        }
        "acquire" | "hold" => part(&format!("{JSON} --format json prints one."), fields::ACQUIRED),
        "status" => {
            part(&format!("{JSON} With --json there is one object per key."), fields::JOB);
            part("Each item of jobs:", fields::ROW);
            part("The states:", fields::STATES);
        }
        "history" => part(&format!("{JSON} With --json there is one object per entry."), fields::ENTRY),
        "stats" => part(&format!("{JSON} With --json there is one object per key."), fields::STATS),
        "check" => part(&format!("{JSON} With --json there is one object per key."), fields::CHECK),
        "ttl" => part(&format!("{JSON} With --json there is one object per key."), fields::TTL),
        "renew" | "release" => {
            part(&format!("{JSON} With --json there is one object per claim."), fields::CLAIM_RESULT);
            part("The outcomes:", fields::OUTCOMES_OF_CLAIM);
        }
        "force-release" => {
            part(&format!("{JSON} With --json there is one object per key."), fields::RELEASE);
            part("The outcomes:", fields::OUTCOMES_OF_RELEASE);
        }
        _ => return,
    }
    let at = page.rfind(&format!(".PP\n{}", roff(JSON))).unwrap();
    page.replace_range(at..at + ".PP\n".len(), &format!(".SH \"{heading}\"\n"));
}

fn list_fields(page: &mut String, heading: &str, of: fields::Type) {
    let _ = writeln!(page, ".PP\n{}", roff(heading));
    for (name, text) in fields::documented(of) {
        let _ = writeln!(page, ".TP\n.B {}\n{}", roff(&name), roff(&text));
    }
}

/// The outcomes of a run. Several codes may share one.
fn outcomes(page: &mut String) {
    let mut meanings = std::collections::BTreeMap::<_, Vec<_>>::new();
    meanings.insert("ran", vec!["the command ran under the lock and ended by itself; code and signal are its own"]);
    meanings.insert("already_done", vec!["--once found its ID done, so the command was not run"]);
    meanings.insert("superseded", vec!["a later run with --supersede, or a higher build, took its place"]);
    // The table's text for 75 covers superseded runs too.
    meanings.insert("busy", vec!["busy (-n, -w, --skip, --max-queue, --attempts), or removed from the queue"]);
    let others = exit::TABLE.iter().filter(|(_, outcome, _)| !matches!(*outcome, "ran" | "busy" | "stale"));
    for (_, outcome, text) in others {
        meanings.entry(outcome).or_default().extend(text.split(';').next());
    }
    page.push_str(".PP\nThe outcomes:\n");
    for (outcome, texts) in meanings {
        let _ = writeln!(page, ".TP\n.B {outcome}\n{}", roff(&texts.join("; ")));
    }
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
