//! The facts which show that the local store, the default, cannot be what the user wants.

use std::env;
use std::io::{self, IsTerminal as _};
use std::path::Path;

use super::DEFAULT_PATH;
use crate::ci;
use crate::cli::Global;
use crate::exit::{Error, ExitKind};
use crate::sys::proc::{self, Stat};
use crate::text::without_wrapping;

const OR_LOCAL: &str = "or set RLOCK_URL=local: if that is enough";
/// The files and the variables by which Docker, Podman, Kubernetes, ECS, Heroku and Cloud Run mark a container.
const CONTAINER_FILES: [&str; 2] = ["/.dockerenv", "/run/.containerenv"];
const CONTAINER_VARIABLES: [&str; 5] =
    ["KUBERNETES_SERVICE_HOST", "ECS_CONTAINER_METADATA_URI", "DYNO", "K_SERVICE", "CLOUD_RUN_JOB"];

/// Fails if rlock must not fall back to the local store.
pub(super) fn check(global: &Global) -> Result<(), Error> {
    let why = if let Some(variable) = dropped_by_sudo(global) {
        // sudo logs the variables of `--preserve-env=LIST` with their values, like those on its command line.
        let caveat = if variable == "RLOCK_URL" { " if the URL has no password, since sudo logs it" } else { "" };
        format!(
            "sudo has dropped {variable}; set url in {DEFAULT_PATH}, or use sudo --preserve-env={variable}{caveat}, \
             or pass --url local: if that is enough"
        )
    } else if ci::is_disposable() {
        format!(
            "this host ends with its CI job, so a local lock excludes no other job; name a server in RLOCK_URL, {OR_LOCAL}"
        )
    } else if is_set("REDIS_URL") && is_container() && !io::stdin().is_terminal() && !io::stderr().is_terminal() {
        format!("a local lock excludes no other container; to use your Redis, set RLOCK_URL=\"$REDIS_URL\", {OR_LOCAL}")
    } else {
        return Ok(());
    };
    Err(ExitKind::Config.error(format!("no store is configured, and {why}")))
}

fn is_set(variable: &str) -> bool {
    env::var_os(variable).is_some_and(|value| !value.is_empty())
}

fn is_container() -> bool {
    CONTAINER_VARIABLES.into_iter().any(is_set) || CONTAINER_FILES.iter().any(|file| Path::new(file).exists())
}

/// The variable that chose a store for a sudo among this process's ancestors. Only root can read those of sudo.
fn dropped_by_sudo(global: &Global) -> Option<&'static str> {
    let mut sudos = ci::lineage().filter(|pid| Stat::of(*pid).is_some_and(|stat| stat.comm.starts_with("sudo")));
    sudos.find_map(|sudo| {
        let value = |name| Some(without_wrapping(proc::variable_of(sudo, name)?.to_str()?).to_owned());
        match (value("RLOCK_URL"), value("RLOCK_CONFIG")) {
            (Some(url), _) => (!["", "local:"].contains(&&*url)).then_some("RLOCK_URL"),
            (_, path) => {
                let is_other_file = !["", "/dev/null", DEFAULT_PATH].contains(&&*path?);
                (global.config.is_none() && is_other_file).then_some("RLOCK_CONFIG")
            }
        }
    })
}
