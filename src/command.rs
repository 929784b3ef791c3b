//! The subcommands beside `run`: they look at the store and print what they find.
//!
//! Nothing is to be undone when one of them is ended by a signal, so signals keep their default effect, also while a
//! pager or a question is waited for. Only `force-release`, once it tells a holder to stop, takes SIGINT, to say
//! what it leaves behind.

pub mod completions;
pub mod force_release;
pub mod inspect;
pub mod list;
pub mod ttl;

use std::fmt;
use std::time::Duration;

use crate::clock::Boot;
use crate::exit::{Code, Error};
use crate::key::Key;
use crate::net::cancel::Cancel;
use crate::net::poll::{self, Woken};
use crate::report::{self, Voice, store_error};
use crate::settings::{Settings, StoreSettings};
use crate::store::{Look, Reply, Store, StoreError};
use crate::sys;
use crate::text::{safe_json, short};
use crate::timing;

/// The longest pause between two tries.
const LONGEST_PAUSE: Duration = Duration::from_secs(1);

/// How long a stderr that takes nothing is waited for.
const LAST_WORDS: Duration = Duration::from_secs(1);

/// SIGINT ended the command before it was done.
#[derive(Clone, Copy, Debug)]
pub struct Interrupted;

impl fmt::Display for Interrupted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("interrupted")
    }
}

impl std::error::Error for Interrupted {}

/// A store that is asked patiently: again and again until it answers, or until its time is over.
struct Client {
    store: Box<dyn Store>,
    cancel: Cancel,
    timeout: Duration,
    voice: Voice,
    /// Where the store is.
    at: StoreSettings,
}

impl Client {
    fn open(settings: &Settings) -> Result<Self, Error> {
        // A limit of file sizes is an error like any other. Nothing is started from here that would inherit it.
        sys::set_disposition(libc::SIGXFSZ, true)
            .map_err(|error| Code::Os.error(format!("cannot ignore SIGXFSZ: {error}")))?;
        let cancel =
            Cancel::new().map_err(|error| Code::Os.error(format!("cannot make an event descriptor: {error}")))?;
        let store = &settings.store;
        let voice = Voice::new(settings.output);
        if let Some(warning) = &settings.warning {
            voice.say(warning);
        }
        Ok(Self { store: store.open(&cancel), cancel, timeout: store.timeout, voice, at: store.clone() })
    }

    /// Says which store was looked at where nothing names one: for who does not find what they look for.
    fn say_where(&self) {
        if self.at.unconfigured {
            self.voice.say(&report::unconfigured(&self.name()));
        }
    }

    /// Says where patterns are taken, for each of these keys, none of which exists, that is one.
    fn hint_at_list<'a>(&self, free: impl IntoIterator<Item = &'a Key>) {
        for key in free.into_iter().map(Key::as_str).filter(|key| key.contains(['*', '?', '['])) {
            self.voice.say(&report::list_hint(key));
        }
    }

    /// Prints what was asked for, after what was said before it.
    fn print(&self, text: &str) -> Result<(), Error> {
        self.voice.finish(LAST_WORDS);
        report::print(text)
    }

    fn name(&self) -> String {
        self.store.name()
    }

    /// What the store answers within its time.
    fn ask<T>(&mut self, ask: impl FnMut(&mut dyn Store, Boot) -> Reply<T>) -> anyhow::Result<T> {
        self.ask_within(self.timeout, ask)
    }

    /// What the store answers within `most`. Each try may take longer than the one before: a slow line needs that.
    fn ask_within<T>(
        &mut self,
        most: Duration,
        mut ask: impl FnMut(&mut dyn Store, Boot) -> Reply<T>,
    ) -> anyhow::Result<T> {
        let start = Boot::now();
        let end = start + most;
        let (mut limit, mut pause, mut told) = (timing::LONGEST_TRY, timing::FIRST_PAUSE, false);
        loop {
            let trouble = match ask(self.store.as_mut(), (Boot::now() + limit).min(end)) {
                Ok(answer) => return Ok(answer),
                Err(StoreError::Cancelled) => return Err(Interrupted.into()),
                Err(trouble) => trouble,
            };
            let may_pass = matches!(
                trouble,
                StoreError::Indeterminate(_) | StoreError::Unavailable(_) | StoreError::HostExhausted(_)
            );
            if !may_pass {
                return Err(store_error(&trouble, most).into());
            }
            if !told && end.left() > pause && Boot::now().since(start) >= Duration::from_secs(1) {
                told = true;
                self.voice.say(&format!("{trouble}; trying for another {}", short(end.left())));
            }
            self.pause(pause.min(end.left()))?;
            if end.left().is_zero() {
                return Err(store_error(&trouble, most).into());
            }
            pause = timing::backoff(pause, LONGEST_PAUSE);
            limit = timing::backoff(limit, most);
        }
    }

    fn look(&mut self, key: &Key) -> anyhow::Result<Look> {
        self.ask(|store, by| store.look(key, by))
    }

    fn looks(&mut self, keys: &[Key]) -> anyhow::Result<Vec<Look>> {
        keys.iter().map(|key| self.look(key)).collect()
    }

    /// Does nothing for a while, or until the cancel fires.
    fn pause(&self, most: Duration) -> Result<(), Interrupted> {
        match poll::wait(&[], &self.cancel, Boot::now() + most) {
            Woken::Cancelled => Err(Interrupted),
            _ => Ok(()),
        }
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        self.voice.finish(LAST_WORDS);
    }
}

/// One JSON object on a line.
fn json(view: &impl serde::Serialize) -> anyhow::Result<String> {
    let text = serde_json::to_string(view)
        .map(|json| safe_json(&json))
        .map_err(|error| Code::Software.error(format!("cannot write JSON: {error}")))?;
    Ok(text + "\n")
}
