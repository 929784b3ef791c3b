//! `--watch` of `list`, `inspect` and `status`: a screen that is redrawn, or a line per change.
//!
//! A thread reads the store, so that a resize or a signal never waits for it.

mod jobs;
mod keys;
mod subject;

use std::os::fd::AsFd;
use std::sync::mpsc::{Receiver, sync_channel};
use std::time::Duration;
use std::{io, thread};

use anyhow::Context as _;
use nix::poll::PollFlags;
use serde::Serialize;

use self::jobs::WatchedJobs;
use self::keys::WatchedKeys;
use self::subject::{Reading, Subject};
use super::client::RetryingClient;
use crate::clock::{BootInstant, wall_ms};
use crate::exit::{Error, Exit, ExitKind};
use crate::key::Key;
use crate::net::cancel::Cancel;
use crate::net::poll::{self, Woken};
use crate::report::local_time::{local_time, local_zone};
use crate::report::{self, Keyboard, Notice, Screen};
use crate::settings::{Output, Patterns, Settings};
use crate::signal::{self, Signals};
use crate::text::{escape, instant};
use crate::timing;

const EVERY: Duration = Duration::from_secs(1);

#[derive(Serialize)]
struct ChangeView<'a, V> {
    #[serde(flatten)]
    view: &'a V,
    seen_at: String,
}

/// `inspect --watch`.
pub(crate) fn inspect(settings: &Settings, keys: Vec<Key>) -> anyhow::Result<Exit> {
    follow(settings, &WatchedKeys::Named(keys))
}

/// `list --watch`.
pub(crate) fn list(settings: &Settings, pattern: Option<String>) -> anyhow::Result<Exit> {
    follow(settings, &WatchedKeys::Matching(pattern))
}

/// `status --watch`.
pub(crate) fn status(settings: &Settings, patterns: Patterns) -> anyhow::Result<Exit> {
    follow(settings, &WatchedJobs::new(settings, patterns))
}

/// Shows `subject` until `q`, a signal, a closed pipe, a damaged key or a permanent error.
fn follow(settings: &Settings, subject: &impl Subject) -> anyhow::Result<Exit> {
    // Block signals before any thread starts, so that all threads inherit the mask.
    let signals = (Screen::is_available() && !settings.output.json).then(Signals::block_all).transpose()?;
    let client = RetryingClient::open(settings)?;
    client.note_default_store();
    client.flush();
    let feed = Feed::start(settings, subject.clone())
        .context(ExitKind::Os.error("cannot start a thread (see ulimit -u and -n)"))?;
    match signals {
        Some(signals) => redraw(&client, &feed, &signals, subject),
        None => print_changes(&client, &feed, subject),
    }
}

/// The snapshots that a background thread reads from the store, and a descriptor that signals each new snapshot.
struct Feed<S: Subject> {
    readings: Receiver<Reading<S::View>>,
    notifier: Cancel,
}

impl<S: Subject> Feed<S> {
    fn start(settings: &Settings, subject: S) -> io::Result<Self> {
        // Bound the channel, or readings would pile up while a pager blocks the output.
        let (sender, readings) = sync_channel(1);
        let notifier = Cancel::new()?;
        let feed = Self { readings, notifier: notifier.clone() };
        let output = Output { quiet: 2, ..Output::default() };
        let settings = Settings { output, warning: None, input_warnings: Vec::new(), ..settings.clone() };
        let cancel = Cancel::new()?;
        let timeout = settings.store.timeout;
        let mut step = timing::LONGEST_TRY;
        thread::Builder::new().name("watch".into()).spawn(move || {
            let mut client = RetryingClient::with_cancel(&settings, cancel);
            loop {
                let began = BootInstant::now();
                let reading = subject.read(&mut client, step.min(timeout));
                step = if reading.is_ok() { timing::LONGEST_TRY } else { timing::backoff(step, timeout) };
                // Sleep at least as long as the read took, so that a long search uses at most half of the server's
                // time.
                let took = if reading.is_ok() { BootInstant::now().since(began) } else { Duration::ZERO };
                let Ok(()) = sender.send(reading) else { return };
                notifier.fire();
                thread::sleep(EVERY.saturating_sub(took).max(took));
            }
        })?;
        Ok(feed)
    }

    /// The latest reading, if there is a new one.
    fn take(&self) -> Result<Option<Reading<S::View>>, Error> {
        self.notifier.clear();
        match self.readings.try_iter().last() {
            Some(Err(error)) if !error.is_transient() => Err(error.into()),
            reading => Ok(reading),
        }
    }
}

fn redraw<S: Subject>(
    client: &RetryingClient<'_>,
    feed: &Feed<S>,
    signals: &Signals,
    subject: &S,
) -> anyhow::Result<Exit> {
    let mut screen = Screen::default();
    let mut keyboard = Keyboard::default();
    let store = escape(&client.store.name());
    let mut title = format!("reading {store}");
    let mut trouble = None;
    let mut views = None::<Vec<S::View>>;
    loop {
        let mut inputs: Vec<(&dyn AsFd, _)> = vec![(signals, PollFlags::POLLIN)];
        inputs.extend(keyboard.listen().map(|terminal| (terminal as &dyn AsFd, PollFlags::POLLIN)));
        let text = views.as_ref().map(|views| subject.body(client, views, Screen::size().0)).unwrap_or_default();
        screen.draw(&format!("{title}\n{}\n{text}", trouble.as_deref().unwrap_or("q quits")))?;
        poll::wait(&inputs, &feed.notifier, BootInstant::now() + EVERY);
        while let Some(received) = signals.read() {
            if signal::is_job_control(received.signal) {
                // Drop the old screen and keyboard, which restores the terminal before rlock suspends itself.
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
                // Leave the full-screen view and print the result normally, so that it stays visible after the exit.
                drop((screen, keyboard));
                if !latest.is_empty() {
                    report::print(&subject.body(client, &latest, Screen::size().0))?;
                }
                return Ok(damage.report(&client.logger, ExitKind::Ok.exit()));
            }
            Some(Ok((latest, _))) => {
                let summary = S::summary(&latest);
                let now_ms = wall_ms();
                title = format!("{} {}  {summary} in {store}", local_time(now_ms), local_zone([now_ms]));
                trouble = None;
                views = Some(latest);
            }
            Some(Err(error)) => trouble = Some(escape(&Notice::WatchStale(&error).to_string())),
            None => {}
        }
    }
}

fn print_changes<S: Subject>(client: &RetryingClient<'_>, feed: &Feed<S>, subject: &S) -> anyhow::Result<Exit> {
    let mut known = Vec::new();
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
        let now_ms = wall_ms();
        let views = subject.changes(client, &known, &latest, &damage);
        let json = views.iter().map(|view| ChangeView { view, seen_at: instant(now_ms) });
        let line = |text| format!("{}  {text}\n", local_time(now_ms));
        client.print(json, || views.iter().flat_map(S::lines).map(line).collect())?;
        if !damage.is_empty() {
            return Ok(damage.report(&client.logger, ExitKind::Ok.exit()));
        }
        known = latest;
    }
    Ok(ExitKind::Ok.exit())
}
