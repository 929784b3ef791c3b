//! `rlock run --dry-run`: says what a run would do now, and writes nothing.
//!
//! It takes a run's steps in the same order, and leaves each decision to the run's own code: `admission` for `--once`
//! and `--supersede=N`, and the locking rule for the keys. `store` reads for them, and keeps their writes in memory.

mod key_copy;
mod keys;
mod store;

use std::time::Duration;

use self::key_copy::KeyCopy;
use self::store::ReadOnlyStore;
use super::admission::{Admission, AdmissionAction, AdmissionPhase};
use super::context::RunContext;
use super::event_loop::admission::config;
use super::members::{Member, StoreLevel};
use super::{by_hand, holding, setup};
use crate::clock::BootInstant;
use crate::exit::{Error, Exit, ExitKind};
use crate::job::once::OnceRecord;
use crate::lock::query::{Answer, Query};
use crate::registry;
use crate::report::dry_run::{DryRunView, Forecast, Hindrance};
use crate::report::{self, Logger, Notice, OnceNotice, ReportFile};
use crate::settings::{Origins, RunSettings, Settings};
use crate::store::StoreError;

/// How long a blocked stderr may delay the verdict.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// Prints what `run` would do. Exits 0 if its command would start, and fails as the run would if it is refused.
pub(crate) fn dry_run(settings: &Settings, run: &RunSettings, origins: &Origins) -> anyhow::Result<Exit> {
    report::show_trace();
    holding::await_releases(run);
    let logger = Logger::new(settings.output);
    let context = RunContext::new(settings, run);
    let mut rehearsal = Rehearsal { context, logger: logger.clone(), copies: Vec::new(), notes: Vec::new() };

    let (Ok(forecast) | Err(forecast)) = rehearsal.play();
    let view = DryRunView::new(&forecast, settings, (run, origins), rehearsal.notes);
    logger.finish(FLUSH_TIMEOUT);
    view.print(settings.output.json)?;

    match forecast {
        Forecast::Start { .. } => Ok(ExitKind::Ok.exit()),
        Forecast::Wait(_) | Forecast::NotRun { .. } => Ok(ExitKind::No.exit()),
        Forecast::Refusal(error) | Forecast::Unknown(error) => Err(error.into()),
    }
}

/// The result of one of a run's steps. `Err` has the verdict of a run that gets no further.
type Passage<T = ()> = Result<T, Forecast>;

impl From<Error> for Forecast {
    fn from(error: Error) -> Self {
        Self::Refusal(error)
    }
}

struct Rehearsal<'a> {
    context: RunContext<'a>,
    logger: Logger,
    /// The keys that the run would have got so far.
    copies: Vec<KeyCopy>,
    /// The warnings that the run would print.
    notes: Vec<String>,
}

impl Rehearsal<'_> {
    fn play(&mut self) -> Passage<Forecast> {
        let run = self.context.run;
        if let Some(refusal) = &run.refusal {
            return Err(refusal.without_arguments().into());
        }
        run.report.iter().try_for_each(ReportFile::check)?;
        let program = setup::check_line(&mut self.context)?;
        let mut store = self.open()?;

        if self.context.precheck.is_none() {
            self.admit(AdmissionPhase::BeforeLock, &mut store)?;
        }
        for index in 0..run.keys.len() {
            self.take_key(index, &mut store)?;
        }
        let attempt = self.admit(AdmissionPhase::UnderLock, &mut store)?;
        program.check_interpreter()?;

        let is_nested = self.context.members.configured().any(|member| member.outer.is_some());
        Ok(Forecast::Start { attempt, is_nested, has_company: self.copies.iter().any(KeyCopy::has_company) })
    }

    /// Opens the store, describes the run's claims, and prints the warnings about its settings.
    fn open(&mut self) -> Result<ReadOnlyStore, Error> {
        let context = &mut self.context;
        let RunContext { settings, run, .. } = *context;
        let requirements = run.requirements(settings.store.options.replicas);
        let store = setup::open(&settings.store, &setup::new_cancel()?, &requirements)?;
        context.options = registry::check_options(store.as_ref(), run.claim_options())?;

        for key in &run.keys {
            let outer = if run.reenter { context.enclosing.enter(key, &store.name()) } else { None };
            context.members.add(Member { outer, ..Member::new(key, StoreLevel::Configured, setup::new_claim_id()?) });
        }
        context.begin_wait(Duration::ZERO);

        settings.warnings().for_each(|warning| self.logger.log(&Notice::Warning(warning)));
        if settings.store.unconfigured {
            self.logger.log(&Notice::Unconfigured(&store.name()));
        }
        Ok(ReadOnlyStore::new(store, &settings.store, self.logger.clone()))
    }

    /// Plays the checks of `--once` and `--supersede=N` in `phase`. Returns the attempt's number, if it has one.
    fn admit(&mut self, phase: AdmissionPhase, store: &mut ReadOnlyStore) -> Passage<Option<u32>> {
        let keys = &self.context.run.keys;
        // The store retries by itself, so no time passes here.
        let now = BootInstant::now();
        let mut admission = Admission::new(config(&self.context), phase, now);

        loop {
            let action = admission.next(now).ok_or_else(|| ExitKind::Software.error("the dry run got no verdict"))?;
            match action {
                AdmissionAction::Send(index, query) => {
                    let answer = self.answer(index, &query, store)?;
                    admission.on_answer(answer, now);
                }
                AdmissionAction::Clear(precheck) => {
                    self.context.precheck = Some(precheck);
                    return Ok(None);
                }
                AdmissionAction::Admit(attempt) => {
                    self.notes.extend(admission.ambiguities(None).iter().map(|it| it.note(true)));
                    self.notes.extend(by_hand::outlook(&self.context, &admission.take_logs()).warnings);
                    return Ok(attempt);
                }
                AdmissionAction::Refuse(_, record) => {
                    self.notes.extend(admission.ambiguities(Some(&record)).iter().map(|it| it.note(false)));
                    return Err(self.skip_for(record));
                }
                AdmissionAction::Object(index, objection) => {
                    let text = Notice::Once(keys[index].as_str(), &OnceNotice::Objected(&objection, keys)).to_string();
                    self.context.on_objection(&objection);
                    return Err(self.context.state.outcome().error(text).into());
                }
                AdmissionAction::GiveWay(index, successor) => {
                    return Err(self.busy(Hindrance::Superseded(keys[index].clone(), successor)));
                }
                AdmissionAction::Await(_, record) => return Err(Forecast::Wait(Hindrance::Attempt(Box::new(record)))),
                AdmissionAction::Busy(_, record) => return Err(self.busy(Hindrance::Attempt(Box::new(record)))),
                other => return Err(ExitKind::Software.error(format!("a dry run cannot do this: {other:?}")).into()),
            }
        }
    }

    /// Answers `query` about the key at `index`. The inner error is one that a run goes on after.
    fn answer(
        &mut self,
        index: usize,
        query: &Query,
        store: &mut ReadOnlyStore,
    ) -> Passage<Result<Answer, StoreError>> {
        let member = &self.context.members[self.context.members.of_key(index)];
        if let Some(presence) = self.context.presence(index, query) {
            return Ok(Ok(Answer::Presence(presence)));
        }
        Ok(match query {
            Query::Once(request) => Ok(store.answer(&member.key, request)?),
            Query::Announce(metadata) => Ok(self.copies[index].announce(member.claim_in_force(), metadata)),
            Query::Log(newest) => store.log(&member.key, *newest),
        })
    }

    fn skip_for(&mut self, record: OnceRecord) -> Forecast {
        let code = self.context.on_refused(&record).shown();
        let is_own = self.context.members.configured().any(|member| member.claim == record.claim);
        let hindrance = if is_own { Hindrance::NewSchedule } else { Hindrance::Record(Box::new(record)) };
        Forecast::NotRun { hindrance, code }
    }

    /// The verdict of a run that ends as if its lock were busy.
    fn busy(&self, hindrance: Hindrance) -> Forecast {
        Forecast::NotRun { hindrance, code: self.context.run.busy_code }
    }
}
