//! Decides whether a voter confirms a master that lacks some of its replicas. A voter is a sentinel, or another master
//! of a cluster. No I/O.

use std::fmt;
use std::time::Duration;

use crate::net::dial::Endpoint;
use crate::store::redis::router::topology::{Contact, View};

/// A cluster's master refuses writes once it has been cut off for this long: one and a half times the default
/// `cluster-node-timeout`. Used as the age of the last contact if the real age cannot be read.
const LONGEST_ISOLATION: Duration = Duration::from_millis(22_500);
/// The longest time between two pings of a sentinel: a second, and a tick of its timer.
const SENTINEL_PING: Duration = Duration::from_millis(1200);
/// The silence after which a sentinel counts as retired. Needed because sentinels never forget each other.
const RETIRED_AFTER: Duration = Duration::from_secs(24 * 60 * 60);

/// Why a sentinel or another master does not confirm that a server is still the master, the most serious reason first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rejection {
    NamesAnother,
    NoContact,
    /// The sentinel that was asked may be in a minority partition together with the master.
    InMinority,
    NoPingYet,
    /// The user is not permitted to read when the sentinel or cluster node last heard from the master.
    CannotTell,
}

impl fmt::Display for Rejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NamesAnother => "names another",
            Self::NoContact => "has lost contact with it",
            Self::InMinority => "is out of touch with most sentinels",
            Self::NoPingYet | Self::CannotTell => "may not have heard from it since a replica fell silent",
        })
    }
}

/// The state of a master's replicas, against which the views of sentinels or other masters are checked for a partition.
#[derive(Debug)]
pub(super) struct Question {
    /// The shortest time for which a connected replica has owed its master an acknowledgement, or `None` if no replica
    /// lacks the write.
    pub(super) silence: Option<Duration>,
    /// The replicas that are connected or were probed, or `None` if unchanged since the server was last confirmed as
    /// the master. Any other replica has been missing for at least `unconfirmed_for`.
    pub(super) accounted_for: Option<Vec<Endpoint>>,
    pub(super) unconfirmed_for: Duration,
}

impl Question {
    /// Checks whether the `view` of a sentinel or another master confirms that the server is still the master. `named`
    /// is how many such servers the URL names.
    pub(super) fn judge(&self, view: &View, named: usize) -> Result<(), Rejection> {
        // Look for a replica that is alive in `view` but lost to the master: the master may then be partitioned.
        let lacks_one =
            |all: &Vec<_>| all.len() < view.replicas || view.replica_endpoints.iter().any(|it| !all.contains(it));
        let is_one_cut_off = self.accounted_for.as_ref().is_some_and(lacks_one);
        let silence = if is_one_cut_off { Some(self.unconfirmed_for) } else { self.silence };
        if !view.is_master {
            Err(Rejection::NamesAnother)
        } else if view.contact.is_suspect {
            Err(Rejection::NoContact)
        } else if !is_within(view.contact, silence) {
            Err(if view.contact.ago.is_some() { Rejection::NoPingYet } else { Rejection::CannotTell })
        } else if named * 2 <= view.peers.len() && is_in_minority(view, silence) {
            Err(Rejection::InMinority)
        } else {
            Ok(())
        }
    }
}

/// Whether the last `contact` was at most `silence` ago. Always true if `silence` is `None`.
fn is_within(contact: Contact, silence: Option<Duration>) -> bool {
    silence.is_none_or(|silence| contact.ago.unwrap_or(LONGEST_ISOLATION) <= silence)
}

/// Whether a sentinel has heard from less than half of all sentinels since it, or the master, has lost a replica.
fn is_in_minority(view: &View, silence: Option<Duration>) -> bool {
    let own_silence = view.lost_replica_ago.map(|ago| ago.saturating_sub(SENTINEL_PING));
    let silence = silence.into_iter().chain(own_silence).min();
    let peers = view.peers.iter().filter(|peer| peer.ago < Some(RETIRED_AFTER));
    let in_touch = peers.clone().filter(|peer| !peer.is_suspect && is_within(**peer, silence)).count();
    (in_touch + 1) * 2 < peers.count() + 1
}

/// Returns how many of `all` sentinels must confirm the master. Half is enough, since it leaves no majority for a
/// failover. Capped at the `named` sentinels of the URL, as the client may reach no others; each sentinel's contact
/// with its peers is then checked instead.
pub(super) fn sentinels_needed(all: usize, named: usize) -> usize {
    all.max(named).div_ceil(2).min(named)
}

/// Returns how many of a cluster's other masters must confirm a master, to make half of all masters together with it.
pub(super) fn masters_needed(others: usize) -> usize {
    others / 2
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use super::*;
    use crate::store::redis::router::topology::Topology;

    fn fields(state: &str) -> HashMap<String, String> {
        let pairs = state.split(' ').filter_map(|field| field.split_once('='));
        pairs.map(|(name, value)| (name.into(), value.into())).collect()
    }

    fn judge(topology: &Topology, silence_ms: Option<u64>) -> Result<(), Rejection> {
        let silence = silence_ms.map(Duration::from_millis);
        let accounted_for = Some(vec![Endpoint::Tcp { host: "db".into(), port: 3 }]);
        let question = Question { silence, accounted_for, unconfirmed_for: Duration::ZERO };
        question.judge(&topology.view_of(&Endpoint::Tcp { host: "db".into(), port: 1 }), 1)
    }

    #[test]
    fn a_sentinel_must_have_heard_from_the_master_since_a_replica_fell_silent() {
        for (state, port, silence_ms, rejection) in [
            ("last-ok-ping-reply=300", 1, Some(400), None),
            ("last-ok-ping-reply=500", 1, Some(400), Some(Rejection::NoPingYet)),
            ("last-ok-ping-reply=500", 1, None, None),
            ("last-ok-ping-reply=500 num-slaves=0", 1, Some(400), Some(Rejection::NoPingYet)),
            ("last-ok-ping-reply=500 num-slaves=2", 1, None, Some(Rejection::NoPingYet)),
            ("last-ok-ping-reply=0", 2, None, Some(Rejection::NamesAnother)),
            ("flags=s_down,master", 1, None, Some(Rejection::NoContact)),
            ("flags=master,disconnected", 1, None, Some(Rejection::NoContact)),
            ("flags=master", 1, Some(22_000), Some(Rejection::CannotTell)),
            ("flags=master", 1, Some(23_000), None),
        ] {
            let topology = Topology::of_sentinel(&fields(state), ("db".into(), port)).unwrap();
            assert_eq!(judge(&topology, silence_ms).err(), rejection, "{state} {silence_ms:?}");
        }
    }

    #[test]
    fn the_replica_that_a_sentinel_has_lost_must_be_the_one_that_the_master_has_lost() {
        for (alive, dead, confirms) in [(3, 4, true), (4, 3, false)] {
            let mut topology = Topology::of_sentinel(&fields("last-ok-ping-reply=500"), ("db".into(), 1)).unwrap();
            let replicas = [format!("ip=db port={alive}"), format!("ip=db port={dead} flags=s_down")];
            topology.add_replicas(&replicas.map(|state| fields(&state)));
            assert_eq!(judge(&topology, None).is_ok(), confirms);
        }
    }

    #[test]
    fn a_sentinel_that_lists_its_peers_must_be_in_touch_with_half() {
        const HEARD: &str = "last-ok-ping-reply=100";
        const DOWN: &str = "last-ok-ping-reply=100 flags=s_down";
        const LATE: &str = "last-ok-ping-reply=900";
        const RETIRED: &str = "last-ok-ping-reply=90000000 flags=s_down";
        for (peers, confirms) in [
            (&[HEARD, DOWN][..], true),
            (&[LATE, DOWN], false),
            (&[HEARD, DOWN, DOWN, DOWN], false),
            (&[HEARD, HEARD, RETIRED, RETIRED, RETIRED, RETIRED], true),
        ] {
            let mut topology = Topology::of_sentinel(&fields(HEARD), ("db".into(), 1)).unwrap();
            topology.add_peers(&peers.iter().map(|state| fields(state)).collect::<Vec<_>>());
            assert_eq!(judge(&topology, Some(400)).is_ok(), confirms, "{peers:?}");
        }
    }
}
