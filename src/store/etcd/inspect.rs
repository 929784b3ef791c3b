//! Reads a key's status, searches for keys, and removes other programs' locks.

use std::collections::HashSet;
use std::time::Duration;

use super::Etcd;
use super::client::PAGE;
use super::client::api::{self, KeyValue};
use super::layout::{self, Listing, ROOT, Ticket, TicketState};
use crate::clock::{BootInstant, wall_ms};
use crate::key::Key;
use crate::store::records::RecordStore as _;
use crate::store::{Foreign, ForeignKind, Found, KeyStatus, StoreResult, Visit, bulk, glob};
use crate::text::shown;

/// The most holders whose remaining lease is read, at one request each. Further holders are shown with their full ttl.
const MOST_TIMED: usize = 16;
/// How much of a name is shown, in characters.
const LONGEST_NAME: usize = 200;

fn describe_foreign(kv: &KeyValue) -> String {
    let what = match &kv.value[..] {
        [] if kv.key.ends_with(format!("/{:x}", kv.lease).as_bytes()) => "etcdctl lock or a Go concurrency.Mutex",
        value if value.starts_with(b"{\"rlock\":") && !value.starts_with(b"{\"rlock\":1,") => "a newer rlock",
        _ => "another program",
    };
    if kv.lease == 0 {
        format!("{what} at {}", shown(&String::from_utf8_lossy(&kv.key), LONGEST_NAME))
    } else {
        format!("{what} with lease {:x}", kv.lease)
    }
}

impl Etcd {
    pub(super) fn key_status(&mut self, key: &Key, deadline: BootInstant) -> StoreResult<KeyStatus> {
        let listing = self.read_listing(key, deadline)?;
        self.status_of(&listing, deadline)
    }

    pub(super) fn status_of(&mut self, listing: &Listing, deadline: BootInstant) -> StoreResult<KeyStatus> {
        let mut status = KeyStatus { now_ms: wall_ms(), ..KeyStatus::default() };
        let api::ResponseHeader { cluster_id, revision, .. } = listing.header;
        status.facts.push(("etcd".into(), format!("cluster {cluster_id:x} at revision {revision}")));
        for (at, (kv, _)) in listing.all.iter().enumerate() {
            let name = String::from_utf8_lossy(&kv.key);
            let fact = format!("{name}, lease {:x}, created at revision {}", kv.lease, kv.create_revision);
            status.facts.push(("entry".into(), fact));
            match (Ticket::parse(kv), at.checked_sub(listing.holding)) {
                (Some(ticket), None) => self.add_holder(&mut status, &ticket, deadline)?,
                (Some(ticket), Some(_)) => {
                    status.queue.push(ticket.entry(status.now_ms.saturating_add(ticket.claim.ttl_ms)));
                }
                (None, None) if status.foreign.is_none() => status.foreign = Some(self.foreign(kv, deadline)?),
                (None, None) => {}
                (None, Some(ahead)) => status.foreign_queue.push((ahead + 1, describe_foreign(kv))),
            }
        }
        Ok(status)
    }

    fn add_holder(&mut self, status: &mut KeyStatus, ticket: &Ticket, deadline: BootInstant) -> StoreResult<()> {
        let claim = &ticket.claim;
        let is_timed = status.holders.len() < MOST_TIMED;
        let left_ms = if is_timed { self.client.time_to_live(ticket.lease, deadline)? } else { claim.ttl_ms };
        status.holders.push(ticket.entry(status.now_ms.saturating_add(left_ms)));
        status.revoked.extend((claim.state == TicketState::Revoked).then_some(claim.id));
        if claim.limit.is_exclusive() {
            status.last_token = claim.token;
        }
        Ok(())
    }

    fn foreign(&mut self, kv: &KeyValue, deadline: BootInstant) -> StoreResult<Foreign> {
        let left = (kv.lease != 0)
            .then(|| self.client.time_to_live(kv.lease, deadline))
            .transpose()?
            .map(Duration::from_millis);
        let kind = ForeignKind::Value(if left.is_some() { "lease" } else { "key" }.into());
        let seen = if layout::is_removable(kv) { layout::snapshot(kv) } else { Vec::new() };
        Ok(Foreign { kind, what: describe_foreign(kv), value: kv.value.clone(), left, seen })
    }

    /// Finds the keys in use that match `pattern`. Scans names by prefix, and reads values only for possible claims.
    pub(super) fn find_keys(
        &mut self,
        pattern: Option<&str>,
        request_timeout: Duration,
        on_event: Visit<'_>,
    ) -> StoreResult<()> {
        // For a literal pattern, scan only `KEY/`: a role limited to that prefix may not scan the wider prefix `KEY`.
        let literal = pattern.and_then(glob::literal).map_or(glob::literal_prefix(pattern).into(), |key| key + "/");
        let mut request = api::with(api::prefixed(&literal), [("keys_only", true.into()), ("limit", PAGE.into())]);
        let mut seen = HashSet::new();
        let mut count = 0;
        loop {
            let page = self.client.range(&request, BootInstant::now() + request_timeout)?;
            let mut keys: Vec<_> = page.kvs.iter().filter_map(|kv| layout::claimed_key(&kv.key)).collect();
            keys.retain(|key| glob::selects(pattern, key.as_str()) && seen.insert(key.clone()));
            if !self.visit_keys(&keys, request_timeout, on_event)? {
                return Ok(());
            }
            count += PAGE;
            let Some(last) = page.kvs.last() else { return Ok(()) };
            if !page.more || !on_event(Found::Progress(count, None)) {
                return Ok(());
            }
            // Skip past rlock's records, which may make up most of the keyspace.
            let is_among_records = literal.is_empty() && last.key.starts_with(ROOT.as_bytes());
            request["key"] =
                if is_among_records { api::prefixed(ROOT)["range_end"].take() } else { api::just_after(&last.key) };
        }
    }

    /// Reports those of `keys` that are in use. Returns false if `on_event` has ended the search.
    fn visit_keys(&mut self, keys: &[Key], request_timeout: Duration, on_event: Visit<'_>) -> StoreResult<bool> {
        let deadline = || BootInstant::now() + request_timeout;
        for keys in keys.chunks(bulk::MOST_KEYS) {
            for (key, status) in bulk::attempt(keys, || self.statuses(keys, deadline())) {
                let status = status.map_or_else(|| self.key_status(key, deadline()), Ok)?;
                if !status.is_unknown() && !on_event(Found::Key(key.clone(), status)) {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    pub(super) fn delete_foreign(&mut self, key: &Key, shown: &Foreign, deadline: BootInstant) -> StoreResult<bool> {
        let listing = self.read_listing(key, deadline)?;
        let Some((kv, _)) = listing.all.iter().find(|(kv, _)| layout::snapshot(kv) == shown.seen) else {
            return Ok(false);
        };
        let removal = api::txn(&[api::is_at(&kv.key, kv.mod_revision)], &[api::delete(&kv.key)], &[]);
        Ok(self.client.txn(&removal, deadline)?.succeeded)
    }
}
