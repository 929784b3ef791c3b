//! Changes the freezes that share a claim: reads the claim, amends it, and repeats that if somebody else was quicker.

use std::cmp::Reverse;

use crate::claim::freeze::{FreezeChange, FreezeList, Unchangeable};
use crate::claim::{AmendRequest, ClaimId, Entry, Op, OpResult, RenewRequest, RenewResult};
use crate::clock::{BootInstant, ms};
use crate::exit::ExitKind;
use crate::key::Key;
use crate::lock::traced;
use crate::report::{Notice, ticked};
use crate::run::new_claim_id;
use crate::store::{KeyStatus, OpRequest};
use crate::subcommand::client::RetryingClient;
use crate::timing;

/// How many revisions there are to draw from. Any program that reads JSON keeps such a number exact.
const REVISIONS: u128 = 1 << 48;

/// The store's answer to one request.
#[derive(PartialEq, Eq)]
enum AmendResult {
    Stored,
    Refused,
    /// A retry was refused, perhaps because the first try had worked.
    Doubtful,
}

/// A claim after a change of its freezes.
#[derive(Clone)]
pub(in crate::subcommand) struct Amended {
    /// The claim before the change. If an earlier try may have made the change unnoticed, the claim before that try.
    pub(in crate::subcommand) held: Entry,
    pub(in crate::subcommand) freezes: FreezeList,
    pub(in crate::subcommand) now_ms: u64,
}

impl Amended {
    pub(in crate::subcommand) fn is_closed(&self) -> bool {
        self.freezes.all.is_empty()
    }
}

/// Makes `change` to the claim `id`. `status` must be fresh, since the change can replace the lease. Fails with 69 if
/// the store has not taken the change within `--store-timeout`.
pub(in crate::subcommand) fn amend(
    client: &mut RetryingClient<'_>,
    key: &Key,
    id: ClaimId,
    mut status: KeyStatus,
    change: &FreezeChange,
) -> anyhow::Result<Result<Amended, Unchangeable>> {
    let deadline = BootInstant::now() + client.settings.timeout;
    let mut before_doubt = None;
    loop {
        let Some(held) = status.holder(id).cloned() else { return Ok(Err(Unchangeable::Absent)) };
        let now_ms = status.now_ms;
        if !is_majority(&status, copies(&status, id).len()) {
            restore_copies(client, key, &held, now_ms)?;
            status = read_again(client, key, deadline)?;
            continue;
        }

        let revision = u64::try_from(new_claim_id()?.bits() % REVISIONS).unwrap_or_default() + 1;
        let amendments = match plan(&status, &held, change, revision, ms(client.store.features().least_ttl)) {
            Ok(amendments) => amendments,
            Err(why) => return Ok(Err(why)),
        };

        let mut results = Vec::new();
        for (request, _) in &amendments {
            results.push(send(client, key, request, change)?);
        }
        let held = before_doubt.clone().unwrap_or(held);
        if let ([(_, freezes)], [AmendResult::Stored]) = (&amendments[..], &results[..]) {
            return Ok(Ok(Amended { held, freezes: freezes.clone(), now_ms }));
        }

        // A reply may have been lost, or each request may have reached only some servers of a quorum.
        status = read_again(client, key, deadline)?;
        if let Some(freezes) = stored_result(&status, id, &amendments) {
            return Ok(Ok(Amended { held, freezes, now_ms }));
        }
        if results != [AmendResult::Refused] || !status.servers.is_empty() {
            before_doubt = Some(held);
        }
    }
}

/// Reads the key after a short pause, unless `deadline` has passed.
fn read_again(client: &mut RetryingClient<'_>, key: &Key, deadline: BootInstant) -> anyhow::Result<KeyStatus> {
    if deadline.left().is_zero() {
        let why = "the store has not confirmed the change of its freezes; see `rlock doctor`";
        return Err(ExitKind::Unavailable.error(format!("{}: {why}", ticked(key.as_str()))).into());
    }
    client.sleep(timing::LINGER)?;
    client.inspect(key)
}

/// Copies the claim `held` to the servers of a quorum that lack it, as after they have restarted in turn. A renewal for
/// the time that is left does that.
fn restore_copies(client: &mut RetryingClient<'_>, key: &Key, held: &Entry, now_ms: u64) -> anyhow::Result<()> {
    let Entry { id, limit, until_ms, .. } = *held;
    let ttl_ms = until_ms.saturating_sub(now_ms).max(1);
    let renewal = RenewRequest { id, limit, ttl_ms, process: false, token: None, metadata: String::new() };
    client.apply(key, &Op::Renew(renewal)).map(drop)
}

/// The claim `id` on each server that has it, with its end on the clock of `status`. Only a quorum has several copies,
/// and they can differ.
pub(super) fn copies(status: &KeyStatus, id: ClaimId) -> Vec<Entry> {
    let mut servers: Vec<_> = status.servers.iter().flat_map(|(_, status)| status).collect();
    if status.servers.is_empty() {
        servers.push(status);
    }
    let copy_on = |server: &KeyStatus| {
        let copy = server.holder(id)?.clone();
        Some(Entry { until_ms: copy.until_ms.saturating_add(status.now_ms).saturating_sub(server.now_ms), ..copy })
    };
    servers.into_iter().filter_map(copy_on).collect()
}

fn is_majority(status: &KeyStatus, copies: usize) -> bool {
    copies * 2 > status.servers.len()
}

/// Returns a request for each different copy of `held`, with the freezes that it leaves. Each server's own list is
/// changed, so no freeze that a majority has is ever overwritten.
fn plan(
    status: &KeyStatus,
    held: &Entry,
    change: &FreezeChange,
    revision: u64,
    least_ms: u64,
) -> Result<Vec<(AmendRequest, FreezeList)>, Unchangeable> {
    let mut copies = copies(status, held.id);
    copies.sort_by_cached_key(|copy| (copy.metadata.clone(), Reverse(copy.until_ms)));
    let mut amendments = Vec::new();
    let mut reached = 0;
    let mut why = Unchangeable::Absent;
    for alike in copies.chunk_by(|one, other| one.metadata == other.metadata) {
        let copy = Entry { process: held.process, ..alike[0].clone() };
        let mut freezes = FreezeList::of(&copy, status.now_ms);
        match freezes.amend(&copy, change, revision, status.now_ms, least_ms) {
            Ok(request) => {
                reached += alike.len();
                amendments.push((request, freezes));
            }
            Err(refusal) => why = refusal,
        }
    }
    if is_majority(status, reached) { Ok(amendments) } else { Err(why) }
}

fn send(
    client: &mut RetryingClient<'_>,
    key: &Key,
    request: &AmendRequest,
    change: &FreezeChange,
) -> anyhow::Result<AmendResult> {
    let op = Op::Amend(request.clone());
    let is_provisional = matches!(change, FreezeChange::Join(it) | FreezeChange::Update(it) if it.is_waiting);
    let request = OpRequest { is_provisional, ..OpRequest::new(key, &op) };
    let mut tries = 0;
    let (result, warning) = client.request(|store, deadline| {
        tries += 1;
        let outcome = traced::apply(store, request, deadline);
        Ok((outcome.result?, outcome.warning))
    })?;
    if let Some(warning) = warning.filter(|warning| client.warning.as_ref() != Some(warning)) {
        client.logger.log(&Notice::Warning(&warning));
        client.warning = Some(warning);
    }
    Ok(match result {
        OpResult::Renew(RenewResult::Renewed { .. }) => AmendResult::Stored,
        _ if tries > 1 => AmendResult::Doubtful,
        _ => AmendResult::Refused,
    })
}

/// The freezes of the claim `id`, if a majority has stored one of the `amendments`. It is closed only if a majority
/// has closed it.
fn stored_result(status: &KeyStatus, id: ClaimId, amendments: &[(AmendRequest, FreezeList)]) -> Option<FreezeList> {
    let result_of = |copy: Entry| amendments.iter().find(|(request, _)| request.metadata == copy.metadata);
    let results = copies(status, id).into_iter().filter_map(result_of).map(|(_, freezes)| freezes);
    let (closed, open): (Vec<_>, Vec<_>) = results.partition(|freezes| freezes.all.is_empty());
    if is_majority(status, closed.len()) {
        closed.first().copied().cloned()
    } else if is_majority(status, closed.len() + open.len()) {
        open.first().copied().cloned()
    } else {
        None
    }
}
