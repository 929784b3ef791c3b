//! `rlock import`: merges exports into a store, key by key.

use std::fs::File;
use std::io::{self, IsTerminal as _, Read};
use std::mem;
use std::path::{Path, PathBuf};

use super::file::{ExportReader, Exported};
use super::refused::Refused;
use super::spelling::{Respelled, Respeller};
use super::tally::Tally;
use crate::claim::Limit;
use crate::exit::{Error, Exit, ExitKind};
use crate::file::STDOUT;
use crate::key::Key;
use crate::registry;
use crate::report::Notice;
use crate::settings::Settings;
use crate::store::transfer::Merge;
use crate::store::{Requirement, bulk};
use crate::subcommand::client::RetryingClient;
use crate::subcommand::damage::why_damaged;

/// How far a token may be ahead of the store's clock without a warning. That clock is known only to the second.
const CLOCK_TOLERANCE_MS: u64 = 1000;
/// A batch with this many `--once` records is full, which keeps its requests to a few megabytes.
const MOST_IDS: usize = 4000;

struct Import<'a> {
    client: RetryingClient<'a>,
    respeller: Respeller,
    /// The keys that were read, and wait to be merged together.
    batch: Vec<Respelled>,
    tally: Tally,
    code: ExitKind,
    /// The latest error, which is returned at the end. Earlier errors have already been printed.
    last_error: Option<anyhow::Error>,
    /// The keys that this user may not write.
    refused: Refused,
    /// Whether an export came from this store's URL: a restore, or a move with the same URL on both sides by mistake.
    has_same_url: bool,
}

/// Merges the export `files` into the store. Reads stdin if there are no files.
pub(crate) fn import(settings: &Settings, files: &[PathBuf]) -> anyhow::Result<Exit> {
    let stdin = [STDOUT.into()];
    let files = if files.is_empty() { &stdin } else { files };
    let mut import = Import {
        client: RetryingClient::open(settings)?,
        respeller: Respeller::default(),
        batch: Vec::new(),
        tally: Tally::new("imported"),
        code: ExitKind::Ok,
        last_error: None,
        refused: Refused::default(),
        has_same_url: false,
    };
    let merged = files.iter().try_for_each(|path| import.merge_file(path));
    let merged = merged.and_then(|()| import.respeller.finish().into_iter().try_for_each(|key| import.add(key)));
    let merged = merged.and_then(|()| import.flush());
    let is_stopped = merged.is_err();
    if let Some(error) = merged.err().or_else(|| import.refused.take_last()) {
        import.note_error(error);
    }
    let Import { client, mut tally, code, last_error, refused, has_same_url, .. } = import;
    // List the refused keys only if others were imported. Otherwise the store's error is enough.
    if tally.keys() > 0 {
        for key in refused.keys() {
            tally.remark(key, "not fully imported: this user may not write the records".into());
        }
    }
    tally.report(&client);
    if let Some(error) = last_error {
        let end = if is_stopped { " and stopped" } else { "" };
        let text = format!("{error:#} ({}{end}; it is safe to repeat the import)", tally.so_far());
        return Err(if tally.keys() == 0 { error } else { ExitKind::of(&error).error(text).into() });
    }
    if settings.output.quiet == 0 {
        let origin = if has_same_url { "; the export comes from the same URL" } else { "" };
        client.logger.log(&Notice::Warning(&format!("{} into {}{origin}", tally.so_far(), client.store.name())));
    }
    Ok(code.exit())
}

fn open(path: &Path) -> Result<ExportReader<Box<dyn Read>>, Error> {
    if path != Path::new(STDOUT) {
        let name = path.display().to_string();
        let unopened =
            |error| ExitKind::Usage.error(format!("cannot open {name}: {error}; name a file of `rlock export`"));
        let file = File::open(path).map_err(unopened)?;
        return Ok(ExportReader::new(name, Box::new(file)));
    }
    if io::stdin().is_terminal() {
        return Err(ExitKind::Usage.error("stdin is a terminal; name a file, or pipe `rlock export` into the import"));
    }
    Ok(ExportReader::new("stdin".into(), Box::new(io::stdin().lock())))
}

impl Import<'_> {
    fn merge_file(&mut self, path: &Path) -> anyhow::Result<()> {
        let mut reader = open(path)?;
        self.client.request(|store, deadline| store.create_tables(deadline))?;
        while let Some(item) = reader.next() {
            match item {
                Ok((key, exported)) => {
                    let source_merges = reader.source().is_some_and(registry::merges_spellings);
                    let canonical = |key: &Key| self.client.settings.url.canonical(key);
                    if let Some(respelled) = self.respeller.add(key, exported, source_merges, canonical) {
                        self.add(respelled)?;
                    }
                }
                Err(error) => {
                    self.flush()?;
                    self.note_error(error.into());
                }
            }
        }
        self.has_same_url |= reader.source() == Some(&self.client.store.name());
        self.flush()
    }

    /// Adds a key to the batch, and merges that once it is full. The first key goes alone, to find out whether the
    /// store takes any.
    fn add(&mut self, key: Respelled) -> anyhow::Result<()> {
        self.batch.push(key);
        let ids: usize = self.batch.iter().map(|key| key.exported.work.once.len()).sum();
        let has_room = self.batch.len() < bulk::MOST_KEYS && ids < MOST_IDS;
        if has_room && self.tally.keys() > 0 && self.client.may_use_bulk() { Ok(()) } else { self.flush() }
    }

    /// Merges the keys of the batch: together if that works, and otherwise one by one.
    fn flush(&mut self) -> anyhow::Result<()> {
        let batch = mem::take(&mut self.batch);
        let merges: Vec<_> = batch.iter().flat_map(|key| self.merges(key)).collect();
        let is_merged =
            batch.len() > 1 && self.client.try_in_bulk(|store, deadline| store.merge(&merges, deadline)).is_ok();
        batch.iter().try_for_each(|key| self.import_key(key, is_merged))
    }

    /// Returns those parts of a key's export that the store can keep.
    fn merges(&self, Respelled { key, exported: Exported { work, totals, .. }, .. }: &Respelled) -> Vec<(Key, Merge)> {
        let once = (!work.once.is_empty()).then(|| Merge::Once(work.once.clone()));
        let build = work.build.clone().filter(|_| self.keeps_builds()).map(Merge::Build);
        let totals = totals.clone().filter(|_| self.keeps_logs()).map(|totals| Merge::Totals(totals.into()));
        [once, build, totals].into_iter().flatten().map(|merge| (key.clone(), merge)).collect()
    }

    fn keeps_builds(&self) -> bool {
        self.client.store.features().supersede
    }

    fn keeps_logs(&self) -> bool {
        self.client.settings.options.log.entries > 0
    }

    /// Imports one key, unless it `is_merged`, and notes what is left out. Collects errors that concern only this key,
    /// and fails only if the next key would fail too.
    fn import_key(&mut self, respelled: &Respelled, is_merged: bool) -> anyhow::Result<()> {
        let Respelled { key, exported, remark, .. } = respelled;
        let merges = if is_merged { Vec::new() } else { self.merges(respelled) };
        let result =
            merges.chunks(1).try_for_each(|one| self.client.request(|store, deadline| store.merge(one, deadline)));
        if let Err(error) = result {
            if ExitKind::of(&error) == ExitKind::Refused {
                return self.refused.add(key, error);
            }
            let why = why_damaged(&error).ok_or(error)?;
            self.tally.remark(key, format!("not fully imported: {why}"));
            self.code = ExitKind::Config;
            return Ok(());
        }

        if exported.work.build.is_some() && !self.keeps_builds() {
            self.leave_out(key, "the build number is left out, since the new store lacks --supersede".into());
        }
        if exported.totals.is_some() && !self.keeps_logs() {
            self.leave_out(key, "the status is left out, since the log is turned off; raise log-entries".into());
        }
        if let Some(why) = &exported.unread {
            self.leave_out(key, format!("the export lacks some records, and has said: {why}"));
        }
        let warning = self.client.store.take_warning();
        let remarks = [
            warning,
            remark.map(Into::into),
            exported.held.clone(),
            self.unusable(exported),
            self.lower_tokens(exported),
        ];
        for text in remarks.into_iter().flatten() {
            self.tally.remark(key, text);
        }
        self.tally.count_key();
        self.tally.show_progress(&self.client);
        Ok(())
    }

    fn note_error(&mut self, error: anyhow::Error) {
        if let Some(earlier) = self.last_error.replace(error) {
            self.client.logger.log(&Notice::Error(&earlier));
            self.client.flush();
        }
    }

    fn leave_out(&mut self, key: &Key, why: String) {
        if self.code == ExitKind::Ok {
            self.code = ExitKind::No;
        }
        self.tally.remark(key, why);
    }

    /// Returns a warning if the new store does not support the kinds of lock that the key's recent runs took.
    fn unusable(&self, exported: &Exported) -> Option<String> {
        let features = self.client.store.features();
        let ttl = features.least_ttl;
        let claim = |limit: &u32| Requirement::Claim { limit: Limit::of(*limit), ttl, detached: false, replicas: 0 };
        let why = exported.limits.iter().find_map(|limit| features.refusal(claim(limit)))?;
        Some(format!("the new store will refuse some runs: {why}"))
    }

    /// Returns a warning if the new store may issue lower fencing tokens than the old store. A key without an exported
    /// token can get the warning too, since it may have had tokens earlier.
    fn lower_tokens(&self, exported: &Exported) -> Option<String> {
        let store = &self.client.store;
        let is_ahead =
            exported.token.is_some_and(|token| token / 1000 > store.connection().now_ms + CLOCK_TOLERANCE_MS);
        let text = "if this store is new or has lost its data, tokens may start lower; then reset each resource that \
                    checks them (see rlock-fencing(7))";
        (is_ahead || !store.has_clock_tokens()).then(|| text.into())
    }
}
