//! The timings that the lock's guarantees and its fairness rest on, each with its derivation. A timeout or interval
//! that concerns one module only is declared there. Nothing here reads a clock.
//!
//! The figures come from simulations of the locking rule under message loss, delay, pauses and clock drift.
//! `src/run/supervisor/simulator/measure.rs` compares the chosen values with alternatives.

use std::time::Duration;

/// The minimum `--ttl`. In simulation, pauses of rlock itself caused 368 late kills at 1 s, 58 at 2 s and none at 5 s.
pub const LEAST_TTL: Duration = Duration::from_secs(2);

/// The default `--ttl`.
pub(crate) const DEFAULT_TTL: Duration = Duration::from_secs(30);

/// The maximum `--ttl` of `run`: a day. A longer lease is in effect a lock that never expires.
pub const GREATEST_TTL: Duration = Duration::from_secs(24 * 60 * 60);

/// The maximum `--ttl` of `acquire` and `renew`, with which an operator freezes a key.
pub(crate) const GREATEST_ACQUIRED_TTL: Duration = Duration::from_secs(30 * 24 * 60 * 60);

/// The lease that a run takes until it starts its command, and `acquire` until it has printed its claim, if `--ttl` is
/// more than twice as long. A run that dies or hangs before then blocks the key only this long.
pub(crate) const PROVISIONAL_TTL: Duration = Duration::from_secs(30);

/// How long a nested run waits at least for an unfinished freeze to give way. The freeze checks each key every second.
pub(crate) const GIVING_WAY: Duration = Duration::from_secs(10);

/// The longest lease of a freeze that still waits for other keys: the provisional ttl, and time for its requests.
pub(crate) const LONGEST_UNFINISHED_FREEZE: Duration = PROVISIONAL_TTL.saturating_mul(4);

/// The longest ttl of a run that has adopted the claim of a freeze. `unfreeze` on another host waits this long for such
/// a run to end, so a later release must not raise it.
pub(crate) const FREEZE_STEP_TTL: Duration = Duration::from_secs(30);

/// What the local store adds to a *lasting* lease, which ends with its processes however late they renew it: ten years.
pub(crate) const LASTING: Duration = Duration::from_secs(3650 * 24 * 60 * 60);

/// Whether a renewal with `left` remaining got the full `ttl`, not the shorter lease used until the command starts.
pub(crate) fn is_full_lease(left: Duration, ttl: Duration) -> bool {
    left > ttl / 2
}

/// How long a store remembers the highest build number after that build last held: over a year, so that the retry of an
/// old pipeline is still superseded.
pub(crate) const BUILD_KEPT_FOR: Duration = Duration::from_secs(400 * 24 * 60 * 60);

/// How long a waiter has to confirm a grant made by another claim's operation, capped at its ttl. A dead waiter delays
/// the next by this much, and a waiter paused for longer loses its place (of 2,300 waiters paused for about a second,
/// 19 did at 2 s, 12 at 3 s and 2 at 5 s).
pub const WINDOW: Duration = Duration::from_secs(3);

/// The total timeout of the release that ends a wait. It is short, so that rlock does not seem to ignore `--wait`.
pub const FINAL_RELEASE_TIMEOUT: Duration = Duration::from_secs(1);

/// The timeout of the release that ends a wait after a signal. If the server refuses new connections, the waiter's
/// BLPOP has to end first.
pub const SIGNALLED_RELEASE_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a client that is closed may take to log in again and cancel a request that it has given up.
pub(crate) const LAST_CANCEL_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a run waits for its threads to log out of the store. They await no reply but that of a last cancel.
pub(crate) const LOGOUT_TIMEOUT: Duration = LAST_CANCEL_TIMEOUT.saturating_add(Duration::from_millis(250));

/// How long a store that is being closed may update the totals of its keys. Readers make up for what it leaves.
pub(crate) const FOLD_TIMEOUT: Duration = LONGEST_TRY;

/// How long a release is retried if rlock was asked to stop, or has no lease.
pub(crate) const BRIEF_RELEASE: Duration = Duration::from_secs(3);

/// How often a waiter repeats its acquire request. Shorter than the 3 s it has to confirm a grant, or a lost wake-up
/// would cost its place (at 10 % message loss, 8,807 of 614,956 grants were missed with a longer interval, and none
/// with a shorter one).
pub const REFRESH: Duration = Duration::from_secs(1);

/// How often a waiter far back in the queue repeats its request. With an overdue wake-up reply and a retry on a new
/// connection, 600 ms each, that still fits in the time to confirm a grant: 1.7 + 1.2 < 3 s.
pub const LONGEST_REFRESH: Duration = Duration::from_millis(1700);

/// How long the waiter at `position` (1 is the head) sleeps before it repeats its request. Waiters further back poll
/// less often, or a thousand of them would dominate the traffic. None sleeps much past the next lease expiry, `expiry`:
/// if a dead waiter was granted the key, the next live one sends its request when that grant expires. Those requests
/// are staggered by a millisecond per position, several times what a server needs for one.
pub fn rest(position: usize, expiry: Option<Duration>) -> Duration {
    let behind = u32::try_from(position.saturating_sub(1)).unwrap_or(u32::MAX);
    let each = |ms| Duration::from_millis(ms).saturating_mul(behind);
    let refresh = (REFRESH + each(20)).min(LONGEST_REFRESH);
    expiry.map_or(refresh, |expiry| refresh.min(expiry + each(1)))
}

/// The last queue position whose waiter polls often enough to confirm a grant in time even if its wake-up is lost.
pub const NEAR: usize = 100;

/// How often a waiter at the back of a very long queue repeats its request: half of [`HEARTBEAT`], the time after which
/// a silent waiter is dropped.
pub const CROWD_REFRESH: Duration = Duration::from_secs(5);

/// The time between the requests of a waiter that the store wakes at its grant: [`LONGEST_REFRESH`], or 75 Redis
/// commands a minute including the BLPOPs. Each position behind [`NEAR`] adds 10 ms. So a lost wake-up costs a waiter
/// its place only if the queue advances faster than one position per 10 ms.
pub fn rest_in_crowd(position: usize, expiry: Option<Duration>) -> Duration {
    let behind = u32::try_from(position.saturating_sub(NEAR)).unwrap_or(u32::MAX);
    let refresh = LONGEST_REFRESH.saturating_add(Duration::from_millis(10).saturating_mul(behind));
    until_expiry(refresh.min(CROWD_REFRESH), position, expiry)
}

/// After this long, a waiter on Redis repeats its request less often. Servers are shared, and some bill by the command.
pub(crate) const LONG_WAIT: Duration = Duration::from_secs(30);

/// The time between a waiter's requests once it has waited for [`LONG_WAIT`]: 19 Redis commands a minute. A silent
/// waiter is dropped after [`HEARTBEAT`], so this leaves 3.5 s for an outage.
const LONG_WAIT_REFRESH: Duration = Duration::from_millis(6500);

/// The time between a waiter's requests once it has waited for [`LONG_WAIT`]. It exceeds the time to confirm a grant,
/// so the store must also wake the next waiters at each grant, in case the granted waiter is dead.
pub(crate) fn rest_in_long_wait(position: usize, expiry: Option<Duration>) -> Duration {
    until_expiry(LONG_WAIT_REFRESH, position, expiry)
}

/// Shortens a waiter's sleep, `refresh`, to end just after the next lease `expiry`. Waiters are staggered by `position`
/// over only one [`REFRESH`], so that dead waiters delay a live one by at most the 14 s derived at [`HEARTBEAT`].
fn until_expiry(refresh: Duration, position: usize, expiry: Option<Duration>) -> Duration {
    let delay = Duration::from_millis(position.saturating_sub(1) as u64 % 1000);
    expiry.map_or(refresh, |expiry| refresh.min(expiry + delay))
}

/// A waiter whose wait for a wake-up ends at least this long after its last acquire request repeats that at once. It
/// would otherwise miss wake-ups for the last 0.11 s of each 1.7 s between requests, which adds 0.11/1.7 × 55 ms =
/// 3.6 ms to the mean hand-over.
pub const EARLY_REFRESH: Duration = Duration::from_millis(750);

/// How often the first waiter polls a key held by a program that sends no wake-ups: every 20 to 100 ms, 17 times a
/// second. Lock libraries poll every 50 to 250 ms, mostly 100, and a slower client starves (0 of 73 grants against
/// three of them when polling once a second). `random` must be uniformly random.
pub fn poll_interval(random: u8) -> Duration {
    Duration::from_millis(20 + 80 * u64::from(random) / 255)
}

/// The factor by which a waiter for another program's lock lengthens its [`poll_interval`] after [`LONG_WAIT`], giving
/// two polls a second.
pub(crate) const SLOWER_POLLS: u32 = 8;

/// A holder's longest single wait for a wake-up. A connection that died silently is detected after this long, rather
/// than at a renewal that may be hours away.
pub const LONGEST_LISTEN: Duration = Duration::from_secs(10);

/// How long after the grant a holder starts listening for wake-ups, so that a short command can release on a connection
/// that is not blocked. An earlier wake-up stays queued until then.
pub const LISTEN_AFTER: Duration = Duration::from_millis(100);

/// How long a waiter stays queued after its last request. However many waiters died, the next live one gets the key
/// within 14 s: this time, 3 s for an unconfirmed grant to expire, and 1 s until its next request. Waiters that poll
/// less often also send a request when a lease expires. On PostgreSQL, the rest of a waiter far back comes on top.
pub const HEARTBEAT: Duration = Duration::from_secs(10);

/// How long past its lease a store remembers an ended claim, so that a delayed request cannot revive it. This exceeds
/// any plausible message delay. An even later message costs a ttl of waiting, never safety.
pub const TOMBSTONE: Duration = Duration::from_secs(60);

/// The maximum timeout of one try of a request to the store, whatever the ttl. A later reply may still be accepted: see
/// `net/extended_wait.rs`.
pub const LONGEST_TRY: Duration = Duration::from_secs(2);

/// The maximum timeout of a waiter's request: a longer one could not confirm a grant in time. Without the cap, one slow
/// reply would make the next timeout up to eight times as long. A silent waiter is dropped after 10 s, so it survives
/// an outage of 10 s − sleep − timeout − backoff = 10 − 1.7 − 3 − 0.6 = 4.7 s, or 7.1 s on a fast network.
pub const LONGEST_WAITERS_TRY: Duration = WINDOW;

/// The first backoff after a failed request to the store. It doubles up to the timeout of one request.
pub const FIRST_PAUSE: Duration = Duration::from_millis(50);
/// The longest backoff for a request that belongs to no lease.
pub(crate) const LONGEST_BACKOFF: Duration = Duration::from_secs(1);

/// The longest backoff between failed renewals: a holder must reach a restarted server well within [`RECOVERY_GRACE`].
pub(crate) const LONGEST_RENEWAL_BACKOFF: Duration = Duration::from_millis(500);

/// How often a holder on Redis reads its keys, and asks the sentinels for the master.
pub(crate) const HOLDER_CHECK: Duration = Duration::from_secs(1);

/// The default `--recovery-grace`: a holder notices a new master within 1 s and renews within another, which leaves
/// 1 s to spare.
pub(crate) const RECOVERY_GRACE: Duration = Duration::from_secs(3);

/// The default grace of a run with this `ttl` on a server that was promoted, or has loaded or restored data, and on a
/// remote Redis. Such a server may have lost holders, and one that cannot reach it runs on until its lease ends.
pub(crate) fn grace_with_past(ttl: Duration) -> Duration {
    ttl.clamp(DEFAULT_TTL, LONGEST_GRACE)
}

pub(crate) const LONGEST_GRACE: Duration = Duration::from_secs(5 * 60);

/// How often a run checks whether the nested runs that adopted its claim have ended. A check costs one system call per
/// key, and delays the release by at most this long.
pub const LINGER: Duration = Duration::from_millis(25);

/// How long the processes that outlive a command have to end or to become daemons, before rlock names them. A
/// listener has as long to start, before its parent counts as its wrapper.
pub(crate) const SETTLE: Duration = Duration::from_secs(1);

/// How long the background work of a failed command may go on, such as the mail of its alert.
pub(crate) const WORK_AFTER_FAILURE: Duration = Duration::from_secs(30);

/// The backoff or timeout to use after `last`: twice as long, at most `longest`.
pub fn backoff(last: Duration, longest: Duration) -> Duration {
    last.saturating_mul(2).min(longest)
}

/// How long before the lease's end the command must be dead: ttl/100 for 1 % of clock drift, plus 2 ms for the store's
/// clock (1 ms of expiry precision, 1 ms of rounding). The Redlock page counts drift the same way.
pub fn margin(ttl: Duration) -> Duration {
    ttl / 100 + Duration::from_millis(2)
}

/// The time reserved between KILL and the moment when the command's process tree must be dead. At 50 ms, 5 of 329,104
/// trees died late; at 100 ms, none. Each of the tree's `tasks` (processes and threads) adds [`DYING`], up to
/// ttl/[`MOST_SLACK`] in all.
pub fn slack(ttl: Duration, tasks: usize) -> Duration {
    let least = (ttl / 100).max(Duration::from_millis(100));
    least + time_to_die(tasks).min((ttl / MOST_SLACK).saturating_sub(least))
}

/// The time to kill this many processes and threads.
pub(crate) fn time_to_die(tasks: usize) -> Duration {
    DYING.saturating_mul(u32::try_from(tasks).unwrap_or(u32::MAX))
}

/// How often the command's processes are counted to estimate the time to kill them, with `left` of the lease remaining.
/// A fork takes longer than a kill ([`DYING`]), so processes created in a quarter of `left` can be killed in the rest.
/// A lease that is renewed on time gets two counts per renewal.
pub(crate) fn count_every(left: Duration) -> Duration {
    (left / 4).max(COUNTING * 2)
}

/// The time to kill one process or thread of a large tree and confirm that it is dead.
pub const DYING: Duration = Duration::from_micros(50);

/// How many idle processes a busy process counts as in the time to kill a tree. The killer may have to wait out its
/// time slice of about 5 ms.
pub(crate) const BUSY_WEIGHT: usize = 100;

/// The time reserved for killing the command, [`slack`], is at most the ttl divided by this. That leaves time to renew:
/// kill delay + renewal interval + one try + clock drift margin + slack = 1/3 + 1/3 + 1/15 + 1/100 + 1/6 < 1.
pub const MOST_SLACK: u32 = 6;

/// Counting the command's processes and threads stops here: 100,000 × [`DYING`] = 5 s reserved for killing them.
pub const MOST_TASKS: usize = 100_000;

/// The time limit for counting a process tree: 3 % of the shortest renewal interval.
pub const COUNTING: Duration = Duration::from_millis(20);

/// How much later than rlock the keeper stops the command, so that it acts only if rlock fails to. This leaves 75 ms of
/// the minimum of 100 ms reserved for killing the command; with 50 ms, 5 of 329,104 process trees died late.
pub const KEEPER_LATER: Duration = Duration::from_millis(25);

/// The default `--kill-after`: ttl/6, at most 5 s. It trades time for a clean shutdown against time to renew.
pub fn default_kill_delay(ttl: Duration) -> Duration {
    (ttl / 6).min(Duration::from_secs(5))
}

/// The longest kill delay (`--kill-after`) when the lease is being lost. Above ttl/3, a single late renewal would make
/// rlock tell the command to stop.
pub fn greatest_kill_delay(ttl: Duration) -> Duration {
    ttl / 3
}

/// The kill delay for a lease of `ttl`, which may be an adopted claim's: `chosen` capped for that ttl, or else the
/// default.
pub(crate) fn kill_delay_within(ttl: Duration, chosen: Option<Duration>) -> Duration {
    chosen.map_or(default_kill_delay(ttl), |chosen| chosen.min(greatest_kill_delay(ttl)))
}

/// The maximum `--pause-at-most`. Stores remember a key's last token for longer, so a run that was paused during an
/// outage still finds out if another has had the key.
pub const LONGEST_PAUSE: Duration = GREATEST_TTL;

/// The renewal interval: ttl/3, as in other lock libraries (ttl/2 needlessly loses ten times as many leases). An outage
/// goes unnoticed if it is shorter than 2/3 ttl minus the time for one try, clock drift and stopping the command
/// (12.4 s at a ttl of 30 s).
pub fn renew_every(ttl: Duration) -> Duration {
    ttl / 3
}

/// The longest outage of the store that a command with few processes always survives. At worst the outage begins as a
/// renewal is sent, and ends just after a try was lost.
pub fn survived_outage(ttl: Duration, kill_delay: Duration, round_trip: Option<Duration>) -> Duration {
    ttl.saturating_sub(renew_every(ttl) + try_limit(ttl, round_trip, false) + kill_delay + slack(ttl, 0) + margin(ttl))
}

/// The timeout of one try to renew: max(ttl/15, 100 ms), at most 2 s. At ttl 30 s and 2 % message loss that needlessly
/// lost no lease in 1,000 h, and ttl/5 lost 49. A slow network gets at least three measured round trips, or eight on a
/// new connection for the handshakes (without that, 53,664 losses at ttl 5 s and 80 ms). Capped at the renewal
/// interval: after one slow reply, a single try could otherwise outlast the lease.
pub fn try_limit(ttl: Duration, round_trip: Option<Duration>, connected: bool) -> Duration {
    let by_ttl = (ttl / 15).max(Duration::from_millis(100)).min(LONGEST_TRY);
    by_ttl.max(by_round_trips(round_trip, connected).min(renew_every(ttl)))
}

/// The timeout of a waiter's request, and how overdue a wake-up reply may be: a fifth of the time to confirm a grant,
/// because a dead connection that lost the wake-up loses the next request too. At 5 % message loss, 122 of 12,651
/// places in the queue were lost with 2 s, and none of 15,014 with 0.6 s. At most [`LONGEST_WAITERS_TRY`].
pub fn waiter_try_limit(round_trip: Option<Duration>, connected: bool) -> Duration {
    (WINDOW / 5).max(by_round_trips(round_trip, connected)).min(LONGEST_WAITERS_TRY)
}

fn by_round_trips(round_trip: Option<Duration>, connected: bool) -> Duration {
    let count = if connected { 3 } else { 8 };
    round_trip.map_or(Duration::ZERO, |one| one.saturating_mul(count))
}

/// Whether `ttl` deserves a warning: under a hundred round trips, it leaves no room for retries.
pub fn is_short_for(ttl: Duration, round_trip: Duration) -> bool {
    ttl < round_trip.saturating_mul(100)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: fn(u64) -> Duration = Duration::from_millis;

    #[test]
    fn a_foreign_holder_is_polled_17_times_a_second() {
        assert_eq!((poll_interval(0), poll_interval(255)), (MS(20), MS(100)));
        let all: Duration = (0..=255).map(poll_interval).sum();
        assert_eq!((all / 256).as_millis(), 59);
    }

    #[test]
    fn the_stated_figures_hold_at_30_s() {
        let ttl = Duration::from_secs(30);
        assert_eq!(margin(ttl), MS(302));
        assert_eq!(slack(ttl, 0), MS(300));
        assert_eq!(default_kill_delay(ttl), MS(5000));
        assert_eq!(renew_every(ttl), MS(10_000));
        assert_eq!(try_limit(ttl, None, true), MS(2000));
        let noticed =
            renew_every(ttl) + default_kill_delay(ttl) + slack(ttl, 0) + margin(ttl) + try_limit(ttl, None, true);
        assert_eq!(noticed + MS(12_398), ttl);
    }

    #[test]
    fn a_large_tree_is_killed_earlier_but_leaves_time_to_renew() {
        let ttl = Duration::from_secs(3);
        assert_eq!(slack(ttl, 1000), MS(150));
        assert_eq!(slack(ttl, 8000), MS(500));
        for ttl in [2, 3, 5, 30, 86_400].map(Duration::from_secs) {
            let needed = renew_every(ttl) + greatest_kill_delay(ttl) + try_limit(ttl, None, true) + margin(ttl);
            assert!(needed + slack(ttl, usize::MAX) < ttl, "{ttl:?}");
            assert!(slack(ttl, usize::MAX) <= (ttl / MOST_SLACK).max(slack(ttl, 0)));
        }
    }

    #[test]
    fn a_slow_network_gets_longer_timeouts() {
        let ttl = Duration::from_secs(5);
        assert_eq!(try_limit(ttl, None, false), MS(5000) / 15);
        assert_eq!(try_limit(ttl, Some(MS(80)), false), MS(640));
        assert_eq!(try_limit(ttl, Some(MS(120)), true), MS(360));
        assert_eq!(waiter_try_limit(Some(MS(80)), true), MS(600));
        assert_eq!(waiter_try_limit(Some(MS(4500)), false), LONGEST_WAITERS_TRY);
        assert_eq!(try_limit(ttl, Some(MS(4500)), false), renew_every(ttl));
        assert!(is_short_for(ttl, MS(51)) && !is_short_for(ttl, MS(50)));
    }

    #[test]
    fn the_waiter_constants_are_consistent() {
        assert!(LONGEST_REFRESH + waiter_try_limit(None, true) * 2 < WINDOW && WINDOW < HEARTBEAT);
        assert_eq!(KEEPER_LATER + MS(75), slack(LEAST_TTL, 0));
        assert_eq!(HEARTBEAT + WINDOW + REFRESH, Duration::from_secs(14));
        assert_eq!(
            [100, 101, 200, 430, 9999].map(|at| rest_in_crowd(at, None)),
            [1700, 1710, 2700, 5000, 5000].map(MS)
        );
        assert!((1..10_000).all(|at| rest_in_crowd(at, Some(WINDOW)) < WINDOW + REFRESH));
        assert_eq!((rest_in_crowd(1, None), rest_in_long_wait(1, Some(MS(5)))), (LONGEST_REFRESH, MS(5)));
        assert!(LONG_WAIT_REFRESH + waiter_try_limit(None, true) * 5 < HEARTBEAT);
        assert!(LONGEST_REFRESH < SIGNALLED_RELEASE_TIMEOUT && SIGNALLED_RELEASE_TIMEOUT < BRIEF_RELEASE);
        assert_eq!(rest(1, None), REFRESH);
        assert_eq!(rest(1, Some(MS(5))), MS(5));
        assert_eq!(rest(11, Some(WINDOW)), MS(1200));
        assert_eq!(rest(1000, Some(MS(5))), MS(1004));
        assert_eq!(rest(usize::MAX, Some(WINDOW)), LONGEST_REFRESH);
        assert!(
            renew_every(LEAST_TTL) + default_kill_delay(LEAST_TTL) + slack(LEAST_TTL, 0) + margin(LEAST_TTL)
                < LEAST_TTL
        );
    }
}
