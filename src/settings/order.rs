//! Resolves `--supersede`, and the options that it and `--next` rule out.

use super::RunSettings;
use super::given::Given;
use crate::claim::ClaimOptions;
use crate::cli::{LockArgs, RunArgs};
use crate::exit::{Error, ExitKind};

/// Parses the build number N of `--supersede=N`.
pub(super) fn build(args: &LockArgs) -> Result<Option<u64>, Error> {
    let Some(Some(text)) = &args.supersede else { return Ok(None) };
    let given = Given::from_cli("--supersede", text);
    if text.is_empty() {
        return Err(given.error("has an empty number, perhaps because a variable is unset; give one, or omit the ="));
    }
    let why = format!("is not a build number; give a whole number from 0 to {}", ClaimOptions::GREATEST_BUILD);
    given.parse(parse_build, &why).map(Some)
}

fn parse_build(text: &str) -> Option<u64> {
    let is_plain = text.bytes().all(|byte| byte.is_ascii_digit());
    text.parse().ok().filter(|build| is_plain && *build <= ClaimOptions::GREATEST_BUILD)
}

/// Handles the options that would defeat `--supersede` or `--next`: rejects them on the command line, and ignores them
/// in the config file.
pub(super) fn reconcile(args: &RunArgs, mut run: RunSettings) -> Result<RunSettings, Error> {
    let option = match (run.supersede, run.next) {
        (true, _) => "--supersede",
        (_, true) => "--next",
        _ => return Ok(run),
    };
    if args.local_first {
        let why = format!("{option} must reach the store's queue, and --local-first would hold it back; omit that");
        return Err(ExitKind::Usage.error(why));
    }
    run.local_first = false;
    if run.supersede {
        if args.max_queue.is_some() {
            let why =
                "--max-queue could turn away the run that --supersede keeps; omit it, since older runs leave the queue";
            return Err(ExitKind::Usage.error(why));
        }
        run.max_queue = None;
    }
    Ok(run)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn only_plain_numbers_within_the_range_are_builds(build: u64, zeros in 0..3_usize, junk in "[-+ .ex٣]") {
            let expected = Some(build >> 10).filter(|build| *build < 1 << 53);
            let text = format!("{}{}", "0".repeat(zeros), build >> 10);
            prop_assert_eq!(parse_build(&text), expected);
            prop_assert_eq!(parse_build(&format!("{junk}{text}")), None);
            prop_assert_eq!(parse_build(&format!("{text}{junk}")), None);
        }
    }
}
