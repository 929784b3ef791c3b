//! The committed shell completions.

use rlock::cli::Shell;
use rlock::subcommand::completions::script;

use crate::docs::{assert_current, root};

const BASH: &str = "completions/rlock.bash";
const ZSH: &str = "completions/_rlock";
const FISH: &str = "completions/rlock.fish";

#[test]
fn the_completions_are_current() {
    for (shell, path) in [(Shell::Bash, BASH), (Shell::Zsh, ZSH), (Shell::Fish, FISH)] {
        assert_current(path, &script(shell));
    }
}

#[test]
fn the_subcommand_prints_the_script_for_each_shell() {
    for (name, shell) in [("bash", Shell::Bash), ("zsh", Shell::Zsh), ("fish", Shell::Fish)] {
        // The script may be longer than a pipe holds.
        let output = kit::rlock(["completions", name]).0.output().unwrap();
        kit::Done::from(output).is(0, &script(shell));
    }
}

fn assert_parses(shell: &str, path: &str) {
    let checked = kit::isolated(shell).arg("-n").arg(root(path)).output().expect(shell);
    assert!(checked.status.success() && checked.stderr.is_empty(), "{path}: {checked:?}");
}

#[test]
fn bash_parses_its_completions() {
    assert_parses("bash", BASH);
}

#[test]
#[ignore = "needs zsh"]
fn zsh_parses_its_completions() {
    assert_parses("zsh", ZSH);
}

#[test]
#[ignore = "needs fish"]
fn fish_parses_its_completions() {
    assert_parses("fish", FISH);
}
