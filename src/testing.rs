//! Helpers that several simulators and unit tests share. `kit` links its own copy of this crate, so its functions
//! that return rlock's types are of no use here.

pub(crate) mod clock;
pub(crate) mod host;
pub(crate) mod stored;

use kit::Random;
use proptest::prelude::ProptestConfig;

use crate::claim::freeze::Freeze;
use crate::claim::{AcquireRequest, ClaimId, ClaimOptions, Limit};

/// The ID of the simulated claim with this index.
pub(crate) fn id(claim: usize) -> ClaimId {
    ClaimId::from_bits(claim as u128)
}

/// Returns the index of the simulated claim with this ID: the inverse of [`id`].
pub(crate) fn claim(id: ClaimId) -> usize {
    usize::from_str_radix(&id.to_string()[16..], 16).expect("a claim of ours")
}

/// Returns an exclusive acquire request for the claim id `bits`: [`kit::acquire_request`] with this crate's types.
pub(crate) fn acquire_request(bits: u128, wait: bool) -> AcquireRequest {
    let kit_request = kit::acquire_request(bits, wait);
    AcquireRequest {
        id: ClaimId::from_bits(bits),
        limit: Limit::EXCLUSIVE,
        ttl_ms: kit_request.ttl_ms,
        process: kit_request.process,
        wait,
        metadata: kit_request.metadata,
    }
}

/// Returns a complete freeze with the id `bits`, which ends at `until_ms`.
pub(crate) fn freeze(bits: u128, until_ms: u64) -> Freeze {
    Freeze {
        id: ClaimId::from_bits(bits),
        since_ms: 0,
        until_ms,
        length_ms: until_ms,
        is_waiting: false,
        has_claims: false,
        tag: None,
        argument: "job:*".into(),
        host: Some("web1".into()),
        pid: bits.try_into().ok(),
        user: Some("deploy".into()),
        reason: None,
        unknown: [].into(),
    }
}

/// Returns random options for a claim: [`kit::random_options`] with this crate's types.
pub(crate) fn random_options(random: &mut Random) -> ClaimOptions {
    ClaimOptions::of(&kit::random_options(random).applied_to(""))
}

/// Configures a costly property test to try `full` cases in the full test tier, and fewer otherwise.
pub(crate) fn scaled_cases(full: u64) -> ProptestConfig {
    ProptestConfig::with_cases(kit::scaled(full).try_into().unwrap())
}
