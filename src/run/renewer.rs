//! Starts the renewer: the background process that an `acquire` which follows a CI job leaves behind.
//!
//! The renewer performs the whole `acquire`, so that the same workers can go on renewing. The foreground process only
//! forwards signals to it and passes on its exit status.

use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::os::fd::{AsFd as _, AsRawFd as _};
use std::os::unix::net::UnixStream;

use anyhow::Context as _;
use nix::sys::wait::WaitPidFlag;
use nix::unistd::{Pid, dup2_stderr, dup2_stdin, dup2_stdout, getppid, setsid};

use super::acquire::{AcquireOutcome, wait_and_print};
use super::background::{self, cannot, cannot_start};
use super::event_loop::sleep;
use super::held_claims::HeldClaims;
use super::parent::Parent;
use super::setup;
use crate::ci::{GitHubJob, JobWatch};
use crate::cli::Format;
use crate::exit::{Exit, ExitKind};
use crate::settings::{RunSettings, Settings};
use crate::signal::{self, Signals};
use crate::sys::{self, Change};
use crate::{report, trace};

/// Acquires the keys in a new process, and returns once the claims are printed or the wait has failed. That process
/// then runs `follow`. Its output goes nowhere, and it reads no more signals.
pub(crate) fn start(
    settings: &Settings,
    run: &RunSettings,
    format: Format,
    job: &GitHubJob,
    follow: impl FnOnce(HeldClaims, &JobWatch) -> anyhow::Result<Exit>,
) -> anyhow::Result<Exit> {
    let (ours, theirs) = UnixStream::pair().map_err(|error| cannot_start(&error))?;
    let signals = Signals::block_all()?;
    let parent = run.die_with_parent.then(Parent::watch).transpose()?;
    let caller = Pid::this();

    if let Some(renewer) = sys::fork().map_err(|error| cannot_start(&error))? {
        trace::leave_to_child();
        drop(theirs);
        return await_grant(renewer, &ours, &signals, parent);
    }

    background::exit_after(settings, || {
        let unique = setup::new_claim_id()?;
        let job = detach(&theirs).and_then(|()| job.watch(unique)).map_err(|error| cannot_start(&error))?;
        let run = RunSettings { die_with_parent: false, ..run.clone() };
        let claims = match wait_and_print(settings, &run, format, Some(&|| getppid() != caller || job.has_ended()))? {
            AcquireOutcome::Held(claims) => claims,
            AcquireOutcome::Failed(exit) => return Ok(exit),
        };

        trace::step(|| format!("pid {} renews the lock until the CI job ends", Pid::this()));
        report::end_trace();
        // Redirect stdout and stderr to /dev/null, since the CI runner waits until a step's output is closed.
        dup2_stdout(io::stdin()).and_then(|()| dup2_stderr(io::stdin())).with_context(|| cannot("detach"))?;
        // Notify the foreground process, and ignore an error: the lock lasts as long as the CI job, even if the step is
        // gone.
        let _ = (&theirs).write_all(&[0]);

        follow(*claims, &job)
    })
}

/// Leaves the CI step's session, and keeps no descriptor but stdout, stderr and `socket`. Stdin becomes /dev/null.
fn detach(socket: &UnixStream) -> io::Result<()> {
    sys::spawn::close_inherited(&[socket.as_raw_fd()]);
    setsid()?;
    Ok(dup2_stdin(File::options().read(true).write(true).open("/dev/null")?)?)
}

fn await_grant(
    renewer: Pid,
    mut socket: &UnixStream,
    signals: &Signals,
    mut parent: Option<Parent>,
) -> anyhow::Result<Exit> {
    let timer = setup::timer()?;
    socket.set_nonblocking(true).with_context(|| cannot("wait for"))?;
    let mut stop_signal = None;

    loop {
        while let Some(received) = signals.read() {
            if received.signal == libc::SIGCHLD
                && let Some(parent) = &mut parent
            {
                parent.on_sigchld(received);
            } else if signal::is_deadly(received.signal) {
                stop_signal = Some(received.signal);
            }
        }

        if parent.as_ref().is_some_and(Parent::is_dead) {
            // Stop the background process that waits for the lock. If it ignores TERM, it gives up once this process
            // has exited.
            sys::kill(renewer, libc::SIGTERM).with_context(|| cannot("signal"))?;
            return Ok(Exit::Signal(libc::SIGTERM));
        }
        if let Some(number) = stop_signal {
            sys::kill(renewer, number).with_context(|| cannot("signal"))?;
        }

        let ended = sys::wait_child(Some(renewer), WaitPidFlag::WEXITED).with_context(|| cannot("wait for"))?;
        let bytes_read = socket.read(&mut [0]).ok();
        match ended {
            Some((_, Change::Killed(number))) => return Ok(Exit::Signal(number)),
            Some((_, Change::Exited(code))) if bytes_read != Some(1) => return Ok(Exit::Code(code.try_into()?)),
            Some(_) => return Err(ExitKind::Lost.error("the CI job has ended, and the lock with it").into()),
            None if bytes_read == Some(1) => return Ok(stop_signal.map_or(ExitKind::Ok.exit(), Exit::Signal)),
            None => {}
        }

        sleep(&timer, None, &[Some(signals.as_fd()), bytes_read.is_none().then(|| socket.as_fd())])
            .with_context(|| cannot("wait for"))?;
    }
}
