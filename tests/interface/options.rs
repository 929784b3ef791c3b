//! Subcommands, options, config keys and environment variables.

use kit::{Directory, Fixture, rlock};

use crate::interface::facts::Facts;
use crate::interface::{output, typed};

/// The long help, with one line for each paragraph.
fn help(subcommand: Option<&str>) -> String {
    rlock(subcommand.into_iter().chain(["--help"])).env("COLUMNS", "10000").done().code(0).stdout
}

/// The lines below a heading, up to the next one.
fn section<'a>(help: &'a str, heading: &str) -> impl Iterator<Item = &'a str> {
    let below = help.lines().skip_while(move |line| *line != heading).skip(1);
    below.take_while(|line| line.is_empty() || line.starts_with(' '))
}

/// `--wait=` takes a value and `--json` does not, `--wait/-w` is another way to give it, `--format=sh` a possible value.
fn options(help: &str) -> Vec<String> {
    let mut words = Vec::new();
    let mut name = "";
    let mut sign = "";
    let headings = help.lines().filter(|line| !line.starts_with(' ') && line.to_lowercase().ends_with("options:"));
    for line in headings.flat_map(|heading| section(help, heading)) {
        let text = first_column(line);
        if let Some(list) = ["[alias: ", "[aliases: ", "[env: "].iter().find_map(|start| text.strip_prefix(start)) {
            words.extend(list.trim_end_matches(']').split(", ").map(|other| format!("{name}/{other}")));
            // An alias is an option too, with the same kind of value.
            let aliases = list.trim_end_matches(']').split(", ").filter(|other| other.starts_with("--"));
            words.extend(aliases.map(|alias| format!("{alias}{sign}")));
        } else if let Some(value) = possible_value(line) {
            words.push(format!("{name}={value}"));
        } else if line.starts_with("  -") || line.starts_with("      --") {
            let names = text.split(" <").next().unwrap().trim_end_matches('.');
            name = names.rsplit(", ").next().unwrap();
            sign = if text.contains(" <") { "=" } else { "" };
            words.push(format!("{name}{sign}"));
            words.extend(names.split_once(", ").map(|(short, _)| format!("{name}/{short}")));
            let variable = line.split_once("[env: ").and_then(|(_, rest)| rest.split_once(']'));
            words.extend(variable.map(|(variable, _)| format!("{name}/{variable}")));
        }
    }
    words
}

/// `operand1` and so on; `operand1...` can be repeated, and `operand1=zsh` is a possible value.
fn operands(help: &str) -> Vec<String> {
    let mut words = Vec::new();
    let mut at = 0;
    for line in section(help, "Arguments:") {
        if let Some(value) = possible_value(line) {
            words.push(format!("operand{at}={value}"));
        } else if line.starts_with("  <") || line.starts_with("  [") {
            at += 1;
            words.push(format!("operand{at}"));
            words.extend(first_column(line).ends_with("...").then(|| format!("operand{at}...")));
        }
    }
    words
}

/// Without the description that may follow on the same line.
fn first_column(line: &str) -> &str {
    line.trim_start().split("  ").next().unwrap()
}

/// Whether the subcommand takes a global option, written as by [`options`]. Its help omits those without an effect.
fn accepts(subcommand: &str, option: &str, all: &[String]) -> bool {
    let (long, other) = option.trim_end_matches('=').split_once('/').unwrap_or((option.trim_end_matches('='), ""));
    let spelling = if other.starts_with('-') { other } else { long };
    let value = all.contains(&format!("{long}=")).then_some("1");
    rlock([subcommand, spelling].into_iter().chain(value).chain(["--help"])).done().status.success()
}

fn possible_value(line: &str) -> Option<&str> {
    line.trim_start().strip_prefix("- ")?.split(':').next()
}

#[test]
#[ignore = "slow: takes 7 s"]
fn subcommands_and_options_remain() {
    let mut facts = Facts::default();
    let top = help(None);
    let global = options(&top);
    facts.add("rlock", &global);
    let headings = top.lines().filter(|line| line.to_lowercase().ends_with("commands:"));
    for name in headings.flat_map(|heading| section(&top, heading)).filter_map(|line| line.split_whitespace().next()) {
        let help = help(Some(name));
        facts.add(name, operands(&help));
        facts.add(name, options(&help));
        facts.add(name, global.iter().filter(|option| accepts(name, option, &global)));
    }
    facts.include("options.txt");
}

#[test]
#[ignore = "slow: takes 3 s"]
fn config_keys_take_the_same_types() {
    let fixture = Fixture::<Directory>::new();
    let list_with = |line: String| {
        fixture.secret("config", &line);
        typed(&fixture, "list --config config").done()
    };
    let samples = [
        ("boolean", "true".to_owned()),
        ("integer", "3".to_owned()),
        ("float", "2.5".to_owned()),
        ("string", "'3s'".to_owned()),
        ("list", format!("['{}']", fixture.url())),
    ];
    let mut facts = Facts::default();
    fixture.secret("config", "no-such-key = 1");
    let refusal = typed(&fixture, "run --config config -k job true").done().code(78).stderr;
    for key in refusal.trim_end().rsplit(": ").next().unwrap().split(", ") {
        facts.add(key, ["known"]);
        for (kind, value) in &samples {
            let listed = list_with(format!("{key} = {value}"));
            let is_taken = listed.status.success() && !listed.stderr.contains("a mistake in the config file");
            facts.add(key, is_taken.then_some(kind));
        }
    }
    facts.include("config.txt");
}

/// The `RLOCK_` assignments in `text`, with a placeholder for a claim's id and for a token.
fn assignments(text: &str) -> Vec<String> {
    let general = |word: &str| match word.len() {
        32 if word.bytes().all(|byte| byte.is_ascii_hexdigit()) => "ID".to_owned(),
        _ if word.parse::<u64>().is_ok() => "NUMBER".to_owned(),
        _ => word.to_owned(),
    };
    let is_mark = |c: char| !c.is_alphanumeric();
    let piece = |piece: &str| {
        let word = piece.trim_end_matches(is_mark);
        general(word) + &piece[word.len()..]
    };
    let lines = text.split_terminator(['\0', '\n']).filter(|line| line.contains("RLOCK_"));
    lines.map(|line| line.split_inclusive(is_mark).map(piece).collect()).collect()
}

#[test]
fn variables_are_set_as_before() {
    let fixture = Fixture::<Directory>::new();
    let mut facts = Facts::default();
    let print = r#"for name in KEY TOKEN CLAIM; do echo "RLOCK_$name=$(printenv RLOCK_$name | paste -sd '|')"; done"#;
    for line in ["run -k a", "run -k b -k a", "run -k a -s"] {
        let done = fixture.rlock(line.split(' ').chain(["-c", print])).done().code(0);
        facts.add(line, assignments(&done.stdout));
    }
    for line in [
        "acquire -k c --format env --ttl 30s",
        "acquire -k d --format sh --ttl 30s",
        "acquire -k e -k f --format env --ttl 30s",
        "acquire -k g --permits 2 --format env --ttl 30s",
    ] {
        facts.add(line, assignments(&output(&fixture, line)));
    }
    for line in ["run -k a --permits 2", "run -k a --once id"] {
        let done =
            fixture.rlock(line.split(' ').chain(["sh", "-c", "env | grep -E '^RLOCK_(SLOT|ONCE)='"])).done().code(0);
        facts.add(line, assignments(&done.stdout));
    }
    let again = fixture.run("a", &["--once", "id", "--again", "sh", "-c", "env | grep ^RLOCK_AGAIN="]).done().code(0);
    facts.add("run -k a --once id --again", assignments(&again.stdout));
    facts.include("variables.txt");
}

#[test]
fn variables_are_read_as_before() {
    let fixture = Fixture::<Directory>::new();
    let other = Fixture::<Directory>::new();
    fixture.secret("config", &format!("url = '{}'\nttl = '1h'", other.url()));
    // RLOCK_CONFIG gives the ttl, and RLOCK_URL overrides the file.
    let mut run = typed(&fixture, "run -k job").env("RLOCK_CONFIG", "config");
    run.0.args(["-c", "echo $RLOCK_CLAIM > claim; exec sleep 600"]);
    let _run = run.start();
    let claim = fixture.written("claim");
    assert_eq!(fixture.held("job").ttl_ms, 3_600_000);
    assert!(!other.is_held("job"));
    typed(&fixture, "run -k job -n true").done().code(75);
    typed(&fixture, "run -k job -n true").env("RLOCK_CLAIM", &claim).done().code(0);
}
