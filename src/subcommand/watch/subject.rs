//! What can be watched.

use std::time::Duration;

use serde::Serialize;

use crate::store::StoreResult;
use crate::subcommand::client::Client;
use crate::subcommand::damage::Damage;

/// A view for each key, and the keys that were left out.
pub(super) type Reading<V> = StoreResult<(Vec<V>, Damage)>;

pub(super) trait Subject: Clone + Send + 'static {
    type View: Serialize + Send;

    /// Tries each request once, for at most `step`.
    fn read(&self, client: &mut Client<'_>, step: Duration) -> Reading<Self::View>;

    /// For the title, before the name of the store.
    fn summary(views: &[Self::View]) -> String;

    /// The screen below the title, for a terminal of `width` columns.
    fn body(&self, views: &[Self::View], width: usize) -> String;

    /// What is new in the `latest` reading. The passing of time is not, nor is a renewal.
    fn changes(
        &self,
        client: &Client<'_>,
        known: &[Self::View],
        latest: &[Self::View],
        damage: &Damage,
    ) -> Vec<Self::View>;

    /// One change, after its time.
    fn line(view: &Self::View) -> String;
}
