//! Plays a queue that stands still and then drains, and counts the logins of its waiters.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use super::*;
use crate::clock::ms;

const MS: fn(u64) -> Duration = Duration::from_millis;
const HEARTBEAT_MS: u64 = timing::HEARTBEAT.as_secs() * 1000;
/// The time between two arrivals.
const ARRIVAL_MS: u64 = 30;
/// How long the whole queue stands still.
const STANDSTILL_MS: u64 = 50_000;

/// A queue of waiters that rest as their [`Place`] says. A waiter is served only once it is back.
struct SimulatedQueue {
    places: Vec<Option<Place>>,
    until_ms: Vec<u64>,
    /// When each waiter without a connection logs in next.
    due: BinaryHeap<Reverse<(u64, usize)>>,
    served: usize,
    now_ms: u64,
    logins: u64,
}

impl SimulatedQueue {
    /// Returns a queue in which `length` waiters have arrived.
    fn of(length: usize) -> Self {
        let due = (0..length).map(|waiter| Reverse((waiter as u64 * ARRIVAL_MS, waiter))).collect();
        let mut queue = Self { places: Vec::new(), until_ms: Vec::new(), due, served: 0, now_ms: 0, logins: 0 };
        queue.pass(length as u64 * ARRIVAL_MS);
        queue
    }

    /// Lets `time_ms` pass, and returns the number of logins in that time.
    fn pass(&mut self, time_ms: u64) -> u64 {
        let before = self.logins;
        let end_ms = self.now_ms + time_ms;
        while self.due.peek().is_some_and(|Reverse((at_ms, _))| *at_ms <= end_ms) {
            self.log_in_next();
        }
        self.now_ms = end_ms;
        self.logins - before
    }

    fn log_in_next(&mut self) {
        let Reverse((now_ms, waiter)) = self.due.pop().unwrap();
        self.now_ms = now_ms;
        self.logins += 1;
        if waiter == self.places.len() {
            self.places.push(None);
            self.until_ms.push(0);
        }
        self.until_ms[waiter] = now_ms + HEARTBEAT_MS;
        let lineup = Lineup { position: waiter - self.served + 1, until_ms: self.until_ms[self.served..].to_vec() };
        let now = BootInstant::at(MS(now_ms));
        let place = Place::after(self.places[waiter], &lineup, now_ms, (now, now));
        self.places[waiter] = Some(place);
        if place.is_far() {
            self.until_ms[waiter] += ms(place.rest);
            self.due.push(Reverse((now_ms + ms(place.rest), waiter)));
        } else {
            // It stays connected, so its place never expires.
            self.until_ms[waiter] = u64::MAX;
        }
    }

    /// Serves `waiters` that each hold the key for `hold_ms`. Returns the time that takes, and the number of logins.
    fn serve(&mut self, waiters: usize, hold_ms: u64) -> (u64, u64) {
        let (began_ms, logins) = (self.now_ms, self.logins);
        for _ in 0..waiters {
            while self.places[self.served].is_some_and(Place::is_far) {
                self.log_in_next();
            }
            self.served += 1;
            self.pass(hold_ms);
        }
        (self.now_ms - began_ms, self.logins - logins)
    }
}

#[test]
fn the_rate_of_logins_levels_off_as_the_queue_grows() {
    for length in [100, 300, 1000, 2000] {
        let per_second = SimulatedQueue::of(length).pass(STANDSTILL_MS) * 1000 / STANDSTILL_MS;
        assert!((30..=55).contains(&per_second), "{length} waiters log in {per_second} times a second");
    }
}

#[test]
fn ten_times_the_waiters_drain_in_fifteen_times_the_time_with_a_few_logins_each() {
    // With a password, a hand-over takes two cores about 40 ms.
    for hold_ms in [35, 40, 45] {
        let [(few_ms, _), (many_ms, logins)] = [100, 1000].map(|length| {
            let mut queue = SimulatedQueue::of(length);
            queue.pass(STANDSTILL_MS);
            queue.serve(length, hold_ms)
        });
        assert!(many_ms <= few_ms * 15 && logins <= 3000, "{hold_ms}: {few_ms} ms, {many_ms} ms, {logins} logins");
    }
}

#[test]
fn a_queue_of_longer_commands_is_not_held_up_and_logs_in_no_more_often() {
    let mut queue = SimulatedQueue::of(1000);
    queue.serve(20, 1000);
    let (took_ms, logins) = queue.serve(60, 1000);
    assert_eq!(took_ms, 60_000);
    assert!(logins <= 60 * 55, "{logins}");
}

/// Returns the rest of the last waiter after refreshes that come a second apart, and find these `positions`.
fn rest_ms(positions: &[usize]) -> u64 {
    slow_rest_ms(positions, &[0; 4])
}

/// The same for refreshes that take `took_ms`.
fn slow_rest_ms(positions: &[usize], took_ms: &[u64]) -> u64 {
    let refresh = |before, ((position, took_ms), second): ((&usize, &u64), u64)| {
        let sent = BootInstant::at(Duration::from_secs(second));
        let lineup = Lineup { position: *position, until_ms: vec![HEARTBEAT_MS; *position] };
        Some(Place::after(before, &lineup, 0, (sent, sent + MS(*took_ms))))
    };
    ms(positions.iter().zip(took_ms).zip(0..).fold(None, refresh).unwrap().rest)
}

#[test]
fn a_waiter_that_does_not_advance_rests_by_its_position_and_the_length_of_the_queue() {
    for positions in [&[100][..], &[99, 100], &[200, 100, 100, 100]] {
        assert_eq!(rest_ms(positions), 3000, "{positions:?}");
    }
    assert_eq!([9, 200, 1000, 100_000].map(|position| rest_ms(&[position])), [1180, 9600, 50_000, 50_000]);
}

#[test]
fn a_waiter_that_advances_rests_until_its_earliest_turn_or_halfway_by_the_faster_of_two_paces() {
    for positions in [&[101, 100][..], &[101, 100, 100], &[210, 110, 100], &[210, 200, 100]] {
        assert_eq!(rest_ms(positions), 2000, "{positions:?}");
    }
    assert_eq!(rest_ms(&[240, 140, 120, 100]), 2500);
}

#[test]
fn two_slow_refreshes_in_a_row_lengthen_a_rest() {
    let rests = [[900, 0], [0, 900], [500, 900], [3000, 3000]].map(|took_ms| slow_rest_ms(&[100, 100], &took_ms));
    assert_eq!(rests, [3000, 3000, 26_000, 50_000]);
    assert_eq!(slow_rest_ms(&[1000, 1000], &[3000; 2]), ms(LONGEST_ABSENCE));
}

#[test]
fn a_waiter_returns_after_those_ahead_and_does_not_count_the_dead() {
    let mut lineup = Lineup { position: 1050, until_ms: [vec![1; 1000], vec![HEARTBEAT_MS; 100]].concat() };
    assert_eq!(offline_rest(&lineup, 1, [None; 2], Duration::ZERO), MS(2000));
    lineup.until_ms[1039] += 1501;
    lineup.until_ms[1050] += 9000;
    assert_eq!(offline_rest(&lineup, 1, [Some(MS(1)), None], Duration::ZERO), MS(1700));
}

#[test]
fn every_refresh_leaves_time_for_a_try_before_the_place_expires() {
    assert!(refresh_interval(usize::MAX, None) + timing::LONGEST_WAITERS_TRY < timing::HEARTBEAT);
}
