//! The lines about processes that rlock cannot signal or kill.

use crate::child::{HIDDEN, SurvivalReason, Survivor};
use crate::report::phrases::{MOST_NAMED, and_more};
use crate::signal;
use crate::text::shown;

const NEXT_TIME: &str =
    ", and next time run rlock as a user who may signal it (`sudo rlock run …`, not `rlock run … sudo …`)";

pub(super) fn cannot_stop(survivors: &[Survivor]) -> String {
    let named: Vec<String> = survivors.iter().take(MOST_NAMED).map(process).collect();
    let then =
        if survivors.iter().any(|survivor| survivor.why == SurvivalReason::NotPermitted) { NEXT_TIME } else { "" };
    format!("cannot stop {}{}; stop it manually{then}", named.join(", "), and_more(survivors.len() - named.len()))
}

pub(super) fn not_forwarded(number: i32, to: &Survivor) -> String {
    format!("{} cannot be passed on to {}; signal it manually{NEXT_TIME}", signal::name(number), process(to))
}

fn process(survivor: &Survivor) -> String {
    if survivor.pid == HIDDEN.as_raw() {
        return "a process that has the descriptor but is hidden from this user (fuser finds it as root)".into();
    }
    let why = match survivor.why {
        SurvivalReason::NotPermitted => "this user may not signal it",
        SurvivalReason::NotDead => "does not die",
    };
    format!("pid {} ({}, {why})", survivor.pid, shown(&survivor.comm, 32))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn survivors_are_named_and_counted() {
        let survivor = |pid| Survivor { pid, comm: "x\u{1b}y".into(), why: SurvivalReason::NotPermitted };
        let line = cannot_stop(&(1..=7).map(survivor).collect::<Vec<_>>());
        assert!(line.starts_with(r"cannot stop pid 1 (x\x1by, this user may not signal it), pid 2 "), "{line}");
        assert!(line.contains("and 2 more"), "{line}");
    }
}
