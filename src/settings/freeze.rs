//! Resolves the options of `freeze`.

use std::time::Duration;

use super::duration::YEAR;
use super::given::Given;
use super::{Patterns, table};
use crate::cli::{ClaimsFormat, FreezeArgs};
use crate::exit::Error;
use crate::timing;

/// The settings of `freeze`.
#[derive(Clone, Debug)]
pub struct FreezeSettings {
    pub(crate) patterns: Patterns,
    /// The value of `--for`. The store decides whether it is too long.
    pub(crate) length: Duration,
    pub(crate) reason: Option<String>,
    /// How long to wait for the holders; `None` for no limit.
    pub(crate) wait: Option<Duration>,
    /// Whether the command line has `--wait`.
    pub(crate) states_wait: bool,
    pub(crate) format: Option<ClaimsFormat>,
}

impl FreezeSettings {
    pub(super) fn parse(args: &FreezeArgs) -> Result<Self, Error> {
        let wait = args.wait.as_ref().map(|wait| table::WAIT.read(&Given::from_cli("--wait", wait)));
        Ok(Self {
            patterns: Patterns::parse(&args.patterns)?,
            length: Given::from_cli("--for", &args.r#for).duration(&(timing::LEAST_TTL..=YEAR))?,
            reason: args.reason.as_ref().filter(|it| !it.is_empty()).map(|it| it.to_string_lossy().into_owned()),
            wait: wait.transpose()?.flatten(),
            states_wait: args.wait.is_some(),
            format: args.format,
        })
    }
}
