//! The layout of each subcommand's help: which options it shows, in what order and under which headings.
//!
//! The man pages and the completions follow it. Parsing does not: every subcommand accepts every global option.

use clap::builder::StyledStr;
use clap::{Arg, Command};

/// The template of a help page. The examples fill clap's `before-help` slot.
const TEMPLATE: &str = "{about}\n\n{usage-heading} {usage}\n\n{before-help}{all-args}{after-help}";

/// The subcommands grouped by purpose, everyday commands first.
const GROUPS: [(&str, &[&str]); 6] = [
    ("Everyday", &["run", "status", "history", "freeze", "unfreeze"]),
    ("Troubleshooting", &["inspect", "list", "ttl", "force-release"]),
    ("Script and CI", &["hold", "acquire", "renew", "release", "fence"]),
    ("Monitoring", &["check", "stats", "metrics", "retire"]),
    ("Store", &["init", "doctor", "export", "import"]),
    ("Other", &["completions"]),
];

/// What the help of rlock itself says about each global option, in a line of 80 columns.
const SUMMARIES: [(&str, &str); 19] = [
    ("    --url <URL>", "The store [default: local:] [env: RLOCK_URL]"),
    ("    --config <FILE>", "The config file [env: RLOCK_CONFIG]"),
    ("    --store-timeout <DUR>", "Exit 69 if the store is silent for this long"),
    ("    --recovery-grace <DUR>", "Wait after a restart [env: RLOCK_RECOVERY_GRACE]"),
    ("    --password-file <FILE>", "Read the password from this file"),
    ("    --password-command <CMD>", "Get the password from this shell command"),
    ("    --tls-ca <FILE>", "Trust only the certificates in this file"),
    ("    --tls-cert <FILE>", "Present this client certificate"),
    ("    --tls-key <FILE>", "The client certificate's key"),
    ("    --tls-server-name <NAME>", "Expect this name in the server's certificate"),
    ("    --tls-insecure", "Accept any certificate, even an impostor's"),
    ("    --log-entries <N>", "Keep this many entries in a key's log"),
    ("    --log-max-age <DUR>", "Remove log entries older than this"),
    ("    --json", "Print JSON instead of a table"),
    ("-q, --quiet...", "Print fewer messages; -qq prints fewer still"),
    ("-v, --verbose", "Also report events such as failed renewals"),
    ("    --trace", "Trace what rlock does [env: RLOCK_TRACE]"),
    ("-h, --help", "Print help"),
    ("-V, --version", "Print version"),
];

/// How the global options begin that `rlock -h` leaves to `rlock --help`.
const RARE: [&str; 2] = ["--tls-", "--log-"];

/// The options that reach the store, besides `--url`. Only `--help` shows them.
const STORE: &[&str] = &[
    "config",
    "store_timeout",
    "password_file",
    "password_command",
    "tls_ca",
    "tls_cert",
    "tls_key",
    "tls_server_name",
    "tls_insecure",
];
/// The global options that are sent to the store with each request that changes a claim.
const WRITING: &[&str] = &["recovery_grace", "log_entries", "log_max_age"];

/// A heading, or `None` for clap's "Options", and the ids of the options below it.
type HelpSection = (Option<&'static str>, &'static [&'static str]);

/// The everyday options of `run`, `hold` and `acquire`.
const EVERYDAY: &[&str] = &[
    "keys",
    "nonblock",
    "wait",
    "skip",
    "ttl",
    "max_runtime",
    "once_per",
    "once",
    "once_name",
    "expect",
    "overdue_after",
    "keep_stderr",
    "shared",
    "permits",
    "dry_run",
    "follow_job",
    "format",
    "unlock",
    "shell",
    "shell_path",
    "trace",
    "url",
];
/// How many examples `-h` shows.
const FIRST_EXAMPLES: usize = 3;

/// The help sections of `run`, `hold` and `acquire`, most used first.
const LOCKING_SECTIONS: &[HelpSection] = &[
    (None, EVERYDAY),
    (Some("Lock options"), &["exclusive", "label", "no_reenter", "unset"]),
    (Some("Once options"), &["attempts", "again"]),
    (
        Some("Waiting options"),
        &["supersede", "next", "conflict_exit_code", "warn_held", "max_queue", "jitter", "wait_log", "local_first"],
    ),
    (Some("Waiting options"), &["give_up_with_parent"]),
    (
        Some("Command options"),
        &["success_codes", "hold_at_least", "leave_running", "hold_tree", "die_with_parent", "no_forward"],
    ),
    (Some("Lost lease options"), &["on_lost", "signal", "kill_after", "pause_at_most"]),
    (Some("Output options"), &["quiet", "verbose", "json", "report", "metrics"]),
    (Some("Store options"), STORE),
    (Some("Store options"), &["wait_replicas"]),
    (Some("Store options"), WRITING),
];

/// The help sections of all subcommands but `run`, `hold` and `acquire`. A subcommand's own options come first.
const OTHER_SECTIONS: &[HelpSection] = &[
    (None, &["json", "quiet", "verbose", "trace", "url"]),
    (Some("Store options"), STORE),
    (Some("Store options"), WRITING),
];

/// Lays out the help of rlock itself, since clap has only one heading for subcommands.
pub(super) fn group_subcommands(command: Command) -> Command {
    let mut lines = Vec::new();
    for (task, names) in GROUPS {
        lines.push(format!("{task} commands:"));
        let subcommands = names.iter().filter_map(|name| command.find_subcommand(name));
        lines.extend(subcommands.map(|it| format!("  {:<15}{}", it.get_name(), text(it.get_about()))));
        lines.push(String::new());
    }
    // Both forms of the help have one template, so the options go into the slot that can differ.
    let closing = text(command.get_after_help());
    let short = format!("Global options (--help adds those for TLS and the log):\n{}\n{closing}", summaries(&RARE));
    let long = format!("Global options:\n{}\n{closing}", summaries(&[]));
    command
        .help_template(TEMPLATE.replace("{all-args}", lines.join("\n").trim_end()))
        .after_help(short)
        .after_long_help(long)
}

/// A line for each global option, except for those that begin with one of `omitted`.
fn summaries(omitted: &[&str]) -> String {
    let is_shown = |option: &str| !omitted.iter().any(|start| option.trim_start().starts_with(start));
    let shown = SUMMARIES.iter().filter(|(option, _)| is_shown(option));
    shown.map(|(option, summary)| format!("  {option:<30}{summary}\n")).collect::<Vec<_>>().concat()
}

/// Defers the help layout until clap builds `subcommand`, so that only the subcommand in use is laid out.
pub(super) fn lay_out_when_built(subcommand: Command) -> Command {
    subcommand.defer(lay_out)
}

/// Lays out the help of `subcommand`. clap must already have copied the global options into it.
fn lay_out(subcommand: Command) -> Command {
    let name = subcommand.get_name().to_owned();
    let subcommand = subcommand.mut_args(|arg| if arg.is_global_set() { adapt_global(&name, arg) } else { arg });
    let subcommand = match name.as_str() {
        "run" | "hold" | "acquire" => in_sections(subcommand, LOCKING_SECTIONS),
        "completions" => subcommand,
        _ => in_sections(subcommand, OTHER_SECTIONS),
    };
    // `-h` has only the first section. A run follows a CI job by default, so it rarely needs that option.
    with_examples_first(subcommand).mut_args(|arg| {
        let is_rare = name == "run" && arg.get_id() == "follow_job";
        let is_hidden = is_rare || arg.get_help_heading().is_some();
        arg.hide_short_help(is_hidden)
    })
}

/// Hides a global option that has no effect in `subcommand`, or replaces its help with text specific to `subcommand`.
/// Only the long help of `run`, `hold` and `acquire` describes the global options in full.
fn adapt_global(subcommand: &str, arg: Arg) -> Arg {
    let arg = if matches!(subcommand, "run" | "hold" | "acquire") { arg } else { arg.long_help(None) };
    let id = arg.get_id().as_str();
    if !affects(id, subcommand) {
        return arg.hide(true);
    }
    let help = match (id, subcommand) {
        ("url", _) => "The store, such as redis://db1; see rlock run --help",
        ("json", "acquire" | "hold") => "Same as --format json",
        ("json", "status" | "inspect" | "ttl" | "check" | "force-release") => "Print one JSON object per key",
        ("json", "renew" | "release") => "Print one JSON object per claim",
        ("json", "run") => "With --dry-run, print the verdict as one JSON object",
        ("json", "doctor") => "Print one JSON object",
        ("log_entries", "check" | "status") => "The number of log entries that runs keep [default: 64]",
        ("log_max_age", "check") => "The time for which runs keep log entries [default: 7d]",
        ("quiet", "check" | "status") => "Print only the jobs that have a problem",
        ("quiet", "list" | "stats" | "metrics") => "Do not show the progress of a long search",
        ("quiet", "release" | "force-release") => "Suppress messages about waiting",
        ("quiet", "freeze") => "Do not name the keys or the commands that are waited for",
        ("quiet", "unfreeze") => "Name only the freezes that remain, or that were not your own",
        ("quiet", "retire") => "Do not name what was retired or dismissed",
        ("quiet", "export") => "Print only errors on stderr, as for a backup from cron",
        ("quiet", "init") => "Do not say that the database tables were created",
        ("quiet", "import") => "Print neither the progress nor the summary",
        ("verbose", "export" | "import") => "Name every key that a message is about",
        ("verbose", "inspect") => "Also show what only this kind of store has",
        ("verbose", "ttl") => "Show what each server of a quorum has, even if they agree",
        ("verbose", "force-release") => "Also report the holder's lease, and each server of a quorum",
        _ => return arg,
    };
    arg.help(help)
}

/// Whether the global option `id` changes what `subcommand` does.
fn affects(id: &str, subcommand: &str) -> bool {
    let is_window = matches!(subcommand, "freeze" | "unfreeze");
    let changes_claims =
        is_window || matches!(subcommand, "run" | "hold" | "acquire" | "renew" | "release" | "force-release");
    match id {
        _ if subcommand == "completions" => false,
        "quiet" => !matches!(subcommand, "renew" | "inspect" | "ttl" | "history" | "doctor"),
        "trace" => true,
        _ if subcommand == "fence" => false,
        "verbose" => {
            matches!(subcommand, "run" | "hold" | "acquire" | "inspect" | "ttl" | "force-release" | "export" | "import")
        }
        "json" => !is_window && !matches!(subcommand, "metrics" | "retire" | "init" | "export" | "import"),
        "recovery_grace" => changes_claims || matches!(subcommand, "doctor" | "inspect"),
        "log_entries" if subcommand == "status" => true,
        // `check --max-age` needs to know how long a success is remembered.
        "log_entries" | "log_max_age" => changes_claims || matches!(subcommand, "check" | "retire" | "import"),
        _ => true,
    }
}

/// Puts the options under the headings of `sections`, in that order. This works because `mut_arg` moves an option to
/// the end, and clap orders headings by their first option.
fn in_sections(mut subcommand: Command, sections: &[HelpSection]) -> Command {
    let mut order = subcommand.get_arguments().count();
    for &(heading, ids) in sections {
        for &id in ids {
            if subcommand.get_arguments().any(|arg| arg.get_id() == id) {
                subcommand = subcommand.mut_arg(id, |arg| arg.help_heading(heading).display_order(order));
                order += 1;
            }
        }
    }
    subcommand
}

/// Orders the help: the summary, the usage, the examples, the description, the options and the exit codes. `-h` has
/// neither the description nor the exit codes.
fn with_examples_first(subcommand: Command) -> Command {
    let summary = text(subcommand.get_about());
    let about = text(subcommand.get_long_about());
    let description = about.find("\n\n").map_or("", |at| &about[at..]);
    let after = text(subcommand.get_after_long_help());
    let (codes, examples) = after.split_at(after.find("Examples:").unwrap_or(after.len()));
    let more = format!("More: man rlock-{}", subcommand.get_name());
    subcommand
        .before_help(examples.lines().take(1 + FIRST_EXAMPLES).collect::<Vec<_>>().join("\n"))
        .before_long_help(format!("{examples}{description}"))
        .after_long_help(format!("{codes}{more}"))
        .help_template(TEMPLATE.replace("{about}", &summary))
}

fn text(styled: Option<&StyledStr>) -> String {
    styled.map(ToString::to_string).unwrap_or_default()
}

#[cfg(test)]
mod tests;
