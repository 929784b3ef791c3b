//! `rlock run` from its start to its exit code.

mod background;
mod background_errors;
mod command_line;
mod dry_run;
mod emptied_stdout;
mod exit_codes;
mod hidepid;
mod hold_tree;
mod hosts;
mod inheritance;
mod keep_stderr;
mod lease;
mod once;
mod pause;
mod resource_limits;
mod sandboxes;
mod startup;
mod success_codes;
mod syscall_errors;
mod system_calls;
mod time_limits;

use super::Fixture;
