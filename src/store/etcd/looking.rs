//! Looks at a key, and searches for keys.

use std::collections::HashSet;
use std::time::Duration;

use super::Etcd;
use super::api::{self, KeyValue};
use super::layout::{self, EtcdTicket, TicketState};
use crate::clock::{BootInstant, wall_ms};
use crate::key::Key;
use crate::store::{Foreign, KeyStatus, Listed, SearchEvent, StoreResult, glob};

/// For how many holders the remaining lease is asked, at one request each. The others are shown with their whole ttl.
const MOST_TIMED: usize = 16;
/// Names in one page of a search: about 200 KiB of JSON.
const PAGE: u64 = 1000;

fn guess(kv: &KeyValue) -> String {
    let what = match &kv.value[..] {
        [] if kv.key.ends_with(format!("/{:x}", kv.lease).as_bytes()) => "etcdctl lock or a Go concurrency.Mutex",
        value if value.starts_with(b"{\"rlock\":") && !value.starts_with(b"{\"rlock\":1,") => "a newer rlock",
        _ => "another program",
    };
    if kv.lease == 0 { what.into() } else { format!("{what} with lease {:x}", kv.lease) }
}

impl Etcd {
    pub(super) fn describe(&mut self, key: &Key, by: BootInstant) -> StoreResult<KeyStatus> {
        let listing = self.listing(key, by)?;
        let mut look = KeyStatus { now_ms: wall_ms(), ..KeyStatus::default() };
        let api::ResponseHeader { cluster_id, revision, .. } = listing.header;
        look.facts.push(("etcd".into(), format!("cluster {cluster_id:x} at revision {revision}")));
        for (at, (kv, _)) in listing.all.iter().enumerate() {
            let name = String::from_utf8_lossy(&kv.key);
            let fact = format!("{name}, lease {:x}, created at revision {}", kv.lease, kv.create_revision);
            look.facts.push(("entry".into(), fact));
            match (EtcdTicket::parse(kv), at.checked_sub(listing.holding)) {
                (Some(ticket), None) => self.add_holder(&mut look, &ticket, by)?,
                (Some(ticket), Some(_)) => {
                    look.queue.push(ticket.entry(look.now_ms.saturating_add(ticket.claim.ttl_ms)));
                }
                (None, None) if look.foreign.is_none() => look.foreign = Some(self.foreign(kv, by)?),
                (None, None) => {}
                (None, Some(ahead)) => look.foreign_queue.push((ahead + 1, guess(kv))),
            }
        }
        Ok(look)
    }

    fn add_holder(&mut self, look: &mut KeyStatus, ticket: &EtcdTicket, by: BootInstant) -> StoreResult<()> {
        let claim = &ticket.claim;
        let is_timed = look.holders.len() < MOST_TIMED;
        let left_ms = if is_timed { self.gateway.time_to_live(ticket.lease, by)? } else { claim.ttl_ms };
        look.holders.push(ticket.entry(look.now_ms.saturating_add(left_ms)));
        look.condemned.extend((claim.state == TicketState::Condemned).then_some(claim.id));
        if claim.limit.is_exclusive() {
            look.number = claim.number;
        }
        Ok(())
    }

    fn foreign(&mut self, kv: &KeyValue, by: BootInstant) -> StoreResult<Foreign> {
        let left =
            (kv.lease != 0).then(|| self.gateway.time_to_live(kv.lease, by)).transpose()?.map(Duration::from_millis);
        let kind = if left.is_some() { "lease" } else { "key" }.into();
        Ok(Foreign { kind, what: guess(kv), value: kv.value.clone(), left, seen: layout::snapshot(kv) })
    }

    /// Reads the names that begin like `pattern`, and values only where a name looks like a claim.
    pub(super) fn scan(
        &mut self,
        pattern: Option<&str>,
        step: Duration,
        each: &mut dyn FnMut(SearchEvent) -> bool,
    ) -> StoreResult<()> {
        let literal = glob::literal_prefix(pattern);
        let mut request = api::with(api::prefixed(literal), [("keys_only", true.into()), ("limit", PAGE.into())]);
        let mut seen = HashSet::new();
        let mut count = 0;
        loop {
            let page = self.gateway.range(&request, BootInstant::now() + step)?;
            for key in page.kvs.iter().filter_map(|kv| layout::claimed_key(&kv.key)) {
                if glob::selects(pattern, key.as_str()) && seen.insert(key.to_string()) {
                    let look = self.describe(&key, BootInstant::now() + step)?;
                    if !look.is_unknown() && !each(SearchEvent::Key(Box::new(Listed { key, look }))) {
                        return Ok(());
                    }
                }
            }
            count += PAGE;
            let Some(last) = page.kvs.last().filter(|_| page.more && each(SearchEvent::Searched(count, None))) else {
                return Ok(());
            };
            request["key"] = api::encoded(&[&last.key[..], &[0]].concat());
        }
    }
}
