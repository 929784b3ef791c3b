//! Finds a command in PATH, or explains why it cannot be found.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::{env, fs, io};

use nix::errno::Errno;
use nix::fcntl::{AT_FDCWD, AtFlags};
use nix::unistd::{AccessFlags, access, faccessat};

use super::shell_line::{is_assignment, needs_shell};
use crate::exit::{Error, ExitKind};
use crate::signal;
use crate::text::{abridged, lookalike};

/// The most characters of PATH or of a command's name to show in an error.
const MAX_PATH_SHOWN: usize = 120;

/// Returns the file that execvp(3) would run for `name`. An error has the exit code that env(1) would give.
pub(super) fn find_in(name: &OsStr, path: &OsStr) -> Result<PathBuf, Error> {
    let has_directory = name.as_bytes().contains(&b'/');
    let files = if has_directory || name.is_empty() { vec![name.into()] } else { files_in(path, name) };
    let mut unusable = None;
    let mut unsearched = None;

    for file in files {
        match check_candidate(&file) {
            Candidate::Program => return Ok(file),
            Candidate::Missing => {}
            Candidate::Unsearchable => unsearched = unsearched.or(file.parent().map(|it| shortened(it.as_os_str()))),
            Candidate::Unusable(why) => unusable = unusable.or(Some((file, why))),
        }
    }

    let code = if unusable.is_some() || unsearched.is_some() { ExitKind::CannotRun } else { ExitKind::NotFound };
    if let Some(hint) = name.to_str().and_then(for_other_tools_operand) {
        return Err(code.error(format!("`{}` is taken for the command, and cannot be run; {hint}", shortened(name))));
    }
    // Treat `.` as the shell built-in, although it matches an entry of every directory.
    if let Some((file, why)) = unusable
        && name != "."
    {
        return Err(code.error(format!("`{}` cannot be run: {why}", shortened(file.as_os_str()))));
    }

    let denied = unsearched.map(|directory| format!(", and this user may not search {directory}")).unwrap_or_default();
    let what = if !has_directory {
        format!("was not found in PATH={}{denied}; use its full path or set PATH", shortened(path))
    } else if denied.is_empty() {
        "does not exist; check the path of the command".into()
    } else {
        format!("was not found{denied}; check the path of the command")
    };
    Err(code.error(explain_missing(name, &what)))
}

/// Whether `name` is a function that bash has exported, and no program.
pub(super) fn is_only_function(name: &str) -> bool {
    is_exported_function(name) && find_in(name.as_ref(), &env::var_os("PATH").unwrap_or_default()).is_err()
}

fn is_exported_function(name: &str) -> bool {
    env::var_os(format!("BASH_FUNC_{name}%%")).is_some()
}

fn files_in(path: &OsStr, name: &OsStr) -> Vec<PathBuf> {
    // An empty entry in PATH means the working directory.
    let directories = path.as_bytes().split(|byte| *byte == b':').map(|it| if it.is_empty() { b"." } else { it });
    directories.map(|directory| Path::new(OsStr::from_bytes(directory)).join(name)).collect()
}

/// Advice for a `word` that flock or timeout would take before the command.
fn for_other_tools_operand(word: &str) -> Option<&'static str> {
    let number = word.strip_suffix(['s', 'm', 'h', 'd']).unwrap_or(word);
    let is_number = number.starts_with(|c: char| c.is_ascii_digit()) && number.parse::<f64>().is_ok();
    let is_signal = word.bytes().all(|byte| !byte.is_ascii_lowercase()) && signal::parse(word).is_some();
    if is_number && number == word {
        Some("pass a time limit as --max-runtime and a signal as --signal, or lock a descriptor with `rlock hold`")
    } else if is_number {
        Some("pass a time limit as --max-runtime")
    } else if is_signal {
        Some("pass a signal as --signal, since -s means --shared")
    } else {
        let is_lock_file = Path::new(word).extension() == Some("lock".as_ref())
            && !fs::metadata(word).is_ok_and(|file| file.len() > 0);
        is_lock_file.then_some("rlock needs no lock file, since -k names the lock")
    }
}

/// Builds the error message for a program that was not found: `name` followed by `what`, or advice to use a shell if
/// `name` is shell syntax.
fn explain_missing(name: &OsStr, what: &str) -> String {
    let text = name.to_string_lossy();
    let shown = first_word(name);
    if let Some((variable, _)) = text.split_once('=')
        && is_assignment(&text)
    {
        let advice = "write `env` before it, or pass the whole command to -c";
        format!("`{variable}=…` sets a variable, and is not a program; {advice}")
    } else if is_exported_function(&text) {
        format!("`{shown}` is a shell function, and not a program; run it with --shell bash -c '{shown} …'")
    } else if needs_shell(&text) {
        let shell = if ["source", "[[", "function", "select"].contains(&&*text) { "--shell bash " } else { "" };
        format!("`{shown}` works only in a shell; pass the whole command, with any && in it, as {shell}-c 'COMMAND'")
    } else if let Some(oddity) = lookalike(&text) {
        format!("`{shown}` {what}; the name {oddity}")
    } else if text.contains(' ') {
        format!("`{shown}` {what}; to run a shell command, put -c before it")
    } else {
        format!("`{shown}` {what}")
    }
}

/// A missing program's `name` for display. It ends at a blank or `=` with text after it, which may be a password.
fn first_word(name: &OsStr) -> String {
    let text = name.to_string_lossy();
    let directory = Path::new(&*text).parent().filter(|parent| parent.is_dir()).map_or(0, |it| it.as_os_str().len());
    let end = text.trim_end().match_indices([' ', '\t', '\n', '=']).find(|(at, _)| *at > directory);
    abridged(&end.map_or(text.to_string(), |(at, sign)| format!("{}{sign}…", &text[..at])), MAX_PATH_SHOWN)
}

/// `path` for display, without its middle if it is long.
fn shortened(path: &OsStr) -> String {
    abridged(&path.to_string_lossy(), MAX_PATH_SHOWN)
}

enum Candidate {
    Program,
    Unusable(String),
    /// The user may not search the file's directory, so the file may or may not exist.
    Unsearchable,
    Missing,
}

fn check_candidate(file: &Path) -> Candidate {
    match fs::metadata(file) {
        Ok(meta) if meta.is_dir() => Candidate::Unusable("it is a directory".into()),
        Ok(_) if may_be_executable(file) => Candidate::Program,
        Ok(_) => Candidate::Unusable("it is not executable (see chmod +x, and mount options)".into()),
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
            if file.is_symlink() {
                Candidate::Unusable(error.to_string())
            } else {
                Candidate::Unsearchable
            }
        }
        Err(_) => Candidate::Missing,
    }
}

/// Whether `file` is worth an exec. Only EACCES rules that out. Other errors come from a seccomp filter that does not
/// know `faccessat2`, as in older container runtimes.
fn may_be_executable(file: &Path) -> bool {
    match faccessat(AT_FDCWD, file, AccessFlags::X_OK, AtFlags::AT_EACCESS) {
        Ok(()) => true,
        Err(Errno::EACCES) => false,
        Err(_) => access(file, AccessFlags::X_OK) != Err(Errno::EACCES),
    }
}

#[cfg(test)]
mod tests {
    use std::ffi::OsString;
    use std::os::unix::fs::{PermissionsExt, symlink};

    use super::*;

    fn file(path: &Path, mode: u32) {
        fs::write(path, "true\n").unwrap();
        fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
    }

    #[test]
    fn the_search_matches_execvp() {
        let dir = kit::tempdir();
        let a = dir.path().join("a");
        let b = dir.path().join("b");
        fs::create_dir_all(a.join("both")).unwrap();
        fs::create_dir(&b).unwrap();
        file(&a.join("plain"), 0o644);
        file(&a.join("later"), 0o644);
        file(&b.join("later"), 0o755);
        file(&b.join("both"), 0o755);
        symlink("/proc/no/such/file", a.join("dangling")).unwrap();
        let path: OsString = format!("/proc/no/such:{}::{}", a.display(), b.display()).into();
        let find = |name: &str| find_in(name.as_ref(), &path);

        assert_eq!(find("later"), Ok(b.join("later")), "a file that cannot be run is skipped");
        assert_eq!(find("both"), Ok(b.join("both")), "so is a directory");
        assert!(
            find("plain")
                .is_err_and(|error| error.code == ExitKind::CannotRun && error.to_string().contains("not executable"))
        );
        assert!(
            find("missing").is_err_and(
                |error| error.code == ExitKind::NotFound && error.to_string().contains(path.to_str().unwrap())
            )
        );
        assert_eq!(find("dangling").unwrap_err().code, ExitKind::NotFound);
        assert_eq!(find("").unwrap_err().code, ExitKind::NotFound);
        let line = find("echo hi").unwrap_err().to_string();
        assert!(line.contains("put -c before it"), "{line}");
        let line =
            find_in("missing".as_ref(), "/proc/no/such/directory:".repeat(100).as_ref()).unwrap_err().to_string();
        assert!(line.contains('…') && line.chars().count() < 200, "{line}");
        assert_eq!(find_in("src".as_ref(), "".as_ref()).unwrap_err().code.number(), 126, "an empty entry means `.`");
    }

    #[test]
    fn a_name_with_a_slash_is_not_searched() {
        let dir = kit::tempdir();
        let plain = dir.path().join("plain");
        let script = dir.path().join("script");
        file(&plain, 0o644);
        file(&script, 0o700);
        let find = |path: &Path| find_in(path.as_os_str(), "".as_ref());
        assert_eq!(find(&script), Ok(script.clone()));
        assert_eq!(find(&plain).unwrap_err().code.number(), 126);
        assert_eq!(find(dir.path()).unwrap_err().code.number(), 126);
        assert_eq!(find(&script.join("below")).unwrap_err().code.number(), 127);
        assert_eq!(find(&dir.path().join("none")).unwrap_err().code.number(), 127);
    }
}
