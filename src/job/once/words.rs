//! Finds the arguments that say what a command does, as opposed to those that a retry may change.

use super::job::checksum;

/// An argument that contains one of these names a temporary file.
const TEMPORARY: [&str; 2] = ["/tmp/", "/shm/"];
/// How `mktemp` begins a name, in any directory.
const MKTEMP: &str = "tmp.";

/// The names that `date` prints. Their first three letters count too.
const DATE_NAMES: &str = "Monday Tuesday Wednesday Thursday Friday Saturday Sunday January February March April May June \
                          July August September October November December";

/// The arguments of a command, without its program.
pub(super) struct Words {
    /// Those without a digit or the name of a day or month, that are no path of a temporary file.
    lasting: Vec<String>,
    pub(super) has_others: bool,
}

impl Words {
    /// A line for a shell is split into its words.
    pub(super) fn of(args: &[&[u8]], temp_dir: &str) -> Self {
        let mut words = Vec::new();
        for (at, arg) in args.iter().enumerate() {
            let arg = String::from_utf8_lossy(arg);
            if args.len() == 1 || at > 0 && takes_line(args[at - 1]) {
                words.extend(arg.split_whitespace().map(String::from));
            } else {
                words.push(arg.into());
            }
        }
        let (others, lasting): (Vec<_>, Vec<_>) =
            words.into_iter().skip(1).partition(|word| may_change(word, temp_dir));
        // `sh ./deploy` is `sh deploy`.
        let lasting = lasting.iter().map(|word| word.trim_start_matches("./").into()).collect();
        Self { lasting, has_others: !others.is_empty() }
    }

    pub(super) fn checksum(&self) -> u16 {
        checksum(self.lasting.iter().map(String::as_bytes))
    }
}

/// Whether `option` is a shell's `-c`, alone or as in `bash -lc`.
fn takes_line(option: &[u8]) -> bool {
    matches!(option, [b'-', letters @ .., b'c'] if letters.iter().all(u8::is_ascii_alphabetic))
}

fn is_date_name(letters: &str) -> bool {
    DATE_NAMES.split(' ').any(|name| letters == name || letters == &name[..3])
}

fn may_change(word: &str, temp_dir: &str) -> bool {
    let temp_dir = temp_dir.trim_end_matches('/');
    word.contains(|it: char| it.is_ascii_digit())
        || word.split(|it: char| !it.is_alphabetic()).any(is_date_name)
        || TEMPORARY.iter().any(|directory| word.contains(directory))
        || !temp_dir.is_empty() && word.contains(&format!("{temp_dir}/"))
        || word.split(['/', '=']).any(|name| name.starts_with(MKTEMP))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn words(args: &[&str], temp_dir: &str) -> Vec<String> {
        Words::of(&args.iter().map(|arg| arg.as_bytes()).collect::<Vec<_>>(), temp_dir).lasting
    }

    #[test]
    fn only_lasting_arguments_count() {
        let line = ["/ci/a/make", "-f", "/scratch/xY", "--log=/var/tmp/xY", "./tmp.aBc", "build 7 by ann", "/srv/app"];
        assert_eq!(words(&line, "/scratch/"), ["-f", "/srv/app"]);
        assert_eq!(words(&["tar", "backup-Mon.tar", "Monitor", "March"], ""), ["Monitor"]);
        assert_eq!(words(&["make", "/srv/app", "./app"], "/"), ["/srv/app", "app"]);
        assert_eq!(words(&["make deploy V=7 >/tmp/out"], ""), ["deploy"]);
        assert_eq!(words(&["sh", "-c", "make deploy V=7"], ""), ["-c", "make", "deploy"]);
    }

    proptest! {
        #[test]
        fn a_build_number_and_a_temporary_file_change_nothing(fixed: String, name: String, number: u32) {
            prop_assume!(!takes_line(fixed.as_bytes()));
            let (build, file) = (format!("{name}{number}"), format!("/tmp/{name}"));
            prop_assert_eq!(words(&["make", &fixed, &build, &file], ""), words(&["make", &fixed], ""));
        }
    }
}
