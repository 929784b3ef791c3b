//! The Redis store: one server, by itself or behind a proxy that passes single keys on.
//!
//! One round trip for an operation; a second where the server does not know the script yet. A request that was not
//! answered in time leaves its connection, and the next one begins on a new one.

mod dial;
mod errors;
mod foreign;
mod list;
mod look;
mod reads;
mod rights;
pub mod script;
mod url;
mod watch;
mod wire;

use std::collections::HashMap;
use std::time::Duration;

use redis::{ConnectionLike, RedisResult, Value, cmd};

use self::dial::Dialer;
use self::reads::Way;
use self::rights::Wants;
use self::script::{Call, wake_key};
pub(crate) use self::url::Address;
use self::watch::Watch;
use self::wire::{Cut, Wire};
use super::{Can, Find, Foreign, Limits, Line, Look, Options, Reply, Site, Store, StoreError};
use crate::claim::{Answer, ClaimId, Op, Renewal, Said};
use crate::clock::{self, Boot, ms};
use crate::key::Key;
use crate::net::cancel::Cancel;
use crate::timing;

/// How late a server notices that a BLPOP's time is over: its clock ticks ten times a second.
const TICK: Duration = Duration::from_millis(110);
/// The longest single BLPOP of a waiter, whose only connection answers nothing else before its end: where a new one is
/// refused, its last word must have this one within [`timing::LAST_WORD`]. With the tick it is 0.91 s, and 0.09 s are
/// left for the refusal and the word. Of the longest rest, 1.7 s, it makes two.
const LONGEST_BLOCK: Duration = Duration::from_millis(800);
/// The shortest wait for a wake-up; less is only slept.
const LEAST_WAIT: Duration = Duration::from_millis(50);
/// The most connections that are kept although they owe an answer: those of a silence as long as a store's default time.
const MOST_OWING: usize = 64;

/// A store on one server.
pub(crate) struct Redis {
    dialer: Dialer,
    cancel: Cancel,
    /// The connection that has answered the last request.
    wire: Option<Wire>,
    /// A holder's second connection, on which it waits for a call. So the first stays free: a renewal and a last word
    /// need no new login, look-up or place among the server's connections, which may all be refused by then.
    ear: Option<Wire>,
    /// How each claim stands, as far as is known.
    standing: HashMap<ClaimId, Standing>,
    watch: Watch,
    /// Connections that owe an answer, the newest first, with the key that it is about. The server may still carry out a
    /// change that was sent on one; a drop is sent after it.
    owing: Vec<(Option<Key>, Wire)>,
    /// How keys are looked at.
    way: Way,
    /// How often in a row the connection was closed on a SCAN.
    scans_closed: u32,
    /// The server has turned out to be an old one.
    is_old: bool,
    /// What is to be told of it.
    warning: Option<String>,
    /// How many replicas must have a grant or a renewal.
    replicas: u32,
    round_trips: RoundTrips,
    /// The server's clock at its last answer, in milliseconds, and when that came.
    clock: Option<(u64, Boot)>,
}

/// How a claim stands.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Standing {
    Holds,
    /// It is the next, and what holds the key is not rlock's.
    BehindForeign,
}

/// The last round trips, the newest first.
#[derive(Clone, Copy, Default)]
struct RoundTrips([Option<Duration>; 2]);

impl RoundTrips {
    fn add(&mut self, one: Duration) {
        self.0 = [Some(one), self.0[0]];
    }

    /// The shorter one: a single slow answer must not make every try that follows a long one.
    fn shorter(self) -> Option<Duration> {
        self.0.into_iter().flatten().min()
    }
}

impl Redis {
    /// A store that connects at its first request.
    pub(crate) fn new(address: Address, options: &Options, cancel: Cancel) -> Self {
        let mut dialer = Dialer::new(address, options.password_file.as_deref(), cancel.clone());
        options.login_hint.iter().for_each(|hint| dialer.hint_at_login(hint));
        Self {
            dialer,
            cancel,
            wire: None,
            ear: None,
            standing: HashMap::new(),
            watch: Watch::Unset,
            owing: Vec::new(),
            way: Way::default(),
            scans_closed: 0,
            is_old: false,
            warning: None,
            replicas: options.replicas,
            round_trips: RoundTrips::default(),
            clock: None,
        }
    }

    /// Sends what `send` sends, over the connection or a new one. Where a new one is refused, one that is open does, as
    /// soon as it has given the answer that it owes.
    fn request<T>(
        &mut self,
        what: (Wants, Option<&Key>),
        by: Boot,
        mut send: impl FnMut(&mut Wire) -> RedisResult<T>,
    ) -> Reply<T> {
        // The server may have closed it since, in a restart or because it was idle.
        if let Some(wire) = self.wire.take().filter(|wire| !wire.is_stale()) {
            return self.request_on(wire, what, by, &mut send);
        }
        let tried = self.dialer.dial(by).and_then(|wire| self.request_on(wire, what, by, &mut send));
        match tried {
            Ok(_) | Err(StoreError::Cancelled) => tried,
            // A store that is silent is so on each.
            Err(trouble) if by.left().is_zero() => Err(trouble),
            Err(StoreError::Indeterminate(_)) if self.dialer.wants_tls(by) => {
                let what = "wants TLS, which is not offered yet; give a port of it without TLS";
                Err(StoreError::Config(format!("{} {what}", self.name())))
            }
            Err(trouble) => match self.settled(by)? {
                Some(wire) => self.request_on(wire, what, by, &mut send),
                None => Err(trouble),
            },
        }
    }

    /// The newest connection that has given the answer that it owed, if one does until `by`.
    fn settled(&mut self, by: Boot) -> Reply<Option<Wire>> {
        while !self.owing.is_empty() {
            let (key, mut wire) = self.owing.remove(0);
            let cut = match wire.until(by).settle() {
                Ok(()) => return Ok(Some(wire)),
                Err(err) => Cut::of(&err),
            };
            // It may answer yet.
            if matches!(cut, Some(Cut::Late | Cut::Cancelled)) {
                self.owing.insert(0, (key, wire));
                return if cut == Some(Cut::Late) { Ok(None) } else { Err(StoreError::Cancelled) };
            }
        }
        Ok(None)
    }

    /// Sends what `send` sends, and files the connection by what came of it.
    fn request_on<T>(
        &mut self,
        mut wire: Wire,
        (wants, key): (Wants, Option<&Key>),
        by: Boot,
        send: &mut dyn FnMut(&mut Wire) -> RedisResult<T>,
    ) -> Reply<T> {
        let result = send(wire.until(by));
        if wire.is_open() && !matches!(wants, Wants::Wait | Wants::Replicate) {
            wire.round_trip().into_iter().for_each(|one| self.round_trips.add(one));
        }
        let err = match result {
            Ok(answer) => {
                self.wire = Some(wire);
                self.dialer.note_answer();
                return Ok(answer);
            }
            Err(err) => err,
        };
        let fault = errors::fault(&err, &self.dialer.at(key, wants));
        if wire.is_open() {
            self.dialer.note_answer();
        }
        if wire.is_open() && !fault.closes {
            self.wire = Some(wire);
            return Err(fault.trouble);
        }
        if fault.trouble != StoreError::Cancelled {
            self.dialer.turn();
        }
        if matches!(wants, Wants::Change | Wants::Wait) && wire.is_unanswered() {
            self.owing.insert(0, (key.cloned(), wire));
            // What was closed since can carry no drop, and what was answered since needs none.
            self.owing.retain(|(_, wire)| !wire.is_stale());
            self.owing.truncate(MOST_OWING);
        }
        Err(fault.trouble)
    }

    /// A request on the holder's second connection. The two change places after it, so that each shows in turn that it is
    /// still alive.
    fn listen(
        &mut self,
        key: Option<&Key>,
        until: Boot,
        send: impl FnMut(&mut Wire) -> RedisResult<Value>,
    ) -> Reply<Value> {
        std::mem::swap(&mut self.wire, &mut self.ear);
        let heard = self.request((Wants::Wait, key), until, send);
        if heard.is_err() {
            std::mem::swap(&mut self.wire, &mut self.ear);
        }
        heard
    }

    /// Runs the script.
    fn call(&mut self, key: &Key, op: &Op, call: &Call, by: Boot) -> Reply<Said> {
        let value = self.request((Wants::Change, Some(key)), by, |wire| {
            let known = call.by_name().query(wire);
            match known {
                Err(err) if err.code() == Some("NOSCRIPT") => call.by_text().query(wire),
                known => known,
            }
        });
        let told = script::read(op, &value?).map_err(|what| StoreError::Config(format!("{}: {what}", self.name())))?;
        self.clock = Some((told.now_ms, Boot::now()));
        Ok(told.said)
    }

    /// Notes how the claim stands after `said`. A drop that got no answer follows what may still be under way.
    fn note(&mut self, key: &Key, op: &Op, call: &Call, said: &Reply<Said>) {
        let standing = match (op, said) {
            (Op::Ask(_), Ok(Said::Ask(Answer::Granted { .. }))) => Some(Standing::Holds),
            (Op::Ask(_), Ok(Said::Ask(Answer::Waiting { position: 1, count: 0, .. }))) => Some(Standing::BehindForeign),
            (Op::Ask(_), Ok(_)) | (Op::Drop { .. }, _) => None,
            _ => return,
        };
        match standing {
            Some(standing) => self.standing.insert(op.id(), standing),
            None => self.standing.remove(&op.id()),
        };
        if !self.standing.values().any(|standing| *standing == Standing::BehindForeign) {
            self.watch = Watch::Unset;
        }
        if matches!(op, Op::Drop { .. }) && said.as_ref().is_err_and(|trouble| *trouble != StoreError::Cancelled) {
            // What is under way on other connections comes before it, or after it and finds the tombstone.
            for (_, wire) in self.owing.extract_if(.., |(about, _)| about.as_ref().is_none_or(|about| about == key)) {
                // With the script's text: nobody will be there to hear that the server does not know its name.
                wire.post_and_close(&call.by_text().get_packed_command());
            }
        }
    }

    /// Waits until enough replicas have what this connection has changed.
    fn replicate(&mut self, key: &Key, by: Boot) -> Reply<()> {
        if self.replicas == 0 {
            return Ok(());
        }
        // WAIT counts what was changed on its own connection: of a new one all replicas have everything already.
        let Some(wire) = self.wire.take().filter(|wire| !wire.is_stale()) else {
            let what = "closed the connection before its replicas were known to have the lock";
            return Err(StoreError::Indeterminate(format!("{} {what}", self.name())));
        };
        let (needed, spare) = (self.replicas, self.spare());
        let have: u32 = self.request_on(wire, (Wants::Replicate, Some(key)), by, &mut |wire| {
            // Zero would be for ever.
            let limit = by.left().saturating_sub(spare).as_millis().max(1);
            cmd("WAIT").arg(needed).arg(u64::try_from(limit).unwrap_or(u64::MAX)).query(wire)
        })?;
        if have >= needed {
            return Ok(());
        }
        Err(StoreError::NotReplicated(format!(
            "{}: {have} of the {needed} replicas of --wait-replicas have the lock in time; see to its replicas",
            self.name()
        )))
    }

    /// Notes that the server is an old one, and which it says that it is, if it does.
    fn note_old(&mut self, by: Boot) {
        if std::mem::replace(&mut self.is_old, true) {
            return;
        }
        let info = self.request((Wants::Look, None), by, |wire| cmd("INFO").arg("server").query::<String>(wire));
        self.warning = Some(errors::old_server(self.dialer.address(), &info.unwrap_or_default()));
    }

    /// Looks at keys, the first of which is `key`. A proxy may close the connection on what it does not take, and whoever
    /// ends a server or a connection does so too. They need not be told apart: both ways are right, and after a closing it
    /// is the other's turn.
    fn look_at<T>(
        &mut self,
        key: Option<&Key>,
        by: Boot,
        look: impl Fn(&mut Wire, &mut Way) -> RedisResult<T>,
    ) -> Reply<T> {
        let once = |store: &mut Self| {
            let mut way = store.way;
            let reply = store.request((Wants::Look, key), by, |wire| {
                let looked = look(wire, &mut way);
                if looked.as_ref().is_err_and(wire::is_closed) {
                    way = way.other();
                }
                looked
            });
            store.way = way;
            reply
        };
        let (answers, way) = (self.dialer.has_answered(), self.way);
        let reply = once(self);
        // One that has answered until then is a proxy, or was ended: it is asked once more. Others have their pauses.
        if reply.is_err() && answers && self.way != way { once(self) } else { reply }
    }

    /// How long before its end a request must end that the server itself ends, for its answer to be here: a connection
    /// that owes one is of no more use.
    fn spare(&self) -> Duration {
        TICK + self.round_trips.shorter().unwrap_or_default() * 3
    }
}

impl Site for Address {
    fn open(&self, options: &Options, cancel: &Cancel) -> Box<dyn Store> {
        Box::new(Redis::new(self.clone(), options, cancel.clone()))
    }

    fn login(&self) -> Option<String> {
        Some(format!("redis {:?} {:?}", self.place, self.user))
    }

    fn has_password(&self) -> bool {
        self.password.is_some()
    }

    fn advice(&self, error: &StoreError) -> Option<&'static str> {
        match error {
            StoreError::HostExhausted(_) => None,
            StoreError::Unavailable(_) => Some("check the server"),
            _ => Some("check that the server is up and reachable"),
        }
    }

    fn removal_command(&self, key: &Key, options: &Options) -> Option<String> {
        Some(format!("{} DEL {}", self.redis_cli(options.password_file.is_some()), crate::text::quoted(key.as_str())))
    }
}

impl Store for Redis {
    fn can(&self) -> Can {
        Can {
            least_ttl: timing::LEAST_TTL,
            greatest_ttl: timing::GREATEST_TTL,
            limits: Limits::Any,
            condemn: true,
            detached: true,
            replicas: true,
        }
    }

    fn name(&self) -> String {
        self.dialer.address().to_string()
    }

    fn line(&self) -> Line {
        Line {
            round_trip: self.round_trips.shorter(),
            is_up: self.wire.as_ref().is_some_and(|wire| !wire.is_stale()),
            clock: self.clock,
            now_ms: self
                .clock
                .map_or_else(clock::wall_ms, |(now_ms, heard)| now_ms.saturating_add(ms(Boot::now().since(heard)))),
        }
    }

    fn obey(&mut self, key: &Key, op: &Op, by: Boot) -> Reply<Said> {
        let call = Call::of(key, op);
        let said = self.call(key, op, &call, by);
        self.note(key, op, &call, &said);
        // A finish answers as a renewal, and needs no replica.
        let is_kept = matches!(
            (op, &said),
            (Op::Ask(_), Ok(Said::Ask(Answer::Granted { .. })))
                | (Op::Renew(_), Ok(Said::Renew(Renewal::Renewed { .. })))
        );
        if is_kept {
            self.replicate(key, by)?;
        }
        said
    }

    fn look(&mut self, key: &Key, by: Boot) -> Reply<Look> {
        self.look_at(Some(key), by, |wire, way| look::look_at(wire, way, key))
    }

    fn search(&mut self, pattern: Option<&str>, step: Duration, each: &mut dyn FnMut(Find) -> bool) -> Reply<()> {
        list::search(self, pattern, step, each)
    }

    fn remove_foreign(&mut self, key: &Key, shown: &Foreign, by: Boot) -> Reply<bool> {
        let Some(removal) = foreign::removal(key, &shown.seen) else {
            let what = format!("{}: rlock does not remove a {}; remove it with redis-cli", self.name(), shown.kind);
            return Err(StoreError::Config(what));
        };
        self.request((Wants::Remove, Some(key)), by, |wire| removal.query(wire))
    }

    fn wait(&mut self, claims: &[(&Key, ClaimId)], until: Boot) -> Reply<Option<ClaimId>> {
        let standing = |store: &Self, wanted| claims.iter().any(|(_, id)| store.standing.get(id) == Some(&wanted));
        if standing(self, Standing::BehindForeign) {
            return self.watch(claims, until);
        }
        // A waiter's only connection must be free for its last word; a holder has a second one.
        let holds = standing(self, Standing::Holds);
        let lists: Vec<String> = claims.iter().map(|(key, id)| wake_key(key, *id)).collect();
        let key = claims.first().map(|(key, _)| *key);
        loop {
            let rest = until.left().saturating_sub(self.spare());
            if rest <= LEAST_WAIT {
                break;
            }
            let block = if holds { rest } else { rest / parts(rest) };
            let mut is_old = false;
            let pop = |wire: &mut Wire| {
                let popped = cmd("BLPOP").arg(&lists).arg(format!("{:.3}", block.as_secs_f64())).query(wire);
                is_old = popped.as_ref().is_err_and(errors::is_of_old_server);
                popped
            };
            let woken = if holds { self.listen(key, until, pop) } else { self.request((Wants::Wait, key), until, pop) };
            if is_old {
                self.note_old(until);
            }
            match woken {
                Ok(Value::Array(popped)) => {
                    let list = popped.first().and_then(script::text);
                    let at = lists.iter().position(|one| list.as_deref() == Some(one));
                    return Ok(Some(claims[at.unwrap_or_default()].1));
                }
                Err(trouble) => return Err(trouble),
                Ok(_) => {}
            }
        }
        wire::sleep(&self.cancel, until).map_err(|_| StoreError::Cancelled)?;
        Ok(None)
    }

    fn warning(&mut self) -> Option<String> {
        self.warning.take()
    }
}

/// In how many parts of the same length a waiter listens for so long.
fn parts(rest: Duration) -> u32 {
    u32::try_from(rest.as_micros().div_ceil(LONGEST_BLOCK.as_micros())).unwrap_or(u32::MAX).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_waiters_connection_is_free_within_its_last_word() {
        assert!(LONGEST_BLOCK + TICK < timing::LAST_WORD);
        let ms = Duration::from_millis;
        for (rest, count) in [(1, 1), (800, 1), (801, 2), (891, 2), (1600, 2), (1601, 3), (60_000, 75)] {
            assert_eq!(parts(ms(rest)), count, "{rest} ms");
            assert!(ms(rest) / count <= LONGEST_BLOCK);
        }
    }

    #[test]
    fn one_slow_answer_is_not_the_line() {
        let ms = Duration::from_millis;
        let mut round_trips = RoundTrips::default();
        assert_eq!(round_trips.shorter(), None);
        for (one, shorter) in [(900, 900), (2, 2), (3, 2), (900, 3), (4, 4), (900, 4), (800, 800), (850, 800)] {
            round_trips.add(ms(one));
            assert_eq!(round_trips.shorter(), Some(ms(shorter)));
        }
    }
}
