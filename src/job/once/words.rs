//! Finds the arguments that say what a command does, as opposed to those that a retry may change.

/// An argument that contains one of these names a temporary file.
const TEMPORARY: [&str; 2] = ["/tmp/", "/dev/shm/"];
/// How `mktemp` begins a name, in any directory.
const MKTEMP: &str = "tmp.";

/// The arguments in `args`, without the program, those with a digit, and the paths of temporary files. A line for a
/// shell is split into its words.
pub(super) fn fixed_words(args: &[&[u8]], temp_dir: &str) -> Vec<String> {
    let mut words = Vec::new();
    for (at, arg) in args.iter().enumerate() {
        let arg = String::from_utf8_lossy(arg);
        if args.len() == 1 || at > 0 && args[at - 1] == b"-c" {
            words.extend(arg.split_whitespace().map(String::from));
        } else {
            words.push(arg.into());
        }
    }
    words.into_iter().skip(1).filter(|word| !may_change(word, temp_dir)).collect()
}

fn may_change(word: &str, temp_dir: &str) -> bool {
    let temp_dir = temp_dir.trim_end_matches('/');
    word.contains(|it: char| it.is_ascii_digit())
        || TEMPORARY.iter().any(|directory| word.contains(directory))
        || !temp_dir.is_empty() && word.contains(&format!("{temp_dir}/"))
        || word.split(['/', '=']).any(|name| name.starts_with(MKTEMP))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn words(args: &[&str], temp_dir: &str) -> Vec<String> {
        fixed_words(&args.iter().map(|arg| arg.as_bytes()).collect::<Vec<_>>(), temp_dir)
    }

    #[test]
    fn only_lasting_arguments_count() {
        let line = ["/ci/a/make", "-f", "/scratch/xY", "--log=/var/tmp/xY", "./tmp.aBc", "build 7 by ann", "/srv/app"];
        assert_eq!(words(&line, "/scratch/"), ["-f", "/srv/app"]);
        assert_eq!(words(&["make", "/srv/app"], "/"), ["/srv/app"]);
        assert_eq!(words(&["make deploy V=7 >/tmp/out"], ""), ["deploy"]);
        assert_eq!(words(&["sh", "-c", "make deploy V=7"], ""), ["-c", "make", "deploy"]);
    }

    proptest! {
        #[test]
        fn a_build_number_and_a_temporary_file_change_nothing(fixed: String, name: String, number: u32) {
            prop_assume!(fixed != "-c");
            let (build, file) = (format!("{name}{number}"), format!("/tmp/{name}"));
            prop_assert_eq!(words(&["make", &fixed, &build, &file], ""), words(&["make", &fixed], ""));
        }
    }
}
