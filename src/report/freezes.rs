//! The freezes of a key, as text and as JSON.

use serde::Serialize;

use super::{and_more, ticked};
use crate::claim::Owner;
use crate::claim::freeze::Freeze;
use crate::text::instant;

/// One call of `freeze` on one key.
#[derive(Clone, Debug, Serialize)]
pub struct FreezeView {
    /// When the call began.
    pub since_at: String,
    /// When the freeze ends; null while it still waits.
    pub until_at: Option<String>,
    /// The key or glob that it was made with.
    pub argument: Option<String>,
    /// The host's name.
    pub host: Option<String>,
    /// The pid of the call.
    pub pid: Option<u32>,
    /// The user's name.
    pub user: Option<String>,
    /// The text of --reason.
    pub reason: Option<String>,
    #[serde(skip)]
    pub(crate) stored: Freeze,
}

impl FreezeView {
    pub(super) fn new(stored: Freeze) -> Self {
        let Freeze { since_ms, until_ms, is_waiting, argument, host, pid, user, reason, .. } = stored.clone();
        let until_at = (!is_waiting).then(|| instant(until_ms));
        let argument = (!argument.is_empty()).then_some(argument);
        Self { since_at: instant(since_ms), until_at, argument, host, pid, user, reason, stored }
    }

    /// The line of `inspect`.
    pub(super) fn line(&self) -> String {
        let end = self.until_at.as_ref().map_or(format!("waiting since {}", self.since_at), |at| format!("until {at}"));
        format!("{end}, by {}", maker(&self.stored))
    }
}

/// Says who has made `freeze`, and how: ``root@web1 (rlock freeze, upgrade, rlock pid 35) with `job:*` ``.
fn maker(freeze: &Freeze) -> String {
    let who = Owner::of_freeze(freeze).as_freezer();
    if freeze.argument.is_empty() { who } else { format!("{who} with {}", ticked(&freeze.argument)) }
}

/// What `freeze` says of a key. `others` are its other complete freezes, in the order in which they end.
pub(crate) fn made(key: &str, own: &Freeze, others: &[Freeze]) -> String {
    let line = format!("{} is frozen until {}", ticked(key), instant(own.until_ms));
    let [more @ .., last] = others else { return line };
    let who = Owner::of_freeze(last).as_freezer();
    format!("{line}; it was already frozen by {who} until {}{}", instant(last.until_ms), and_more(more.len()))
}

/// What `unfreeze` says of a freeze that it has ended. `is_last` is whether no other holds the key or waits for it.
pub(crate) fn ended(key: &str, freeze: &Freeze, is_last: bool) -> String {
    let state = if is_last { " is no longer frozen" } else { "" };
    let kind = if freeze.is_waiting { "waiting freeze" } else { "freeze" };
    format!("{}{state}: ended the {kind} by {}", ticked(key), Owner::of_freeze(freeze).as_freezer())
}

/// Names a freeze that has not been ended.
pub(crate) fn remaining(key: &str, freeze: &Freeze) -> String {
    if freeze.is_waiting {
        return format!("{} has a waiting freeze by {}", ticked(key), maker(freeze));
    }
    format!("{} is still frozen until {} by {}", ticked(key), instant(freeze.until_ms), maker(freeze))
}
