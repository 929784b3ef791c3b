//! Says which keys go and stay with another program's lock, and where a search has not looked.

use crate::store::{KeyRelation, RelatedKey, Unsearched};
use crate::suggestion;
use crate::text::{escape, short};

/// The warning about a value that nothing shows to be a lock.
pub(crate) const CAUTION: &str = "this may be data, and not a lock";

/// Names what is removed from these keys, as in "`a` and the lock's entry in `b`". Returns `None` if there are no keys.
pub(crate) fn removed(keys: &[RelatedKey]) -> Option<String> {
    let part = |key: &RelatedKey| if key.relation == KeyRelation::Index { "the lock's entry in " } else { "" };
    listed(keys.iter().map(|key| format!("{}`{}`", part(key), escape(&key.name))))
}

/// Returns a sentence about the library's keys among those that stay, and another about rlock's own.
/// With `is_only_removal`, rlock has no other use for its keys than the log of this removal.
pub(crate) fn left(keys: &[RelatedKey], is_only_removal: bool) -> impl Iterator<Item = String> {
    let with_time = |key: &RelatedKey| {
        let time = key.left.map_or("no expiry".into(), |left| format!("{} left", short(left)));
        let part = if key.relation == KeyRelation::Index { "the lock's entry in " } else { "" };
        format!("{part}`{}` ({time})", escape(&key.name))
    };
    let of = |is_own| listed(keys.iter().filter(|key| (key.relation == KeyRelation::Own) == is_own).map(with_time));
    let advice = if is_only_removal {
        "; if the application reads every key under that prefix, delete them, and next time pass --log-entries 0"
    } else {
        ""
    };
    let theirs = of(false).map(|names| format!("left beside it: {names}"));
    theirs.into_iter().chain(of(true).map(|names| format!("rlock keeps its own records in {names}{advice}")))
}

/// Returns the advice for a queue among `keys` that never expires. `removal` gives the command that deletes a key.
pub(crate) fn stuck_queue(keys: &[RelatedKey], removal: impl Fn(&str) -> Option<String>) -> Option<String> {
    let queue = keys.iter().find(|key| key.relation == KeyRelation::Queue && key.left.is_none())?;
    Some(format!(
        "a dead job's ID in `{}` can keep new jobs out; if they are still refused, run: {}",
        escape(&queue.name),
        removal(&queue.name)?
    ))
}

/// Returns a sentence for each kind of place that a search has left out.
pub(crate) fn unsearched(places: &Unsearched) -> impl Iterator<Item = String> {
    let databases = match places.databases.as_deref() {
        None => Some("the server's other databases were not searched; to search one, put its number in the URL".into()),
        Some([one]) => {
            Some(format!("database {one} has keys too, and was not searched; to search it, put its number in the URL"))
        }
        Some(all) => listed(all.iter().map(u32::to_string)).map(|all| {
            format!("databases {all} have keys too, and were not searched; to search one, put its number in the URL")
        }),
    };
    let side_key = places.side_key.as_ref().map(|name| {
        let inspect = suggestion::command("inspect", &[name]);
        format!(
            "the keys that libraries keep beside their locks are not listed, but at least one matches (see: {inspect})"
        )
    });
    databases.into_iter().chain(side_key)
}

/// Joins `items` as in "a, b and c". Returns `None` if there are none.
fn listed(items: impl Iterator<Item = String>) -> Option<String> {
    let mut items: Vec<_> = items.collect();
    let last = items.pop()?;
    Some(if items.is_empty() { last } else { format!("{} and {last}", items.join(", ")) })
}
