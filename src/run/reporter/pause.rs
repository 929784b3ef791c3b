//! What a run says and records about its pauses.

use std::time::Duration;

use super::Account;
use crate::clock::{BootInstant, ms};
use crate::keeper::PauseEvent;
use crate::lock::lease::{Loss, OnLost};
use crate::report::{PauseNotice, RunNotice};

impl Account<'_> {
    pub(in crate::run) fn pause_event(&mut self, event: &PauseEvent) {
        let error = self.blame_renewal();
        let notice = match event {
            PauseEvent::Paused(at) => {
                self.paused = Some(BootInstant::at(*at));
                self.report.pauses += 1;
                let at_most = self.run.on_lost.pause_at_most().unwrap_or_default();
                PauseNotice::Paused { at_most, error: error.as_deref() }
            }
            PauseEvent::Resumed(at) => PauseNotice::Resumed(self.end_pause(BootInstant::at(*at))),
            PauseEvent::Failed(obstacle) => PauseNotice::Failed(obstacle),
        };
        self.say(RunNotice::Pause(notice));
    }

    /// Returns how long the pause lasted, if there was one.
    pub(super) fn end_pause(&mut self, at: BootInstant) -> Duration {
        let length = self.paused.take().map(|since| at.since(since)).unwrap_or_default();
        self.report.paused_ms += ms(length);
        length
    }

    /// What `loss` does to the command.
    pub(super) fn action_at(&self, loss: Loss) -> OnLost {
        match self.run.on_lost {
            OnLost::Pause(_) if self.paused.is_some() || loss == Loss::Late => OnLost::Kill,
            OnLost::Pause(_) => OnLost::Terminate,
            on_lost => on_lost,
        }
    }

    /// The notice of a `loss` whose reason is peculiar to a pause.
    pub(super) fn lost_in_pause<'a>(&self, loss: Loss, error: Option<&'a str>) -> Option<PauseNotice<'a>> {
        let (since, at_most) = self.paused.zip(self.run.on_lost.pause_at_most())?;
        let last = self.look_at_loss.as_ref().filter(|look| look.is_free()).map(|look| look.number);
        match loss {
            Loss::Late if BootInstant::now() >= since + at_most => Some(PauseNotice::Expired { at_most, error }),
            Loss::Gone if last > self.claims.all[self.subject].number => Some(PauseNotice::Overtaken),
            _ => None,
        }
    }
}
