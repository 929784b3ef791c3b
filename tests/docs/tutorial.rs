//! The tutorial, followed from top to bottom by an ordinary user, on a host that runs real jobs.

use kit::quoted;

use crate::docs::commands::host::{self, Step, Workdir};
use crate::docs::commands::{steps, with_login};
use crate::docs::markdown::{Block, blocks};
use crate::docs::read;

pub(super) const PAGE: &str = "docs/guide.md";

const ADD_USER: &str = "echo app:x:4711:4711::/run/app:/bin/sh >> /etc/passwd; install -d -o app /run/app";

/// What the tutorial must leave as it was: the host's own Redis, its config file, and the user's files.
const SURROUNDINGS: &str = "export REDISCLI_AUTH=$(cat /etc/rlock/password)
    cat /etc/rlock/config.toml; ls -A /run/app; redis-cli -h db1 --user app --scan";

/// All blocks as one, since each builds on the variables of those before it.
fn transcript() -> Block {
    let mut blocks = blocks(&read(PAGE));
    assert!(blocks.iter().all(|block| block.language == "console"));
    let text = blocks.iter().map(|block| block.text.as_str()).collect();
    Block { text, ..blocks.remove(0) }
}

fn as_user(shell: &str, script: &str) -> String {
    let user = "setpriv --reuid=4711 --regid=4711 --clear-groups env HOME=/run/app TMPDIR=/run/app";
    format!("cd /; {user} {shell} -c {}", quoted(script))
}

fn passes_without_a_trace(step: Step) {
    let mut steps = with_login();
    steps.push(Step::new(0, format!("{ADD_USER}; ({SURROUNDINGS}) > before")));
    steps.push(step);
    steps.push(Step::new(0, format!("({SURROUNDINGS}) | diff before -")));
    host::run(Workdir::Stubs, &steps).unwrap_or_else(|failure| panic!("{failure}"));
}

#[test]
#[ignore = "needs root and iproute2"]
fn an_ordinary_user_sees_what_the_page_shows() {
    let step = steps::console(&transcript());
    passes_without_a_trace(Step { script: as_user("sh", &step.script), ..step });
}

/// Nothing waits for rlock between the commands, and the new server has its grace.
#[test]
#[ignore = "needs root, iproute2 and zsh"]
fn it_works_when_it_is_pasted_as_one_block() {
    let transcript = transcript();
    let commands: Vec<_> = transcript.text.lines().filter_map(|line| line.strip_prefix("$ ")).collect();
    for shell in ["bash", "zsh"] {
        let script = as_user(&format!("env -u RLOCK_RECOVERY_GRACE {shell}"), &commands.join("\n"));
        passes_without_a_trace(Step::new(0, script).checked(|out| {
            let parts = ["\n75\n", "job:import  failing", ": renewed for ", "; it is free", "\n79\n"];
            let missing = parts.iter().find(|part| !out.contains(*part));
            missing.map_or(Ok(()), |part| Err(format!("it prints no {part:?}")))
        }));
    }
}
