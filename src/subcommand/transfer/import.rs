//! `rlock import`: merges exports into a store, key by key.

use std::fs::File;
use std::io::{self, IsTerminal as _, Read};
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
use crate::store::Requirement;
use crate::subcommand::client::RetryingClient;
use crate::subcommand::damage::why_damaged;

/// How far a token may be ahead of the store's clock without a warning. That clock is known only to the second.
const CLOCK_TOLERANCE_MS: u64 = 1000;

struct Import<'a> {
    client: RetryingClient<'a>,
    respeller: Respeller,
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
        tally: Tally::new("imported"),
        code: ExitKind::Ok,
        last_error: None,
        refused: Refused::default(),
        has_same_url: false,
    };
    let merged = files.iter().try_for_each(|path| import.merge_file(path));
    let merged = merged.and_then(|()| import.respeller.finish().iter().try_for_each(|key| import.import_key(key)));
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
                        self.import_key(&respelled)?;
                    }
                }
                Err(error) => self.note_error(error.into()),
            }
        }
        self.has_same_url |= reader.source() == Some(&self.client.store.name());
        Ok(())
    }

    /// Imports one key. Collects errors that concern only this key, and fails only if the next key would fail too.
    fn import_key(&mut self, Respelled { key, exported, remark, .. }: &Respelled) -> anyhow::Result<()> {
        if let Err(error) = self.merge(key, exported) {
            if ExitKind::of(&error) == ExitKind::Refused {
                return self.refused.add(key, error);
            }
            let why = why_damaged(&error).ok_or(error)?;
            self.tally.remark(key, format!("not fully imported: {why}"));
            self.code = ExitKind::Config;
            return Ok(());
        }
        if let Some(why) = &exported.unread {
            self.leave_out(key, format!("the export lacks some records, and has said: {why}"));
        }
        let remarks =
            [remark.map(Into::into), exported.held.clone(), self.unusable(exported), self.lower_tokens(exported)];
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

    fn merge(&mut self, key: &Key, Exported { work, totals, .. }: &Exported) -> anyhow::Result<()> {
        if !work.once.is_empty() {
            self.client.request(|store, deadline| store.merge_once(key, &work.once, deadline))?;
        }
        match &work.build {
            Some(_) if !self.client.store.features().supersede => {
                self.leave_out(key, "the build number is left out, since the new store lacks --supersede".into());
            }
            Some(build) => self.client.request(|store, deadline| store.merge_build(key, build, deadline))?,
            None => {}
        }
        match totals {
            Some(_) if self.client.settings.options.log.entries == 0 => {
                self.leave_out(key, "the status is left out, since the log is turned off; raise log-entries".into());
            }
            Some(totals) => self.client.request(|store, deadline| store.merge_totals(key, totals, deadline))?,
            None => {}
        }
        if let Some(warning) = self.client.store.take_warning() {
            self.tally.remark(key, warning);
        }
        Ok(())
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
