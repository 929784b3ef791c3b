//! Where a run's store and settings come from, for `--dry-run` and `--trace`.

use super::sources::Sources;
use super::{jobs, table};
use crate::cli::Global;

#[derive(Clone, Debug)]
pub(crate) struct Origins {
    /// The option, the variable or the `FILE:LINE` that names the store; `None` for the default.
    pub(crate) store: Option<String>,
    /// The name, the value and the `FILE:LINE` of each setting that the job takes from the config file.
    pub(crate) settings: Vec<[String; 3]>,
}

impl Origins {
    pub(super) fn of(global: &Global, sources: &Sources) -> Self {
        let option = if global.url_from_environment { "RLOCK_URL" } else { "--url" };
        let is_overridden = |name: &str| table::named(name).is_some_and(|it| jobs::is_overridden(it, &global.given));
        Self {
            store: if global.url.is_some() { Some(option.into()) } else { sources.place(table::URL) },
            settings: sources.of_job().filter(|[name, ..]| !is_overridden(name)).collect(),
        }
    }
}
