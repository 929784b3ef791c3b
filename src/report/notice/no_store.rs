//! The lines that say that no store is configured.

use std::env;

use crate::settings::DEFAULT_PATH;
use crate::{ci, suggestion};

/// Warns a run that takes its lock in the default `store`.
pub(super) fn for_run(store: &str) -> String {
    let effect = "other hosts, containers and users are not locked out";
    format!("no store is configured, so {effect}; {} (now: {store})", remedy())
}

/// Warns a user who has found nothing in the default `store`.
pub(crate) fn for_search(store: &str) -> String {
    let effect = "rlock cannot see the locks of other hosts, containers and users";
    format!("no store is configured, so {effect}; {} (now: {store})", remedy())
}

pub(crate) fn remedy() -> String {
    let choices = if ci::is_disposable() { "to a server" } else { "to a server, or to \"local:\" if that is enough" };
    // sudo logs the variables of `--preserve-env=LIST` with their values, like those on its command line.
    if env::var_os("SUDO_UID").is_some() {
        return format!(
            "sudo drops RLOCK_URL; to keep a URL that has no password, use sudo --preserve-env=RLOCK_URL, which logs \
             it; otherwise set url in {DEFAULT_PATH} {choices}"
        );
    }
    suggestion::for_missing_url().unwrap_or_else(|| format!("set RLOCK_URL, or url in {DEFAULT_PATH}, {choices}"))
}
