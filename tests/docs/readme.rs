//! The README's examples, used as a newcomer would use them.

use kit::quoted;

use crate::docs::commands::host::{self, Step, Workdir};
use crate::docs::markdown::blocks;
use crate::docs::read;

/// What the server on Redis's usual port has done, apart from answering this question.
const NEIGHBOUR: &str = "redis-cli INFO | grep -e ^run_id -e ^db0; redis-cli INFO commandstats | grep -v _info:";

fn block(heading: &str) -> String {
    blocks(&read("README.md")).into_iter().find(|block| block.heading == heading).unwrap().text
}

#[test]
fn the_readme_is_short() {
    assert!(read("README.md").lines().count() <= 150);
}

#[test]
#[ignore = "needs root, iproute2 and zsh"]
fn the_redis_story_works_as_one_block_and_spares_another_server() {
    let story = block("A lock in Redis");
    let commands: Vec<_> = story.lines().filter_map(|line| line.strip_prefix("$ ")).collect();
    let paste = |shell: &str| {
        let script = format!("env -u RLOCK_RECOVERY_GRACE {shell} -c {}", quoted(commands.join("\n") + "\nwait"));
        Step::new(0, script).checked(|out| {
            let parts = [": renewed for ", "is held by", "ran force-release", "; it is free"];
            let is_right = parts.iter().all(|part| out.contains(part)) && out.lines().all(|line| line != "second");
            if is_right { Ok(()) } else { Err("the story went otherwise".into()) }
        })
    };

    let steps = [
        Step::new(0, format!("{{ {NEIGHBOUR}; }} > before")),
        paste("bash"),
        Step::new(0, format!("{{ {NEIGHBOUR}; }} | cmp - before; redis-cli SHUTDOWN")),
        paste("zsh"),
    ];
    assert_eq!(host::run(Workdir::Stubs, &steps), Ok(()));
}

#[test]
#[ignore = "needs root and iproute2"]
fn a_hanging_command_of_the_first_cron_entry_is_mailed() {
    let crontab = block("A cron entry");
    let entries: Vec<_> = crontab.lines().filter_map(|line| line.find("rlock ").map(|at| &line[at..])).collect();
    let [report, .., check] = entries[..] else { panic!("{crontab}") };
    let hurried = report.replace("--max-runtime 1h", "--max-runtime 2s");
    let set_up = "mkdir /etc/rlock; echo 'url = \"redis://db1\"' > /etc/rlock/config.toml
                  printf '#!/bin/sh\\nexec sleep 600\\n' > /usr/local/bin/report";
    let prints = |part: &'static str| move |out: &str| out.contains(part).then_some(()).ok_or(format!("no {part}"));

    // By the time of the check, cron has started the report again, and it hangs again.
    let next_run = format!("{report} > /dev/null 2>&1 &\nretry rlock ttl job:report > /dev/null");
    let steps = [
        Step::new(0, set_up.into()),
        Step::new(0, format!("timeout -s KILL 60 {hurried} || test $? = 124")).checked(prints("is out of time")),
        Step::new(0, format!("{next_run}\n! {check}")).checked(prints("job:report  failing")),
    ];
    assert_eq!(host::run(Workdir::Stubs, &steps), Ok(()));
}
