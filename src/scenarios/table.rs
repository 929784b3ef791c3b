//! The scenario table: what happens to a crontab, and what rlock then does and says. There is a file for each section
//! of the manual.
//!
//! ```text
//! == A failure ends with the job's next success
//! let backup = run -k db --skip --once-per day -- backup
//! 02:30 web2$ $backup {exit 2}
//! status => failing: exit 2 on web2
//! 03:30 $backup
//! 04:30 $backup => skipped
//! status => ok: next due 2027-03-02
//! ```
//!
//! `== TITLE` starts a scenario with an empty store, on Monday 2027-03-01 at 00:00 UTC. `#` starts a comment.
//!
//! # A call
//!
//! `[TIME] [HOST$] ARGUMENTS [{BEHAVIOUR, ...}] [=> OUTCOME[: TEXT]]` calls rlock, by default on `web1`.
//!
//! | part | forms |
//! |---|---|
//! | TIME, in UTC | `02:30` is the next such time. Also `03-15 02:30`, `2028-03-15 02:30:10` and `+90m`. Without one, the call follows the previous call, whose command takes a second. A time alone lets time pass. |
//! | ARGUMENTS | Those of `run`, `hold`, `acquire`, `freeze`, `unfreeze`, `retire`, `status`, `check`, `metrics`, `history` or `inspect`, with `'` for quotes. `cat FILE` prints a file. `follow TEXT` pastes the command that the last call has advised with this text. |
//! | BEHAVIOUR | `exit N`, `stopped`, `killed`, `not found`, `stderr TEXT`; `takes DUR` and `hangs`, which let later calls overlap; `background`; `step` of the `acquire` that holds the key; `delayed DUR` since rlock's start; `empties FILE`, as `>` does to an older file. |
//! | OUTCOME of a run | `ran`, which is the default, `skipped`, `waits` or `exit N`. Without a TEXT, rlock must print nothing. |
//! | OUTCOME of `status` | Its rows, worst first, as in `failing: TEXT \| ok`, or `nothing`. With several keys, each row begins with its key. `check` and `metrics` must report the same problems. |
//! | OUTCOME otherwise | `exit N`, by default `exit 0`, or `waits`. |
//! | TEXT | A part of the output, or of the row's detail. `...` stands for any text. |
//!
//! `says TEXT` and `lacks TEXT` examine the last call's whole output. That of `status` has its advice and `recent: x+`.
//!
//! # Other lines
//!
//! | line | effect |
//! |---|---|
//! | `let NAME = TEXT` | Defines `$NAME`. `$date` and `$time` are the present, and `$dir` is an empty directory. |
//! | `repeat N`, and later `end` | Repeats the lines in between, with `$i` from 1. |
//! | `[HOST$] config LINE` | Adds a line to the config file of every host, or of one. `config` alone empties it. |
//! | `[HOST$] zone POSIX` | Sets the time zone of every host, or of one. |
//! | `HOST$ clock +DUR`, `HOST$ clock -DUR` | Makes a host's clock wrong. |
//! | `clocks -DUR` | Sets all clocks back. |
//! | `store emptied`, `store full` | The store loses its data, or tells monitors that it takes no writes. |

mod play;
mod status;
mod syntax;

use std::fs;
use std::path::Path;

/// Plays every scenario of `file`, and names the first wrong line of each that fails.
fn play_file(file: &str) {
    kit::in_isolation(|| {
        let path = format!("src/scenarios/table/{file}");
        let text = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(&path)).unwrap();
        let scenarios = syntax::scenarios(&text);
        assert!(!scenarios.is_empty(), "{path} has no scenario");

        let mut failures = Vec::new();
        for scenario in &scenarios {
            if let Err((line, why)) = play::play(scenario) {
                failures.push(format!("{path}:{}: {}\n    {}\n{why}\n", line.number, scenario.title, line.text));
            }
        }
        assert!(failures.is_empty(), "\n{}", failures.join("\n"));
    });
}

macro_rules! files {
    ($($test:ident: $file:literal,)*) => {
        $(
            #[test]
            fn $test() {
                play_file($file);
            }
        )*
    };
}

files! {
    // docs/reference/status.md
    states: "states.txt",
    deadlines: "deadlines.txt",
    manual_runs: "manual_runs.txt",
    hangs: "hangs.txt",
    emptied_files: "emptied_files.txt",
    shared_keys: "shared_keys.txt",
    failing_hosts: "failing_hosts.txt",
    failing_lines: "failing_lines.txt",
    edits: "edits.txt",
    ending_a_problem: "ending_a_problem.txt",
    declared_jobs: "declared_jobs.txt",
    freezes: "freezes.txt",
    alerts: "alerts.txt",
    log: "log.txt",
    // docs/reference/once.md
    ids: "ids.txt",
    periods: "periods.txt",
    new_schedules: "new_schedules.txt",
    owed_work: "owed_work.txt",
    two_jobs: "two_jobs.txt",
    command_lines: "command_lines.txt",
    rollouts: "rollouts.txt",
    first_names: "first_names.txt",
    edited_schedules: "edited_schedules.txt",
    zones_and_clocks: "zones_and_clocks.txt",
}
