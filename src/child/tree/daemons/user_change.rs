//! Finds `su` or sudo in a command.

use std::env;
use std::ffi::OsString;
use std::path::Path;

use crate::child::shell_line::needs_shell;
use crate::child::shell_parser::parse;

/// The programs that may start their command in a session of its own.
pub(super) const PROGRAMS: [&str; 3] = ["su", "runuser", "sudo"];
/// The shells whose `-c` line is read.
const SHELLS: [&str; 3] = ["sh", "bash", "dash"];
/// The built-in commands that change neither the directory nor a variable.
const HARMLESS_BUILT_INS: [&str; 5] = ["exec", "set", "umask", "ulimit", ":"];

/// Whether the command of these `arguments` changes the user, as `sudo -u app ./job` and `sh -c 'su app -c ./job'` do.
pub(super) fn is_in(arguments: &[OsString]) -> bool {
    match arguments {
        [shell, flag, line] if flag == "-c" && is_one_of(shell, SHELLS) => {
            is_in_line(&line.to_string_lossy(), |name| env::var_os(name))
        }
        _ => arguments.iter().any(|word| is_one_of(word, PROGRAMS)),
    }
}

/// Reads `line` only up to a command that may change the meaning of the later ones, such as `cd` or `if`, or that has a
/// word which only the shell can work out.
fn is_in_line(line: &str, variable: impl Fn(&str) -> Option<OsString>) -> bool {
    for command in parse(line).iter().flat_map(|pipeline| &pipeline.commands) {
        let program = command.program();
        let is_assignment = program.is_empty() && command.redirections.is_empty();
        if is_assignment || !command.lists.is_empty() || needs_shell(program) && !HARMLESS_BUILT_INS.contains(&program)
        {
            return false;
        }

        let words: Option<Vec<_>> = command.words.iter().map(|word| expanded(word, &variable)).collect();
        let Some(words) = words else { return false };
        if words.iter().any(|word| is_one_of(word, PROGRAMS)) {
            return true;
        }
    }
    false
}

/// `word` without quotes, and with the values of its variables. `None` if it has a glob or an unknown variable.
fn expanded(word: &str, variable: impl Fn(&str) -> Option<OsString>) -> Option<OsString> {
    if word.starts_with('\'') {
        return Some(word.replace('\'', "").into());
    }
    if !word.contains('"') && word.contains(['*', '?', '[', '~']) {
        return None;
    }

    let mut parts = word.split('$');
    let mut text = OsString::from(parts.next()?.replace('"', ""));
    for part in parts {
        let part = part.trim_start_matches('{');
        let (name, rest) =
            part.split_at(part.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(part.len()));
        text.push(variable(name)?);
        text.push(rest.trim_start_matches('}').replace('"', ""));
    }
    Some(text)
}

fn is_one_of(path: impl AsRef<Path>, names: [&str; 3]) -> bool {
    names.iter().any(|name| path.as_ref().ends_with(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_of_user_is_found_among_the_plain_commands_of_a_line() {
        let is_found = |line| is_in_line(line, |name| (name == "SUDO").then(|| "/usr/bin/sudo".into()));
        for line in ["$SUDO/../su app", "\"$SUDO\"/../su app", ">log; su app", "su -c 'a $OTHER *'"] {
            assert!(is_found(line), "{line}");
        }
        for line in ["ls *; su", "[ -x a ] && su", "su -c \"a $OTHER\"", "su $(a)", "(a); su"] {
            assert!(!is_found(line), "{line}");
        }
        for line in ["su app -c job", "set -e; a | exec 'sudo' job >log", "A=1 nice runuser app", "\"${SUDO}\" job"] {
            assert!(is_found(line), "{line}");
        }
        for line in ["", "sum", "echo 'su app'", "a >su", "$OTHER job", "cd /; su", "A=1; su", "if a; then su; fi"] {
            assert!(!is_found(line), "{line}");
        }
    }

    #[test]
    fn only_a_shell_has_its_line_read() {
        let is_found = |words: [&str; 3]| is_in(&words.map(OsString::from));
        assert!(is_found(["/bin/sh", "-c", "sudo job"]) && is_found(["nice", "/bin/su", "app"]));
        assert!(!is_found(["python3", "-c", "sudo job"]));
    }
}
