//! What people type and save: each ordinary form is understood, and each doubtful one is named.

mod command_line;
mod config_mistakes;
mod crontab_lines;
mod declared_commands;
mod env_files;
mod files;
mod job_tables;
mod limits;
mod names;
mod queue_options;
mod refusals;
mod shell_lines;
mod slips;
mod urls;

use kit::{Directory, Done};

type Fixture = kit::Fixture<Directory>;

/// Runs rlock with the words of `line`.
#[track_caller]
fn typed(fixture: &Fixture, line: &str) -> Done {
    fixture.rlock(line.split(' ')).done()
}
