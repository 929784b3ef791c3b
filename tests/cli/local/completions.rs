//! Shell completion.

use std::ffi::OsString;
use std::path::Path;

use kit::{Directory, Running};

use super::Fixture;
use crate::cli::program;
use crate::cli::support::tmux::Terminal;

/// Keys that each need different quoting.
const KEYS: [&str; 5] = ["job:backup", "job:my key", "it's", r#"q"uo\te"#, "鍵"];

fn held(fixture: &Fixture) -> [Running; 5] {
    fixture.run("past:job", &["true"]).done().is(0, "");
    KEYS.map(|key| fixture.holder(key, &["--", "sleep", "100"]))
}

fn completions() -> String {
    kit::quoted(Path::new(env!("CARGO_MANIFEST_DIR")).join("completions"))
}

/// PATH with rlock's directory prepended.
fn path() -> OsString {
    let own = Path::new(program()).parent().unwrap();
    let all = kit::search_path();
    std::env::join_paths([own.to_owned()].into_iter().chain(std::env::split_paths(&all))).unwrap()
}

/// A shell with the completions, at an empty prompt.
fn shell<'a>(fixture: &'a Fixture, start: &str, load: &str) -> Terminal<'a, Directory> {
    fixture.write("load", load);
    fixture.write("some file", "");
    let terminal = Terminal::running(fixture, &format!("PATH={} exec {start}", kit::quoted(path())));
    terminal.line(". ./load; PS1='> '; echo loaded");
    terminal.shows("loaded");
    terminal
}

/// Types each line and a tab, and waits for the expected text.
#[track_caller]
fn complete(terminal: &Terminal<Directory>, lines: &[(&str, &str)]) {
    for (typed, wanted) in lines {
        terminal.key("C-u");
        terminal.key("C-l");
        terminal.text(typed);
        terminal.key("Tab");
        terminal.shows(wanted);
    }
}

/// Completions that bash and zsh share.
const IN_EACH: [(&str, &str); 35] = [
    ("rlock status job:b", "> rlock status job:backup"),
    ("rlock status a job:b", "> rlock status a job:backup"),
    ("rlock stats a job:b", "> rlock stats a job:backup"),
    ("rlock metrics job:b", "> rlock metrics job:backup"),
    ("rlock export a job:b", "> rlock export a job:backup"),
    ("rlock list job:b", "> rlock list job:backup"),
    ("rlock doctor --acl job:b", "> rlock doctor --acl job:backup"),
    ("rlock doctor -k job:b", "> rlock doctor -k job:backup"),
    ("rlock ru", "> rlock run"),
    ("rlock fence --state some", r"> rlock fence --state some\ file"),
    ("rlock fence --state s --token 1 whoam", "> rlock fence --state s --token 1 whoami"),
    ("rlock acq", "> rlock acquire"),
    ("rlock ren", "> rlock renew"),
    ("rlock rel", "> rlock release"),
    ("rlock acquire -k a -k job:b", "> rlock acquire -k a -k job:backup"),
    ("rlock acquire --key=i", r"> rlock acquire --key=it\'s"),
    ("rlock acquire --format e", "> rlock acquire --format env"),
    ("rlock renew c --tt", "> rlock renew c --ttl"),
    ("rlock run -k a --permits 2 whoam", "> rlock run -k a --permits 2 whoami"),
    ("rlock force", "> rlock force-release"),
    ("rlock run --on-lost w", "> rlock run --on-lost warn"),
    ("rlock run --signal WIN", "> rlock run --signal WINCH"),
    ("rlock completions z", "> rlock completions zsh"),
    ("rlock run -k job:b", "> rlock run -k job:backup"),
    ("rlock run --key job:m", r"> rlock run --key job:my\ key"),
    ("rlock run -k 'job:m", "> rlock run -k 'job:my key'"),
    ("rlock run --key=i", r"> rlock run --key=it\'s"),
    ("rlock run -nk \"i", "> rlock run -nk \"it's\""),
    ("rlock inspect 鍵 q", r#"> rlock inspect 鍵 q\"uo\\te"#),
    ("rlock ttl job:backup job:m", r"> rlock ttl job:backup job:my\ key"),
    ("rlock run -k a -w 3 -- whoam", "> rlock run -k a -w 3 -- whoami"),
    ("rlock run -k a -n whoam", "> rlock run -k a -n whoami"),
    ("rlock run -k a --skip whoam", "> rlock run -k a --skip whoami"),
    ("rlock run -k a --supersede whoam", "> rlock run -k a --supersede whoami"),
    ("rlock run -k a -- cat some", r"> rlock run -k a -- cat some\ file"),
];

#[test]
#[ignore = "needs tmux"]
fn bash_completes_options_held_keys_and_the_command() {
    let fixture = Fixture::new();
    let _runs = held(&fixture);
    let load =
        format!("bind 'set show-all-if-ambiguous on'; bind 'set bell-style none'; . {}/rlock.bash", completions());
    let terminal = shell(&fixture, "bash --norc --noprofile", &load);
    complete(&terminal, &IN_EACH);
    complete(&terminal, &[("rlock history pas", "past:job"), ("rlock run --once-per we", "--once-per week")]);
    complete(
        &terminal,
        &[
            ("rlock l", "> rlock list"),
            ("rlock run --on-", "> rlock run --on-lost"),
            ("rlock run --on-lost=k", "> rlock run --on-lost=kill"),
            ("rlock inspect job:", r"backup   my\ key"),
            ("rlock inspect \"q", r#"> rlock inspect "q\"uo\\te""#),
            ("rlock force-release -y i", r"> rlock force-release -y it\'s"),
            ("rlock run --config some", r"> rlock run --config some\ file"),
        ],
    );
    // Completion queries the store named on the command line.
    terminal.line("unset RLOCK_URL; clear");
    let url = fixture.url();
    complete(&terminal, &[(&format!("rlock --url {url} run -k job:b"), "run -k job:backup")]);
    complete(&terminal, &[(&format!("rlock --url={url} ttl it"), r"ttl it\'s")]);
}

#[test]
#[ignore = "needs tmux and zsh"]
fn zsh_completes_options_held_keys_and_the_command() {
    let fixture = Fixture::new();
    let _runs = held(&fixture);
    let load =
        format!("fpath=({} $fpath); autoload -U compinit; compinit -D -u; setopt no_beep no_list_beep", completions());
    let terminal = shell(&fixture, "zsh -f", &load);
    complete(&terminal, &IN_EACH);
    complete(&terminal, &[("rlock history pas", "past:job"), ("rlock run --once-per we", "--once-per week")]);
    complete(
        &terminal,
        &[
            ("rlock ", "force-release  -- Take keys away from their holders"),
            ("rlock run --on-l", "> rlock run --on-lost="),
            ("rlock inspect job:", r"job:backup   job:my\ key"),
            ("rlock force-release -y i", r"> rlock force-release -y it\'s"),
            ("rlock run --config some", r"> rlock run --config some\ file"),
            ("rlock run -k a -- ls --almost", "> rlock run -k a -- ls --almost-all"),
        ],
    );
    terminal.line("unset RLOCK_URL; clear");
    let url = fixture.url();
    complete(&terminal, &[(&format!("rlock --url {url} ttl it"), r"ttl it\'s")]);
    complete(&terminal, &[(&format!("rlock ttl --url {url} q"), r#"q\"uo\\te"#)]);
}

#[test]
#[ignore = "needs fish"]
fn fish_completes_options_held_keys_and_the_command() {
    let fixture = Fixture::new();
    let _runs = held(&fixture);
    fixture.write("some file", "");
    let complete = |line: &str, url: Option<&str>| {
        let script = format!("source {}/rlock.fish; complete -C $argv[1]", completions());
        let fish = fixture.through("fish", &["-c", &script, line]).env("PATH", path()).env("HOME", fixture.dir.path());
        let done = fish.env("RLOCK_URL", url.unwrap_or(&fixture.url())).done().code(0);
        assert_eq!(done.stderr, "", "{line}");
        done.stdout.lines().map(|line| line.split('\t').next().unwrap().to_owned()).collect::<Vec<_>>()
    };
    let all = "acquire check completions doctor export fence force-release freeze history hold import init inspect \
         list metrics release renew retire run stats status ttl unfreeze";
    for (typed, wanted) in [
        ("rlock ", &all.split(' ').collect::<Vec<_>>()[..]),
        ("rlock run --on-", &["--on-lost"]),
        ("rlock run --on-lost ", &["kill", "pause", "terminate", "warn"]),
        ("rlock run --signal WIN", &["WINCH"]),
        ("rlock completions ", &["bash", "fish", "zsh"]),
        ("rlock status job:b", &["job:backup"]),
        ("rlock status a job:b", &["job:backup"]),
        ("rlock stats a job:b", &["job:backup"]),
        ("rlock metrics job:b", &["job:backup"]),
        ("rlock export a job:b", &["job:backup"]),
        ("rlock list job:b", &["job:backup"]),
        ("rlock doctor --acl job:b", &["job:backup"]),
        ("rlock doctor -k job:b", &["job:backup"]),
        ("rlock history past", &["past:job"]),
        ("rlock run --once-per ", &["day", "hour", "month", "week"]),
        ("rlock release ", &[]),
        ("rlock renew --tt", &["--ttl"]),
        ("rlock acquire -k a -k job:b", &["job:backup"]),
        ("rlock acquire --format ", &["env", "json", "sh", "word"]),
        ("rlock fence --tok", &["--token"]),
        ("rlock fence --state s --token 1 whoam", &["whoami"]),
        ("rlock fence --state s -- ls --toke", &[]),
        ("rlock run -k job:", &["job:backup", "job:my key"]),
        ("rlock run -nk 'job:m", &["job:my key"]),
        ("rlock run --key=i", &["--key=it's"]),
        ("rlock inspect ", &["it's", "job:backup", "job:my key", "past:job", r#"q"uo\te"#, "鍵"]),
        ("rlock ttl job:backup q", &[r#"q"uo\te"#]),
        ("rlock force-release -y i", &["it's"]),
        ("rlock run -k a -w 3 -- whoam", &["whoami"]),
        ("rlock run -k a --skip whoam", &["whoami"]),
        ("rlock run -k a --supersede whoam", &["whoami"]),
        ("rlock run -k a -- cat some", &["some file"]),
        ("rlock run -k a ls --almost", &["--almost-all"]),
        ("rlock run -k a -- ls --on-l", &[]),
        ("rlock run --config some", &["some file"]),
    ] {
        assert_eq!(complete(typed, None), wanted, "{typed}");
    }
    let url = fixture.url();
    let other = "local:/proc/no/such";
    assert_eq!(complete(&format!("rlock --url {url} ttl i"), Some(other)), ["it's"]);
    assert_eq!(complete(&format!("rlock ttl --url={url} i"), Some(other)), ["it's"]);
    assert_eq!(complete("rlock ttl i", Some(other)), [""; 0]);
}
