//! A stand-in for rlock: blocks signals, forks the keeper, then executes one command per line.

use std::ffi::OsString;
use std::io::{BufRead, BufReader, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::process::ExitCode;
use std::time::Duration;

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{Id, WaitPidFlag, waitid};
use rlock::child::Program;
use rlock::clock::BootInstant;
use rlock::exit::Error;
use rlock::keeper::Deadlines;
use rlock::keeper::{Keeper, KeeperEvent, Spec};
use rlock::signal::{self, Signals};
use rlock::sys;

/// The first argument; then come the socket, the descriptor to take or `-`, and the command.
pub(crate) const ROLE: &str = "--as-parent";

pub(crate) fn main(args: &[OsString]) -> ExitCode {
    let taken: Option<OwnedFd> = args[1].to_str().unwrap().parse().ok().map(|fd| sys::take_fd(fd).unwrap());
    let signals = Signals::block_all().unwrap();
    let mut socket = UnixStream::connect(&args[0]).unwrap();
    let keeper = match start(&signals, args[2..].to_vec()) {
        Ok(keeper) => keeper,
        Err(error) => {
            writeln!(socket, "error {} {error}", error.code.number()).unwrap();
            return ExitCode::from(error.code.number());
        }
    };
    if let Some(fd) = taken {
        std::fs::File::from(fd).write_all(b"taken\n").unwrap();
    }
    writeln!(socket, "keeper {}", keeper.pid()).unwrap();
    Parent { commands: BufReader::new(socket.try_clone().unwrap()), socket, signals, keeper: Some(keeper) }.serve()
}

fn start(signals: &Signals, argv: Vec<OsString>) -> Result<Keeper, Error> {
    let program = Program::find(argv)?;
    let spec = Spec {
        program,
        at_entry: signals.at_entry(),
        signal: libc::SIGTERM,
        keep: Vec::new(),
        pause: None,
        script: None,
        cancels_on_term: false,
        witness_exits_on_term: false,
        max_runtime: None,
    };
    let keeper = Keeper::fork(spec, &())?;
    keeper.wait_ready()?;
    Ok(keeper)
}

struct Parent {
    commands: BufReader<UnixStream>,
    socket: UnixStream,
    signals: Signals,
    keeper: Option<Keeper>,
}

impl Parent {
    fn serve(mut self) -> ExitCode {
        let mut is_gone = false;
        loop {
            let mut fds = vec![
                PollFd::new(self.socket.as_fd(), PollFlags::POLLIN),
                PollFd::new(self.signals.as_fd(), PollFlags::POLLIN),
            ];
            if !is_gone && let Some(keeper) = &self.keeper {
                fds.push(PollFd::new(keeper.as_fd(), PollFlags::POLLIN));
            }
            poll(&mut fds, PollTimeout::NONE).unwrap();
            let has_command = fds[0].any() == Some(true);
            while let Some(received) = self.signals.read() {
                if received.signal == libc::SIGCHLD {
                    self.keeper.as_mut().unwrap().reap();
                } else {
                    let sender = received.sender.map_or("the kernel".into(), |pid| pid.to_string());
                    let whom = if received.is_from_terminal() { "all" } else { "us" };
                    writeln!(self.socket, "received {} from {sender} for {whom}", received.signal).unwrap();
                }
            }
            while let Some(event) = self.keeper.as_mut().and_then(Keeper::try_recv) {
                is_gone |= event == KeeperEvent::Gone;
                writeln!(self.socket, "{}", serde_json::to_string(&event).unwrap()).unwrap();
            }
            if has_command {
                let mut line = String::new();
                self.commands.read_line(&mut line).unwrap();
                if let Some(code) = self.handle(line.trim_end()) {
                    return code;
                }
            }
        }
    }

    fn handle(&mut self, line: &str) -> Option<ExitCode> {
        let (command, rest) = line.split_once(' ').unwrap_or((line, ""));
        let keeper = self.keeper.as_mut().unwrap();
        match command {
            "spawn" => keeper.spawn(serde_json::from_str(rest).unwrap()).unwrap(),
            "deadlines" => {
                let mut at =
                    rest.split(' ').map(|ms| ms.parse().ok().map(|ms| BootInstant::at(Duration::from_millis(ms))));
                let signal_at = at.next().unwrap();
                let kill_at = at.next().unwrap();
                keeper.set_deadlines(kill_at.map(|kill_at| Deadlines { signal_at, kill_at }), None);
            }
            "kill" | "kill-alone" => {
                if command == "kill-alone" {
                    // The keeper dies, and `Keeper` has not noticed yet.
                    kill(keeper.pid(), Signal::SIGKILL).unwrap();
                    let is_dead = WaitPidFlag::WEXITED | WaitPidFlag::WNOWAIT;
                    waitid(Id::Pid(keeper.pid()), is_dead).unwrap();
                }
                let left = keeper.tree().kill(BootInstant::now() + Duration::from_millis(rest.parse().unwrap()));
                writeln!(self.socket, "left {}", serde_json::to_string(&left).unwrap()).unwrap();
            }
            "die" => {
                signal::die_of(rest.parse().unwrap());
                return Some(ExitCode::from(99));
            }
            "done" => {
                let keeper = self.keeper.take().unwrap().done();
                let deadline = BootInstant::now() + Duration::from_secs(5);
                while !rlock::keeper::reap_exited(keeper) && BootInstant::now() < deadline {
                    std::thread::sleep(Duration::from_millis(1));
                }
                return Some(ExitCode::SUCCESS);
            }
            _ => panic!("unknown command: {line:?}"),
        }
        // The rig waits for this acknowledgement.
        writeln!(self.socket, "ok").unwrap();
        None
    }
}
