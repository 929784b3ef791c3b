//! `list --watch` and `inspect --watch`: a screen that is redrawn, or a line per change.
//!
//! A thread reads the store, so that a resize or a signal never waits for it.

use std::collections::BTreeMap;
use std::os::fd::AsFd;
use std::sync::mpsc::{Receiver, sync_channel};
use std::time::Duration;
use std::{io, thread};

use anyhow::Context as _;
use nix::poll::PollFlags;
use serde::Serialize;

use super::client::Client;
use super::damage::Damage;
use super::inspect::{blocks, full_view};
use super::list::{Row, nothing_in_use, table};
use crate::clock::{BootInstant, wall_ms};
use crate::exit::{Error, Exit, ExitKind};
use crate::key::Key;
use crate::net::cancel::Cancel;
use crate::net::poll::{self, Woken};
use crate::report::{self, KeyView, Keyboard, Notice, Screen, and_more};
use crate::settings::{Settings, StoreSettings, Watched};
use crate::signal::{self, Signals};
use crate::store::{Backend, Found, Inspection, Query, Scope, StoreError, StoreResult};
use crate::text::{escape, instant, local_time, local_zone, shown};
use crate::timing;

const EVERY: Duration = Duration::from_secs(1);

type KeyViews = BTreeMap<Key, KeyView>;
type Reading = StoreResult<(KeyViews, Damage)>;

#[derive(Serialize)]
struct ChangeView<'a> {
    #[serde(flatten)]
    key: &'a KeyView,
    seen_at: String,
}

/// Runs until `q`, a signal, a closed pipe, a damaged key, or an error that no retry can cure.
pub fn watch(settings: &Settings, watched: &Watched) -> anyhow::Result<Exit> {
    // Before any thread starts, so that all inherit the mask.
    let signals = (Screen::is_available() && !settings.output.json).then(Signals::block_all).transpose()?;
    let client = Client::open(settings)?;
    client.note_default_store();
    client.flush();
    let feed = Feed::start(&client, watched.clone())
        .context(ExitKind::Os.error("cannot start a thread (see ulimit -u and -n)"))?;
    match signals {
        Some(signals) => redraw(&client, &feed, &signals, watched),
        None => print_changes(&client, &feed),
    }
}

/// The readings of the store, and the descriptor that announces one.
struct Feed {
    readings: Receiver<Reading>,
    notifier: Cancel,
}

impl Feed {
    fn start(client: &Client<'_>, watched: Watched) -> io::Result<Self> {
        // Bounded, or readings would pile up while a pager blocks the output.
        let (sender, readings) = sync_channel(1);
        let notifier = Cancel::new()?;
        let feed = Self { readings, notifier: notifier.clone() };
        let mut store = client.settings.open_backend(&client.cancel);
        let settings = client.settings.clone();
        let timeout = settings.timeout;
        let mut step = timing::LONGEST_TRY;
        thread::Builder::new().name("watch".into()).spawn(move || {
            loop {
                let began = BootInstant::now();
                let reading = read(store.as_mut(), &settings, &watched, step.min(timeout));
                step = if reading.is_ok() { timing::LONGEST_TRY } else { timing::backoff(step, timeout) };
                // A long search takes at most half of the server's time.
                let took = if reading.is_ok() { BootInstant::now().since(began) } else { Duration::ZERO };
                let Ok(()) = sender.send(reading) else { return };
                notifier.fire();
                thread::sleep(EVERY.saturating_sub(took).max(took));
            }
        })?;
        Ok(feed)
    }

    /// The latest reading, if there is a new one.
    fn take(&self) -> Result<Option<Reading>, Error> {
        self.notifier.clear();
        match self.readings.try_iter().last() {
            Some(Err(error)) if !error.is_transient() => Err(error.into()),
            reading => Ok(reading),
        }
    }
}

fn read(store: &mut dyn Backend, settings: &StoreSettings, watched: &Watched, step: Duration) -> Reading {
    match watched {
        Watched::Keys(keys) => read_keys(store, settings, keys, step),
        Watched::Matching(pattern) => read_matching(store, pattern.as_deref(), step),
    }
}

fn read_keys(store: &mut dyn Backend, settings: &StoreSettings, keys: &[Key], step: Duration) -> Reading {
    let why_damaged = |error: &StoreError| matches!(error, StoreError::Config(_)).then(|| error.to_string());
    let (views, damage) = Damage::read_each(keys, why_damaged, |key| {
        let status = store.inspect(key, BootInstant::now() + step)?;
        Ok((key.clone(), full_view(store, settings, key, &status, false, |_| {})))
    })?;
    Ok((views.into_iter().collect(), damage))
}

fn read_matching(store: &mut dyn Backend, pattern: Option<&str>, step: Duration) -> Reading {
    let mut views = KeyViews::new();
    let mut damage = Damage::default();
    let name = store.name();
    store.search(Query { scope: Scope::InUse, pattern, request_timeout: step }, &mut |found| {
        match found {
            Found::Key(key, status) => _ = views.insert(key.clone(), KeyView::of(key.as_str(), &name, &status)),
            Found::Damaged(key, why) => damage.add(&key, why),
            Found::Progress(..) => {}
        }
        true
    })?;
    Ok((views, damage))
}

fn redraw(client: &Client<'_>, feed: &Feed, signals: &Signals, watched: &Watched) -> anyhow::Result<Exit> {
    let mut screen = Screen::default();
    let mut keyboard = Keyboard::default();
    let store = escape(&client.store.name());
    let mut title = format!("reading {store}");
    let mut trouble = None;
    let mut views = None::<Vec<KeyView>>;
    loop {
        let mut inputs: Vec<(&dyn AsFd, _)> = vec![(signals, PollFlags::POLLIN)];
        inputs.extend(keyboard.listen().map(|terminal| (terminal as &dyn AsFd, PollFlags::POLLIN)));
        let text = views.as_ref().map(|views| body(views, watched, Screen::size().0)).unwrap_or_default();
        screen.draw(&format!("{title}\n{}\n{text}", trouble.as_deref().unwrap_or("q quits")))?;
        poll::wait(&inputs, &feed.notifier, BootInstant::now() + EVERY);
        while let Some(received) = signals.read() {
            if signal::is_job_control(received.signal) {
                // Dropping the old ones restores the terminal.
                screen = Screen::default();
                keyboard = Keyboard::default();
                signal::stop_self(received.signal);
            } else if signal::is_deadly(received.signal) {
                return Ok(Exit::Signal(received.signal));
            }
        }
        if keyboard.wants_to_quit() {
            return Ok(ExitKind::Ok.exit());
        }
        match feed.take()? {
            Some(Ok((latest, damage))) if !damage.is_empty() => {
                // What is drawn on the screen vanishes with it.
                drop((screen, keyboard));
                if !latest.is_empty() {
                    let others: Vec<_> = latest.into_values().collect();
                    report::print(&body(&others, watched, Screen::size().0))?;
                }
                return Ok(damage.report(&client.logger, ExitKind::Ok.exit()));
            }
            Some(Ok((latest, _))) => {
                let held = latest.values().filter(|view| !view.free).count();
                let now_ms = wall_ms();
                title = format!("{} {}  {held} held in {store}", local_time(now_ms), local_zone([now_ms]));
                trouble = None;
                views = Some(latest.into_values().collect());
            }
            Some(Err(error)) => trouble = Some(escape(&Notice::WatchStale(&error).to_string())),
            None => {}
        }
    }
}

/// The screen below the title, for a terminal of `width` columns.
fn body(views: &[KeyView], watched: &Watched, width: usize) -> String {
    match watched {
        Watched::Keys(_) => blocks(views, Some(width)),
        Watched::Matching(pattern) if views.is_empty() => nothing_in_use(pattern.as_deref()),
        Watched::Matching(_) => table(views.iter().cloned().map(Row::of).collect(), Some(width)),
    }
}

fn print_changes(client: &Client<'_>, feed: &Feed) -> anyhow::Result<Exit> {
    let mut known = KeyViews::new();
    let mut is_stale = false;
    // With no events requested, stdout is ready only once its reader has gone.
    while poll::wait(&[(&io::stdout(), PollFlags::empty())], &feed.notifier, BootInstant::now() + EVERY) != Woken::Ready
    {
        let Some(reading) = feed.take()? else { continue };
        if is_stale != reading.is_err() {
            is_stale = reading.is_err();
            client.logger.log(&reading.as_ref().err().map_or(Notice::WatchResumed, Notice::WatchStale));
        }
        let Ok((latest, damage)) = reading else { continue };
        let free = Inspection::default();
        let now_ms = wall_ms();
        let gone =
            known.keys().filter(|key| !latest.contains_key(key) && !damage.has(key)).map(|key| client.view(key, &free));
        let changed =
            latest.iter().filter(|(key, view)| known.get(key).map(change_signature) != Some(change_signature(view)));
        let views: Vec<_> = gone.chain(changed.map(|(_, view)| view.clone())).collect();
        let json = views.iter().map(|key| ChangeView { key, seen_at: instant(now_ms) });
        client.print(json, || views.iter().map(|view| line(view, now_ms)).collect())?;
        if !damage.is_empty() {
            return Ok(damage.report(&client.logger, ExitKind::Ok.exit()));
        }
        known = latest;
    }
    Ok(ExitKind::Ok.exit())
}

/// What counts as a change: not the passing of time, and not a renewal.
fn change_signature(view: &KeyView) -> impl PartialEq {
    let holders: Vec<_> = view.holders.iter().map(|holder| (holder.claim, holder.condemned, holder.ended)).collect();
    let waiters: Vec<_> = view.queue.iter().map(|waiter| waiter.claim).collect();
    let paused: Vec<_> = view.paused.iter().map(|run| run.claim).collect();
    (holders, waiters, paused, view.waiting(), view.foreign.as_ref().map(|foreign| &foreign.value))
}

fn line(view: &KeyView, now_ms: u64) -> String {
    let state = match (&view.holders[..], &view.foreign) {
        ([first, more @ ..], _) => format!("held by {}{}", first.line(), and_more(more.len())),
        ([], Some(foreign)) => format!("held by {}", foreign.line),
        ([], None) => "free".into(),
    };
    let counted = |count, what| if count == 0 { String::new() } else { format!("; {count} {what}") };
    let others = counted(view.waiting(), "waiting") + &counted(view.paused.len(), "paused");
    format!("{}  {}  {state}{others}\n", local_time(now_ms), shown(&view.key, 120))
}
