//! actionlint checks our workflow and every example for GitHub Actions, and has shellcheck check their scripts.

use std::process::Command;

use kit::Done;

use crate::docs::markdown::blocks;
use crate::docs::{pages, read, tool};

fn indented(text: &str, by: usize) -> String {
    text.lines().flat_map(|line| [" ".repeat(by), line.into(), "\n".into()]).collect()
}

/// The workflow around a job, or around the steps of one.
fn completed(example: &str) -> String {
    let has_job = !example.starts_with("steps:");
    let job = if has_job { example.into() } else { format!("job:\n  runs-on: self-hosted\n{}", indented(example, 2)) };
    format!("on: push\njobs:\n{}", indented(&job, 2))
}

fn lint(workflow: &str) -> Done {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, workflow).unwrap();
    Command::new(format!("{}/actionlint", tool("actionlint"))).arg(file.path()).output().unwrap().into()
}

#[test]
#[ignore = "needs micromamba and shellcheck"]
fn actionlint_passes_the_examples() {
    let all = pages().into_iter().flat_map(|path| blocks(&read(&path)));
    let examples: Vec<_> = all.filter(|block| block.language == "yaml" && block.text.contains(" run: ")).collect();
    assert!(examples.len() >= 2, "{examples:?}");
    for example in examples {
        lint(&completed(&example.text)).is(0, "");
    }
    lint(&read("examples/github-actions.yml")).is(0, "");
    lint(&read(".github/workflows/checks.yml")).is(0, "");
    for mistake in ["  - rnu: exit", "  - run: rlock release $RLOCK_CLAIM"] {
        lint(&completed(&format!("steps:\n{mistake}"))).code(1);
    }
}
