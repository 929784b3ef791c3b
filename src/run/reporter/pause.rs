//! Messages about `--on-lost pause`.

use std::time::Duration;

use super::Reporter;
use crate::clock::{BootInstant, ms};
use crate::keeper::PauseEvent;
use crate::lock::lease::{Loss, OnLost};
use crate::report::{PauseNotice, RunNotice};
use crate::run::context::RunContext;

impl Reporter {
    pub(in crate::run) fn pause_event(&mut self, context: &RunContext<'_>, event: &PauseEvent) {
        let error = self.select_failed_renewal();
        let notice = match event {
            PauseEvent::Paused(at) => {
                self.paused_since = Some(BootInstant::at(*at));
                self.report.pauses += 1;
                let at_most = context.run.on_lost.pause_at_most().unwrap_or_default();
                PauseNotice::Paused { at_most, error: error.as_deref() }
            }
            PauseEvent::Resumed(at) => PauseNotice::Resumed(self.end_pause(BootInstant::at(*at))),
            PauseEvent::Failed(obstacle) => PauseNotice::Failed(obstacle),
        };
        self.log(context, RunNotice::Pause(notice));
    }

    /// Adds the current pause of `--on-lost pause` to the total in `--report`. Returns its length, or zero if none.
    pub(super) fn end_pause(&mut self, at: BootInstant) -> Duration {
        let length = self.paused_since.take().map(|since| at.since(since)).unwrap_or_default();
        self.report.paused_ms += ms(length);
        length
    }

    /// Returns what happens to the command after `loss`, for the message about it.
    pub(super) fn effect_of(&self, context: &RunContext<'_>, loss: Loss) -> OnLost {
        match context.run.on_lost {
            OnLost::Pause(_) if self.paused_since.is_some() || loss == Loss::Late => OnLost::Kill,
            OnLost::Pause(_) => OnLost::Terminate,
            on_lost => on_lost,
        }
    }

    /// Returns a specific notice if `--on-lost pause` ran out of time, or another run held the key during the pause.
    pub(super) fn lost_in_pause<'e>(
        &self,
        context: &RunContext<'_>,
        loss: Loss,
        error: Option<&'e str>,
    ) -> Option<PauseNotice<'e>> {
        let since = self.paused_since?;
        let at_most = context.run.on_lost.pause_at_most()?;
        let last_token =
            context.state.status_at_loss().filter(|status| status.is_free()).map(|status| status.last_token);
        match loss {
            Loss::Late if BootInstant::now() >= since + at_most => Some(PauseNotice::Expired { at_most, error }),
            Loss::Gone if last_token > context.members[self.subject].token => Some(PauseNotice::Overtaken),
            _ => None,
        }
    }
}
