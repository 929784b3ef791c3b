//! rlock runs a command while it holds a lock that other hosts respect.
//!
//! # What is promised
//!
//! 1. The command is dead before its lease can pass to another (with `--on-lost terminate` or `kill`), or stopped
//!    (with `pause`).
//! 2. Nobody releases, renews or steals a lock that is not theirs, except `force-release --now`, which says whose it
//!    was.
//! 3. The outcome is never ambiguous: the command's status passes through, rlock's failures have their own codes,
//!    and a report tells them apart for certain.
//!
//! # The map
//!
//! Dependencies point down this list, never up and never between lines of one layer; `tests/docs/tidy.rs` enforces it.
//!
//! | file | what it does |
//! |---|---|
//! | `main.rs` | the entry point |
//! | `lib.rs` | this map; from the command line to an exit |
//! | `compat.rs` | the paths that public modules had in earlier releases; `run/compat.rs` has those below `run` |
//! | `command.rs` | the other subcommands: `command/renew.rs` and `command/release.rs` with `command/acquired.rs`, `command/inspect.rs`, `command/list.rs`, `command/ttl.rs`, `command/force_release.rs` with `command/force_release/stop.rs`, and `command/completions.rs`; `command/client.rs` retries their requests, `command/lockers.rs` names the processes that have a file locked |
//! | `command/fence.rs` | checks a token at the resource: `command/fence/state.rs` is its file, `command/fence/guard.rs` runs its command, `cli/fence.rs` has its options |
//! | `command/history.rs` | reads the log, as do `command/stats.rs`, `command/check.rs`, `command/metrics.rs` (with `report/metrics.rs`) and `command/release/lapse.rs`; `cli/monitoring.rs` and `settings/monitoring.rs` have their options, `command/search.rs` finds their keys; `command/watch.rs` is `--watch`, on `report/screen.rs` |
//! | `command/doctor.rs` | examines a store: `cli/doctor.rs` has its options, `report/checkup.rs` its output, `store/exam.rs` its part of the port; `store/local/examine.rs` examines a directory; `store/redis/examine.rs` questions a server, `store/redis/probe.rs` tries its commands, `store/redis/survey.rs` holds the facts, `store/redis/findings.rs` and `store/redis/findings/losses.rs` judge them, `store/redis/router/examine.rs` and `store/redis/failover.rs` do both for Sentinel and Cluster, `store/quorum/examine.rs` for a quorum; `store/redis/acl.rs` has each subcommand's permissions |
//! | `run.rs` | the main job: `run/setup.rs` prepares it, `run/supervisor.rs` decides in terms of `run/events.rs` and `run/supervisor/stage.rs`, `run/event_loop.rs` acts, `run/account.rs` reports, `run/claims.rs` ties its claims to those around it; `run/acquire.rs` stops at the grant |
//! | `run/parent.rs` | notices the death of rlock's parent; `run/supervisor/relatives.rs` decides on that, and on `--hold-tree` |
//! | `report.rs` | output: `report/notice.rs` lists every line (with `report/incident.rs`, `report/eviction.rs`, `report/nesting.rs`, `report/phrases.rs`), `report/progress.rs` times those of a wait, `report/voice.rs` writes them, `report/terminal.rs` restores the terminal; `report/view.rs` shows a key, `report/servers.rs` each server's view of it, `report/who.rs` a holder; `report/outcome.rs` is `--report` |
//! | `settings.rs` | merges options, environment and config file: `settings/resolve.rs`, `settings/sources.rs`, `settings/duration.rs`, `settings/file.rs`, `settings/password.rs`, `settings/tls.rs` |
//! | `cli.rs` | reads the command line, or says what is wrong with it; `cli/options.rs` (with `cli/lock.rs`, `cli/steps.rs`) declares the options, and its comments are the help and the man pages |
//! | `stores.rs` | THE LIST of stores: which scheme names which, and how it is opened |
//! | `hold.rs` | a claim, from its first ask to its release: `hold/claimant.rs` decides what is due (`hold/claimant/adopting.rs`, `hold/claimant/asking.rs` until the grant, `hold/claimant/holding.rs` from then on), `hold/party.rs` makes several look like one, `hold/pace.rs` schedules renewals, `hold/lease.rs` decides when the command must stop, `hold/store_clock.rs` detects a step of the store's clock; `hold/carrier.rs` talks to a store, on the renewal thread; `hold/gate.rs` is the adopters' lock file, `hold/handle.rs` the main thread's side, `hold/words.rs` the messages |
//! | `nest.rs` | a run inside a run |
//! | `keeper.rs` | the process between rlock and the command, which kills the tree when rlock cannot; `keeper/serve.rs` is its side, `keeper/slot.rs` their shared memory; `keeper/serve/starting.rs` starts the command |
//! | `keeper/pause.rs` | `--on-lost pause`: decides when the tree is stopped; `keeper/serve/pausing.rs` acts through `child/tree/halt.rs`; `run/supervisor/pause.rs` handles signals meanwhile, `run/account/pause.rs` and `report/pause.rs` report; `command/paused.rs` finds paused runs, `command/force_release/pause.rs` keeps them from resuming |
//! | `child.rs` | the command's lookup and exit status; `child/tree.rs` is its process tree, `child/tree/listing.rs` guards against reused pids |
//! | `signal.rs` | signals: naming them, reading them, dying of one |
//! | `store/redis.rs` | one Redis server: `store/redis/url.rs` and `store/redis/login.rs` reach it, `store/redis/wire.rs` is the protocol, `store/redis/script.rs` and `store/redis/claim.lua` are the rule there, over `store/redis/keys.lua`, `store/redis/reads.rs` reads keys, `store/redis/look.rs`, `store/redis/list.rs` and `store/redis/foreign.rs` look, `store/redis/wait.rs` waits for wake-ups, `store/redis/round_trips.rs` times the server, `store/redis/watch.rs` watches what other programs hold, `store/redis/errors.rs` classifies errors, `store/redis/rights.rs` names missing permissions |
//! | `store/redis/recovery.rs` | the rule for a server that has lost data, with `store/redis/recovery.lua`; `store/redis/call.rs` applies it, `store/redis/server.lua` times the grace, `store/redis/pins.lua` defeats eviction and `store/redis/sweep.rs` cleans up after it, `store/redis/holders.rs` notices a loss |
//! | `store/zk.rs` | ZooKeeper: `store/zk/site.rs` names the ensemble and the paths, `store/zk/recipe.rs` the nodes; `store/zk/asking.rs` and `store/zk/holding.rs` are the operations, `store/zk/reading.rs` looks, `store/zk/examine.rs` serves `doctor`; `store/zk/session.rs` keeps the session, over a `store/zk/channel.rs` in the format of `store/zk/jute.rs` |
//! | `store/consul.rs` | Consul: `store/consul/site.rs` names it, `store/consul/layout.rs` is what it stores, `store/consul/api.rs` makes the requests, `store/consul/ops.rs` carries out the operations, `store/consul/wait.rs` waits for changes, `store/consul/lineup.rs` picks the waiter to wake, `store/consul/looking.rs` looks, `store/consul/examine.rs` is its `doctor` |
//! | `store/local.rs` | a directory of this host: `store/local/location.rs` names it, `store/local/path.rs` walks its path, `store/local/root.rs` opens it, `store/local/folder.rs` locks a key in it, `store/local/resume.rs` resumes a stopped process that has it locked, `store/local/record.rs` is a key's file, `store/local/saved.rs` its content, `store/local/queue.rs` and `store/local/backlog.rs` hold a long queue, `store/local/extras.rs` and `store/local/newer.rs` respect later versions, `store/local/sharing.rs` opens entries for a user or a group, `store/local/tracked.rs` remembers a claim between operations, `store/local/reading.rs` handles damage, `store/local/host.rs` identifies the boot and the clock, `store/local/fifo.rs` detects dead claims and wakes live ones |
//! | `store/redis/router.rs` | Sentinel and Cluster, over one such Redis store per master: `store/redis/deployment.rs` names them, `store/redis/discovery.rs` asks for the masters, `store/redis/topology.rs` maps keys to them, `store/redis/router/listening.rs` waits in several slots, `store/redis/router/migration.rs` follows a slot that moves |
//! | `store/etcd.rs` | etcd: `store/etcd/gateway.rs` sends the messages of `store/etcd/api.rs`, `store/etcd/layout.rs` is what is stored; `store/etcd/asking.rs`, `store/etcd/renewing.rs` and `store/etcd/ending.rs` are the operations, `store/etcd/reading.rs` reads the list, `store/etcd/passing.rs` hands over, `store/etcd/replaying.rs` reads the past, `store/etcd/watching.rs` waits, `store/etcd/looking.rs` looks, `store/etcd/examine.rs` is for `doctor` |
//! | `store/quorum.rs` | a majority of several servers: `store/quorum/site.rs` names them, `store/quorum/contender.rs` decides what to send, `store/quorum/tally.rs` what the replies amount to, `store/quorum/health.rs` which servers are dead, `store/quorum/merge.rs` and `store/quorum/logs.rs` merge what is read; `store/quorum/rounds.rs` carries that out through `store/quorum/crew.rs`, with a `store/quorum/worker.rs` for each server; `store/redis/vote.rs` and `store/redis/vote.lua` are a server's side |
//! | `store.rs` | the port: what is asked of a store; `store/look.rs` is the state of a key, `store/members.rs` the URL of a cluster; `store/glob.rs` matches the patterns of `list` |
//! | `net.rs` | waiting with a deadline and a cancel; knows no store: `net/dial.rs` connects, `net/stream.rs` reads and writes, `net/tls.rs` loads certificates, `net/tls/session.rs` encrypts, `net/tls/failure.rs` explains a failed handshake, `net/url.rs` splits a URL, `net/http.rs` is the HTTP client, `net/http/decoder.rs` its parser, `net/reread.rs` reads password and TLS files within a deadline, `net/poll.rs` waits, `net/cancel.rs` ends the wait of another thread |
//! | `log.rs` | a key's log and totals; `hold/claimant/noting.rs` makes a run's entry, `store/redis/log.lua` writes them on Redis and `store/redis/history.rs` reads them, `store/local/journal.rs` does both |
//! | `claim.rs` | THE RULE: who holds a key, and who is next; `claim/entry.rs` is a claim as it is kept, `claim/op.rs` the operations and their answers, `claim/order.rs` the same rule over an ordered list |
//! | `key.rs` | a validated key |
//! | `exit.rs` | exit codes, errors and outcomes |
//! | `clock.rs` | a clock that counts suspend |
//! | `timing.rs` | every constant, with its arithmetic |
//! | `text.rs` | escaping, truncation and readable durations |
//! | `file.rs` | reads config and password files without blocking |
//! | `proc.rs` | process state from /proc |
//! | `sys.rs` | the only `unsafe`; `sys/launch.rs` starts a program, `sys/handle.rs` is a pidfd |

pub mod child;
pub mod claim;
pub mod cli;
pub mod clock;
pub mod command;
mod compat;
pub mod exit;
mod file;
pub mod hold;
pub mod keeper;
pub mod key;
pub mod log;
pub mod nest;
pub mod net;
mod proc;
pub mod report;
pub mod run;
pub mod settings;
pub mod signal;
pub mod store;
pub mod stores;
pub mod sys;
pub mod text;
pub mod timing;

use std::ffi::OsString;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use cli::{Cli, Stop};
#[doc(hidden)]
pub use compat::{error, lease};
use exit::{Code, Exit};
use report::{Notice, Voice};
use settings::{Monitor, Output, Settings, Task};

/// How long a blocked stderr may delay the exit.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// Runs the command line and returns how the process should end.
pub fn main(words: impl IntoIterator<Item = OsString>) -> Exit {
    tell_panics();
    let done = catch_unwind(AssertUnwindSafe(|| match cli::parse(words) {
        Ok(cli) => dispatch(&cli),
        Err(Stop::Shown(text)) => report::print(&text).map(|()| Code::Ok.exit()).map_err(Into::into),
        Err(Stop::Nothing(help)) => {
            report::print_unasked(help, FLUSH_TIMEOUT);
            Ok(Code::Usage.exit())
        }
        Err(Stop::Usage(line)) => Err(Code::Usage.error(line).into()),
        Err(Stop::Config(line)) => Err(Code::Config.error(line).into()),
    }));
    // The hook has reported any panic.
    done.map_or(Code::Software.exit(), |done| done.unwrap_or_else(|error| fail(&error)))
}

fn dispatch(cli: &Cli) -> anyhow::Result<Exit> {
    if let cli::TaskArgs::Completions { shell } = &cli.task {
        return command::completions::completions(*shell);
    }
    if let cli::TaskArgs::Fence(args) = &cli.task {
        return command::fence::fence(args, cli.global.quiet);
    }
    let (settings, task) = Settings::read(cli)?;
    match task {
        Task::Run(run) => run::run(&settings, &run),
        Task::Acquire(run, format) => run::acquire(&settings, &run, format),
        Task::Doctor(doctor) => command::doctor::doctor(&settings, &doctor),
        Task::Acl(pattern, subcommands) => command::doctor::acl(&settings, &pattern, &subcommands),
        Task::Renew(claims, ttl) => command::renew::renew(&settings, &claims, ttl),
        Task::Release(claims) => command::release::release(&settings, &claims),
        Task::ReleaseWithin(claims, wait) => command::release::release_within(&settings, &claims, Some(wait)),
        Task::Inspect(keys) => command::inspect::inspect(&settings, &keys),
        Task::List(pattern) => command::list::list(&settings, pattern.as_deref()),
        Task::Watch(watched) => command::watch::watch(&settings, &watched),
        Task::Monitor(Monitor::History(keys, selection)) => command::history::history(&settings, &keys, selection),
        Task::Monitor(Monitor::Stats(pattern, since)) => command::stats::stats(&settings, pattern.as_deref(), since),
        Task::Monitor(Monitor::Check(keys, most)) => command::check::check(&settings, &keys, most),
        Task::Monitor(Monitor::Metrics(pattern, output)) => {
            command::metrics::metrics(&settings, pattern.as_deref(), output.as_deref())
        }
        Task::Ttl { keys, ms } => command::ttl::ttl(&settings, &keys, ms),
        Task::ForceRelease(force) => command::force_release::force_release(&settings, &force),
    }
}

/// Prints the error and returns its exit.
fn fail(error: &anyhow::Error) -> Exit {
    if Code::of(error) == Code::Interrupted {
        return Exit::Signal(libc::SIGINT);
    }
    say(&Notice::Error(error));
    Code::of(error).exit()
}

/// Installs a hook that prints a panic as one ordinary line.
pub fn tell_panics() {
    std::panic::set_hook(Box::new(|panic| {
        let place = panic.location().map(ToString::to_string).unwrap_or_default();
        let payload = panic.payload();
        let text = payload.downcast_ref::<&str>().copied();
        let what = text.or_else(|| payload.downcast_ref::<String>().map(String::as_str)).unwrap_or("panic");
        say(&Notice::Panic { place: &place, what });
    }));
}

/// Prints a last line without blocking on stderr.
fn say(notice: &Notice<'_>) {
    let voice = Voice::new(Output::default());
    voice.say(notice);
    voice.finish(FLUSH_TIMEOUT);
}
