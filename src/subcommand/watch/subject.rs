//! The interface between the `--watch` loop and the keys or jobs that it shows.

use std::time::Duration;

use serde::Serialize;

use crate::store::StoreResult;
use crate::subcommand::client::RetryingClient;
use crate::subcommand::damage::Damage;

/// One snapshot of the store: a view of each readable key, and the damaged keys.
pub(super) type Reading<V> = StoreResult<(Vec<V>, Damage)>;

pub(super) trait Subject: Clone + Send + 'static {
    type View: Serialize + Send;

    /// Reads the current state. Tries each request once, with the timeout `step`.
    fn read(&self, client: &mut RetryingClient<'_>, step: Duration) -> Reading<Self::View>;

    /// Returns a short summary for the title line, such as `3 held`.
    fn summary(views: &[Self::View]) -> String;

    /// The screen below the title, for a terminal of `width` columns.
    fn body(&self, client: &RetryingClient<'_>, views: &[Self::View], width: usize) -> String;

    /// Returns the views that changed between `known` and `latest`. Elapsed time and renewals do not count as changes.
    fn changes(
        &self,
        client: &RetryingClient<'_>,
        known: &[Self::View],
        latest: &[Self::View],
        damage: &Damage,
    ) -> Vec<Self::View>;

    /// Formats one change. The caller prepends the time to each line.
    fn lines(view: &Self::View) -> Vec<String>;
}
