use kit::Random;
use proptest::prelude::*;

use super::*;
use crate::claim::{AcquireRequest, AcquireResult, RenewRequest, RenewResult, State};
use crate::testing::{acquire_request, freeze};

const OWNER: &str = r#""host":"web1","pid":1,"user":"deploy","acquired":true,"freeze":true"#;
const HOUR_MS: u64 = 3_600_000;

/// A key that a freeze's claim with this `metadata` holds from the time 0.
fn held_with(metadata: String, ttl_ms: u64) -> State {
    let mut state = State::default();
    state.at(0).acquire(&AcquireRequest { ttl_ms, process: false, metadata, ..acquire_request(99, false) });
    state
}

/// A key whose only freeze has the id 1, and ends at `until_ms`.
fn frozen(until_ms: u64) -> State {
    let mut state = held_with(FreezeList::first_metadata(OWNER, Freeze { is_waiting: true, ..freeze(1, 0) }), 30_000);
    change(&mut state, &FreezeChange::Update(freeze(1, until_ms)), 0).unwrap();
    state
}

fn request(state: &State, change: &FreezeChange, now_ms: u64) -> Result<AmendRequest, Unchangeable> {
    let held = state.holders.first().filter(|held| held.until_ms > now_ms).ok_or(Unchangeable::Absent)?;
    let mut freezes = FreezeList::of(held, now_ms);
    freezes.amend(held, change, freezes.revision + 1, now_ms, 1)
}

fn change(state: &mut State, change: &FreezeChange, now_ms: u64) -> Result<(), Unchangeable> {
    let request = request(state, change, now_ms)?;
    assert_ne!(state.at(now_ms * 1000).amend(&request), RenewResult::Gone);
    Ok(())
}

fn remove(bits: u128) -> FreezeChange {
    FreezeChange::Remove(vec![ClaimId::from_bits(bits)])
}

/// The id and the end of each freeze.
fn ends(state: &State, now_ms: u64) -> Vec<(u128, u64)> {
    FreezeList::of(&state.holders[0], now_ms).all.iter().map(|it| (it.id.bits(), it.until_ms)).collect()
}

fn renew(state: &mut State, ttl_ms: u64, process: bool, now_ms: u64) {
    let Entry { id, limit, .. } = state.holders[0];
    state.at(now_ms * 1000).renew(&RenewRequest { id, limit, ttl_ms, process, token: None, metadata: String::new() });
}

#[test]
fn the_lease_ends_with_the_last_freeze() {
    let mut state = frozen(72 * HOUR_MS);
    change(&mut state, &FreezeChange::Join(freeze(2, HOUR_MS)), 0).unwrap();
    change(&mut state, &FreezeChange::Join(freeze(3, 5000)), 0).unwrap();
    assert_eq!(ends(&state, 5000), [(2, HOUR_MS), (1, 72 * HOUR_MS)]);
    change(&mut state, &remove(1), 5000).unwrap();
    assert_eq!((ends(&state, 5000), state.holders[0].until_ms), (vec![(2, HOUR_MS)], HOUR_MS));
}

#[test]
fn a_closed_claim_ends_in_30_s_and_takes_no_freeze() {
    let mut state = frozen(HOUR_MS);
    change(&mut state, &remove(1), 7).unwrap();
    assert_eq!(state.holders[0].until_ms, 30_007);
    assert_eq!(change(&mut state, &FreezeChange::Join(freeze(2, HOUR_MS)), 7), Err(Unchangeable::Absent));
    assert_eq!(change(&mut state, &FreezeChange::Update(freeze(1, HOUR_MS)), 7), Err(Unchangeable::Absent));
}

#[test]
fn an_adopter_keeps_its_whole_ttl() {
    let mut state = frozen(HOUR_MS);
    change(&mut state, &FreezeChange::Join(freeze(2, 2000)), 0).unwrap();
    let shortening = request(&state, &remove(1), 0).unwrap();
    renew(&mut state, 30_000, true, 0);
    state.at(0).amend(&shortening);
    assert_eq!(state.holders[0].until_ms, 30_000);
}

#[test]
fn an_adopters_renewal_is_no_further_freeze() {
    let mut state = frozen(5000);
    renew(&mut state, 30_000, true, 0);
    assert_eq!(ends(&state, 0), [(1, 30_000)]);
}

#[test]
fn what_the_last_release_has_frozen_stays() {
    let mut made = held_with(OWNER.into(), HOUR_MS);
    change(&mut made, &FreezeChange::Join(freeze(2, 2 * HOUR_MS)), 0).unwrap();
    change(&mut made, &remove(2), 0).unwrap();
    assert_eq!(ends(&made, 0), [(99, HOUR_MS)]);

    let waiting = Freeze { is_waiting: true, ..freeze(1, 0) };
    let mut extended = held_with(FreezeList::first_metadata(OWNER, waiting), 30_000);
    renew(&mut extended, HOUR_MS, false, 0);
    change(&mut extended, &remove(1), 0).unwrap();
    assert_eq!(ends(&extended, 0), [(99, HOUR_MS)]);

    // It has extended the claim of a confirmed freeze, which waits or is complete.
    for (own, ttl_ms) in [(Freeze { is_waiting: true, ..freeze(1, 30_000) }, 32_000), (freeze(1, HOUR_MS), 2 * HOUR_MS)]
    {
        let mut state = frozen(HOUR_MS);
        change(&mut state, &FreezeChange::Update(own.clone()), 0).unwrap();
        renew(&mut state, ttl_ms, false, 0);
        change(&mut state, &FreezeChange::Update(own), 0).unwrap();
        change(&mut state, &remove(1), 0).unwrap();
        assert_eq!(ends(&state, 0).iter().map(|it| it.1).collect::<Vec<_>>(), [ttl_ms]);
    }

    // It may still undo a short one.
    let mut unfinished = held_with(OWNER.into(), 30_000);
    assert_eq!(change(&mut unfinished, &FreezeChange::Join(freeze(2, HOUR_MS)), 0), Err(Unchangeable::Absent));
}

#[test]
fn a_loop_that_freezes_again_never_runs_out_of_room_and_others_get_a_dozen() {
    let (mut repeated, mut distinct) = (frozen(HOUR_MS), frozen(HOUR_MS));
    let mut room = 1;
    for number in 2..100_u64 {
        let again = Freeze { since_ms: number, ..freeze(number.into(), HOUR_MS + number) };
        change(&mut repeated, &FreezeChange::Join(again.clone()), 0).unwrap();
        let other = Freeze { reason: Some(number.to_string() + &"x".repeat(900)), ..again };
        room += usize::from(change(&mut distinct, &FreezeChange::Join(other), 0).is_ok());
    }
    assert_eq!(repeated.holders[0].until_ms, HOUR_MS + 99);
    assert!((12..20).contains(&room) && ends(&distinct, 0).len() == room, "{room}");
    assert!(distinct.holders[0].metadata.len() <= LONGEST_LISTED);
}

/// Freezers whose requests arrive late, twice or never. Returns how many changes have taken effect.
fn play(seed: u64) -> usize {
    let mut random = Random::new(seed);
    let mut state = frozen(HOUR_MS);
    let mut promised = BTreeMap::from([(1, HOUR_MS)]);
    let mut sent: Vec<(FreezeChange, AmendRequest)> = Vec::new();
    let (mut now_ms, mut applied) = (0, 0);
    for _ in 0..100 {
        now_ms += random.pick(&[0, 0, 10, 9000]);
        let bits = random.between(1, 5).into();
        let new = Freeze { is_waiting: random.one_in(3), ..freeze(bits, now_ms + random.pick(&[3000, 30_000])) };
        let new = if new.is_waiting { new } else { freeze(bits, now_ms + random.pick(&[3000, HOUR_MS])) };
        let changes = [FreezeChange::Join(new.clone()), FreezeChange::Update(new), remove(bits), FreezeChange::GiveWay];
        let change = random.pick(&changes);
        sent.extend(request(&state, &change, now_ms).ok().map(|request| (change, request)));
        if sent.is_empty() {
            continue;
        }

        let (change, request) = random.pick(&sent[sent.len().saturating_sub(3)..]);
        if state.at(now_ms * 1000).amend(&request) != RenewResult::Gone {
            applied += 1;
            match change {
                FreezeChange::Join(it) | FreezeChange::Update(it) if !it.is_waiting => {
                    promised.insert(it.id.bits(), it.until_ms);
                }
                FreezeChange::Join(it) | FreezeChange::Update(it) => drop(promised.remove(&it.id.bits())),
                FreezeChange::Remove(ids) => drop(promised.remove(&ids[0].bits())),
                _ => {}
            }
        }

        promised.retain(|_, until_ms| *until_ms > now_ms);
        let is_busy =
            matches!(state.clone().at(now_ms * 1000).acquire(&acquire_request(7, false)), AcquireResult::Busy { .. });
        for (bits, until_ms) in &promised {
            assert!(is_busy, "seed {seed}");
            assert!(ends(&state, now_ms).iter().any(|(id, end_ms)| id == bits && end_ms >= until_ms), "seed {seed}");
        }
    }
    applied
}

#[test]
fn no_change_ends_or_shortens_another_freeze() {
    assert!((0..200).map(play).sum::<usize>() > 1000);
}

proptest! {
    #[test]
    fn any_text_fits_and_reads_back(reason in ".{0,600}", argument in ".{0,64}") {
        let own = Freeze { reason: Some(reason), argument, ..freeze(1, 5) };
        let metadata = FreezeList::first_metadata(OWNER, own.clone());
        prop_assert!(metadata.len() <= LONGEST_LISTED);
        prop_assert_eq!(&FreezeList::stored(&metadata).unwrap().all[0].argument, &own.argument);
        prop_assert_eq!(metadata::split_freezes(&metadata).0, OWNER);
    }

    #[test]
    fn an_unreadable_list_is_one_freeze(list in ".{0,40}") {
        let state = held_with(metadata::with_freezes(OWNER, &list), HOUR_MS);
        prop_assert_eq!(ends(&state, 0), [(99, HOUR_MS)]);
    }
}
