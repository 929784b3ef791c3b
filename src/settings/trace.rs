//! Turns `--trace` on, and traces where the settings come from.

use std::io;
use std::path::Path;

use nix::unistd::{gethostname, getpgrp, tcgetpgrp};

use super::sources::Sources;
use super::zone::Zone;
use super::{Origins, StoreSettings, given, table};
use crate::cli::{Cli, Global, TaskArgs};
use crate::clock::wall_ms;
use crate::exit::Error;
use crate::text::instant;
use crate::trace;

/// Starts the trace for `--trace`, for `run -v` in the foreground of a terminal, or for `RLOCK_TRACE`.
pub(crate) fn start(Cli { global, task }: &Cli) -> Result<(), Error> {
    let is_watched = matches!(task, TaskArgs::Run(_))
        && global.verbose
        && global.quiet == 0
        && tcgetpgrp(io::stderr()) == Ok(getpgrp());
    if global.trace || is_watched || given::switch_in_environment("trace")? == Some(true) {
        trace::start();
    }
    Ok(())
}

/// Traces the first line, which says what runs where and when. `config` is the file that the subcommand reads.
pub(crate) fn header(config: Option<&Path>) {
    trace::step(|| {
        let version = env!("CARGO_PKG_VERSION");
        let pid = std::process::id();
        let host = gethostname().unwrap_or_default();
        let date = &instant(wall_ms())[.."2027-03-01".len()];
        let config = config.map_or("no config file".into(), |path| format!("config {}", path.display()));
        format!("rlock {version}, pid {pid} on {}, {date} UTC; {config}", host.display())
    });
}

/// Traces the store, the job's settings from the config file and the zone of its schedule, each with its source.
pub(super) fn settings(global: &Global, store: &StoreSettings, sources: &Sources) {
    if !trace::is_on() {
        return;
    }
    let origins = Origins::of(global, sources);
    let overrides_file = global.url.is_some() && sources.place(table::URL).is_some();
    let source = match origins.store {
        Some(option) if overrides_file => format!("from {option}, which overrides the config file"),
        Some(source) => format!("from {source}"),
        None => "the default".into(),
    };
    trace::step(|| format!("store {}, {source}", store.url.name()));

    for [name, value, place] in origins.settings {
        trace::step(|| format!("setting {name} = {value}, from {place}"));
    }

    let schedules: [&table::SettingSpec; 2] = [table::ONCE_PER, table::EXPECT];
    if schedules.iter().any(|it| sources.in_file(it).is_some() || global.given.iter().any(|name| name == it.name())) {
        trace::step(|| format!("time zone {}", Zone::local().described()));
    }
}
