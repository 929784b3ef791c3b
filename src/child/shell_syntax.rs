//! Finds what /bin/sh would misread in a `-c` shell line.

use std::ffi::OsStr;
use std::path::Path;

use super::shell_line::program_in;
use super::shell_parser::{all_commands, parse};
use super::{SHELL, lookup};
use crate::exit::{Error, ExitKind};

/// Bash syntax with which dash runs the command in the background, or in the wrong directory or environment, or not at
/// all. busybox lacks only the last.
const HARMFUL: [&str; 4] = ["&>", "[[", "source", "pushd"];
/// Other bash syntax that dash interprets differently, or rejects without aborting the line.
const COMMANDS: [&str; 2] = ["((", "echo -e "];
const VARIABLES: [&str; 7] = ["RANDOM", "SECONDS", "EPOCHSECONDS", "HOSTNAME", "UID", "EUID", "PIPESTATUS"];
const SEPARATORS: [char; 4] = [';', '\n', '&', '|'];

/// Fails if `line` was written for bash, and would do harm under /bin/sh.
pub(crate) fn check(line: &OsStr) -> Result<(), Error> {
    let found = harmful_syntax(&line.to_string_lossy());
    let is_lacked = |(shell, syntax): &(String, &str)| shell == "dash" || shell == "busybox" && *syntax == "pushd";
    let Some((shell, syntax)) = found.into_iter().filter_map(|it| Some((real_shell()?, it))).find(is_lacked) else {
        return Ok(());
    };
    let effect = if syntax == "&>" { "starts the command in the background" } else { "does not exist" };
    Err(ExitKind::Usage.error(format!(
        "not run: -c runs {SHELL} ({shell}), where `{syntax}` {effect}; add --shell bash, or --shell sh if that is meant"
    )))
}

/// Whether /bin/sh is sure to have pipefail. dash has had it only since 2024.
pub(crate) fn has_pipefail() -> bool {
    real_shell().is_some_and(|shell| shell == "bash" || shell == "busybox")
}

/// A warning if `line` was written for bash, and /bin/sh would misread it.
pub(crate) fn warning(line: &OsStr) -> Option<String> {
    let function = program_in(line).filter(|name| lookup::is_only_function(name));
    let line = line.to_string_lossy();
    let braces = has_brace_expansion(&masked(&line, false)).then(|| "{…}".to_owned());
    let syntax = bash_syntax(&line).or(braces.clone()).or(function.map(Into::into))?;
    let shell = real_shell()?;
    let syntax = match shell.as_str() {
        "dash" => syntax,
        "busybox" => braces?,
        _ => return None,
    };
    let advice = "add --shell bash, or --shell sh if that is meant";
    Some(format!("-c runs {SHELL} ({shell}), where `{syntax}` does not work as in bash; {advice}"))
}

fn real_shell() -> Option<String> {
    Some(Path::new(SHELL).canonicalize().ok()?.file_name()?.to_str()?.to_owned())
}

/// Returns the harmful operators and commands in `line`. A line may define a function in place of such a command.
fn harmful_syntax(line: &str) -> Vec<&'static str> {
    let list = parse(line);
    let commands = all_commands(&list);
    let is_defined = |name| commands.iter().any(|command| command.function.as_deref() == Some(name));
    let is_run = |name| commands.iter().any(|command| command.program() == name);
    let is_operator = |text| commands.iter().flat_map(|command| &command.redirections).any(|it| it.starts_with(text));
    HARMFUL.into_iter().filter(|it| is_operator(*it) || is_run(*it) && !is_defined(*it)).collect()
}

fn bash_syntax(line: &str) -> Option<String> {
    let bare = masked(line, false);
    let begins_with = |start: &&str| bare.split(SEPARATORS).any(|command| without_keyword(command).starts_with(start));
    if let Some(found) = bare.contains("$'").then_some("$'").or(COMMANDS.into_iter().find(begins_with)) {
        return Some(found.trim_end().into());
    }
    let expanded = masked(line, true);
    let after_dollars = expanded.split('$').skip(1).map(|rest| rest.trim_start_matches(['{', '(', ' ']));
    let mut names = after_dollars.filter_map(|rest| rest.split(|c: char| !c.is_alphanumeric() && c != '_').next());
    let is_unset = |name: &str| !bare.contains(&format!("{name}=")) && std::env::var_os(name).is_none();
    names.find(|name| VARIABLES.contains(name) && is_unset(name)).map(|name| format!("${name}"))
}

fn without_keyword(command: &str) -> &str {
    let keywords = ["if ", "elif ", "while ", "until ", "then ", "else ", "do ", "{ ", "! "];
    keywords.iter().fold(command.trim_start(), |rest, keyword| rest.strip_prefix(keyword).unwrap_or(rest))
}

fn has_brace_expansion(bare: &str) -> bool {
    let bare = bare.replace("${", "$");
    let mut groups = bare.split('{').skip(1).filter_map(|rest| Some(rest.split_once('}')?.0));
    groups.any(|inside| !inside.contains(char::is_whitespace) && (inside.contains(',') || inside.contains("..")))
}

/// Returns `line` without comments and quoted text, up to the text of any here-document. Text in double quotes is kept if
/// `keeps_expansions` is set.
fn masked(line: &str, keeps_expansions: bool) -> String {
    let mut kept = String::new();
    let mut quote = None;
    let mut chars = line.chars();
    while let Some(c) = chars.next() {
        match (quote, c) {
            (Some(end), _) if c == end => {
                quote = None;
                kept.push(c);
            }
            (None | Some('"'), '\\') => {
                chars.next();
                kept.push('_');
            }
            (Some('"'), _) if keeps_expansions => kept.push(c),
            (Some(_), _) => {}
            (None, '#') if kept.is_empty() || kept.ends_with(char::is_whitespace) => quote = Some('\n'),
            (None, '\n') if kept.contains("<<") => break,
            (None, _) => {
                quote = matches!(c, '\'' | '"').then_some(c);
                kept.push(c);
            }
        }
    }
    kept
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn syntax_of_bash_is_found_outside_quotes() {
        for (line, syntax) in [
            ("cut -d $'\\t'", "$'"),
            ("a; if ! (( b )); then c; fi", "(("),
            ("sleep $((RANDOM % 9))", "$RANDOM"),
            ("job \"${EUID}\"", "$EUID"),
        ] {
            assert_eq!(bash_syntax(line).as_deref(), Some(syntax), "{line}");
        }
        for line in ["job > f 2>&1", "a &&> f", "grep 'x$' f", "cp source x", "a $((1))", "a $UIDS \\$UID", "a # &>"] {
            assert_eq!(bash_syntax(line), None, "{line}");
        }
        assert!(["rm f.{a,b}", "echo {1..3}"].into_iter().all(has_brace_expansion));
        assert!(!["find -exec a {} +", "{ a,b; }", "${A:-a,b}"].into_iter().any(has_brace_expansion));
    }

    #[test]
    fn harmful_syntax_is_found_where_it_is_a_command_or_an_operator() {
        for (line, syntax) in [
            ("./job &> out", "&>"),
            ("./job&>>out", "&>"),
            ("psql <<E &> out\nselect 1\nE", "&>"),
            ("a; if ! [[ -e f ]]; then b; fi", "[["),
            ("source env; job", "source"),
            ("(source\tenv && job)", "source"),
            ("case $a in b) source env;; esac", "source"),
            ("{ pushd app; job; }", "pushd"),
        ] {
            assert_eq!(harmful_syntax(line), [syntax], "{line}");
        }
        for line in ["a &&> f", "cp source x", "source=a b", "tr [[:upper:]] a", "a # &>", "cat <<E\nsource a\nE"] {
            assert_eq!(harmful_syntax(line), [""; 0], "{line}");
        }
    }

    proptest! {
        #[test]
        fn quoted_text_is_no_syntax(text in "[ -&(-~\n]{0,20}", any: String) {
            let line = format!("job '{text} &> {{a,b}} $RANDOM | &'");
            prop_assert!(warning(line.as_ref()).is_none() && check(line.as_ref()).is_ok());
            prop_assert!(any.contains('&') || !harmful_syntax(&any).contains(&"&>"));
        }
    }
}
