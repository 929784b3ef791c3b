//! Messages about the lease, from the grant to the release.

use std::time::Duration;

use super::Reporter;
use crate::clock::BootInstant;
use crate::exit::ExitKind;
use crate::lock::inherited::ClaimList;
use crate::lock::lease::{Loss, OnLost};
use crate::lock::message::Release;
use crate::report::{ClaimNotice, FORCE_RELEASED, HolderView, Notice, RunNotice};
use crate::run::context::RunContext;
use crate::run::members::StoreLevel;
use crate::text::instant;

const NOT_IN_STORE: &str = "the store no longer had it";

impl Reporter {
    pub(in crate::run) fn short_ttl(&self, context: &RunContext<'_>, round_trip: Duration) {
        if self.is_first_in_store(context) {
            self.logger.log(&Notice::ShortTtl { ttl: context.ttl, round_trip });
        }
    }

    pub(in crate::run) fn clock_jumped(&self, context: &RunContext<'_>, ms: i64) {
        if self.is_first_in_store(context) {
            self.log(context, RunNotice::ClockJumped { store: &self.report.store, ms });
        }
    }

    /// Whether the current event concerns the run's first claim in the configured store. All claims notice the same
    /// problems of the store, so only the first warns.
    fn is_first_in_store(&self, context: &RunContext<'_>) -> bool {
        context.members.ids_at(StoreLevel::Configured).next() == Some(self.subject)
    }

    pub(in crate::run) fn renewed(&mut self, context: &RunContext<'_>, restored: bool, is_store_slow: bool) {
        self.report.renewals += 1;
        if is_store_slow {
            self.renewal_errors.insert(self.subject, format!("{} answers too slowly; raise --ttl", self.report.store));
        } else {
            self.renewal_errors.remove(&self.subject);
        }
        if restored {
            self.log(context, RunNotice::Restored);
        }
    }

    /// Prints a renewal's error unless it repeats the previous one, since an outage may last hours.
    pub(in crate::run) fn not_renewed(&mut self, context: &RunContext<'_>, error: String) {
        if self.renewal_errors.get(&self.subject) != Some(&error) {
            self.log(context, RunNotice::NotRenewed(&error));
            self.renewal_errors.insert(self.subject, error);
        }
    }

    /// Returns the error of a claim whose renewal failed, and makes later messages name that claim's key.
    pub(super) fn select_failed_renewal(&mut self) -> Option<String> {
        let (member, error) = self.renewal_errors.first_key_value()?;
        self.subject = *member;
        Some(error.clone())
    }

    pub(in crate::run) fn at_risk(&mut self, context: &RunContext<'_>, since: BootInstant, ends: BootInstant) {
        let error = self.select_failed_renewal();
        let silent = BootInstant::now().since(since);
        let on_lost = context.run.on_lost;
        self.log(context, RunNotice::AtRisk { silent, left: ends.left(), error: error.as_deref(), on_lost });
    }

    pub(in crate::run) fn lost(&mut self, context: &RunContext<'_>, loss: Loss) {
        let on_lost = context.state.is_spawned().then(|| self.effect_of(context, loss));
        if on_lost.is_some_and(|on_lost| on_lost != OnLost::Warn) {
            self.before_kill();
        }

        let error = if loss == Loss::Late { self.select_failed_renewal() } else { None };
        let mut status = context.state.status_at_loss().cloned().unwrap_or_default();
        let own = context.members[self.subject].claim_in_force();
        let is_given_up = self.report.unproven_reclaims > 0 && status.holders.iter().any(|holder| holder.id == own);
        // Leave the run's own claim out of the reported holders. It is still listed if rlock has declined to reclaim
        // it.
        status.holders.retain(|holder| holder.id != own);

        let notice = if let Some(notice) = self.lost_in_pause(context, loss, error.as_deref()) {
            RunNotice::Pause(notice)
        } else if loss == Loss::Gone && is_given_up {
            RunNotice::LostTooOften { on_lost }
        } else {
            RunNotice::Lost { loss, error: error.as_deref(), look: &status, on_lost }
        };

        self.loss.get_or_insert(match loss {
            _ if loss == Loss::Revoked || status.revocation.is_some() => FORCE_RELEASED,
            Loss::Gone if is_given_up => "the store kept losing it",
            Loss::Gone if matches!(notice, RunNotice::Pause(_)) => "another run held the key during a pause",
            Loss::Gone if status.is_free() => NOT_IN_STORE,
            Loss::Gone => "somebody else had the key",
            _ if error.is_some() => "renewals failed, or were answered too late",
            _ => "not renewed in time: rlock was probably suspended or starved of CPU",
        });

        self.explain(context, notice);
        self.report.holder = status.holders.first().map(|other| HolderView::new(other, false, status.now_ms));
    }

    /// Reports that the claim of this step had ended before the step began.
    pub(super) fn claim_ended(&mut self, context: &RunContext<'_>) {
        self.loss.get_or_insert(NOT_IN_STORE);
        self.explain(context, RunNotice::ClaimEnded);
    }

    /// Reports that the thread that talks to the store has ended, unless the command is over and that is expected.
    pub(in crate::run) fn thread_gone(&mut self, context: &RunContext<'_>) {
        if context.state.ended().is_none() {
            self.explain(context, RunNotice::ThreadGone { is_held: context.state.granted().is_some() });
        }
    }

    /// Reports the result of the release, unless the lease was lost or the command never started. A failure only warns,
    /// and keeps the exit status.
    pub(in crate::run) fn released(&mut self, context: &RunContext<'_>, release: &Release) {
        self.progress.end();
        if context.state.outcome() == ExitKind::Lost || !context.state.is_started() {
            return;
        }

        let keep = context.run.hold_at_least.is_some();
        match release {
            Release::Done => {}
            Release::NotOurs if context.state.was_ended_by_keeper() => {}
            Release::Kept { until_ms } => {
                self.report.kept_until_at = Some(instant(*until_ms));
                self.log(context, RunNotice::Kept { until_ms: *until_ms });
            }
            Release::NotOurs => self.explain(context, RunNotice::WasNotHeld { keep }),
            Release::Unanswered(error) => {
                let notice = if let Some(blocks) = context.blocks_after_outage() {
                    RunNotice::NotReleasedInOutage { keep, error, blocks }
                } else {
                    // Assume a full ttl from the command's end: an unanswered renewal may have reached the store just
                    // then.
                    let ttl = context.requested_ttl.unwrap_or(context.ttl);
                    let left = (context.state.ended().unwrap_or_else(BootInstant::now) + ttl).left();
                    RunNotice::NotReleased { keep, error, left }
                };
                self.explain(context, notice);
            }
        }
    }

    /// Warns that a run that never started could not release these `claims`, if there are any.
    pub(in crate::run) fn may_stay_held(&self, context: &RunContext<'_>, claims: &ClaimList) {
        let Some((_, first)) = claims.0.first() else { return };
        let ttl = context.run.ttl;
        let after_outage = context.settings.store.url.blocks_after_outage(ttl);
        self.logger.log(&Notice::Run(first.as_str(), RunNotice::MayStayHeld { claims, ttl, after_outage }));
    }

    /// Warns that a failed `rlock acquire` could not release its keys.
    pub(in crate::run) fn left_held(&self, context: &RunContext<'_>) {
        self.logger.log(&Notice::Claim(self.key(context), ClaimNotice::LeftHeld(&context.members.references())));
    }
}
