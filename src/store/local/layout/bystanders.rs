//! The *bystanders* of an operation: holders that it neither parses nor checks for death, but only copies. No I/O.
//!
//! An operation parses the first holders, the last, its own claim, and any that are overdue. The locking rule runs on
//! those alone as long as the rest cannot change its result: each claim that wants the key is kept out by the parsed
//! holders already, or no limit applies to it. Otherwise all are parsed.
//!
//! So a dead bystander blocks nobody. It is logged as lost once it is overdue, or sooner if its place is needed.

use std::borrow::Cow;
use std::ops::Range;
use std::sync::Arc;

use super::extras::Extras;
use crate::claim::{AcquireRequest, AcquireResult, ClaimId, ClaimOptions, Entry, Limit, Op, RenewRequest, State};
use crate::store::local::client::host::Host;
use crate::store::local::lasting;

/// How many holders the first waiter watches. It notices the death of any other at its next refresh. Every operation
/// checks as many of the first holders.
pub(in crate::store::local) const MOST_WATCHED: usize = 32;
/// The text before the first holder. Neither this nor [`CLAIM`] can occur in a JSON string, whose quotes are escaped.
const HOLDERS: &str = r#""holders":["#;
/// The text with which each claim begins.
const CLAIM: &str = r#"{"id":""#;

/// The unparsed holders of a state file.
#[derive(Clone, Debug, Default)]
pub(in crate::store::local) struct Bystanders {
    /// The text of the state file.
    text: Arc<Vec<u8>>,
    /// Every holder but the last, in the stored order. It is empty if there are no bystanders.
    order: Vec<StoredHolder>,
}

/// A holder in the text of a state file, with the members that can be read without parsing it.
#[derive(Clone, Debug)]
struct StoredHolder {
    id: ClaimId,
    limit: Limit,
    until_ms: u64,
    ttl_ms: u64,
    /// The holder's JSON object.
    bytes: Range<usize>,
    is_bystander: bool,
}

impl StoredHolder {
    /// Reads the holder at `start..next`, if it has the form that rlock writes and another holder follows.
    fn read(text: &str, start: usize, next: usize) -> Option<Self> {
        let mut members = text[start..next].strip_suffix(r#""},"#)?.split(',');
        let mut value = |name: &str| members.next()?.strip_prefix(name);
        let id = ClaimId::parse(value(CLAIM)?.strip_suffix('"')?)?;
        let limit = Limit::of(value(r#""limit":"#)?.parse().ok()?);
        value(r#""process":"#)?;
        value(r#""number":"#)?;
        value(r#""since_ms":"#)?;
        let until_ms = value(r#""until_ms":"#)?.parse().ok()?;
        let ttl_ms = value(r#""ttl_ms":"#)?.parse().ok()?;
        value(r#""record":""#)?;
        Some(Self { id, limit, until_ms, ttl_ms, bytes: start..next - 1, is_bystander: false })
    }
}

impl Bystanders {
    /// Splits a state file into the bystanders of an operation on claim `id`, and the text without them. Returns `None`
    /// if it has no crowd, is from another boot, or has a form that rlock does not write.
    pub(super) fn split(bytes: &Arc<Vec<u8>>, id: ClaimId, host: &Host) -> Option<(Self, String)> {
        let text = str::from_utf8(bytes).ok()?;
        let braces = text.match_indices('{').map(|(at, _)| at);
        let starts: Vec<_> = braces.filter(|at| text[*at..].starts_with(CLAIM)).collect();
        if starts.len() <= MOST_WATCHED {
            return None;
        }
        let head = &text[..starts[0]];
        let now_ms = origin_us(head, host)?.checked_add(host.uptime_us())? / 1000;

        let mut order: Vec<_> = starts.windows(2).map_while(|at| StoredHolder::read(text, at[0], at[1])).collect();
        for held in order.iter_mut().skip(MOST_WATCHED) {
            held.is_bystander = held.id != id && !lasting::is_overdue(held.until_ms, held.ttl_ms, now_ms);
        }
        let parsed = order.iter().filter(|held| !held.is_bystander);
        let with_commas = parsed.map(|held| &text[held.bytes.start..=held.bytes.end]);
        let rest = [head].into_iter().chain(with_commas).chain([&text[starts[order.len()]..]]).collect();
        let bystanders = Self { text: Arc::clone(bytes), order };
        (bystanders.count() > 0).then_some((bystanders, rest))
    }

    fn all(&self) -> impl Iterator<Item = &StoredHolder> {
        self.order.iter().filter(|held| held.is_bystander)
    }

    pub(in crate::store::local) fn count(&self) -> usize {
        self.all().count()
    }

    /// Whether the bystanders could expire, keep out a claim or decide its slot when `op` is applied to `state`. The
    /// leases of the dead holders in `state` must have been ended.
    pub(super) fn could_matter(&self, state: &State, op: &Op, now_ms: u64) -> bool {
        if self.all().any(|held| held.until_ms <= now_ms) {
            return true;
        }
        let live = || state.holders.iter().filter(|held| held.until_ms > now_ms);
        let staying = live().filter(|held| held.id != op.id()).count();
        let mut limits = self.all().map(|held| held.limit).chain(live().map(|held| held.limit));
        let has_limit = limits.any(|limit| limit != Limit::SHARED);

        let request = match op {
            Op::Acquire(AcquireRequest { limit, metadata, .. }) | Op::Renew(RenewRequest { limit, metadata, .. }) => {
                live().all(|held| held.id != op.id()).then_some((limit, metadata))
            }
            _ => None,
        };
        let mut entrants = state.queue.iter().map(|waiter| (&waiter.limit, &waiter.metadata)).chain(request);
        entrants.any(|(limit, metadata)| {
            limit.allows(staying + 1) && (has_limit || *limit != Limit::SHARED || ClaimOptions::of(metadata).wants_slot)
        })
    }

    /// Adds the bystanders to a `result` that lists the key's holders. If one is damaged, they are only counted.
    pub(in crate::store::local) fn add_to(&self, result: &mut AcquireResult, now_ms: u64) {
        if let AcquireResult::Waiting { next_expiry_ms, .. } = result {
            let expiries = self.all().map(|held| held.until_ms.saturating_sub(now_ms));
            *next_expiry_ms = expiries.chain(*next_expiry_ms).min();
        }
        let (AcquireResult::Waiting { count, holders, .. } | AcquireResult::Busy { count, holders }) = result else {
            return;
        };
        *count += self.count();
        let all = self.merged(holders, |held| Ok(held.clone()), serde_json::from_slice);
        if let Ok(all) = all.into_iter().collect() {
            *holders = all;
        }
    }

    /// Parses the bystanders, and returns them together with the `parsed` holders.
    pub(super) fn parse(&self, parsed: &[Entry], extras: &mut Extras) -> serde_json::Result<Vec<Entry>> {
        self.merged(parsed, |held| Ok(held.clone()), |text| extras.parse(text)).into_iter().collect()
    }

    /// Puts the bystanders and the `parsed` holders into `rest`, the text of a state file without any holder.
    pub(super) fn encode(&self, parsed: &[Entry], extras: &Extras, rest: &[u8]) -> Vec<u8> {
        let at = rest.windows(HOLDERS.len()).position(|name| name == HOLDERS.as_bytes());
        let (head, tail) = rest.split_at(at.expect("every state has a list of holders") + HOLDERS.len());
        let holders = self.merged(parsed, |held| Cow::Owned(extras.encode(held)), Cow::Borrowed);
        let mut text = Vec::with_capacity(holders.iter().map(|held| held.len() + 1).sum::<usize>() + rest.len());
        text.extend_from_slice(head);
        for held in &holders {
            if text.len() > head.len() {
                text.push(b',');
            }
            text.extend_from_slice(held);
        }
        text.extend_from_slice(tail);
        text
    }

    /// Converts all holders in their order. The rule keeps the order of the `parsed` holders, and adds only at the end.
    fn merged<'a, T>(
        &'a self,
        parsed: &[Entry],
        of_parsed: impl Fn(&Entry) -> T,
        mut of_text: impl FnMut(&'a [u8]) -> T,
    ) -> Vec<T> {
        let mut parsed = parsed.iter().peekable();
        let mut all = Vec::new();
        for held in &self.order {
            if held.is_bystander {
                all.push(of_text(&self.text[held.bytes.clone()]));
            } else {
                all.extend(parsed.next_if(|entry| entry.id == held.id).map(&of_parsed));
            }
        }
        all.extend(parsed.map(&of_parsed));
        all
    }
}

/// Reads the origin of the store's clock from `head`, the text before the first holder, if that is from this boot.
fn origin_us(head: &str, host: &Host) -> Option<u64> {
    let after_boot = head.strip_prefix(r#"{"boot":""#)?.strip_prefix(host.boot)?.strip_prefix('"')?;
    let (_, number) = after_boot.strip_suffix(HOLDERS)?.split_once(r#","origin_us":"#)?;
    number.split(',').next()?.parse().ok()
}
