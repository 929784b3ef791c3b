//! A claim that asks: until it is granted, or the wait is over and the drop was sent.

use std::mem;
use std::time::Duration;

use super::{Claimant, Heard, Phase, Then};
use crate::claim::{Answer, Entry};
use crate::clock::Boot;
use crate::hold::pace::Pace;
use crate::hold::words::{End, News};
use crate::store::{Line, Look, Reply, StoreError};
use crate::timing;

/// How many grants in a row may come too late: a pause of this host explains one or two, then the line is too slow.
const MOST_LATE: u32 = 5;
/// How often a key that something foreign holds is looked at: that may be another thing by then.
const LOOK_AGAIN: Duration = Duration::from_secs(10);

impl Claimant {
    /// When the wait ends.
    pub(super) fn until(&self) -> Option<Boot> {
        self.terms.wait.map(|wait| self.began + wait)
    }

    /// When asking ends for want of an answer.
    pub(super) fn silent_at(&self) -> Boot {
        self.answered + self.terms.store_timeout
    }

    /// The end that time alone brings. A claim that does not wait has only the store's silence to end it.
    pub(super) fn is_over(&self, now: Boot, line: &Line) -> Option<End> {
        let silent = || End::Silent { after: now.since(self.answered), last: self.last.clone() };
        if now >= self.silent_at() {
            return Some(silent());
        }
        // The turn of a member of a set may come when its wait is over: it asks once.
        let until = self.until().filter(|_| self.terms.ask.wait && self.has_asked)?;
        // Busy is said only on the store's own word.
        (now >= until).then(|| if self.heard_busy { self.busy(self.terms.wait, line) } else { silent() })
    }

    pub(super) fn busy(&self, waited: Option<Duration>, line: &Line) -> End {
        End::Busy { held: Box::new(self.held.clone()), waited, now_ms: line.now_ms }
    }

    pub(super) fn try_ends(&self, now: Boot, line: &Line) -> Boot {
        let limit = match line.round_trip {
            None => self.first_try_limit,
            measured => timing::waiter_try_limit(measured, line.is_up),
        };
        let ends = (now + limit).min(self.silent_at());
        // The first try has its time, however short the wait: a store that is slow may still say who holds the key.
        let until = self.until().filter(|_| self.terms.ask.wait && self.may_be_known);
        until.map_or(ends, |until| ends.min(until))
    }

    pub(super) fn answered(
        &mut self,
        sent: Boot,
        now: Boot,
        line: &Line,
        rest: impl Fn(usize, Option<Duration>) -> Duration,
        answer: Answer,
    ) {
        match answer {
            Answer::Granted { number, left_ms } => self.granted((sent, now), line, number, left_ms),
            Answer::Waiting { position, lapse_ms, count, holders } => {
                (self.answered, self.heard_busy, self.may_be_known) = (now, true, true);
                self.pause = timing::FIRST_PAUSE;
                // A store that is not asked is not silent: it is asked again while it has time to answer.
                let rest = rest(position, lapse_ms.map(Duration::from_millis)).min(self.silent_at().since(now) / 2);
                // The store counts a lease in whole milliseconds: one more, else the look comes just too early.
                let until = now + rest + Duration::from_millis(1);
                let until = self.until().map_or(until, |end| until.min(end));
                self.is_held_by(now, line, count, holders, Then::Wait { position, until });
            }
            Answer::Busy { count, holders } => {
                self.answered = now;
                self.is_held_by(now, line, count, holders, Then::Leave);
            }
            // The mark that says so may have met a grant whose answer was lost.
            Answer::Gone => {
                self.may_be_known = true;
                self.leave(End::Removed, now);
            }
        }
    }

    pub(super) fn granted(&mut self, (sent, now): (Boot, Boot), line: &Line, number: u64, left_ms: u64) {
        // After an answer that took so long the first renewal would be due: one more ask makes the lease fresh.
        if now.since(sent) >= timing::renew_every(self.terms.ttl()) {
            self.may_be_known = true;
            self.late += 1;
            if self.late == MOST_LATE {
                let (name, took) = (&self.terms.store, now.since(sent).as_millis());
                let last =
                    StoreError::Unavailable(format!("{name} takes {took} ms to answer, too long for this --ttl"));
                self.leave(End::Silent { after: now.since(self.began), last }, now);
            }
            return;
        }
        self.news.push(News::Granted { number, sent, left: Duration::from_millis(left_ms) });
        self.phase = Phase::Holding { number };
        self.pace = Pace::new(self.terms.ttl(), sent);
        self.round_trips = vec![line.round_trip];
        self.watch(line);
        self.not_before = self.pace.due().min(now + timing::LISTEN_AFTER);
    }

    /// Notes who holds the key. An ask does not tell of what is foreign: that is looked at, and again now and then.
    pub(super) fn is_held_by(&mut self, now: Boot, line: &Line, count: usize, holders: Vec<Entry>, then: Then) {
        if !holders.is_empty() {
            let more = count.saturating_sub(holders.len());
            (self.held, self.looked) = (Look { holders, more, ..Look::default() }, None);
            return self.goes_on(now, line, then);
        }
        let left = self.held.foreign.as_ref().and_then(|foreign| foreign.left).unwrap_or(LOOK_AGAIN);
        if self.looked.is_some_and(|looked| now.since(looked) < left.min(LOOK_AGAIN)) {
            return self.goes_on(now, line, then);
        }
        self.phase = Phase::LookingAtForeign { began: now, then };
    }

    /// A look that failed leaves less to tell.
    pub(super) fn looked(&mut self, now: Boot, line: &Line, reply: Reply<Heard>) {
        let Phase::LookingAtForeign { began, then } = mem::replace(&mut self.phase, Phase::Asking) else { return };
        self.held = if let Ok(Heard::Look(look)) = reply { look } else { Look::default() };
        self.looked = Some(began);
        self.goes_on(now, line, then);
    }

    pub(super) fn goes_on(&mut self, now: Boot, line: &Line, then: Then) {
        match then {
            Then::Wait { position, until } => {
                self.news.push(News::Waiting { position, held: self.held.clone(), now_ms: line.now_ms });
                self.listen = Some(until);
            }
            Then::Leave => self.leave(self.busy(None, line), now),
        }
    }

    pub(super) fn not_answered(&mut self, sent: Boot, now: Boot, trouble: StoreError) {
        let end = match trouble {
            // It may have reached the store, and the order may be another claim's.
            StoreError::Cancelled => {
                self.may_be_known = true;
                return;
            }
            StoreError::NotReplicated(text) => {
                self.may_be_known = true;
                End::TooFew(text)
            }
            StoreError::Refused(text) => End::Refused(text),
            StoreError::Config(text) => End::Config(text),
            StoreError::ProcessLimit(text) => End::Limit(text),
            StoreError::Indeterminate(_) | StoreError::Unavailable(_) | StoreError::HostExhausted(_) => {
                return self.pauses(sent, now, trouble);
            }
        };
        self.leave(end, now);
    }

    pub(super) fn pauses(&mut self, sent: Boot, now: Boot, trouble: StoreError) {
        self.may_be_known |= matches!(trouble, StoreError::Indeterminate(_));
        // What fails at once says nothing of how slow the store is.
        if now.since(sent) >= self.first_try_limit {
            self.first_try_limit = timing::backoff(self.first_try_limit, timing::LONGEST_WAITERS_TRY);
        }
        let (since, until) = (self.answered, self.silent_at());
        self.news.push(News::Silent { trouble: trouble.to_string(), since, until });
        self.last = trouble;
        let next = (sent + self.pause).min(until);
        self.not_before = self.until().filter(|_| self.terms.ask.wait).map_or(next, |end| next.min(end));
        self.pause = timing::backoff(self.pause, timing::waiter_try_limit(None, true));
    }

    /// The end of a wait sends the `drop`: a frozen store must not run the ask later and leave a ghost.
    pub(super) fn leave(&mut self, end: End, now: Boot) {
        if !self.may_be_known {
            return self.ends(end);
        }
        // A store whose time is over is told, and its answer not waited for.
        let limit = if matches!(end, End::Silent { .. }) { Duration::ZERO } else { timing::LAST_WORD };
        (self.listen, self.not_before) = (None, now);
        self.phase = Phase::Leaving { end, by: now + limit, is_repeated: false };
    }

    /// A wait that ran out and gets no answer to its drop is not *busy*: nobody said that the key is still held.
    pub(super) fn left(&mut self, now: Boot, trouble: Option<StoreError>) {
        let Phase::Leaving { end, .. } = mem::replace(&mut self.phase, Phase::Over) else { return };
        let silence = now.since(self.answered);
        self.ends(match (end, trouble) {
            (End::Busy { waited: Some(_), .. }, Some(last)) => End::Silent { after: silence, last },
            (End::Silent { after, last }, Some(_)) => End::Silent { after: after.max(silence), last },
            (end, _) => end,
        });
    }

    pub(super) fn ends(&mut self, end: End) {
        self.news.push(News::NotObtained(end));
        self.phase = Phase::Over;
    }
}
