//! Having a holder stop, and waiting until the key has passed.

use std::time::Duration;

use super::{Case, Ended, ReleaseOutcome};
use crate::claim::{Condemnation, Entry, Op, Said};
use crate::clock::Boot;
use crate::command::{Client, Interrupted, LAST_WORDS};
use crate::exit::{Code, Error};
use crate::report::{HolderView, Who, inspect_hint, stopping};
use crate::store::{Look, Wanted};
use crate::stores;
use crate::text::{short, shown};
use crate::timing;

/// What is waited beyond the lease's end.
const BEYOND: Duration = Duration::from_secs(2);

const FIRST_PAUSE: Duration = Duration::from_millis(20);
const LONGEST_PAUSE: Duration = Duration::from_millis(500);

/// From when on a wait is told of: on a terminal by a live line, elsewhere by one line.
const FIRST_LIVE: Duration = Duration::from_secs(1);
const FIRST_LINE: Duration = Duration::from_secs(2);

/// Has SIGINT end what is waited for, so that there is a last word.
pub(super) fn take_sigint(client: &Client) -> Result<(), Error> {
    let cancel = client.cancel.clone();
    ctrlc::set_handler(move || cancel.fire()).map_err(|error| Code::Os.error(format!("cannot take SIGINT: {error}")))
}

/// Has the holders stop; ends when none of them holds the key, or when that took too long.
pub(super) fn stop_and_wait(client: &mut Client, case: &Case<'_>, targets: &[Entry]) -> anyhow::Result<Ended> {
    stores::check(client.store.as_ref(), Wanted::Condemn)?;
    let key = case.shown();
    let mut told = false;
    let passed = wait(client, case, targets, &mut told);
    client.voice.finish(LAST_WORDS);
    if passed.as_ref().is_err_and(anyhow::Error::is::<Interrupted>) {
        let line = if told {
            format!("no longer waited for; the holder of `{key}` was told to stop all the same")
        } else {
            let hint = inspect_hint(case.key.as_str());
            format!("no longer waited for; whether the holder of `{key}` was told to stop is not known ({hint})")
        };
        client.voice.say(&line);
    }
    Ok(if let Some(look) = passed? {
        (ReleaseOutcome::Passed, format!("`{key}` was held by {}; {}", case.was, became(&look)))
    } else {
        let hint = "its command has not ended; wait for its lease to end, or give --now and two may run side by side";
        (ReleaseOutcome::NotPassed, format!("`{key}` is still held by {}; {hint}", case.was))
    })
}

/// What became of a key that its holder let go.
fn became(look: &Look) -> String {
    match (&look.holders[..], &look.foreign) {
        ([next, ..], _) => format!("it has passed to {}", Who::from_members(&next.record).shown()),
        ([], Some(foreign)) => format!("it is now {}", shown(&foreign.what, 120)),
        ([], None) => "it is free".into(),
    }
}

/// Condemns the targets and waits until none of them holds: the look that shows it, none when the time is over first.
/// `told` becomes true once a holder's condemnation is answered.
fn wait(client: &mut Client, case: &Case<'_>, targets: &[Entry], told: &mut bool) -> anyhow::Result<Option<Look>> {
    let start = Boot::now();
    let mut end = start + case.force.wait.unwrap_or(BEYOND);
    let mut unmarked: Vec<Entry> = targets.to_vec();
    let mut pause = FIRST_PAUSE;
    let mut telling = Telling { case, start, is_told: false };
    loop {
        for held in unmarked.drain(..) {
            let condemn = Op::Condemn { id: held.id, ttl_ms: held.ttl_ms };
            let sent = Boot::now();
            let said = client.ask(|store, by| store.obey(case.key, &condemn, by))?;
            *told = true;
            if let (Said::Condemn(Condemnation::Marked { left_ms }), None) = (said, case.force.wait) {
                end = end.max(sent + Duration::from_millis(left_ms) + BEYOND);
                client.voice.say_verbose(&format!(
                    "told to stop; its lease has {} left",
                    short(Duration::from_millis(left_ms))
                ));
            }
        }
        let most = client.timeout.min(end.left().max(Duration::from_secs(1)));
        let look = client.ask_within(most, |store, by| store.look(case.key, by))?;
        let still: Vec<&Entry> =
            look.holders.iter().filter(|held| targets.iter().any(|target| target.id == held.id)).collect();
        let Some(first) = still.first() else { return Ok(Some(look)) };
        if end.left().is_zero() {
            return Ok(None);
        }
        telling.tell(client, first, look.now_ms);
        // The store may have lost a mark, with its data or to a failover.
        unmarked = still.into_iter().filter(|held| !look.condemned.contains(&held.id)).cloned().collect();
        client.pause(pause.min(end.left()))?;
        pause = timing::backoff(pause, LONGEST_PAUSE);
    }
}

/// What is said while a holder is waited for.
struct Telling<'a> {
    case: &'a Case<'a>,
    start: Boot,
    is_told: bool,
}

impl Telling<'_> {
    fn tell(&mut self, client: &Client, held: &Entry, now_ms: u64) {
        let waited = Boot::now().since(self.start);
        let is_live = client.voice.can_be_live();
        if waited < if is_live { FIRST_LIVE } else { FIRST_LINE } || self.is_told && !is_live {
            return;
        }
        // As it was before it was told: from then on nobody renews.
        let before = self.case.holders.iter().find(|holder| holder.claim == held.id);
        let not_renewed = before.and_then(|holder| holder.not_renewed_ms).is_some();
        let line = stopping(self.case.key.as_str(), &HolderView::new(held, true, now_ms), waited, not_renewed);
        if is_live {
            client.voice.live(&line);
        } else {
            self.is_told = true;
            client.voice.say_waiting(&line);
        }
    }
}
