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

/// Reads `line` only up to a command that may change the meaning of the later ones, such as `cd` or `if`.
fn is_in_line(line: &str, variable: impl Fn(&str) -> Option<OsString>) -> bool {
    for command in parse(line).iter().flat_map(|pipeline| &pipeline.commands) {
        let program = command.program();
        let is_simple = !program.is_empty() && command.lists.is_empty();
        if !is_simple || needs_shell(program) && !HARMLESS_BUILT_INS.contains(&program) {
            return false;
        }

        for word in &command.words {
            let word = word.trim_matches(['"', '\'']);
            let value = match word.strip_prefix('$') {
                Some(name) => variable(name.trim_matches(['{', '}'])).unwrap_or_default(),
                None => word.into(),
            };
            if is_one_of(value, PROGRAMS) {
                return true;
            }
        }
    }
    false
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
