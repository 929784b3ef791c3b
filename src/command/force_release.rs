//! `rlock force-release`: takes keys away from their holders.
//!
//! What is shown and confirmed is a claim, by its id; whoever came to hold the key since is left alone. The holder is
//! told to stop its command, and only when that is dead, or its lease has run out, does the key pass.

mod stop;

use std::fs::OpenOptions;
use std::io::{BufRead as _, BufReader, IsTerminal as _, Write as _};

use serde::Serialize;

use super::{Client, json};
use crate::claim::{ClaimId, Entry, Op};
use crate::exit::{Code, Error, Exit};
use crate::key::Key;
use crate::report::{ForeignView, HolderView, inspect_hint};
use crate::settings::{ForceReleaseSettings, Settings};
use crate::store::{Foreign, Look, StoreError};
use crate::text::{escape, quoted, shown};

/// What is to be taken away.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Target {
    /// Nothing holds the key.
    Nothing,
    /// Another claim than the one that was named.
    Another,
    /// These hold it.
    Holders(Vec<Entry>),
    /// The one that was named waits.
    Waiter(Entry),
    /// What is not rlock's holds it.
    Foreign(Foreign),
}

/// How it ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
enum ReleaseOutcome {
    /// Its holder has let it go, or its lease has run out.
    Passed,
    /// It was taken away with `--now`; the holder's command may still have run.
    PassedAtOnce,
    /// Nobody held it.
    NotHeld,
    /// The claim that was named only waited, and was removed from the queue.
    WaiterRemoved,
    /// What was not rlock's was removed.
    ForeignRemoved,
    /// Nothing was done: another claim holds it, it was not confirmed, or it is not rlock's and `--now` was not given.
    LeftAlone,
    /// Its holder still had it when the time was over.
    NotPassed,
}

impl ReleaseOutcome {
    fn code(self) -> u8 {
        match self {
            Self::LeftAlone => Code::No.number(),
            Self::NotPassed => Code::Busy.number(),
            Self::Passed | Self::PassedAtOnce | Self::NotHeld | Self::WaiterRemoved | Self::ForeignRemoved => {
                Code::Ok.number()
            }
        }
    }
}

/// How it ended, and the line that says so.
type Ended = (ReleaseOutcome, String);

#[derive(Serialize)]
struct ReleaseView<'a> {
    /// The version of this form.
    v: u8,
    /// What was to be taken away.
    key: &'a str,
    /// The store, without secrets.
    store: &'a str,
    /// What became of it.
    outcome: ReleaseOutcome,
    /// The exit code of this key.
    code: u8,
    /// The line that says so.
    why: &'a str,
    /// Those who held it, as `rlock inspect --json` shows them.
    holders: &'a [HolderView],
    /// What held it and is not rlock's, likewise.
    foreign: Option<&'a ForeignView>,
}

/// Takes the keys away, each in its turn, after all were asked about: whoever answers questions need not stay. 0 when all
/// have passed or were not held, 1 when one was left alone, 75 when one has not passed; of several the greatest.
pub fn force_release(settings: &Settings, force: &ForceReleaseSettings) -> anyhow::Result<Exit> {
    let mut client = Client::open(settings)?;
    let cases = force.keys.iter().map(|key| Case::open(&mut client, force, key)).collect::<anyhow::Result<Vec<_>>>()?;
    // From here on there may be something to say when a signal comes.
    if cases.iter().any(Case::is_to_be_waited_for) {
        stop::take_sigint(&client)?;
    }
    let mut worst = Code::Ok.number();
    for case in &cases {
        let (outcome, why) = case.carry_out(&mut client)?;
        case.tell(&client, settings, outcome, &why)?;
        worst = worst.max(outcome.code());
    }
    Ok(Exit::Code(worst))
}

/// One key that is to be taken away, as it was shown, and what was answered.
struct Case<'a> {
    key: &'a Key,
    force: &'a ForceReleaseSettings,
    target: Target,
    holders: Vec<HolderView>,
    foreign: Option<ForeignView>,
    /// What holds it, and the same once it no longer does.
    is: String,
    was: String,
    /// What came of a question that was not answered with yes.
    declined: Option<Ended>,
}

impl<'a> Case<'a> {
    /// Looks, and asks.
    fn open(client: &mut Client, force: &'a ForceReleaseSettings, key: &'a Key) -> anyhow::Result<Self> {
        let look = client.look(key)?;
        let view = |held: &Entry| HolderView::new(held, look.condemned.contains(&held.id), look.now_ms);
        let holders: Vec<HolderView> = look.holders.iter().map(view).collect();
        let foreign = look.foreign.as_ref().map(ForeignView::new);
        let (is, was) = match (&holders[..], &foreign) {
            ([first, more @ ..], _) => {
                let more = if more.is_empty() { String::new() } else { format!(" and {} more", more.len()) };
                (first.line() + &more, first.past() + &more)
            }
            ([], Some(foreign)) => (foreign.line(), foreign.what.clone()),
            ([], None) => (String::new(), String::new()),
        };
        let target = target(&look, force.claim);
        let mut case = Self { key, force, target, holders, foreign, is, was, declined: None };
        case.declined = case.ask()?;
        Ok(case)
    }

    fn shown(&self) -> String {
        shown(self.key.as_str(), 120)
    }

    /// None for yes, and where there is nothing to ask; else what came of it.
    fn ask(&self) -> Result<Option<Ended>, Error> {
        let held = format!("`{}` is held by {}", self.shown(), self.is);
        match &self.target {
            Target::Waiter(waiter) => {
                self.confirm(&format!("claim {} waits for `{}`", waiter.id, self.shown()), "Remove it from the queue?")
            }
            Target::Holders(targets) if !may_run(targets) => self.confirm(&held, "Free the key?"),
            Target::Holders(_) if self.force.now => {
                self.confirm(&held, "Pass the key on at once, while the command may still run?")
            }
            Target::Holders(_) => self.confirm(&held, "Stop the command and free the key?"),
            Target::Foreign(found) if self.force.now && !found.seen.is_empty() => {
                self.confirm(&held, "Remove it, whatever it protects?")
            }
            Target::Foreign(_) | Target::Nothing | Target::Another => Ok(None),
        }
    }

    fn confirm(&self, shown: &str, question: &str) -> Result<Option<Ended>, Error> {
        if self.force.yes {
            return Ok(None);
        }
        let Some(answer) = answer(&format!("rlock: {}\n{question} [y/N] ", escape(shown))) else {
            return Err(Code::Usage.error(format!("{shown}; nobody is there to confirm: give --yes")));
        };
        let is_yes = matches!(answer.trim().to_lowercase().as_str(), "y" | "yes");
        Ok((!is_yes).then(|| (ReleaseOutcome::LeftAlone, format!("`{}` is left alone", self.shown()))))
    }

    fn is_to_be_waited_for(&self) -> bool {
        matches!(self.target, Target::Holders(_)) && !self.force.now && self.declined.is_none()
    }

    fn carry_out(&self, client: &mut Client) -> anyhow::Result<Ended> {
        if let Some(declined) = &self.declined {
            return Ok(declined.clone());
        }
        let key = self.shown();
        match &self.target {
            Target::Nothing => Ok((ReleaseOutcome::NotHeld, format!("`{key}` was not held"))),
            Target::Another => Ok((
                ReleaseOutcome::LeftAlone,
                format!("`{key}` is held by {}, not by that claim; left alone", self.is),
            )),
            Target::Foreign(found) => self.remove_foreign(client, found),
            Target::Waiter(waiter) => self.remove(client, waiter),
            Target::Holders(targets) if self.force.now => self.pass_at_once(client, targets),
            Target::Holders(targets) => stop::stop_and_wait(client, self, targets),
        }
    }

    fn tell(&self, client: &Client, settings: &Settings, outcome: ReleaseOutcome, why: &str) -> anyhow::Result<()> {
        if outcome == ReleaseOutcome::NotHeld {
            client.say_where();
            client.hint_at_list([self.key]);
        }
        if !settings.output.json {
            client.voice.say(why);
            return Ok(());
        }
        client.print(&json(&ReleaseView {
            v: 1,
            key: self.key.as_str(),
            store: &client.name(),
            outcome,
            code: outcome.code(),
            why,
            holders: &self.holders,
            foreign: self.foreign.as_ref(),
        })?)?;
        Ok(())
    }

    fn remove_foreign(&self, client: &mut Client, found: &Foreign) -> anyhow::Result<Ended> {
        let key = self.shown();
        if !self.force.now {
            let hint =
                if found.seen.is_empty() { String::new() } else { "; --now removes it, whatever it protects".into() };
            return Ok((ReleaseOutcome::LeftAlone, format!("`{key}` is held by {}; left alone{hint}", self.is)));
        }
        if found.seen.is_empty() {
            let cli = client.at.url.redis_cli(client.at.options.password_file.is_some());
            let hint = cli.map(|cli| format!(" (to remove it: {cli} DEL {})", quoted(self.key.as_str())));
            return Ok((
                ReleaseOutcome::LeftAlone,
                format!(
                    "`{key}` is held by {}, which rlock does not remove; left alone{}",
                    self.is,
                    hint.unwrap_or_default()
                ),
            ));
        }
        // A try without an answer may have removed it, and then the next one finds nothing to remove.
        let mut is_unsure = false;
        let removed = client.ask(|store, by| {
            let answer = store.remove_foreign(self.key, found, by);
            is_unsure |= matches!(answer, Err(StoreError::Indeterminate(_)));
            answer
        })?;
        if removed || is_unsure && client.look(self.key)?.foreign.is_none() {
            Ok((ReleaseOutcome::ForeignRemoved, format!("`{key}` was held by {}; removed", self.was)))
        } else {
            Ok((
                ReleaseOutcome::LeftAlone,
                format!("`{key}` has changed since it was shown; left alone ({})", inspect_hint(self.key.as_str())),
            ))
        }
    }

    fn remove(&self, client: &mut Client, waiter: &Entry) -> anyhow::Result<Ended> {
        let drop = Op::Drop { id: waiter.id, ttl_ms: waiter.ttl_ms };
        client.ask(|store, by| store.obey(self.key, &drop, by))?;
        Ok((ReleaseOutcome::WaiterRemoved, format!("claim {} waited for `{}`; removed", waiter.id, self.shown())))
    }

    fn pass_at_once(&self, client: &mut Client, targets: &[Entry]) -> anyhow::Result<Ended> {
        for held in targets {
            let (id, ttl_ms) = (held.id, held.ttl_ms);
            // A mark calls its holder at once; of the drop it would hear only with its next renewal.
            for op in [Op::Condemn { id, ttl_ms }, Op::Drop { id, ttl_ms }] {
                client.ask(|store, by| store.obey(self.key, &op, by))?;
            }
        }
        let then = if may_run(targets) {
            "passed on at once: two may run side by side until that command is stopped"
        } else {
            "passed on at once: its command had ended"
        };
        Ok((ReleaseOutcome::PassedAtOnce, format!("`{}` was held by {}; {then}", self.shown(), self.was)))
    }
}

/// Whether there is a command behind one of them: a key may also be kept after its command has ended.
fn may_run(targets: &[Entry]) -> bool {
    targets.iter().any(|held| held.process)
}

fn target(look: &Look, claim: Option<ClaimId>) -> Target {
    match (claim, &look.foreign) {
        (None, Some(foreign)) => Target::Foreign(foreign.clone()),
        (None, None) if look.holders.is_empty() => Target::Nothing,
        (None, None) => Target::Holders(look.holders.clone()),
        (Some(id), _) => {
            let of = |entries: &[Entry]| entries.iter().find(|entry| entry.id == id).cloned();
            match (of(&look.holders), of(&look.queue)) {
                (Some(held), _) => Target::Holders(vec![held]),
                (None, Some(waiter)) => Target::Waiter(waiter),
                (None, None) if look.is_free() => Target::Nothing,
                (None, None) => Target::Another,
            }
        }
    }
}

/// The answer of whoever sits at the terminal; none where there is no terminal.
fn answer(question: &str) -> Option<String> {
    let mut line = String::new();
    if let Ok(mut terminal) = OpenOptions::new().read(true).write(true).open("/dev/tty") {
        terminal.write_all(question.as_bytes()).ok()?;
        BufReader::new(terminal).read_line(&mut line).ok()?;
    } else if std::io::stdin().is_terminal() {
        std::io::stderr().write_all(question.as_bytes()).ok()?;
        std::io::stdin().read_line(&mut line).ok()?;
    } else {
        return None;
    }
    Some(line)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::claim::Limit;
    fn entry(id: u128) -> Entry {
        let (limit, record) = (Limit::EXCLUSIVE, String::new());
        Entry {
            id: ClaimId::from_bits(id),
            limit,
            process: true,
            number: 1,
            since_ms: 0,
            until_ms: 9,
            ttl_ms: 9,
            record,
        }
    }

    fn found(claim: Option<u128>, look: &Look) -> Target {
        target(look, claim.map(ClaimId::from_bits))
    }

    #[test]
    fn only_what_was_named_is_a_target() {
        let foreign = Foreign { kind: "hash".into(), what: "a hash".into(), value: vec![], left: None, seen: vec![] };
        let free = Look::default();
        let held = Look { holders: vec![entry(1)], queue: vec![entry(2)], ..Look::default() };
        let foreign_held = Look { foreign: Some(foreign.clone()), queue: vec![entry(2)], ..Look::default() };
        assert_eq!(found(None, &free), Target::Nothing);
        assert_eq!(found(Some(1), &free), Target::Nothing);
        assert_eq!(found(None, &held), Target::Holders(vec![entry(1)]));
        assert_eq!(found(Some(1), &held), Target::Holders(vec![entry(1)]));
        assert_eq!(found(Some(2), &held), Target::Waiter(entry(2)));
        assert_eq!(found(Some(3), &held), Target::Another);
        assert_eq!(found(None, &foreign_held), Target::Foreign(foreign));
        assert_eq!(found(Some(1), &foreign_held), Target::Another);
        assert_eq!(found(Some(2), &foreign_held), Target::Waiter(entry(2)));
    }
}
