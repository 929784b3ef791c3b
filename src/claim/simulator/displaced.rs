//! Tests how long a store remembers which claim has superseded a waiter.

use crate::claim::{AcquireRequest, Memory, Op, State};

/// A waiter can be superseded twice if the store loses its tombstone, the note that it was removed. The second
/// tombstone expires before the first if the clock was set back.
#[test]
fn a_waiter_that_is_displaced_again_is_remembered_as_long_as_its_new_tombstone() {
    let superseding = |claim| {
        Op::Acquire(AcquireRequest {
            metadata: format!(r#""supersede":true,"build":{claim}"#),
            ..crate::testing::acquire_request(claim, true)
        })
    };
    let mut memory = Memory::default();
    for now_us in [100_000_000, 90_000_000] {
        let mut state = State::default();
        for claim in 1..=3 {
            memory.apply(&mut state, &superseding(claim), now_us);
        }
        let remembered: Vec<_> = memory.displaced.iter().map(|it| (it.claim, it.until_ms)).collect();
        assert_eq!(remembered, [(crate::testing::id(2), state.tombstones[0].until_ms)]);
    }
}
