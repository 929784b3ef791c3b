//! The README's examples, used as a newcomer would use them.

use crate::docs::commands::host::{self, Step, Workdir};
use crate::docs::markdown::blocks;
use crate::docs::read;

fn block(heading: &str) -> String {
    blocks(&read("README.md")).into_iter().find(|block| block.heading == heading).unwrap().text
}

#[test]
#[ignore = "needs root and iproute2"]
fn a_hanging_command_of_the_first_cron_entry_is_mailed() {
    let crontab = block("Skip a run while the last one is still going");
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
        Step::new(0, format!("timeout -s KILL 60 {hurried} || test $? = 124"))
            .checked(prints("stopping the command after 2s")),
        Step::new(0, format!("{next_run}\n! {check}")).checked(prints("job:report  failing")),
    ];
    assert_eq!(host::run(Workdir::Stubs, &steps), Ok(()));
}
