//! Decides how long a waiter far back rests without a connection. No clock, no I/O.
//!
//! Each of its refreshes is a login, which costs the server about as much as a hand-over. So rests grow with the queue,
//! until all waiters together log in some 45 times a second. The queue waits for a waiter that rests
//! (see [`absence`](super::absence)), so the waiters return one after another, in their order.

#[cfg(test)]
mod tests;

use std::time::Duration;

use super::absence::{self, LONGEST_ABSENCE};
use super::layout::Lineup;
use crate::clock::BootInstant;
use crate::timing;

/// The last queue position at which a waiter keeps its connection open.
const NEAR: usize = 8;
/// How much each queue position adds to the poll interval, or beyond `NEAR` to the refresh interval.
const PER_POSITION: Duration = Duration::from_millis(20);
/// From this length of the queue to [`LARGE_CROWD`], what a position adds to a rest grows with the length.
const CROWD: u32 = 100;
/// At this length, a position adds more than two cores need for a hand-over and its logins. Waiters that return faster
/// than they are served must log in again, which slows the hand-overs further.
const LARGE_CROWD: u32 = 250;
/// The longest time between the refreshes of a waiter that stays connected. It leaves 4 s before its place expires.
const LONGEST_REFRESH: Duration = Duration::from_secs(6);
/// In a stalled queue, a waiter's poll interval is its position times the length of the stall, divided by this. It
/// never exceeds [`timing::REFRESH`].
const POLL_SHARE: u32 = 50;

/// A waiter's position, and how it has changed.
#[derive(Clone, Copy)]
pub(super) struct Place {
    position: usize,
    since: BootInstant,
    /// For each of the last two refreshes, the time that the queue took to advance by one. `None` if it stood still.
    paces: [Option<Duration>; 2],
    /// How long the last refresh took, with its login.
    took: Duration,
    seen_at: BootInstant,
    /// How long the waiter rests if it has no connection.
    pub(super) rest: Duration,
}

impl Place {
    /// Returns the place after a request that was `sent` and is answered `now`. It has found `lineup` at the server's
    /// time `now_ms`.
    pub(super) fn after(
        before: Option<Self>,
        lineup: &Lineup,
        now_ms: u64,
        (sent, now): (BootInstant, BootInstant),
    ) -> Self {
        let position = lineup.position;
        let since = before.filter(|before| before.position == position).map_or(now, |before| before.since);
        let pace = before.and_then(|it| now.since(it.seen_at).checked_div(count(it.position.saturating_sub(position))));
        let paces = [pace, before.and_then(|before| before.paces[0])];
        let took = now.since(sent);
        // A hand-over takes about half as long as a refresh with its login. One slow refresh may be chance. After two,
        // the longer rests relieve a server that cannot keep up.
        let hand_over = before.map_or(Duration::ZERO, |before| before.took.min(took).min(timing::REFRESH) / 2);
        let rest = offline_rest(lineup, now_ms, paces, hand_over);
        Self { position, since, paces, took, seen_at: now, rest }
    }

    pub(super) fn is_far(self) -> bool {
        self.position > NEAR
    }

    pub(super) fn poll_interval(self, now: BootInstant) -> Duration {
        (PER_POSITION.max(now.since(self.since) / POLL_SHARE) * count(self.position)).min(timing::REFRESH)
    }
}

fn count(positions: usize) -> u32 {
    u32::try_from(positions).unwrap_or(u32::MAX)
}

/// Returns how long a waiter without a connection rests. Waiters whose places have expired do not count.
///
/// In a queue that stands still, that depends on the position, the queue's length and a slow `hand_over`. While the
/// queue moves, the rest ends at the waiter's earliest turn, which follows from when the waiters ahead return. Once two
/// `paces` show that the queue is slower, it ends halfway to the front. One proves nothing, as it may include a stall.
fn offline_rest(lineup: &Lineup, now_ms: u64, paces: [Option<Duration>; 2], hand_over: Duration) -> Duration {
    let is_live = |until_ms: &&u64| **until_ms > now_ms;
    let length = count(lineup.until_ms.iter().filter(is_live).count());
    let ahead = || lineup.until_ms.iter().take(lineup.position.saturating_sub(1)).filter(is_live);
    let position = count(ahead().count() + 1);

    let step = (PER_POSITION * length.clamp(CROWD, LARGE_CROWD) / CROWD).max(hand_over);
    let shared = timing::REFRESH.max(timing::REFRESH * 2 * length / LARGE_CROWD);
    let longest = (shared + step * position).min(LONGEST_ABSENCE);

    let turn = ahead().fold(step, |turn, until_ms| turn.max(absence::left(*until_ms, now_ms)) + step);
    match paces {
        [None, None] => longest,
        [Some(last), Some(earlier)] => turn.max(last.min(earlier) * position / 2).min(longest),
        _ => turn.min(longest),
    }
}

/// Returns how often a waiter that stays connected refreshes its place in the queue. Far back, that exceeds the time
/// in which a waiter must take up a grant, which is safe because the grant wakes it.
pub(super) fn refresh_interval(position: usize, next_expiry: Option<Duration>) -> Duration {
    if position <= NEAR {
        timing::rest(position, next_expiry)
    } else {
        (timing::REFRESH + PER_POSITION * count(position)).min(LONGEST_REFRESH)
    }
}
