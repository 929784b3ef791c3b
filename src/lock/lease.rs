//! When to signal and when to kill: the life of a lease as a pure state machine.
//!
//! [`Lease`] knows the deadline and says what to do to the command. It lives on the main thread, which never blocks
//! without a timeout.
//!
//! The one formula: **deadline = send time of the answered request + min(left, ttl) − margin**. A request without a
//! reply does not move the deadline.
//!
//! KILL is due ttl/100 (at least 100 ms) before the deadline. A large or busy tree is killed earlier: by up to a sixth
//! of the ttl, or a third with `--on-lost kill`.
//!
//! A *lasting* lease ignores its deadline until a renewal fails or the store reports a loss, since the store keeps it
//! while its processes live. Only the start of a command needs a recent renewal.

use std::time::Duration;

use super::pause::{Pause, PauseAction};
use crate::clock::BootInstant;
use crate::keeper::Deadlines;
use crate::timing;

/// What to do when the lease is about to be lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnLost {
    /// Send `--signal`, and KILL after the kill delay.
    Terminate,
    /// The keeper stops the command's process tree until the lease is renewed, for at most this long. A confirmed loss
    /// kills a paused tree, and terminates a running one.
    Pause(Duration),
    /// KILL at once.
    Kill,
    /// Log the loss and let the command run.
    Warn,
}

impl OnLost {
    /// The longest pause; `None` if the command is never paused.
    pub fn pause_at_most(self) -> Option<Duration> {
        if let Self::Pause(at_most) = self { Some(at_most) } else { None }
    }
}

/// The timing of a lease.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LeaseConfig {
    /// How long a renewal lasts.
    pub ttl: Duration,
    /// The kill delay: the time between `--signal` and KILL.
    pub kill_delay: Duration,
    /// What to do when the lease is about to be lost.
    pub on_lost: OnLost,
}

/// Why a lease is lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Loss {
    /// No renewal succeeded in time.
    Late,
    /// The store says that the claim no longer holds.
    Gone,
    /// Somebody revoked the claim (`force-release`).
    Revoked,
}

/// What must be done to the command now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LeaseAction {
    /// Warn that the lease will be lost.
    AtRisk {
        /// When the last answered request was sent.
        since: BootInstant,
        /// When the `--on-lost` action is due.
        ends: BootInstant,
    },
    /// Send `--signal` to the whole process tree.
    Signal(Loss),
    /// The command's process tree must be killed unless the keeper has paused it by now.
    CheckPause,
    /// Send KILL to the whole process tree.
    Kill(Loss),
    /// The command runs on; report that the lease is lost.
    Warn(Loss),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LeaseState {
    Held,
    /// The command must stay paused (`--on-lost pause`). A renewal in time leads back to `Held`.
    Paused(Pause),
    /// `--signal` was sent, so the loss is final.
    Signalled {
        loss: Loss,
        kill_at: BootInstant,
    },
    /// The loss has been handled, and no further action is due.
    Over,
}

/// A held lease, from the grant to its end.
#[derive(Clone, Debug)]
pub(crate) struct Lease {
    config: LeaseConfig,
    deadline: BootInstant,
    /// When the last answered request was sent.
    sent: BootInstant,
    /// [`LeaseAction::AtRisk`] was returned since the last renewal.
    has_warned: bool,
    is_lasting: bool,
    /// The number of processes and threads in the command's tree at the last count.
    tasks: usize,
    state: LeaseState,
}

impl Lease {
    /// The lease granted to the request sent at `sent`, with `left` remaining at the store.
    pub(crate) fn granted(config: LeaseConfig, sent: BootInstant, left: Duration) -> Self {
        Self {
            config,
            deadline: config.deadline(sent, left),
            sent,
            has_warned: false,
            is_lasting: left >= timing::LASTING,
            tasks: 0,
            state: LeaseState::Held,
        }
    }

    /// The instant after which this run must not act as the holder.
    pub(crate) fn deadline(&self) -> BootInstant {
        self.deadline
    }

    /// When the lease expires in the store, and the key may pass to another claim.
    pub(crate) fn ends_at(&self) -> BootInstant {
        self.deadline + timing::margin(self.config.ttl)
    }

    /// When the result of the next renewal is due, if the lease is lasting. A keeper that asked the store any sooner
    /// would compete with that renewal, and in a crowd make all others late too.
    pub(crate) fn lasting_renewal_due(&self) -> Option<BootInstant> {
        let LeaseConfig { ttl, .. } = self.config;
        self.is_lasting().then(|| self.sent + timing::renew_every(ttl) + timing::try_limit(ttl, None, true))
    }

    pub(crate) fn is_lasting(&self) -> bool {
        self.is_lasting && matches!(self.state, LeaseState::Held | LeaseState::Paused(_))
    }

    /// Makes a lasting lease run out unless a renewal succeeds, as if the one that has failed `now` had been on time.
    pub(crate) fn renewal_failed(&mut self, now: BootInstant) {
        if self.is_lasting {
            let LeaseConfig { ttl, .. } = self.config;
            self.renewed(now.before(timing::renew_every(ttl)), ttl);
        }
    }

    /// When a suspended run must be renewing again, to keep its lock and its command. `None` once the lease is lost.
    pub(crate) fn resume_by(&self) -> Option<BootInstant> {
        let latest = match self.config.on_lost {
            OnLost::Pause(at_most) => self.deadline.min(self.first_due() + at_most),
            _ => self.first_due(),
        };
        matches!(self.state, LeaseState::Held | LeaseState::Paused(_)).then_some(latest)
    }

    /// Whether the command may start: no signal is due, or would be if the lease were not lasting.
    pub(crate) fn is_held(&self, now: BootInstant) -> bool {
        self.state == LeaseState::Held && now + self.extra() < self.first_due()
    }

    /// Applies a successful renewal that was sent at `sent`. It never moves the deadline back or cancels a shutdown in
    /// progress.
    pub(crate) fn renewed(&mut self, sent: BootInstant, left: Duration) {
        self.is_lasting = left >= timing::LASTING;
        self.deadline = self.deadline.max(self.config.deadline(sent, left));
        if sent > self.sent {
            self.sent = sent;
            self.has_warned = false;
        }
    }

    /// Replaces the config. Call it before applying the renewal that changed the ttl.
    pub(crate) fn set_config(&mut self, config: LeaseConfig) {
        self.config = config;
    }

    /// Whether the keeper may have paused the command's process tree, so that nothing must continue it.
    pub(crate) fn is_paused(&self, now: BootInstant) -> bool {
        match self.state {
            LeaseState::Held => self.config.on_lost.pause_at_most().is_some() && now >= self.first_due(),
            state => matches!(state, LeaseState::Paused(_)),
        }
    }

    /// Whether a pause has begun whose [`LeaseAction::CheckPause`] is yet to come.
    pub(crate) fn awaits_pause_check(&self) -> bool {
        matches!(self.state, LeaseState::Paused(pause) if !pause.is_checked())
    }

    /// Ends a pause if the renewals so far leave time to run. Returns whether it did.
    pub(crate) fn resume(&mut self, now: BootInstant) -> bool {
        let resumes = matches!(self.state, LeaseState::Paused(_)) && now < self.first_due();
        if resumes {
            self.state = LeaseState::Held;
        }
        resumes
    }

    /// Records the number of processes and threads in the command's process tree. A larger tree must be killed earlier.
    pub(crate) fn counted(&mut self, tasks: usize) {
        self.tasks = tasks;
        let latest = self.kill_by_deadline();
        if let LeaseState::Signalled { kill_at, .. } = &mut self.state {
            *kill_at = latest.min(*kill_at);
        }
    }

    /// Handles a loss that the store has confirmed, and returns what to do to the command.
    pub(crate) fn lost(&mut self, loss: Loss, now: BootInstant) -> Option<LeaseAction> {
        if self.is_paused(now) {
            return Some(self.finish_with(LeaseAction::Kill(loss)));
        }
        if self.state != LeaseState::Held {
            return None;
        }
        self.is_lasting = false;
        match self.config.on_lost {
            OnLost::Warn => Some(self.finish_with(LeaseAction::Warn(loss))),
            OnLost::Kill => Some(self.finish_with(LeaseAction::Kill(loss))),
            OnLost::Terminate | OnLost::Pause(_) => Some(self.signal(loss, now)),
        }
    }

    /// Returns the action that is due at `now`. Call this first after every wait.
    pub(crate) fn due(&mut self, now: BootInstant) -> Option<LeaseAction> {
        match self.state {
            LeaseState::Held if now < self.first_due() => self.at_risk(now),
            LeaseState::Held => match self.config.on_lost {
                OnLost::Warn => Some(self.finish_with(LeaseAction::Warn(Loss::Late))),
                OnLost::Terminate if now < self.kill_by_deadline() => Some(self.signal(Loss::Late, now)),
                OnLost::Terminate | OnLost::Kill => Some(self.finish_with(LeaseAction::Kill(Loss::Late))),
                OnLost::Pause(at_most) => {
                    // Give the keeper time to pause the command's process tree: after a suspend it has only just woken
                    // up too.
                    let check_at = self.kill_by_deadline().max(now + timing::slack(timing::LEAST_TTL, self.tasks));
                    self.state = LeaseState::Paused(Pause::new(check_at, self.first_due() + at_most));
                    self.due(now)
                }
            },
            LeaseState::Paused(ref mut pause) => match pause.due(now)? {
                PauseAction::Check => Some(LeaseAction::CheckPause),
                PauseAction::Kill => Some(self.finish_with(LeaseAction::Kill(Loss::Late))),
            },
            LeaseState::Signalled { loss, kill_at } if now >= kill_at => {
                Some(self.finish_with(LeaseAction::Kill(loss)))
            }
            LeaseState::Signalled { .. } | LeaseState::Over => None,
        }
    }

    /// When to call [`Lease::due`] next.
    pub(crate) fn next_at(&self) -> Option<BootInstant> {
        match self.state {
            LeaseState::Held if self.has_warned => Some(self.first_due()),
            LeaseState::Held => Some(self.risk_at()),
            LeaseState::Paused(pause) => Some(pause.next_at()),
            LeaseState::Signalled { kill_at, .. } => Some(kill_at),
            LeaseState::Over => None,
        }
    }

    /// When the keeper must act if rlock cannot; `None` if it never must.
    pub(crate) fn deadlines(&self) -> Option<Deadlines> {
        match (self.state, self.config.on_lost) {
            (LeaseState::Signalled { kill_at, .. }, _) => Some(Deadlines { signal_at: None, kill_at }),
            (LeaseState::Over, _) | (_, OnLost::Warn) => None,
            (_, OnLost::Kill) => Some(Deadlines { signal_at: None, kill_at: self.kill_by_deadline() }),
            (_, OnLost::Terminate | OnLost::Pause(_)) => {
                Some(Deadlines { signal_at: Some(self.first_due()), kill_at: self.kill_by_deadline() })
            }
        }
    }

    fn first_due(&self) -> BootInstant {
        match self.config.on_lost {
            OnLost::Terminate => self.kill_by_deadline().before(self.config.kill_delay),
            // Pause well before KILL is due: a process in a disk write stops late or never, and must still be killed in
            // time.
            OnLost::Pause(_) => {
                self.kill_by_deadline().before(self.config.kill_delay.max(timing::slack(self.config.ttl, self.tasks)))
            }
            OnLost::Kill => self.kill_by_deadline(),
            OnLost::Warn => self.deadline + self.extra(),
        }
    }

    /// When to warn that the lease is at risk: five sixths of the way from the last renewal to the `--on-lost` action.
    /// With a 30 s ttl that is at 20 s, when renewals have been failing for 10 s and 4 s are left.
    fn risk_at(&self) -> BootInstant {
        let first_due = self.first_due();
        first_due.before(first_due.since(self.sent) / 6)
    }

    fn at_risk(&mut self, now: BootInstant) -> Option<LeaseAction> {
        if self.has_warned || now < self.risk_at() {
            return None;
        }
        self.has_warned = true;
        Some(LeaseAction::AtRisk { since: self.sent, ends: self.first_due() })
    }

    fn kill_by_deadline(&self) -> BootInstant {
        let LeaseConfig { ttl, on_lost, .. } = self.config;
        let slack = timing::slack(ttl, self.tasks);
        // `--on-lost kill` has no kill delay, so a large process tree can use that time to be killed earlier.
        let spare = if on_lost == OnLost::Kill { timing::default_kill_delay(ttl) } else { Duration::ZERO };
        (self.deadline + self.extra()).before(timing::time_to_die(self.tasks).clamp(slack, slack + spare))
    }

    /// How long after the deadline the lease really runs out.
    fn extra(&self) -> Duration {
        if self.is_lasting() { timing::LASTING } else { Duration::ZERO }
    }

    /// Returns the action that sends `--signal`, and schedules KILL after the kill delay, or sooner if the deadline
    /// requires. Later renewals do not cancel it.
    fn signal(&mut self, loss: Loss, now: BootInstant) -> LeaseAction {
        let kill_at = (now + self.config.kill_delay).min(self.kill_by_deadline().max(now));
        self.state = LeaseState::Signalled { loss, kill_at };
        LeaseAction::Signal(loss)
    }

    fn finish_with(&mut self, action: LeaseAction) -> LeaseAction {
        self.state = LeaseState::Over;
        action
    }
}

impl LeaseConfig {
    /// Adapts the config to an adopted claim's `ttl`. A kill delay that equals the default is assumed not to be the
    /// user's choice, and follows the new ttl.
    #[must_use]
    pub(crate) fn with_ttl(self, ttl: Duration) -> Self {
        let chosen = Some(self.kill_delay).filter(|delay| *delay != timing::default_kill_delay(self.ttl));
        Self { ttl, kill_delay: timing::kill_delay_within(ttl, chosen), ..self }
    }

    fn deadline(&self, sent: BootInstant, left: Duration) -> BootInstant {
        (sent + left.min(self.ttl)).before(timing::margin(self.ttl))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TTL: Duration = Duration::from_secs(30);
    const KILL_DELAY: Duration = Duration::from_secs(5);

    fn at(ms: u64) -> BootInstant {
        BootInstant::at(Duration::from_millis(1_000_000 + ms))
    }

    fn lease(on_lost: OnLost) -> Lease {
        Lease::granted(LeaseConfig { ttl: TTL, kill_delay: KILL_DELAY, on_lost }, at(0), TTL)
    }

    #[test]
    fn the_deadline_counts_from_the_request_and_never_exceeds_the_ttl() {
        assert_eq!(lease(OnLost::Terminate).deadline(), at(30_000 - 302));
        let config = LeaseConfig { ttl: TTL, kill_delay: KILL_DELAY, on_lost: OnLost::Kill };
        assert_eq!(Lease::granted(config, at(0), Duration::from_secs(3)).deadline(), at(3_000 - 302));
        assert_eq!(Lease::granted(config, at(0), Duration::from_secs(3600)).deadline(), at(30_000 - 302));
    }

    #[test]
    fn a_lasting_lease_runs_out_only_after_a_failed_renewal() {
        const DAY: u64 = 86_400_000;
        for on_lost in [OnLost::Terminate, OnLost::Kill, OnLost::Warn, OnLost::Pause(TTL)] {
            let mut lasting = lease(on_lost);
            lasting.renewed(at(0), TTL + timing::LASTING);
            assert_eq!(lasting.lasting_renewal_due(), Some(at(12_000)));
            assert_eq!((lasting.due(at(DAY)), lasting.is_paused(at(DAY))), (None, false));
            assert!(lasting.is_held(at(1)) && !lasting.is_held(at(DAY)), "a start needs a recent renewal");

            // Only the first failure counts, as one that came on time.
            lasting.renewal_failed(at(DAY));
            lasting.renewal_failed(at(DAY + 5_000));
            let mut ordinary = lease(on_lost);
            ordinary.renewed(at(DAY - 10_000), TTL);
            assert_eq!((lasting.deadlines(), lasting.next_at()), (ordinary.deadlines(), ordinary.next_at()));
            assert_eq!(lasting.lasting_renewal_due(), None);
        }
    }

    #[test]
    fn an_unrenewed_lease_is_signalled_then_killed_in_time() {
        let mut lease = lease(OnLost::Terminate);
        let signal_at = at(24_398);
        let kill_at = at(29_398);
        assert_eq!(lease.deadlines(), Some(Deadlines { signal_at: Some(signal_at), kill_at }));
        assert_eq!(lease.due(at(24_397)), Some(LeaseAction::AtRisk { since: at(0), ends: signal_at }));
        assert_eq!(lease.due(at(24_397)), None);
        assert!(lease.is_held(at(24_397)) && !lease.is_held(at(24_398)));
        assert_eq!(lease.due(at(24_398)), Some(LeaseAction::Signal(Loss::Late)));
        assert_eq!(lease.next_at(), Some(kill_at));
        assert_eq!(lease.due(at(29_397)), None);
        assert_eq!(lease.due(at(29_398)), Some(LeaseAction::Kill(Loss::Late)));
        assert_eq!((lease.due(at(99_999)), lease.next_at()), (None, None));
    }

    #[test]
    fn a_lease_at_risk_is_reported_once_until_it_is_renewed() {
        let mut lease = lease(OnLost::Terminate);
        // The warning is due at 24,398 − 24,398/6 = 20,331.67 ms.
        assert!(lease.next_at() > Some(at(20_331)) && lease.next_at() < Some(at(20_332)));
        assert_eq!(lease.due(at(20_331)), None);
        let action = LeaseAction::AtRisk { since: at(0), ends: at(24_398) };
        assert_eq!((lease.due(at(20_332)), lease.due(at(20_333))), (Some(action), None));
        assert_eq!(lease.next_at(), Some(at(24_398)));
        lease.renewed(at(21_000), TTL);
        assert_eq!(lease.due(at(41_331)), None);
        assert!(lease.next_at() > Some(at(41_331)) && lease.next_at() < Some(at(41_332)));
        assert_eq!(
            lease.due(at(99_000)),
            Some(LeaseAction::Kill(Loss::Late)),
            "after a stall there is nothing to warn of"
        );
    }

    #[test]
    fn a_large_tree_is_signalled_and_killed_earlier() {
        let mut lease = lease(OnLost::Terminate);
        lease.counted(9000);
        assert_eq!(lease.deadlines(), Some(Deadlines { signal_at: Some(at(24_398 - 450)), kill_at: at(29_398 - 450) }));
        assert_eq!(lease.deadline(), at(30_000 - 302));
        lease.counted(0);
        assert_eq!(lease.deadlines(), Some(Deadlines { signal_at: Some(at(24_398)), kill_at: at(29_398) }));
    }

    #[test]
    fn a_renewal_moves_the_deadline_forward_only() {
        let mut lease = lease(OnLost::Terminate);
        lease.renewed(at(10_000), TTL);
        assert_eq!(lease.deadline(), at(40_000 - 302));
        lease.renewed(at(5_000), TTL);
        assert_eq!(lease.deadline(), at(40_000 - 302));
    }

    #[test]
    fn there_is_no_way_back_from_the_first_signal() {
        let mut lease = lease(OnLost::Terminate);
        assert_eq!(lease.due(at(24_500)), Some(LeaseAction::Signal(Loss::Late)));
        lease.renewed(at(24_600), TTL);
        assert_eq!(lease.deadlines(), Some(Deadlines { signal_at: None, kill_at: at(29_398) }));
        assert_eq!(lease.lost(Loss::Gone, at(25_000)), None);
        assert_eq!(lease.due(at(29_398)), Some(LeaseAction::Kill(Loss::Late)));
    }

    #[test]
    fn after_a_long_stall_kill_comes_at_once() {
        assert_eq!(lease(OnLost::Terminate).due(at(29_398)), Some(LeaseAction::Kill(Loss::Late)));
        assert_eq!(lease(OnLost::Terminate).due(at(500_000)), Some(LeaseAction::Kill(Loss::Late)));
    }

    #[test]
    fn a_definite_loss_signals_at_once_and_kills_after_the_grace() {
        let mut early = lease(OnLost::Terminate);
        assert_eq!(early.lost(Loss::Revoked, at(1_000)), Some(LeaseAction::Signal(Loss::Revoked)));
        assert_eq!(early.due(at(6_000)), Some(LeaseAction::Kill(Loss::Revoked)));
        let mut late = lease(OnLost::Terminate);
        assert_eq!(late.lost(Loss::Gone, at(24_390)), Some(LeaseAction::Signal(Loss::Gone)));
        assert_eq!(late.next_at(), Some(at(29_390)));
        assert_eq!(lease(OnLost::Kill).lost(Loss::Gone, at(5)), Some(LeaseAction::Kill(Loss::Gone)));
    }

    #[test]
    fn a_loss_reported_late_never_postpones_the_kill() {
        let mut lease = lease(OnLost::Terminate);
        assert_eq!(lease.lost(Loss::Gone, at(29_000)), Some(LeaseAction::Signal(Loss::Gone)));
        assert_eq!(lease.next_at(), Some(at(29_398)));
    }

    #[test]
    fn kill_skips_the_signal_and_warn_only_warns() {
        let mut kill = lease(OnLost::Kill);
        assert_eq!(kill.deadlines(), Some(Deadlines { signal_at: None, kill_at: at(29_398) }));
        assert_eq!(kill.due(at(29_398)), Some(LeaseAction::Kill(Loss::Late)));
        let mut warn = lease(OnLost::Warn);
        assert_eq!(warn.deadlines(), None);
        assert_eq!(warn.due(at(29_697)), Some(LeaseAction::AtRisk { since: at(0), ends: at(29_698) }));
        assert_eq!((warn.due(at(29_697)), warn.due(at(29_698))), (None, Some(LeaseAction::Warn(Loss::Late))));
        assert_eq!(warn.due(at(40_000)), None);
    }

    #[test]
    fn without_a_first_signal_a_large_tree_may_take_a_third_of_the_ttl() {
        let ttl = Duration::from_secs(3);
        let config = LeaseConfig { ttl, kill_delay: timing::default_kill_delay(ttl), on_lost: OnLost::Kill };
        let mut lease = Lease::granted(config, BootInstant::at(ttl), ttl);
        for (tasks, early_ms) in [(0, 100), (14_000, 700), (timing::MOST_TASKS, 1000)] {
            lease.counted(tasks);
            assert_eq!(lease.deadline().since(lease.kill_by_deadline()), Duration::from_millis(early_ms));
        }
    }
}
