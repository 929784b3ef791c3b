use std::io::{Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::sync::Mutex;

use super::*;
use crate::net::stream::{Abort, Stream};

const LONG: Duration = Duration::from_secs(60);

/// A stream whose deadline has passed, and its peer.
fn overdue(cancel: &Cancel) -> (Stream, UnixStream) {
    let (ours, peer) = UnixStream::pair().unwrap();
    ours.set_nonblocking(true).unwrap();
    (Stream::new(ours.into(), cancel.clone(), BootInstant::now()), peer)
}

fn read(stream: &mut Stream) -> Result<usize, Option<Abort>> {
    stream.read(&mut [0]).map_err(|error| Abort::of(&error))
}

fn silent() -> Result<(), OverdueReason> {
    Err(OverdueReason { text: "silent".into(), is_unconfirmed: false })
}

/// Allows `time` for overdue replies, while probes of the store return `found`. Calls `on_report` for each report of a
/// late reply.
fn extended_wait(
    time: Duration,
    found: Result<(), OverdueReason>,
    on_report: impl Fn() + Sync + 'static,
) -> ExtendedWait {
    let limits = WaitLimits { until: BootInstant::now() + time, first_try: SHORT_WAIT, longest_try: SHORT_WAIT };
    let scout = move |_: &Cancel| -> Probe {
        let found = found.clone();
        Box::new(move |_| found.clone())
    };
    ExtendedWait::new("store".into(), limits, Box::new(scout), Box::new(move |_| on_report()))
}

#[test]
fn a_late_reply_counts_while_the_scout_gets_none() {
    let (mut stream, peer) = overdue(&Cancel::new().unwrap());
    let peer = Mutex::new(peer);
    extended_wait(LONG, silent(), move || peer.lock().unwrap().write_all(b"x").unwrap()).during(|| {
        assert_eq!(without(|| read(&mut stream)), Err(Some(Abort::Late)));
        assert_eq!(read(&mut stream), Ok(1));
        end_unless_needed();
        assert!(was_needed() && latest(BootInstant::now()).left() > LONG / 2);
    });
    assert!(!was_needed() && latest(BootInstant::now()).left().is_zero());
}

#[test]
fn a_scout_that_is_answered_ends_the_wait() {
    let (mut stream, _peer) = overdue(&Cancel::new().unwrap());
    extended_wait(LONG, Ok(()), || {}).during(|| {
        assert_eq!(with_half(|| read(&mut stream)), Err(Some(Abort::Late)));
        assert!(!was_needed() && latest(BootInstant::now()).left().is_zero());
        assert!(Loan::of(&Arc::new(())).is_none());
    });
}

#[test]
fn the_wait_ends_at_its_time_and_on_a_cancel() {
    let cancel = Cancel::new().unwrap();
    let (mut stream, _peer) = overdue(&cancel);
    assert_eq!(extended_wait(SHORT_WAIT * 2, silent(), || {}).during(|| read(&mut stream)), Err(Some(Abort::Late)));
    let cut = extended_wait(LONG, silent(), || {})
        .during(|| ending_at(BootInstant::now() + SHORT_WAIT, || read(&mut stream)));
    assert_eq!(cut, Err(Some(Abort::Late)));
    let cancelled = extended_wait(LONG, silent(), move || cancel.fire()).during(|| read(&mut stream));
    assert_eq!(cancelled, Err(Some(Abort::Cancelled)));
}

#[test]
fn listening_ends_at_its_deadline() {
    let (mut stream, _peer) = overdue(&Cancel::new().unwrap());
    stream.listen_until(BootInstant::now());
    let listened = extended_wait(LONG, silent(), || panic!("nothing is owed")).during(|| read(&mut stream));
    assert_eq!(listened, Err(Some(Abort::Late)));
}

#[test]
fn a_loan_ends_with_its_lender() {
    let (mut stream, mut peer) = overdue(&Cancel::new().unwrap());
    let lender = Arc::new(());
    let loan = extended_wait(LONG, Ok(()), || {}).during(|| Loan::of(&lender));
    peer.write_all(b"x").unwrap();
    Loan::during(loan, || {
        assert_eq!(read(&mut stream), Ok(1));
        drop(lender);
        assert_eq!(read(&mut stream), Err(Some(Abort::Late)));
    });
}

#[test]
fn a_reply_that_trickles_is_given_up() {
    let (mut stream, mut peer) = overdue(&Cancel::new().unwrap());
    let sender = std::thread::spawn(move || {
        while peer.write_all(b"x").is_ok() {
            std::thread::sleep(SHORT_WAIT / 10);
        }
    });
    let whole = extended_wait(LONG, silent(), || {}).during(|| stream.read_exact(&mut [0; 1000]));
    assert_eq!(whole.map_err(|error| Abort::of(&error)), Err(Some(Abort::Late)));
    drop(stream);
    sender.join().unwrap();
}
