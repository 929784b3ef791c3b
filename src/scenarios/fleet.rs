//! Simulated hosts that run rlock's command lines against one store in memory.
//!
//! The options, the config file, the decisions of `--once`, the messages, the totals and the subcommands that read or
//! retire jobs are the real code. Time, commands and the lock are simulated: `runs` has the lock, and `freezes` its
//! freezes.

mod freezes;
mod runs;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use self::runs::ActiveRun;
pub(super) use self::runs::{Behaviour, Fate};
use super::memory::MemoryStore;
use crate::claim::{ClaimId, Owner};
use crate::cli::{self, Cli, ParseExit};
use crate::exit::{Exit, ExitKind};
use crate::settings::{Settings, Task};
use crate::subcommand;
use crate::testing::host::{self, SimulatedHost};

/// The first line of every config file. Nothing connects to this address.
const STORE: &str = "url = \"redis://store.invalid\"\n";

thread_local! {
    /// The command lines that were parsed before. Parsing takes longer than all the rest.
    static PARSED: RefCell<BTreeMap<Vec<String>, Rc<Cli>>> = const { RefCell::new(BTreeMap::new()) };
}

fn parse(arguments: &[String]) -> Result<Rc<Cli>, ParseExit> {
    PARSED.with_borrow_mut(|parsed| {
        if !parsed.contains_key(arguments) {
            let cli = cli::parse(["rlock"].into_iter().chain(arguments.iter().map(String::as_str)))?;
            parsed.insert(arguments.to_vec(), Rc::new(cli));
        }
        Ok(Rc::clone(&parsed[arguments]))
    })
}

/// What sets a host apart from the others.
#[derive(Clone, Default)]
pub(super) struct HostSetup {
    /// The time zone in the POSIX form, if it is not the fleet's.
    pub(super) zone: Option<String>,
    /// How far the host's clock is ahead of the store's.
    pub(super) ahead_ms: i64,
    /// The lines that follow the fleet's in the host's config file.
    pub(super) config: String,
}

/// How far a call of rlock has come.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Progress {
    /// The run with this claim has started its command.
    Started(ClaimId),
    /// The call waits for a key.
    Waiting,
    /// The call has ended with this exit code, and has started no command.
    Exited(u8),
}

impl From<Exit> for Progress {
    fn from(exit: Exit) -> Self {
        Self::Exited(exit.shown())
    }
}

pub(super) struct Fleet {
    pub(super) store: MemoryStore,
    /// The time zone in the POSIX form.
    pub(super) zone: String,
    /// The text of the config file.
    pub(super) config: String,
    pub(super) hosts: BTreeMap<String, HostSetup>,
    /// A planted bug, which changes how each run describes itself.
    pub(super) garble: fn(&mut Owner),
    /// The runs that hold or await their keys, oldest first.
    runs: Vec<ActiveRun>,
    /// The freezes that wait for a key, each with its `--for`.
    waiting_freezes: BTreeMap<ClaimId, u64>,
    claims: u128,
}

impl Fleet {
    pub(super) fn new(zone: &str, now_ms: u64) -> Self {
        let store = MemoryStore::default();
        store.contents().now_ms = now_ms;
        Self {
            store,
            zone: zone.into(),
            config: String::new(),
            hosts: BTreeMap::new(),
            garble: |_| {},
            runs: Vec::new(),
            waiting_freezes: BTreeMap::new(),
            claims: 0,
        }
    }

    /// The true time, which is also the store's, in milliseconds since 1970.
    pub(super) fn now_ms(&self) -> u64 {
        self.store.now_ms()
    }

    fn next_id(&mut self) -> ClaimId {
        self.claims += 1;
        ClaimId::from_bits(self.claims)
    }

    /// The host with this `name`, as it is now.
    pub(super) fn host(&self, name: &str) -> SimulatedHost {
        let HostSetup { zone, ahead_ms, .. } = self.hosts.get(name).cloned().unwrap_or_default();
        let store = self.store.clone();
        SimulatedHost {
            wall: Duration::from_millis(self.now_ms().saturating_add_signed(ahead_ms)),
            since_boot: Duration::from_millis(self.now_ms()),
            zone: zone.unwrap_or_else(|| self.zone.clone()),
            open_store: Rc::new(move |options| Box::new(store.client(options.log))),
        }
    }

    /// Calls rlock on the host `name`. Returns how far it gets without any time passing, and what it prints.
    pub(super) fn call(&mut self, name: &str, arguments: &[String], behaviour: Behaviour) -> (Progress, String) {
        let cli = match parse(arguments) {
            Ok(cli) => cli,
            Err(ParseExit::Usage(why)) => return (ExitKind::Usage.exit().into(), why),
            Err(other) => panic!("{other:?}"),
        };
        let own_config = self.hosts.get(name).map(|host| host.config.as_str()).unwrap_or_default();
        let config = format!("{STORE}{}{own_config}", self.config);
        let host = self.host(name);
        let started = host.wall.saturating_sub(Duration::from_millis(behaviour.delayed_ms));

        let called = host.run(|| {
            let resolved = Settings::with_config(&cli, &config, started).map_err(Into::into);
            let progress = resolved.and_then(|(settings, task)| self.perform(name, settings, task, behaviour));
            progress.unwrap_or_else(|error| {
                host::capture(&format!("{error:#}\n"));
                ExitKind::of(&error).exit().into()
            })
        });
        self.grant_free_keys();
        called
    }

    fn perform(
        &mut self,
        host: &str,
        settings: Settings,
        task: Task,
        behaviour: Behaviour,
    ) -> anyhow::Result<Progress> {
        let exit = match task {
            Task::Run(run) | Task::Hold(run, _) | Task::Acquire(run, _) => {
                return Ok(self.launch(host, settings, *run, behaviour));
            }
            Task::Freeze(freeze) => return Ok(self.freeze(host, &freeze)),
            Task::Unfreeze { patterns, .. } => self.unfreeze(&settings, &patterns),
            Task::Status { patterns, .. } => subcommand::status::status(&settings, &patterns)?,
            Task::Check { keys, name, thresholds } => {
                subcommand::check::check(&settings, &keys, name.as_deref(), thresholds)?
            }
            Task::Metrics { patterns, .. } => subcommand::metrics::metrics(&settings, &patterns, None)?,
            Task::History { operands, name, selection } => {
                subcommand::history::history(&settings, &operands, name.as_deref(), selection)?
            }
            Task::Inspect { keys, .. } => subcommand::inspect::inspect(&settings, &keys)?,
            Task::Retire { operands, target } => subcommand::retire::retire(&settings, &operands, &target)?,
            _ => panic!("this subcommand is not simulated"),
        };
        Ok(exit.into())
    }

    /// Lets time pass until `until_ms`. Meanwhile commands end, waits run out and leases expire.
    pub(super) fn advance(&mut self, until_ms: u64) {
        while let Some(at_ms) = self.next_event_ms().filter(|at_ms| *at_ms <= until_ms) {
            self.set_clock(at_ms);
            self.expire_leases();
            self.end_due_runs();
            self.grant_free_keys();
        }
        self.set_clock(until_ms);
    }

    /// Sets all clocks, and renews the leases of the claims whose processes live.
    pub(super) fn set_clock(&mut self, now_ms: u64) {
        let mut contents = self.store.contents();
        contents.now_ms = now_ms;
        for stored in contents.keys.values_mut() {
            let renewed = stored.holders.iter_mut().filter(|holder| self.is_renewed(holder.id));
            for claim in renewed.chain(&mut stored.queue) {
                claim.until_ms = now_ms + claim.ttl_ms;
            }
        }
    }
}
