//! Recovery from a server that has lost data, by a restart, a failover, a flush or eviction. No I/O.
//!
//! Every request carries a [`Witness`]: the holders that the client last saw. Before the operation, `recovery.lua` puts
//! back those that are missing although they neither left a tombstone nor expired.
//!
//! * A holder's witness is its own entry, for as long as its lease lasts by its own clock. It comes before the queue,
//!   and displaces holders that were granted earlier. A later grant beats it.
//! * A waiter's witness is the holders in its way. One that is put back keeps its own place, like any holder. One that
//!   cannot be put back blocks the key until it is heard from, or its ttl has passed.
//! * Only a confirmed answer makes a witness. A master that is cut off would show holders that its successor never had.
//! * A server that has just started or been promoted grants nothing new for a *grace*, which protects holders that
//!   nobody waits behind. Holders that no witness can name get at least that time.
//!
//! A holder is not put back if the lease that the waiter last saw has run out, or if the key has no room for it. The
//! first two waiters see the 100 oldest holders, and the others see eight. Further holders are only counted, and block
//! the key until that many claims hold or have ended.
//!
//! If a lease expires before its command starts, the run needs proof that nobody held the key meanwhile. If the server
//! has lost that proof, or the reply with it is lost, rlock exits 79 and runs nothing.

#[cfg(test)]
pub(crate) mod model;
#[cfg(test)]
mod simulator;

use std::borrow::Cow;
use std::collections::HashMap;
use std::time::Duration;

use redis::Value;

use super::client::connection::Connection;
use super::client::reply::{items, text};
use super::layout::{RECOVERY_KEYS, entry_text, side_key};
use super::promotion::GraceLengths;
use super::script::{Call, entry};
use crate::claim::{AcquireResult, ClaimId, Entry, Op, OpResult, RenewResult};
use crate::clock::{BootInstant, ms};
use crate::key::Key;
use crate::store::Recovery;

/// How many holders the reply to any waiter lists. The first two waiters get more.
pub(super) const SEEN_BY_ALL: usize = 8;
/// The most arguments of an operation, its name included.
const MOST_ARGS: usize = 7;
/// A claim is given up after this many reclaims in a row without proof that nobody else held the key meanwhile, because
/// two holders may be taking the key from each other.
const MOST_UNPROVEN: u32 = 5;
/// The time after which a further reclaim no longer counts as "in a row" towards giving the claim up. Holders check
/// their key every second, so any rival has noticed the claim by then.
const SETTLED: Duration = Duration::from_millis(2500);

/// Whether a client's memory of a key's holders is that of a holder or of a waiter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WitnessKind {
    /// A holder's view of its own entry.
    Own,
    /// A waiter's view of the holders that block it.
    Seen,
    /// A waiter's view, taken while the server was waiting for lost holders.
    Recovering,
}

/// What a client knows of a key's holders.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Witness {
    /// Whether a holder or a waiter saw these holders.
    pub kind: WitnessKind,
    /// When the client saw the holders, on the server's clock.
    pub seen_ms: u64,
    /// The number of holders.
    pub count: usize,
    /// The holders, or the first few of many.
    pub holders: Vec<Entry>,
}

impl Call {
    /// Makes this Lua call first restore any lost holders in `witness`, the holders that the client last saw. Its reply
    /// then comes in an [`Envelope`]. At least `least_left` of the server's `grace` remains.
    #[must_use]
    pub fn recovering(
        mut self,
        key: &Key,
        grace: GraceLengths,
        least_left: Duration,
        witness: Option<&Witness>,
    ) -> Self {
        self.keys.extend(RECOVERY_KEYS.map(|name| side_key(key, name)));
        self.args.resize(MOST_ARGS, String::new());
        let call = self.with(&ms(grace.new)).with(&ms(grace.longest())).with(&ms(least_left));
        let Some(Witness { kind, seen_ms, count, holders }) = witness else {
            return call.with(&"").with(&0).with(&0).with(&0);
        };
        let kind = match kind {
            WitnessKind::Own => "own",
            WitnessKind::Seen => "seen",
            WitnessKind::Recovering => "recovering",
        };
        let call = call.with(&kind).with(seen_ms).with(count).with(&holders.len());
        holders.iter().fold(call, |call, holder| call.with(&entry_text(holder)))
    }

    pub(super) fn is_recovering(&self) -> bool {
        self.args.len() > MOST_ARGS
    }

    /// Completes the call for `connection`. The script cannot see a client's address, which decides the length of the
    /// grace. A call that is not [recovering](Self::recovering) ignores the further argument.
    pub(super) fn over(&self, connection: &Connection) -> Cow<'_, Self> {
        if connection.is_remote() { Cow::Owned(self.clone().with(&"remote")) } else { Cow::Borrowed(self) }
    }
}

/// Whether an operation found its claim lost, and put it back.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Reclaim {
    /// The operation did not restore the claim.
    #[default]
    None,
    /// The claim was restored during a grace, so nobody else can have held the key.
    Proven,
    /// The claim was restored, but somebody else may have held the key meanwhile.
    Unproven,
}

/// The recovery information that the Lua script adds to an operation's reply.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Envelope {
    /// If not zero, the refusal in the reply is not final: it is due to a recovery that lasts this long at most.
    pub put_off_ms: u64,
    /// For a refused acquire request: how much longer, at most, the server waits for lost holders.
    pub awaited_ms: u64,
    /// Whether the operation restored the client's lost claim.
    pub reclaim: Reclaim,
    /// Whether the server keeps copies of the key's claims without a TTL, which a `volatile-*` policy cannot evict.
    pub has_pins: bool,
    /// The client's entry, if the operation gave it a lease.
    pub own: Option<Entry>,
    /// The claims that the Lua script could not wake.
    pub unwoken: Vec<ClaimId>,
}

impl Envelope {
    /// Splits the Lua script's reply into its recovery information and the operation's own reply. Any other value is
    /// passed on as it is.
    pub fn open(reply: &Value) -> (Self, &Value) {
        // The trailing fields are read elsewhere: the server's mode, and two about a recent promotion.
        let [inner, tag, Value::Int(put_off), Value::Int(awaited), Value::Int(reclaim), pins, own, unwoken, ..] =
            items(reply)
        else {
            return (Self::default(), reply);
        };
        if text(tag).as_deref() != Some("recovery") {
            return (Self::default(), reply);
        }
        let reclaim = match reclaim {
            0 => Reclaim::None,
            1 => Reclaim::Proven,
            _ => Reclaim::Unproven,
        };
        let envelope = Self {
            put_off_ms: put_off.unsigned_abs(),
            awaited_ms: awaited.unsigned_abs(),
            reclaim,
            has_pins: *pins == Value::Int(1),
            own: entry(own),
            unwoken: text(unwoken).unwrap_or_default().split(' ').filter_map(ClaimId::parse).collect(),
        };
        (envelope, inner)
    }

    /// Whether the Lua script's `reply` says that the server is in cluster mode.
    pub(super) fn is_from_cluster(reply: &Value) -> bool {
        items(reply).get(8).and_then(text).as_deref() == Some("cluster")
    }
}

/// The holders that each of a client's claims last saw. Kept across a change of master.
#[derive(Debug, Default)]
pub struct Witnesses(HashMap<ClaimId, ClaimWitness>);

#[derive(Clone, Debug)]
struct ClaimWitness {
    witness: Witness,
    /// For a holder: the end of its lease.
    ends: Option<BootInstant>,
    /// When the claim was last reclaimed without proof that nobody else had held the key, and how many times in a row.
    unproven: Option<(BootInstant, u32)>,
}

/// What a claim knew of its key's holders before a request. It is restored if the reply cannot be shown to come from
/// the current master.
#[derive(Debug)]
pub(super) struct WitnessSnapshot(ClaimId, Option<ClaimWitness>);

impl Witnesses {
    /// Returns the holders that claim `id` last saw, to send with a request. `None` once its own lease has ended.
    pub fn of(&self, id: ClaimId, now: BootInstant) -> Option<&Witness> {
        self.0.get(&id).filter(|known| known.ends.is_none_or(|ends| now < ends)).map(|known| &known.witness)
    }

    /// Whether a renewal by the run that acquired a claim shows that the claim expired and was restored unnoticed: the
    /// entry's start time differs from the start time in the last reply.
    pub(super) fn has_missed_reclaim(&self, op: &Op, envelope: &Envelope, result: &OpResult) -> bool {
        let is_owner = matches!(op, Op::Renew(request) if request.token.is_some());
        let was_stored = matches!(result, OpResult::Renew(RenewResult::Renewed { restored: false, .. }));
        let known = self.0.get(&op.id()).filter(|known| known.witness.kind == WitnessKind::Own);
        let last = known.and_then(|known| known.witness.holders.first());
        let is_new = last.zip(envelope.own.as_ref()).is_some_and(|(last, own)| last.since_ms != own.since_ms);
        is_owner && was_stored && is_new
    }

    pub(super) fn snapshot(&self, id: ClaimId) -> WitnessSnapshot {
        WitnessSnapshot(id, self.0.get(&id).cloned())
    }

    /// Resets what a claim knows of its key's holders to the snapshot, discarding what later replies showed.
    pub(super) fn restore(&mut self, WitnessSnapshot(id, known): WitnessSnapshot) {
        self.0.remove(&id);
        self.0.extend(known.map(|known| (id, known)));
    }

    /// Whether a reply since the snapshot has shown the claim a holder or a lease that it did not know.
    pub(super) fn has_new_holders(&self, WitnessSnapshot(id, known): &WitnessSnapshot) -> bool {
        let Some(ClaimWitness { witness, .. }) = self.0.get(id) else { return false };
        let (count, holders) =
            known.as_ref().map_or((0, &[][..]), |known| (known.witness.count, &known.witness.holders));
        witness.count > count || witness.holders.iter().any(|held| !holders.contains(held))
    }

    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Records the reply to `op`, which was sent at `sent` and run at the server's `now_ms`. Returns the result for the
    /// caller. A reply that defers the operation (`put_off_ms`) must not be passed here.
    pub fn on_reply(
        &mut self,
        op: &Op,
        sent: BootInstant,
        now_ms: u64,
        envelope: &Envelope,
        result: OpResult,
    ) -> OpResult {
        let before = self.0.remove(&op.id());
        let mut unproven = before.and_then(|known| known.unproven);
        if envelope.reclaim == Reclaim::Unproven {
            let earlier = unproven.filter(|(last, _)| sent.since(*last) < SETTLED).map_or(0, |(_, count)| count);
            unproven = Some((sent, earlier + 1));
        }
        let mut remember = |kind, count, holders, ends| {
            let witness = Witness { kind, seen_ms: now_ms, count, holders };
            self.0.insert(op.id(), ClaimWitness { witness, ends, unproven });
        };
        if let Some(own) = &envelope.own {
            let left = Duration::from_millis(own.until_ms.saturating_sub(now_ms));
            remember(WitnessKind::Own, 1, vec![own.clone()], Some(sent + left));
        } else if let OpResult::Acquire(AcquireResult::Waiting { count, holders, .. }) = &result {
            let kind = if envelope.awaited_ms > 0 { WitnessKind::Recovering } else { WitnessKind::Seen };
            remember(kind, *count, holders.clone(), None);
        }
        match (op, result) {
            (Op::Renew(_), OpResult::Renew(RenewResult::Renewed { .. }))
                if unproven.is_some_and(|(_, count)| count >= MOST_UNPROVEN) =>
            {
                OpResult::Renew(RenewResult::Gone)
            }
            (Op::Renew(_), OpResult::Renew(RenewResult::Renewed { left_ms, restored })) => {
                OpResult::Renew(RenewResult::Renewed {
                    left_ms,
                    restored: restored || envelope.reclaim != Reclaim::None,
                })
            }
            (_, result) => result,
        }
    }
}

/// The holders that each claim last saw, by key, because claim references can name one id with several keys.
#[derive(Default)]
pub(super) struct WitnessesByKey(HashMap<Key, Witnesses>);

impl WitnessesByKey {
    pub(super) fn of(&self, key: &Key, op: &Op, sent: BootInstant) -> Option<&Witness> {
        self.0.get(key)?.of(op.id(), sent)
    }

    /// Runs `action` on what this client has seen of the holders of `key`, then removes the key's map entry if empty.
    pub(super) fn with<T>(&mut self, key: &Key, action: impl FnOnce(&mut Witnesses) -> T) -> T {
        let witnesses = self.0.entry(key.clone()).or_default();
        let result = action(witnesses);
        if witnesses.is_empty() {
            self.0.remove(key);
        }
        result
    }

    pub(super) fn recovery_in(&self, key: &Key, op: &Op, envelope: &Envelope, result: &OpResult) -> Option<Recovery> {
        if envelope.put_off_ms > 0 {
            Some(Recovery::Grace)
        } else if envelope.reclaim == Reclaim::Unproven {
            Some(Recovery::UnprovenReclaim)
        } else {
            self.0.get(key)?.has_missed_reclaim(op, envelope, result).then_some(Recovery::UnseenReclaim)
        }
    }
}
