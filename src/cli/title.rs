//! The command line that rlock shows to other processes. It lacks the command, or a script that looks for other copies
//! of itself with `pgrep -f` would find rlock.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt as _;

use super::TaskArgs;

/// Returns the `args` of `task` without its command, or `None` if it has none.
pub(crate) fn without_command<'a>(args: &'a [OsString], task: &TaskArgs) -> Option<Vec<&'a [u8]>> {
    let (line, command) = match task {
        TaskArgs::Run(run) => (&run.shell, &run.command),
        TaskArgs::Fence(fence) => (&fence.shell, &fence.command),
        _ => return None,
    };
    let mut words: Vec<_> = args.iter().map(|word| word.as_bytes()).collect();
    words.truncate(words.len().saturating_sub(command.len()));
    words.pop_if(|last| *last == b"--");
    let Some(line) = line.as_deref().map(OsStr::as_bytes) else { return Some(words) };

    let is_option = |word: &[u8]| match word {
        [b'-', b'-', name @ ..] => name == b"command",
        _ => word.starts_with(b"-") && word.ends_with(b"c"),
    };
    let is_joined =
        |word: &[u8]| word.strip_suffix(line).is_some_and(|it| is_option(it.strip_suffix(b"=").unwrap_or(it)));
    if let Some(at) = words.windows(2).rposition(|pair| is_option(pair[0]) && pair[1] == line) {
        words.drain(at..at + 2);
    } else {
        words.retain(|word| !is_joined(word));
    }
    Some(words)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_command_is_left_out() {
        for (line, shown) in [
            ("run -k job -- job -c x", "run -k job"),
            ("run -k job job --ttl 5s", "run -k job"),
            ("run -k job -c job --ttl 5s", "run -k job --ttl 5s"),
            ("run --command job -k job", "run -k job"),
            ("run -k job --command=job", "run -k job"),
            ("run -kjob -cjob", "run -kjob"),
            ("run -k job -nc job", "run -k job"),
            ("fence --state f --token 1 -- job", "fence --state f --token 1"),
        ] {
            let args: Vec<_> = format!("rlock {line}").split(' ').map(OsString::from).collect();
            let words = without_command(&args, &crate::cli::parse(&args).unwrap().task).unwrap();
            assert_eq!(words.join(&b' '), format!("rlock {shown}").as_bytes(), "{line}");
        }
    }
}
