//! Acquire, renew, release and revoke on a quorum.

mod rounds;
