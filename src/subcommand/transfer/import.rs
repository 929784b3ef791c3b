//! `rlock import`: merges exports into a store, key by key.

use std::fs::File;
use std::io::{self, BufRead, BufReader, IsTerminal as _};
use std::path::{Path, PathBuf};

use super::file::{Exported, Reader};
use super::tally::Tally;
use crate::claim::Limit;
use crate::exit::{Error, Exit, ExitKind};
use crate::file::STDOUT;
use crate::key::Key;
use crate::report::Notice;
use crate::settings::Settings;
use crate::store::Requirement;
use crate::subcommand::client::Client;
use crate::subcommand::damage::why_damaged;

/// A store's clock is known only to the second.
const CLOCK_TOLERANCE_MS: u64 = 1000;

struct Import<'a> {
    client: Client<'a>,
    tally: Tally,
    code: ExitKind,
    /// What is wrong with the last file that was not read whole.
    bad_file: Option<Error>,
    /// An export names this store's URL: a restore, or a move for which both sides got the same URL by mistake.
    has_same_url: bool,
}

/// Reads stdin if there are no `files`.
pub(crate) fn import(settings: &Settings, files: &[PathBuf]) -> anyhow::Result<Exit> {
    let stdin = [STDOUT.into()];
    let files = if files.is_empty() { &stdin } else { files };
    let mut import = Import {
        client: Client::open(settings)?,
        tally: Tally::new("imported"),
        code: ExitKind::Ok,
        bad_file: None,
        has_same_url: false,
    };
    let merged = files.iter().try_for_each(|path| import.merge_file(path));
    let Import { client, tally, code, bad_file, has_same_url } = import;
    tally.report(&client);
    if let Some(error) = merged.err().or(bad_file.map(Into::into)) {
        let text = format!("{error:#} ({}; it is safe to repeat the import)", tally.so_far());
        return Err(if tally.keys() == 0 { error } else { ExitKind::of(&error).error(text).into() });
    }
    if settings.output.quiet == 0 {
        let origin = if has_same_url { "; the export comes from the same URL" } else { "" };
        client.logger.log(&Notice::Warning(&format!("{} into {}{origin}", tally.so_far(), client.store.name())));
    }
    Ok(code.exit())
}

fn open(path: &Path) -> Result<Reader<Box<dyn BufRead>>, Error> {
    if path != Path::new(STDOUT) {
        let name = path.display().to_string();
        let unopened =
            |error| ExitKind::Usage.error(format!("cannot open {name}: {error}; name a file of `rlock export`"));
        let file = File::open(path).map_err(unopened)?;
        return Ok(Reader::new(name, Box::new(BufReader::new(file))));
    }
    if io::stdin().is_terminal() {
        return Err(ExitKind::Usage.error("stdin is a terminal; name a file, or pipe `rlock export` into the import"));
    }
    Ok(Reader::new("stdin".into(), Box::new(io::stdin().lock())))
}

impl Import<'_> {
    fn merge_file(&mut self, path: &Path) -> anyhow::Result<()> {
        let mut reader = open(path)?;
        while let Some((key, exported)) = self.next_key(&mut reader) {
            if let Err(error) = self.merge(&key, &exported) {
                let why = why_damaged(&error).ok_or(error)?;
                self.tally.remark(&key, format!("not fully imported: {why}"));
                self.code = ExitKind::Config;
                continue;
            }
            if let Some(why) = &exported.unread {
                self.leave_out(&key, format!("the export lacks some records: {why}"));
            }
            let remarks = [exported.held.clone(), self.unusable(&exported), self.lower_tokens(&exported)];
            for text in remarks.into_iter().flatten() {
                self.tally.remark(&key, text);
            }
            self.tally.count_key();
            self.tally.show_progress(&self.client);
        }
        self.has_same_url |= reader.source() == Some(&self.client.store.name());
        Ok(())
    }

    /// A bad file does not keep the other files from being imported.
    fn next_key(&mut self, reader: &mut Reader<impl BufRead>) -> Option<(Key, Exported)> {
        reader.next().unwrap_or_else(|error| {
            if let Some(earlier) = self.bad_file.replace(error) {
                self.client.logger.log(&Notice::Error(&earlier));
            }
            None
        })
    }

    fn merge(&mut self, key: &Key, Exported { work, totals, .. }: &Exported) -> anyhow::Result<()> {
        if !work.once.is_empty() {
            self.client.request(|store, deadline| store.merge_once(key, &work.once, deadline))?;
        }
        match &work.build {
            Some(_) if !self.client.store.features().options.supersede => {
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

    /// Why the store will refuse runs such as the key's last ones.
    fn unusable(&self, exported: &Exported) -> Option<String> {
        let features = self.client.store.features();
        let ttl = features.locks.least_ttl;
        let claim = |limit: &u32| Requirement::Claim { limit: Limit::of(*limit), ttl, detached: false, replicas: 0 };
        let why = exported.limits.iter().find_map(|limit| features.refusal(claim(limit)))?;
        Some(format!("the new store will refuse some runs: {why}"))
    }

    /// A key without a recent run has had tokens too.
    fn lower_tokens(&self, exported: &Exported) -> Option<String> {
        let store = &self.client.store;
        let is_ahead =
            exported.token.is_some_and(|token| token / 1000 > store.connection().now_ms + CLOCK_TOLERANCE_MS);
        let text =
            "tokens may start lower in the new store; reset each resource that checks them (see rlock-fencing(7))";
        (is_ahead || !store.has_clock_tokens()).then(|| text.into())
    }
}
