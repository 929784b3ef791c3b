//! The public Rust interface of the releases. Nothing here runs: a program that was written against a release compiles
//! as long as this file does. Add to it for a new release; never change or remove a line.

#![allow(dead_code, unused_imports, deprecated, reason = "naming an item is the test, and deprecated ones must stay")]
#![allow(clippy::type_complexity, clippy::extra_unused_lifetimes, reason = "the signatures are given")]

use std::collections::BTreeMap;
use std::convert::identity;
use std::ffi::{CStr, OsString};
use std::fmt::{self, Debug, Display};
use std::hash::Hash;
use std::io;
use std::ops::{Add, Deref};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd, RawFd};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use clap::{Args, Parser, Subcommand, ValueEnum};
use nix::errno::Errno;
use nix::poll::{PollFlags, PollTimeout};
use nix::sys::signal::SigSet;
use nix::sys::signalfd::SignalFd;
use nix::sys::wait::WaitPidFlag;
use nix::unistd::Pid;
use rlock::child::{Ending, Halt, Hindrance, Holdout, Program, Sighting, Survivor, Tree, Why};
use rlock::claim::{
    Answer, Ask, ClaimId, Condemnation, Dropped, Entry, Event, Limit, Op, Renew, Renewal, Said, State, Step, Trace,
    What,
};
use rlock::cli::{
    AcquireArgs, Cli, DoctorArgs, FenceArgs, ForceRelease, Format, Global, LockArgs, MonitorArgs, OnLostArg, RunArgs,
    Shell, Stop, TaskArgs,
};
use rlock::clock::Boot;
use rlock::exit::{Code, Error, Exit};
use rlock::hold::claimant::{Adoption, Claimant, Due, Heard, Request, Terms};
use rlock::hold::gate::{Charter, Gate};
use rlock::hold::lease::{Act, Lease, Loss, OnLost, Plan};
use rlock::hold::party::{Party, Wants};
use rlock::hold::words::{End, News, Order, Release};
use rlock::keeper::{Environment, Instants, Keeper, KeeperEvent, PauseEvent, PauseRule, PauseSpec, PauseStep, Spec};
use rlock::key::Key;
use rlock::log::{Histogram, History, LogEntry, LogEvent, Retention, RunResult, Totals};
use rlock::nest::Nest;
use rlock::net::cancel::Cancel;
use rlock::net::http::{Exchange, HttpClient, HttpError, HttpRequest, HttpResponse};
use rlock::net::poll::Woken;
use rlock::net::tls::TlsFiles;
use rlock::report::{
    CheckupView, ClaimView, Deadlock, Detached, Eviction, ForeignView, HolderView, Incident, KeyView, Level, Notice,
    PauseNotice, PausedView, Report, ReportFile, Screen, ServerView, Terminal, TimelineView, Voice, WaitProgress,
    WaiterView, Who,
};
use rlock::run::events::{Do, Input, Policy};
use rlock::run::supervisor::Supervisor;
use rlock::settings::{
    Command, DoctorSettings, ForceReleaseSettings, Monitor, Output, ReportTarget, RunSettings, Selection, Settings,
    StoreSettings, Task, Thresholds, Watched,
};
use rlock::signal::{AtEntry, Received, Signals};
use rlock::store::consul::Datacenter;
use rlock::store::exam::{Checkup, Exam, Examined, Finding, Offset, Tie};
use rlock::store::members::Members;
use rlock::store::quorum::contender::{Contender, Motion};
use rlock::store::quorum::tally::{Election, Replies};
use rlock::store::redis::script::{Call, ScriptReply, Stored};
use rlock::store::zk::ZkSite;
use rlock::store::{
    Aftermath, Ballot, Can, Find, Foreign, Limits, Line, Listed, Look, Options, Reply, Site, Store, StoreError, Wanted,
    etcd as _, local as _,
};
use rlock::stores::Url;
use rlock::sys::{Change, Launch};
use rlock::{
    claim, cli, clock, command, exit, keeper, log, nest, net, report, run, settings, signal, store, stores, sys, text,
    timing,
};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

fn any<T>() -> T {
    unreachable!()
}

/// Functions, methods, constants and type aliases, each with its type.
macro_rules! values {
    ($($value:expr => $type:ty;)*) => {
        $(const _: () = { fn pinned<'a>() { let _: $type = $value; } };)*
    };
}

/// Functions that no function pointer can describe: each is called by one with its released signature.
macro_rules! generic_functions {
    ($($function:expr => $([$($generics:tt)*])? ($($name:ident: $type:ty),*) $(-> $result:ty)?;)*) => {
        $(const _: () = { fn pinned<$($($generics)*)?>($($name: $type),*) $(-> $result)? { $function($($name),*) } };)*
    };
}

/// Structs that may gain fields: they have private ones, or rlock's own parsers and reports fill them.
macro_rules! fields {
    ($($name:ident { $($field:tt: $type:ty),* })*) => {
        $(const _: fn($name) = |it| { $(let _: *const $type = &raw const it.$field;)* };)*
    };
}

/// Structs that callers build, so that a new field would break them.
macro_rules! all_fields {
    ($($name:ident { $($field:ident: $type:ty),* })*) => {
        fields! { $($name { $($field: $type),* })* }
        $(const _: fn() = || { let _ = $name { $($field: any()),* }; };)*
    };
}

/// Enums that rlock's own parsers and reports fill. They may gain variants, and the variants may gain named fields.
macro_rules! variants {
    ($($name:ident { $($variant:ident $(($($item:ty),*))? $({ $($field:ident: $type:ty),* })?),* })*) => {
        $($(const _: fn($name) = |it| {
            let $name::$variant { $($($field,)*)? .. } = it else { return };
            $($(let _: *const $type = &raw const $field;)*)?
            $(let _ = $name::$variant($(any::<$item>()),*);)?
        };)*)*
    };
}

/// Enums that callers build and match, so that a new variant or field would break them.
macro_rules! all_variants {
    ($($name:ident { $($variant:ident $(($($item:ty),*))? $({ $($field:ident: $type:ty),* })?),* })*) => {
        variants! { $($name { $($variant $(($($item),*))? $({ $($field: $type),* })?),* })* }
        $(const _: fn($name) = |it| {
            let ($($name::$variant { .. })|*) = it;
            $(let _ = $name::$variant $(($(any::<$item>()),*))? $({ $($field: any()),* })?;)*
        };)*
    };
}

/// Types, and the traits that they implement.
macro_rules! implement {
    ($($($type:ty),*: [$($bounds:tt)*];)*) => {
        $(const _: fn() = || {
            fn pinned<T: $($bounds)*>() {}
            $(pinned::<$type>();)*
        };)*
    };
}

/// Another crate's store. It has only the methods that were required, so a new one needs a default.
#[derive(Debug)]
struct Implementor;

impl Display for Implementor {
    fn fmt(&self, _: &mut fmt::Formatter<'_>) -> fmt::Result {
        any()
    }
}

macro_rules! required_methods {
    ($name:ident: $($method:ident $parameters:tt $(-> $result:ty)?;)*) => {
        impl $name for Implementor {
            $(fn $method $parameters $(-> $result)? { any() })*
        }
    };
}

// The release 2b857de.

values! {
    Halt::stop => fn(&mut Halt, &Tree, &CStr, Option<Boot>) -> Sighting;
    Halt::pin => fn(&mut Halt) -> Option<Holdout>;
    Halt::resume => fn(&mut Halt, &Tree);
    Halt::reap => fn(&mut Halt, &Tree);
    Tree::below => fn(Pid) -> Tree;
    Tree::through => fn(Tree, Pid) -> Tree;
    Tree::without => fn(Tree, &[Pid]) -> Tree;
    Tree::signal => fn(&Tree, i32) -> Vec<Survivor>;
    Tree::count => fn(&Tree, Option<Pid>) -> usize;
    Tree::kill => fn(&Tree, Boot) -> Vec<Survivor>;
    Tree::has_dead => fn(&Tree) -> bool;
    Tree::reap => fn(&Tree) -> Vec<Pid>;
    Tree::tasks => fn(&Tree, usize, Boot) -> usize;
    Program::find => fn(Vec<OsString>) -> Result<Program, Error>;
    Program::shell => fn(OsString) -> Result<Program, Error>;
    Program::path => fn(&Program) -> &Path;
    Program::argv => fn(&Program) -> &[OsString];
    Program::name => fn(&Program) -> String;
    Program::not_started => fn(&Program, i32) -> Error;
    claim::order::blockers => fn(&[Limit]) -> Vec<usize>;
    ClaimId::from_bits => fn(u128) -> ClaimId;
    ClaimId::bits => fn(ClaimId) -> u128;
    ClaimId::parse => fn(&str) -> Option<ClaimId>;
    Limit::EXCLUSIVE => Limit;
    Limit::SHARED => Limit;
    Limit::of => fn(u32) -> Limit;
    Limit::is_exclusive => fn(Limit) -> bool;
    Limit::stricter => fn(Limit, Limit) -> Limit;
    Limit::allows => fn(Limit, usize) -> bool;
    Op::id => fn(&Op) -> ClaimId;
    claim::MANY_TRACES => usize;
    State::at => fn(&mut State, u64) -> Step<'_>;
    Step::obey => fn(&mut Step<'a>, &Op) -> Said;
    Step::ask => fn(&mut Step<'a>, &Ask) -> Answer;
    Step::renew => fn(&mut Step<'a>, &Renew) -> Renewal;
    Step::drop_claim => fn(&mut Step<'a>, ClaimId, u64) -> Dropped;
    Step::finish => fn(&mut Step<'a>, ClaimId, u64, u64) -> Renewal;
    Step::condemn => fn(&mut Step<'a>, ClaimId, u64) -> Condemnation;
    Step::serve => fn(&mut Step<'a>);
    Boot::now => fn() -> Boot;
    Boot::at => fn(Duration) -> Boot;
    Boot::since_boot => fn(Boot) -> Duration;
    Boot::since => fn(Boot, Boot) -> Duration;
    Boot::left => fn(Boot) -> Duration;
    Boot::before => fn(Boot, Duration) -> Boot;
    clock::poll_timeout => fn(Duration) -> PollTimeout;
    clock::ms => fn(Duration) -> u64;
    clock::us => fn(Duration) -> u64;
    clock::wall => fn() -> Duration;
    clock::wall_ms => fn() -> u64;
    command::check::check => fn(&Settings, &[Key], Thresholds) -> anyhow::Result<Exit>;
    command::completions::completions => fn(Shell) -> anyhow::Result<Exit>;
    command::completions::script => fn(Shell) -> String;
    command::doctor::doctor => fn(&Settings, &DoctorSettings) -> anyhow::Result<Exit>;
    command::doctor::acl => fn(&Settings, &str, &[String]) -> anyhow::Result<Exit>;
    command::fence::fence => fn(&FenceArgs, u8) -> anyhow::Result<Exit>;
    command::force_release::force_release => fn(&Settings, &ForceReleaseSettings) -> anyhow::Result<Exit>;
    command::history::history => fn(&Settings, &[Key], Selection) -> anyhow::Result<Exit>;
    command::inspect::inspect => fn(&Settings, &[Key]) -> anyhow::Result<Exit>;
    command::list::list => fn(&Settings, Option<&str>) -> anyhow::Result<Exit>;
    command::metrics::metrics => fn(&Settings, Option<&str>, Option<&Path>) -> anyhow::Result<Exit>;
    command::release::release => fn(&Settings, &Nest) -> anyhow::Result<Exit>;
    command::renew::renew => fn(&Settings, &Nest, Option<Duration>) -> anyhow::Result<Exit>;
    command::stats::stats => fn(&Settings, Option<&str>, Option<Duration>) -> anyhow::Result<Exit>;
    command::ttl::ttl => fn(&Settings, &[Key], bool) -> anyhow::Result<Exit>;
    command::watch::watch => fn(&Settings, &Watched) -> anyhow::Result<Exit>;
    Code::of => fn(&anyhow::Error) -> Code;
    Code::number => fn(Code) -> u8;
    Code::exit => fn(Code) -> Exit;
    exit::TABLE => &[(Code, &str, &str)];
    Exit::shown => fn(Exit) -> u8;
    Claimant::adopting => fn(Claimant, Option<Adoption>) -> Claimant;
    Claimant::when_busy => fn(Claimant, Option<usize>, u8) -> Claimant;
    Claimant::note => fn(&Claimant, Option<&LogEntry>, Boot) -> Option<LogEntry>;
    Claimant::is_lost => fn(&Claimant) -> bool;
    Claimant::new => fn(Terms, Boot) -> Claimant;
    Claimant::ahead => fn(Terms, Boot) -> Claimant;
    Claimant::id => fn(&Claimant) -> ClaimId;
    Claimant::news => fn(&mut Claimant) -> Vec<News>;
    Claimant::next => fn(&mut Claimant, Boot, &Line) -> Due;
    Claimant::listened => fn(&mut Claimant, Boot, Boot, Reply<bool>);
    Claimant::interrupted => fn(&mut Claimant, Option<Order>, Boot);
    Gate::create => fn(ClaimId) -> Option<Gate>;
    Gate::find => fn(ClaimId) -> Option<Gate>;
    Gate::open => fn(&Gate, &Charter);
    Gate::charter => fn(&Gate) -> Option<Charter>;
    Gate::enter => fn(&Gate) -> Option<Charter>;
    Gate::leave => fn(Gate);
    Gate::is_vacant => fn(Gate) -> bool;
    Gate::close_all => fn(&[&Gate]) -> bool;
    Gate::touch => fn(&Gate);
    Gate::remove => fn(&Gate);
    Gate::is_used_by => fn(ClaimId, Pid) -> bool;
    OnLost::pause_at_most => fn(OnLost) -> Option<Duration>;
    Plan::with_ttl => fn(Plan, Duration) -> Plan;
    Lease::granted => fn(Plan, Boot, Duration) -> Lease;
    Lease::deadline => fn(&Lease) -> Boot;
    Lease::ends_at => fn(&Lease) -> Boot;
    Lease::is_held => fn(&Lease, Boot) -> bool;
    Lease::renewed => fn(&mut Lease, Boot, Duration);
    Lease::is_paused => fn(&Lease, Boot) -> bool;
    Lease::resume => fn(&mut Lease, Boot) -> bool;
    Lease::counted => fn(&mut Lease, usize);
    Lease::lost => fn(&mut Lease, Loss, Boot) -> Option<Act>;
    Lease::due => fn(&mut Lease, Boot) -> Option<Act>;
    Lease::next_at => fn(&Lease) -> Option<Boot>;
    Lease::instants => fn(&Lease) -> Option<Instants>;
    Party::of => fn(usize, Duration) -> Party;
    Party::with_first_level => fn(Party, usize) -> Party;
    Party::first => fn(&Party) -> usize;
    Party::has_released_all => fn(&Party) -> bool;
    Party::numbers => fn(&Party) -> Vec<u64>;
    Party::heard => fn(&mut Party, usize, News, Boot) -> Vec<Wants>;
    Party::order => fn(&mut Party, Order) -> Vec<Wants>;
    Order::give_up => fn(Boot) -> Order;
    Order::release => fn(Boot, Boot, Option<Boot>) -> Order;
    keeper::PAUSED_MODE => u32;
    PauseRule::new => fn(Duration) -> PauseRule;
    PauseRule::next => fn(&mut PauseRule, Instants, Boot) -> PauseStep;
    PauseRule::saw => fn(&mut PauseRule, &Sighting, Boot, Boot) -> bool;
    PauseRule::next_at => fn(&PauseRule, Instants) -> Boot;
    keeper::NAME => &CStr;
    Keeper::fork => fn(Spec) -> Result<Keeper, Error>;
    Keeper::wait_ready => fn(&Keeper) -> Result<(), Error>;
    Keeper::spawn => fn(&mut Keeper, Environment) -> io::Result<()>;
    Keeper::set_instants => fn(&Keeper, Option<Instants>, Option<Boot>);
    Keeper::resume => fn(&Keeper);
    Keeper::resume_if_stopped => fn(&Keeper);
    Keeper::try_recv => fn(&mut Keeper) -> Option<KeeperEvent>;
    Keeper::done => fn(Keeper) -> Pid;
    Keeper::has_paused => fn(&Keeper) -> bool;
    Keeper::is_gone => fn(&Keeper) -> bool;
    Keeper::pid => fn(&Keeper) -> Pid;
    Keeper::tree => fn(&Keeper) -> Tree;
    Keeper::count => fn(&Keeper) -> usize;
    Keeper::is_first => fn(&Keeper, Pid) -> bool;
    Keeper::reap => fn(&mut Keeper);
    keeper::reap_exited => fn(Pid) -> bool;
    Key::parse => fn(&str) -> Result<Key, String>;
    Key::as_str => fn(&Key) -> &str;
    Key::hash_tag => fn(&Key) -> Option<&str>;
    log::BUCKETS_MS => [u64; 9];
    log::MOST_ENTRIES => usize;
    Retention::of_totals => fn(Retention) -> Duration;
    LogEntry::about => fn(LogEvent, &Entry) -> LogEntry;
    LogEntry::finished => fn(Code, u8) -> LogEntry;
    LogEntry::to_json => fn(&LogEntry) -> String;
    Totals::add => fn(&mut Totals, LogEntry, bool) -> Option<LogEntry>;
    Totals::count => fn(&Totals) -> u64;
    Totals::has_finished => fn(&Totals, ClaimId) -> bool;
    Totals::has_lost => fn(&Totals, ClaimId) -> bool;
    History::cut_off => fn(&History) -> u64;
    History::revocation => fn(&History, ClaimId) -> Option<&LogEntry>;
    History::last_success_age_ms => fn(&History) -> Option<u64>;
    nest::CLAIM => &str;
    Nest => fn(Vec<(ClaimId, Key)>) -> Nest;
    Nest::inherited => fn() -> Nest;
    Nest::parse => fn(&str) -> Option<Nest>;
    nest::enclosing_runs => fn() -> Vec<Pid>;
    Cancel::new => fn() -> io::Result<Cancel>;
    Cancel::fire => fn(&Cancel);
    Cancel::is_fired => fn(&Cancel) -> bool;
    Cancel::clear => fn(&Cancel);
    HttpResponse::header => for<'r> fn(&'r HttpResponse, &str) -> Option<&'r str>;
    net::http::authority => fn(&str, u16) -> String;
    HttpClient::new => fn(&[(String, u16)], Option<TlsFiles>, &Cancel) -> HttpClient;
    HttpClient::round_trip => fn(&HttpClient) -> Option<Duration>;
    HttpClient::is_up => fn(&HttpClient) -> bool;
    HttpClient::next_member => fn(&mut HttpClient);
    HttpClient::call => fn(&mut HttpClient, &HttpRequest<'_>, Boot) -> Result<HttpResponse, HttpError>;
    HttpClient::begin => fn(&mut HttpClient, &HttpRequest<'_>, Boot) -> Result<Exchange, HttpError>;
    Exchange::response => fn(&mut Exchange, Boot) -> Result<Option<HttpResponse>, HttpError>;
    Exchange::line => fn(&mut Exchange, Boot) -> Result<Option<Vec<u8>>, HttpError>;
    net::http::first_ready => fn(&[&Exchange], &Cancel, Boot) -> io::Result<Option<usize>>;
    net::poll::wait => fn(&[(&dyn AsFd, PollFlags)], &Cancel, Boot) -> Woken;
    report::metrics::of_keys => fn(&[(KeyView, Totals)], bool) -> String;
    report::metrics::of_run => fn(&[Key], &Report, Option<RunResult>) -> String;
    report::metrics::replace => fn(&Path, &str) -> io::Result<()>;
    CheckupView::new => fn(String, &Checkup, TimelineView) -> CheckupView;
    CheckupView::text => fn(&CheckupView, bool) -> String;
    TimelineView::new => fn(Duration, Duration, Option<Duration>) -> TimelineView;
    Notice::level => fn(&Notice<'a>) -> Level;
    Report::new => fn(&Key, String) -> Report;
    ReportFile::open => fn(&ReportTarget) -> Result<ReportFile, Error>;
    ReportFile::write => fn(ReportFile, &Report) -> io::Result<()>;
    PausedView::here => fn(&str, &str) -> Vec<PausedView>;
    PausedView::in_log => fn(&[LogEntry], &Look) -> Vec<PausedView>;
    PausedView::line => fn(&PausedView) -> String;
    report::and_more => fn(usize) -> String;
    report::inspect_hint => fn(&str) -> String;
    report::revoked_by => fn(&LogEntry) -> Option<String>;
    report::ticked => fn(&str) -> String;
    WaitProgress::every => fn(Option<Duration>) -> WaitProgress;
    WaitProgress::queued => fn(&mut WaitProgress, &str, Boot, usize, Box<Look>);
    WaitProgress::silent => fn(&mut WaitProgress, String, Boot, Boot);
    WaitProgress::end => fn(&mut WaitProgress);
    WaitProgress::was_shown => fn(&WaitProgress) -> bool;
    WaitProgress::next_at => fn(&WaitProgress, &Voice) -> Option<Boot>;
    WaitProgress::show => fn(&mut WaitProgress, &Voice);
    Screen::is_available => fn() -> bool;
    Screen::size => fn() -> (usize, usize);
    Screen::draw => fn(&mut Screen, &str) -> Result<(), Error>;
    Terminal::now => fn() -> Option<Terminal>;
    Terminal::is_changed => fn(&Terminal) -> bool;
    Terminal::restore => fn(&Terminal);
    ForeignView::new => fn(&Foreign) -> ForeignView;
    HolderView::new => fn(&Entry, bool, u64) -> HolderView;
    HolderView::past => fn(&HolderView) -> String;
    HolderView::line => fn(&HolderView) -> String;
    KeyView::new => fn(&str, &str, &Look) -> KeyView;
    KeyView::block => fn(&KeyView) -> String;
    KeyView::waiting => fn(&KeyView) -> usize;
    KeyView::row => fn(&KeyView) -> Vec<String>;
    report::aligned => fn(&[Vec<String>]) -> String;
    Voice::new => fn(Output) -> Voice;
    Voice::output => fn(&Voice) -> Output;
    Voice::has_terminal => fn(&Voice) -> bool;
    Voice::can_be_live => fn(&Voice) -> bool;
    Voice::say => fn(&Voice, &Notice<'_>);
    Voice::live => fn(&Voice, &Notice<'_>);
    Voice::hold => fn(&Voice);
    Voice::resume => fn(&Voice, Option<Terminal>);
    Voice::finish => fn(&Voice, Duration);
    Who::here => fn(&RunSettings) -> Who;
    Who::this_process => fn(Option<String>) -> Who;
    Who::to_members => fn(&Who) -> String;
    Who::from_members => fn(&str) -> Who;
    Who::shown => fn(&Who) -> String;
    report::print_unasked => fn(String, Duration);
    report::print => fn(&str) -> Result<(), Error>;
    Supervisor::is_paused => fn(&Supervisor, Boot) -> bool;
    Supervisor::new => fn(Policy) -> Supervisor;
    Supervisor::lease => fn(&Supervisor) -> Option<&Lease>;
    Supervisor::exit => fn(&Supervisor) -> Exit;
    Supervisor::wake_at => fn(&Supervisor) -> Option<Boot>;
    Supervisor::next => fn(&mut Supervisor, Input, Boot) -> Vec<Do>;
    run::acquire => fn(&Settings, &RunSettings, Format) -> anyhow::Result<Exit>;
    run::run => fn(&Settings, &RunSettings) -> anyhow::Result<Exit>;
    settings::DEFAULT_PATH => &str;
    Settings::read => fn(&Cli) -> Result<(Settings, Task), Error>;
    StoreSettings::open => fn(&StoreSettings, &Cancel) -> Box<dyn Store>;
    Received::is_from_descriptor => fn(&Received) -> bool;
    Received::is_from_terminal => fn(&Received) -> bool;
    Signals::block_all => fn() -> Result<Signals, Error>;
    Signals::read => fn(&Signals) -> Option<Received>;
    Signals::at_entry => fn(&Signals) -> AtEntry;
    signal::parse => fn(&str) -> Option<i32>;
    signal::name => fn(i32) -> String;
    signal::is_stop => fn(i32) -> bool;
    signal::is_forwardable => fn(i32) -> bool;
    signal::is_job_control => fn(i32) -> bool;
    signal::is_deadly => fn(i32) -> bool;
    signal::die_of => fn(i32);
    signal::stop_self => fn(i32);
    Datacenter::parse => fn(&str, bool) -> Result<Datacenter, String>;
    Checkup::add => fn(&mut Checkup, String, Result<Checkup, &StoreError>);
    Checkup::conclude => fn(&mut Checkup, Duration);
    Tie::phrase => fn(Tie) -> &'static str;
    Offset::apart_ms => fn(Offset, Offset) -> u64;
    Finding::on => fn(Finding, &str) -> Finding;
    Members::client => fn(&Members, &Options, &Cancel) -> HttpClient;
    Members::password => fn(&Members, &Options, bool) -> Reply<Option<String>>;
    Members::explain => fn(&Members, &HttpError, bool) -> StoreError;
    identity => fn(Motion) -> (Op, Ballot);
    Contender::new => fn(Duration, Boot) -> Contender;
    Contender::vote => fn(&mut Contender, &Ask, Duration) -> Motion;
    Contender::write_back => fn(&mut Contender, &Ask, u64, Boot) -> (u64, Motion);
    Contender::undo => fn(&Contender, &Ask, Boot) -> Option<Motion>;
    Contender::renewal => fn(&Contender, &Renew, Boot) -> Motion;
    Contender::leased => fn(&mut Contender, Boot, u64);
    Contender::holds => fn(&Contender, Boot) -> bool;
    Contender::backoff => fn(&Contender, Duration, Boot, u32) -> Duration;
    store::quorum::contender::try_ends => fn(Boot) -> Boot;
    identity => fn(&'a Replies<u8>) -> &'a [Option<Reply<u8>>];
    store::quorum::tally::election => fn(&Replies<Said>) -> Option<Election>;
    store::quorum::tally::renewal => fn(&Replies<Said>) -> Option<Renewal>;
    store::redis::script::SOURCE => &str;
    store::redis::script::SHA1 => &str;
    store::redis::script::MARKER => &str;
    store::redis::script::LONGEST_VALUE => usize;
    store::redis::script::side_key => fn(&Key, &str) -> String;
    store::redis::script::wake_key => fn(&Key, ClaimId) -> String;
    store::redis::script::key_of => fn(&str, &str) -> Option<Key>;
    Call::of => fn(&Key, &Op) -> Call;
    Call::of_ballot => fn(&Key, &Op, &Ballot) -> Call;
    Call::logging => fn(Call, Retention, Option<&LogEntry>) -> Call;
    Call::by_name => fn(&Call) -> redis::Cmd;
    Call::by_text => fn(&Call) -> redis::Cmd;
    Call::command => fn(&Call, &str, &str) -> redis::Cmd;
    store::redis::script::read => fn(&Op, &redis::Value) -> Result<ScriptReply, String>;
    store::redis::script::entry_text => fn(&Entry) -> String;
    store::redis::script::parse_entry => fn(&str) -> Option<Entry>;
    Stored::of => fn(&[u8]) -> Stored;
    ZkSite::parse => fn(&str, bool) -> Result<ZkSite, String>;
    Foreign::DELAY => &str;
    Look::at => fn(&Look, u64) -> Look;
    Look::left => fn(&Look) -> Option<Duration>;
    Look::is_free => fn(&Look) -> bool;
    Look::is_held_longer_than => fn(&Look, Duration) -> bool;
    Look::is_unknown => fn(&Look) -> bool;
    store::LONGEST_RECORD => usize;
    store::PAUSE_MEMBER => &str;
    Can::refusal => fn(&Can, Wanted) -> Option<String>;
    StoreError::is_transient => fn(&StoreError) -> bool;
    StoreError::code => fn(&StoreError) -> Code;
    identity => fn(Reply<u8>) -> Result<u8, StoreError>;
    <Implementor as Site>::open => fn(&Implementor, &Options, &Cancel) -> Box<dyn Store>;
    <Implementor as Site>::canonical => fn(&Implementor, &Key) -> Option<Key>;
    <Implementor as Site>::login => fn(&Implementor) -> Option<String>;
    <Implementor as Site>::voter => fn(&Implementor) -> Option<String>;
    <Implementor as Site>::has_password => fn(&Implementor) -> bool;
    <Implementor as Site>::tls => fn(&Implementor) -> Vec<TlsFiles>;
    <Implementor as Site>::advice => fn(&Implementor, &StoreError) -> Option<&'static str>;
    <Implementor as Site>::acl => fn(&Implementor, &str, &[String], &Options) -> Result<String, Error>;
    <Implementor as Site>::removal_command => fn(&Implementor, &Key, &Options) -> Option<String>;
    <Implementor as Store>::name => fn(&Implementor) -> String;
    <Implementor as Store>::can => fn(&Implementor) -> Can;
    <Implementor as Store>::refusal => fn(&Implementor, Wanted) -> Option<String>;
    <Implementor as Store>::line => fn(&Implementor) -> Line;
    <Implementor as Store>::obey => fn(&mut Implementor, &Key, &Op, Boot) -> Reply<Said>;
    <Implementor as Store>::wait => fn(&mut Implementor, &[(&Key, ClaimId)], Boot) -> Reply<Option<ClaimId>>;
    <Implementor as Store>::look => fn(&mut Implementor, &Key, Boot) -> Reply<Look>;
    <Implementor as Store>::search => fn(&mut Implementor, Option<&str>, Duration,
        &mut dyn FnMut(Find) -> bool) -> Reply<()>;
    <Implementor as Store>::remove_foreign => fn(&mut Implementor, &Key, &Foreign, Boot) -> Reply<bool>;
    <Implementor as Store>::obey_noted => fn(&mut Implementor, &Key, &Op, Option<&LogEntry>, Boot) -> Reply<Said>;
    <Implementor as Store>::history => fn(&mut Implementor, &[Key], usize, Boot) -> Reply<Vec<History>>;
    <Implementor as Store>::search_logs => fn(&mut Implementor, Option<&str>, Duration,
        &mut dyn FnMut(Find) -> bool) -> Reply<()>;
    <Implementor as Store>::retrace => fn(&mut Implementor, &Key, ClaimId, Option<(Limit, u64)>,
        Boot) -> Reply<Option<Aftermath>>;
    <Implementor as Store>::vote => fn(&mut Implementor, &Key, &Op, &Ballot, Boot) -> Reply<Said>;
    <Implementor as Store>::examine => fn(&mut Implementor, &Exam, Duration) -> Reply<Checkup>;
    <Implementor as Store>::enrol => fn(&mut Implementor, ClaimId) -> Option<BorrowedFd<'_>>;
    <Implementor as Store>::join => fn(&mut Implementor, ClaimId) -> Option<BorrowedFd<'_>>;
    <Implementor as Store>::rest => fn(&Implementor, usize, Option<Duration>) -> Duration;
    <Implementor as Store>::warning => fn(&mut Implementor) -> Option<String>;
    Url::local => fn() -> (Url, bool);
    Url::any_server => fn() -> Result<Url, Error>;
    Url::parse => fn(&str) -> Result<Url, String>;
    Url::name => fn(&Url) -> String;
    stores::joined => fn(&[&str]) -> Option<String>;
    stores::check => fn(&dyn Store, Wanted) -> Result<(), Error>;
    stores::check_detached => fn(&dyn Store) -> Result<(), Error>;
    stores::refusal_of_run => fn(&dyn Store, Duration, u32) -> Option<String>;
    stores::first_level => fn(&dyn Store) -> Option<Url>;
    sys::LAST_SIGNAL => i32;
    sys::prepare_heap => fn();
    sys::bit => fn(i32) -> u64;
    sys::ignored_at_entry => fn() -> u64;
    sys::parent_at_entry => fn() -> Pid;
    sys::set_disposition => fn(i32, bool) -> io::Result<()>;
    sys::signal_set => fn(u64) -> SigSet;
    sys::kill => fn(Pid, i32) -> io::Result<()>;
    sys::stop_thread => fn(Pid, Pid);
    sys::pin => fn(Pid) -> bool;
    sys::unpin => fn(Pid) -> bool;
    sys::raise => fn(i32) -> io::Result<()>;
    sys::fork => fn() -> io::Result<Option<Pid>>;
    sys::raise_priority => fn() -> io::Result<()>;
    sys::restore_priority => fn();
    sys::set_file_lock => fn(RawFd, i32) -> bool;
    sys::rename_new => fn(&OwnedFd, &str, &str) -> nix::Result<()>;
    sys::exit_now => fn(i32) -> !;
    sys::has_live_children => fn() -> bool;
    sys::wait_child => fn(Option<Pid>, WaitPidFlag) -> io::Result<Option<(Pid, Change)>>;
    sys::take_fd => fn(RawFd) -> io::Result<OwnedFd>;
    sys::inheritable_copy => fn(BorrowedFd<'_>, RawFd) -> io::Result<OwnedFd>;
    sys::try_flock => fn(BorrowedFd<'_>) -> io::Result<bool>;
    sys::close_all_but => fn(&[RawFd]);
    sys::sigcont_on_hangup => fn(BorrowedFd<'_>) -> io::Result<()>;
    sys::errno_of => fn(&io::Error) -> Errno;
    sys::utc_offset => fn(u64) -> i32;
    text::escape => fn(&str) -> String;
    text::shown => fn(&str, usize) -> String;
    text::shown_bytes => fn(&[u8], usize) -> String;
    text::safe_json => fn(&str) -> String;
    text::cut => fn(&str, usize) -> &str;
    text::columns => fn(&str) -> usize;
    text::fitted => fn(&str, usize) -> String;
    text::quoted => fn(&str) -> String;
    text::short => fn(Duration) -> String;
    text::short_ms => fn(u64) -> String;
    text::size => fn(u64) -> String;
    text::instant => fn(u64) -> String;
    text::local_time => fn(u64) -> String;
    text::decode_path => fn(&str) -> Result<PathBuf, String>;
    text::decode => fn(&str) -> Option<String>;
    text::unseen => fn(&str) -> Option<String>;
    timing::LEAST_TTL => Duration;
    timing::GREATEST_TTL => Duration;
    timing::WINDOW => Duration;
    timing::LAST_WORD => Duration;
    timing::REFRESH => Duration;
    timing::LONGEST_REFRESH => Duration;
    timing::rest => fn(usize, Option<Duration>) -> Duration;
    timing::NEAR => usize;
    timing::CROWD_REFRESH => Duration;
    timing::rest_in_crowd => fn(usize, Option<Duration>) -> Duration;
    timing::EARLY_REFRESH => Duration;
    timing::between_looks => fn(u8) -> Duration;
    timing::LONGEST_LISTEN => Duration;
    timing::LISTEN_AFTER => Duration;
    timing::HEARTBEAT => Duration;
    timing::TOMBSTONE => Duration;
    timing::LONGEST_TRY => Duration;
    timing::LONGEST_WAITERS_TRY => Duration;
    timing::FIRST_PAUSE => Duration;
    timing::LINGER => Duration;
    timing::backoff => fn(Duration, Duration) -> Duration;
    timing::margin => fn(Duration) -> Duration;
    timing::slack => fn(Duration, usize) -> Duration;
    timing::DYING => Duration;
    timing::MOST_SLACK => u32;
    timing::MOST_TASKS => usize;
    timing::COUNTING => Duration;
    timing::KEEPER_LATER => Duration;
    timing::grace => fn(Duration) -> Duration;
    timing::greatest_grace => fn(Duration) -> Duration;
    timing::LONGEST_PAUSE => Duration;
    timing::renew_every => fn(Duration) -> Duration;
    timing::survived_outage => fn(Duration, Duration, Option<Duration>) -> Duration;
    timing::try_limit => fn(Duration, Option<Duration>, bool) -> Duration;
    timing::waiter_try_limit => fn(Option<Duration>, bool) -> Duration;
    timing::is_short_for => fn(Duration, Duration) -> bool;
    rlock::tell_panics => fn();
}

generic_functions! {
    Tree::keeping => (it: Tree, kept: impl IntoIterator<Item = Pid>) -> Tree;
    claim::order::holding => (limits: impl IntoIterator<Item = Limit>) -> usize;
    cli::parse => (words: impl IntoIterator<Item = impl Into<OsString>>) -> Result<Cli, Stop>;
    Code::error => (it: Code, text: impl Into<String>) -> Error;
    Claimant::heard => (it: &mut Claimant, pair: (Boot, Boot), line: &Line, rest: impl Fn(usize,
        Option<Duration>) -> Duration, reply: Reply<Heard>);
    Gate::paused => () -> impl Iterator<Item = (ClaimId, Charter, [Duration; 2])>;
    Party::sorted_by => [K: Ord] (it: Party, key: impl Fn(usize) -> K) -> Party;
    log::word => (value: impl Serialize) -> String;
    Nest::on => (it: &Nest, key: &Key) -> impl Iterator<Item = ClaimId>;
    Nest::with => (it: Nest, claims: impl IntoIterator<Item = (ClaimId, Key)>) -> Nest;
    Cancel::on_signals => [T] (it: &Cancel, signals: Arc<SignalFd>, work: impl FnOnce() -> T) -> T;
    report::within => [T: Send + 'static] (limit: Duration, work: impl FnOnce() -> io::Result<T> + Send +
        'static) -> io::Result<T>;
    run::run_on => (settings: &Settings, run: &RunSettings,
        open: impl FnOnce(&Cancel) -> Box<dyn Store>) -> anyhow::Result<Exit>;
    settings::file_keys => () -> impl Iterator<Item = (&'static str, &'static str)>;
    Signals::lend => (it: &Signals, work: impl FnOnce(Arc<SignalFd>));
    Finding::problem => (check: &'static str, what: impl Into<String>, why: &'static str,
        fix: impl Into<String>) -> Finding;
    Finding::note => (check: &'static str, what: impl Into<String>, why: &'static str,
        fix: impl Into<String>) -> Finding;
    Members::parse => (rest: &str, pair: (&'static str, u16), is_tls: bool, parameter: impl FnMut(&str,
        &str) -> Result<bool, String>) -> Result<Members, String>;
    Call::with => (it: Call, arg: &impl ToString) -> Call;
    Launch::start => (it: Launch, pair: (&OwnedFd, OwnedFd), peer: BorrowedFd<'_>,
        is_late: impl Fn() -> bool) -> Result<(Pid, bool), Errno>;
    sys::environment => () -> impl Iterator<Item = &'static CStr>;
    sys::shared_words => [const N: usize] () -> io::Result<&'static [AtomicU64; N]>;
    rlock::main => (words: impl IntoIterator<Item = OsString>) -> Exit;
}

fields! {
    Step { events: Vec<Event> }
    DoctorArgs { key: Option<OsString>, ttl: Option<String>, kill_after: Option<String>, wait_replicas: Option<String>,
        acl: Option<OsString>, subcommands: Option<String> }
    FenceArgs { state: PathBuf, token: String, shell: Option<OsString>, command: Vec<OsString> }
    LockArgs { keys: Vec<OsString>, nonblock: bool, wait: Option<String>, wait_log: Option<String>, exclusive: bool,
        shared: bool, permits: Option<String>, conflict_exit_code: Option<String>, no_reenter: bool,
        label: Option<OsString> }
    Cli { global: Global, task: TaskArgs }
    ForceRelease { keys: Vec<OsString>, claim: Option<String>, reason: Option<OsString>, label: Option<OsString>,
        yes: bool, now: bool, wait: Option<String> }
    Global { url: Option<OsString>, url_from_environment: bool, config: Option<PathBuf>, config_from_environment: bool,
        store_timeout: Option<String>, password_file: Option<PathBuf>, tls_ca: Option<PathBuf>,
        tls_cert: Option<PathBuf>, tls_key: Option<PathBuf>, log_entries: Option<String>, log_max_age: Option<String>,
        json: bool, quiet: u8, verbose: bool }
    RunArgs { lock: LockArgs, ttl: Option<String>, skip: bool, on_lost: Option<OnLostArg>,
        pause_at_most: Option<String>, signal: Option<String>, kill_after: Option<String>, max_runtime: Option<String>,
        hold_at_least: Option<String>, hold_tree: bool, die_with_parent: bool, jitter: Option<String>,
        wait_replicas: Option<String>, local_first: bool, report: Option<OsString>, metrics: Option<OsString>,
        warn_held: Option<String>, max_queue: Option<String>, no_forward: bool, shell: Option<OsString>,
        command: Vec<OsString> }
    AcquireArgs { lock: LockArgs, ttl: Option<String>, format: Option<Format> }
    Error { code: Code }
    Totals { last_success_ms: Option<u64>, kept_ms: Option<u64>, runs: BTreeMap<RunResult, u64>, held: Histogram,
        waited: Histogram }
    Nest { 0: Vec<(ClaimId, Key)> }
    HttpResponse { status: u16, body: Vec<u8> }
    CheckupView { safe: bool }
    ClaimView { key: String, claim: ClaimId, token: Option<u64>, adopted: bool }
    Report { v: u8, outcome: Code, code: u8, signal: Option<i32>, key: String, claim: Option<ClaimId>,
        token: Option<u64>, limit: u32, claims: Vec<ClaimView>, store: String, waited_ms: u64, held_ms: Option<u64>,
        kept_until_at: Option<String>, renewals: u64, pauses: u64, paused_ms: u64, left_running: usize,
        unkilled: Vec<i32>, why: Option<String>, holder: Option<HolderView>, began_at: String, ended_at: Option<String>,
        who: Who }
    PausedView { claim: ClaimId, token: Option<u64>, limit: u32, held_ms: u64, paused_ms: Option<u64>, who: Who }
    ServerView { server: String, state: &'static str, claims: Vec<ClaimId>, left_ms: Option<u64>, error: Option<String>,
        line: String }
    ForeignView { kind: String, what: String, value: String, left_ms: Option<u64>, line: String }
    HolderView { claim: ClaimId, token: Option<u64>, limit: u32, kind: &'static str, since_at: String, held_ms: u64,
        left_ms: u64, ttl_ms: u64, renew_every_ms: Option<u64>, not_renewed_ms: Option<u64>, condemned: bool,
        process: bool, who: Who }
    KeyView { v: u8, key: String, store: String, free: bool, kind: Option<&'static str>, limit: Option<u32>,
        token: Option<u64>, left_ms: Option<u64>, holders: Vec<HolderView>, queue: Vec<WaiterView>,
        paused: Vec<PausedView>, foreign: Option<ForeignView>, foreign_queue: Vec<_>, facts: Vec<(String, String)>,
        servers: Vec<ServerView> }
    WaiterView { position: usize, claim: ClaimId, limit: u32, kind: &'static str, since_at: String, waited_ms: u64,
        who: Who }
    Who { host: Option<String>, pid: Option<u32>, user: Option<String>, cmd: Option<String>, label: Option<String>,
        acquired: bool, set: Vec<String>, set_size: usize, pause_at_most_ms: Option<u64> }
    Selection { since: Option<Duration>, lines: Option<usize>, failed: bool }
    Thresholds { age: Option<Duration>, held: Option<Duration>, queue: Option<usize> }
    Settings { store: StoreSettings, output: Output, warning: Option<String> }
    StoreSettings { url: Url, unconfigured: bool, options: Options, timeout: Duration }
    Output { json: bool, quiet: u8, verbose: bool }
    RunSettings { keys: Vec<Key>, limit: Limit, local_first: bool, reenter: bool, ttl: Duration, wait: Option<Duration>,
        wait_log: Option<Duration>, busy_code: u8, on_lost: OnLost, signal: i32, grace: Duration,
        max_runtime: Option<Duration>, hold_at_least: Option<Duration>, hold_tree: bool, die_with_parent: bool,
        jitter: Duration, label: Option<String>, report: Option<ReportTarget>, metrics: Option<PathBuf>,
        warn_held: Option<Duration>, max_queue: Option<usize>, forward: bool, command: Option<Command> }
    DoctorSettings { key: Option<Key>, ttl: Duration, grace: Duration, shows_timeline: bool }
    ForceReleaseSettings { keys: Vec<Key>, claim: Option<ClaimId>, reason: Option<String>, label: Option<String>,
        yes: bool, now: bool, wait: Option<Duration> }
    Members { hosts: Vec<(String, u16)>, user: Option<String>, password: Option<String>, tls: Option<TlsFiles>,
        path: String }
}

all_fields! {
    Holdout { pid: i32, comm: String, why: Hindrance }
    Survivor { pid: i32, comm: String, why: Why }
    Entry { id: ClaimId, limit: Limit, process: bool, number: u64, since_ms: u64, until_ms: u64, ttl_ms: u64,
        record: String }
    Ask { id: ClaimId, limit: Limit, ttl_ms: u64, process: bool, wait: bool, record: String }
    Renew { id: ClaimId, limit: Limit, ttl_ms: u64, process: bool, number: Option<u64>, record: String }
    Trace { id: ClaimId, until_ms: u64, condemned: bool }
    State { number: u64, holders: Vec<Entry>, queue: Vec<Entry>, traces: Vec<Trace> }
    Event { what: What, entry: Entry }
    Adoption { id: ClaimId, number: u64, ttl_ms: u64, has_owner: bool, is_enough: bool }
    Terms { ask: Ask, wait: Option<Duration>, store_timeout: Duration, store: String }
    Charter { store: String, key: String, limit: Limit, ttl_ms: u64, number: u64, acquired: bool,
        record: Option<String> }
    Plan { ttl: Duration, grace: Duration, on_lost: OnLost }
    PauseSpec { at_most: Duration, gates: Vec<RawFd> }
    Instants { signal_at: Option<Boot>, kill_at: Boot }
    Spec { program: Program, at_entry: AtEntry, signal: i32, keep: Vec<RawFd>, pause: Option<PauseSpec> }
    Environment { set: Vec<(String, String)>, unset: Vec<String> }
    Retention { entries: usize, age: Duration }
    LogEntry { at_ms: u64, event: LogEvent, id: Option<ClaimId>, limit: Option<Limit>, token: Option<u64>,
        held_ms: Option<u64>, waited_ms: Option<u64>, record: String, result: Option<RunResult>,
        outcome: Option<String>, code: Option<u8>, renewals: Option<u64>, by: Option<String>, reason: Option<String>,
        unknown: BTreeMap<String, Value> }
    Histogram { buckets: [u64; 9], count: u64, sum_ms: u64 }
    History { entries: Vec<LogEntry>, totals: Totals, now_ms: u64 }
    HttpRequest { method: &str, path: &str, headers: &[(&str, &str)], body: &[u8] }
    HttpError { member: String, is_sent: bool, cause: io::Error }
    TlsFiles { ca: Option<PathBuf>, cert: Option<PathBuf>, key: Option<PathBuf> }
    Policy { plan: Plan, signal: i32, forward: bool, max_runtime: Option<Duration>, hold_at_least: Option<Duration>,
        hold_tree: bool }
    Received { signal: i32, code: i32, sender: Option<Pid> }
    Exam { key: Option<Key>, scratch: Key, id: ClaimId, ttl: Duration, grace: Duration, sit_out: Option<Duration> }
    Checkup { nodes: Vec<Examined>, findings: Vec<Finding>, blind: Option<StoreError> }
    Examined { name: String, round_trip: Option<Duration>, clock: Option<Offset>, facts: Vec<(&'static str, Value)>,
        ties: BTreeMap<Tie, String> }
    Offset { ahead_ms: i64, error_ms: u64 }
    Finding { check: &'static str, is_problem: bool, nodes: Vec<String>, what: String, why: &'static str, fix: String }
    ScriptReply { said: Said, now_ms: u64 }
    Foreign { kind: String, what: String, value: Vec<u8>, left: Option<Duration>, seen: Vec<Vec<u8>> }
    Look { holders: Vec<Entry>, more: usize, queue: Vec<Entry>, is_unordered: bool, condemned: Vec<ClaimId>,
        revocation: Option<Box<LogEntry>>, number: u64, foreign: Option<Foreign>, foreign_queue: Vec<(usize, String)>,
        facts: Vec<(String, String)>, now_ms: u64, whose: Option<String>, servers: Vec<(String, Reply<Look>)> }
    Can { least_ttl: Duration, greatest_ttl: Duration, limits: Limits, ordered: bool, grant_window: bool, condemn: bool,
        detached: bool, remembers: bool, replicas: bool, other_hosts: bool }
    Listed { key: Key, look: Look }
    Options { log: Retention, password_file: Option<PathBuf>, tls: TlsFiles, login_hint: Option<String>, replicas: u32 }
    Ballot { attempt: u32, sit_out: Duration, waited: Duration, note: Option<LogEntry> }
    Line { round_trip: Option<Duration>, is_up: bool, clock: Option<(u64, Boot)>, now_ms: u64, ttl: Option<Duration> }
    Launch { path: &'static CStr, argv: Vec<&'static CStr>, environment: Vec<&'static CStr>, mask: SigSet, ignored: u64,
        private: [RawFd; 2] }
}

variants! {
    MonitorArgs { History { keys: Vec<OsString>, since: Option<String>, lines: Option<String>, failed: bool }, Stats {
        pattern: Option<OsString>, since: Option<String> }, Check(_), Metrics { pattern: Option<OsString>,
        output: Option<OsString> } }
    OnLostArg { Terminate, Pause, Kill, Warn }
    Shell { Bash, Zsh, Fish }
    TaskArgs { Run(Box<RunArgs>), Acquire(AcquireArgs), Renew(_), Release(_), Inspect { keys: Vec<OsString>,
        watch: bool }, List { pattern: Option<OsString>, watch: bool }, Ttl { keys: Vec<OsString>, ms: bool },
        ForceRelease(ForceRelease), Monitor(MonitorArgs), Fence(FenceArgs), Doctor(DoctorArgs), Completions {
        shell: Shell } }
    Format { Word, Env, Sh, Json }
    Stop { Shown(String), Nothing(String), Usage(String), Config(String) }
    Eviction { NotHeld, Declined, OtherClaim { is: &str }, Foreign { is: &str, is_removable: bool }, Unremovable {
        is: &str, by_hand: Option<String> }, ForeignRemoved { was: &str }, Changed, WaiterRemoved(ClaimId), Condemned {
        left_ms: u64 }, Waiting { holder: &HolderView, waited: Duration, not_renewed: bool }, Interrupted {
        told: bool }, Passed { was: &str, before: &[HolderView], now: Box<Look> }, PassedAtOnce { was: &str,
        may_run: bool }, NotPassed { was: &str } }
    Incident { Delayed(Duration), Removed, Obtained(Duration), NotRenewed(&str), Restored, ClockJumped { store: &str,
        ms: i64 }, AtRisk { silent: Duration, left: Duration, error: Option<&str>, on_lost: OnLost }, Lost { loss: Loss,
        error: Option<&str>, look: &Look, on_lost: Option<OnLost> }, Suspended(Duration), Pause(PauseNotice),
        Overran(&RunSettings), KeeperGone { is_spawned: bool }, ThreadGone { is_held: bool }, Outlived(&[i32]),
        AdopterCannotKeep, AdoptersStopped(i32), LeftToAdopter, HoldingTree(usize), TreeStopped(i32),
        ParentDied(Option<i32>), Kept { until_ms: u64 }, WasNotHeld { keep: bool }, NotReleased { keep: bool,
        error: &str, left: Duration } }
    Deadlock { Upgrade { held: Limit, wanted: Limit }, NotInherited { pid: u32 }, OutOfReach, AcquiredAgain }
    Detached { NotRenewed { store: &str }, Condemned(Option<&LogEntry>), OtherStore { store: &str }, OtherKey,
        OwnedByRun, InsideAdopter, Waiting, AdoptedElsewhere { who: &Who, left_ms: u64 }, LeftHeld(&Nest),
        Expired(Option<&LogEntry>), Untraced, Overtaken(&Look, Option<&LogEntry>) }
    Level { Verbose, Waiting, Busy, Always }
    Notice { Error(&dyn Display), Panic { place: &str, what: &str }, Warning(&str), Unconfigured(&str),
        NotAPattern(&str), OnServer(&str, &str), Run(&str, Incident), ForceRelease(&str, Eviction), Searching {
        searched: u64, all: Option<u64>, found: usize }, Retrying(&StoreError, Duration), NotDone { last: &StoreError,
        within: Duration, advice: Option<&str> }, Queued { key: &str, held: &Look, position: usize, waited: Duration,
        is_live: bool }, WaitSuspended(&str), Busy { key: &str, held: &Look, waited: Option<Duration>,
        is_first_level: bool }, SelfDeadlock(&str, Deadlock), Claim(&str, Detached), StoreSilent { error: &str,
        tried: Duration, left: Duration }, StoreTimedOut { last: &StoreError, after: Duration, advice: Option<&str> },
        StoreFailed(&StoreError), ShortTtl { ttl: Duration, round_trip: Duration }, CannotStop(&[Survivor]),
        NotForwarded(i32, &Survivor), ReportNotWritten(&io::Error), MetricsNotWritten(&Path, &io::Error), QueueFull {
        key: &str, held: &Look, waiting: usize }, HeldTooLong { key: &str, held: &Look, most: Duration }, EmptyLog(&str,
        Option<u64>), ReadingLogs { read: usize, all: usize }, WatchStale(&StoreError), WatchResumed,
        FenceLocked(&str) }
    PauseNotice { Paused { at_most: Duration, error: Option<&str> }, Resumed(Duration), Expired { at_most: Duration,
        error: Option<&str> }, Failed(&Holdout), Signal(i32), Suspended(Duration), Overran, Overtaken,
        Found(&PausedView) }
    Monitor { History(Vec<Key>, Selection), Stats(Option<String>, Option<Duration>), Check(Vec<Key>, Thresholds),
        Metrics(Option<String>, Option<PathBuf>) }
    Task { Run(Box<RunSettings>), Acquire(Box<RunSettings>, Format), Renew(Nest, Option<Duration>), Release(Nest),
        Doctor(DoctorSettings), Acl(String, Vec<String>), Inspect(Vec<Key>), List(Option<String>), Ttl { keys: Vec<Key>,
        ms: bool }, Watch(Watched), Monitor(Monitor), ForceRelease(ForceReleaseSettings) }
    Watched { Keys(Vec<Key>), Matching(Option<String>) }
    ReportTarget { File(PathBuf), Fd(i32) }
    Command { Shell(OsString), Argv(Vec<OsString>) }
}

all_variants! {
    Hindrance { NotPermitted, Guards, StoppedByOther, Runs }
    Sighting { Halted, Moving(Option<Holdout>), Unfit(Holdout) }
    Why { NotPermitted, NotDead }
    Ending { Code(i32), Signal(i32) }
    Answer { Granted { number: u64, left_ms: u64 }, Waiting { position: usize, lapse_ms: Option<u64>, count: usize,
        holders: Vec<Entry> }, Busy { count: usize, holders: Vec<Entry> }, Gone }
    Condemnation { Marked { left_ms: u64 }, Dropped, Unknown }
    Dropped { Held(Box<Entry>), Waited(Box<Entry>), Unknown }
    Op { Ask(Ask), Renew(Renew), Drop { id: ClaimId, ttl_ms: u64 }, Finish { id: ClaimId, left_ms: u64, ttl_ms: u64 },
        Condemn { id: ClaimId, ttl_ms: u64 } }
    Renewal { Renewed { left_ms: u64, restored: bool }, Condemned, Gone }
    Said { Ask(Answer), Renew(Renewal), Drop(Dropped), Condemn(Condemnation) }
    What { Acquired, Served, Released, Restored, Lost, Condemned }
    Code { Ok, No, Usage, Unavailable, Software, Os, CannotCreate, Busy, Stale, Refused, Config, Lost, MaxRuntime,
        CannotRun, NotFound, Interrupted }
    Exit { Code(u8), Signal(i32) }
    Request { Op(Op), Look }
    Heard { Said(Said), Look(Look) }
    Due { Rest(Boot), Send(Request, Boot), Listen(Boot), Await, Over }
    OnLost { Terminate, Pause(Duration), Kill, Warn }
    Loss { Late, Gone, Condemned }
    Act { AtRisk { since: Boot, ends: Boot }, Signal(Loss), CheckPause, Kill(Loss), Warn(Loss) }
    Wants { Order(usize, Order), Tell(usize, News) }
    Order { Release { by: Boot, keep_until: Option<Boot> }, Leave, Ask, ListHolders, Renew }
    News { Waiting { position: usize, held: Box<Look> }, Silent { error: String, since: Boot, until: Boot }, Granted {
        number: u64, sent: Boot, left: Duration, ttl: Duration }, NotAdopted, ShortTtl(Duration), NotObtained(End),
        Renewed { sent: Boot, left: Duration, restored: bool }, Warning(String), ClockJumped(i64), NotRenewed(String),
        Lost(Loss, Option<Box<Look>>), Released(Release) }
    End { Busy { held: Box<Look>, waited: Option<Duration> }, QueueFull { held: Box<Look>, waiting: usize }, Removed,
        Lost(Loss, Option<Box<Look>>), HeldAround, Silent { after: Duration, last: StoreError }, Failed(StoreError),
        GivenUp }
    Release { Done, Kept { until_ms: u64 }, NotOurs, Unanswered(String) }
    PauseEvent { Paused(Duration), Resumed(Duration), Failed(Holdout) }
    PauseStep { Run, Stop(Boot), Wait, Kill }
    KeeperEvent { Started { pid: i32 }, NotStarted { errno: i32 }, Stopped { signal: i32 }, Continued, Ended(Ending),
        Signalled { left: Vec<Survivor> }, Killed { left: Vec<Survivor> }, Pause(PauseEvent), Gone }
    LogEvent { Acquired, Released, Restored, Lost, Condemned, Finished, Other(String) }
    RunResult { Succeeded, Failed, Busy, Lost, ForceReleased, Released }
    Woken { Ready, Cancelled, Late }
    Input { Tick, Signal { number: i32, from_terminal: bool, from_command: bool }, ParentDied(i32), Ttl(Duration),
        Granted { sent: Boot, left: Duration }, SelfDeadlock, NotObtained(Exit), Renewed { sent: Boot, left: Duration },
        TreeSize(usize), Lost(Loss), Released, Adopted, ThreadGone, Started, NotStarted(u8), Stopped(i32),
        Ended(Ending), KeeperActed, NotPaused, KeeperGone, Survivors(usize), Killed { all: bool } }
    Do { GiveUp, Spawn, ArmKeeper(Option<Instants>), CheckPause, SaySignalInPause(i32), Forward(i32), SignalTree(i32),
        KillTree { by: Boot }, CountSurvivors, CheckTree, SayHoldingTree(usize), SayTreeStopped(i32),
        SayParentDied(Option<i32>), SayAtRisk { since: Boot, ends: Boot }, SayLost(Loss), SayOverrun, SayOutlived,
        SayAdoptersStopped(i32), SayLeftToAdopter, StopSelf(i32), Release { keep_until: Option<Boot> }, Abandon,
        LeaveToKeeper, Finish(Exit) }
    Tie { Process, Data, Machine }
    Election { Won(u64), Held(usize), Split, Gone }
    Stored { Holder(Box<Entry>), Aside, Newer, Foreign }
    Aftermath { Released, Expired { was_overtaken: bool }, Untraced }
    Limits { Exclusive, ExclusiveAndShared, ExclusiveAndPermits, Any }
    Wanted { Claim { limit: Limit, ttl: Duration, detached: bool, replicas: u32 }, Condemn, Queue }
    StoreError { Indeterminate(String), Unavailable(String), HostExhausted(String), ProcessLimit(String),
        NotReplicated(String), Refused(String), Config(String), Cancelled }
    Find { Key(Box<Listed>), Searched(u64, Option<u64>) }
    Change { Exited(i32), Killed(i32), Stopped(i32), Continued }
}

implement! {
    Boot: [Add<Duration> + Copy + Debug + Hash + Ord + Send + Sync];
    Cli: [Args + Debug + Parser + Send + Sync];
    DoctorArgs, FenceArgs, LockArgs, ForceRelease, Global, RunArgs, AcquireArgs: [Args + Debug + Send + Sync];
    Cancel: [AsFd + Clone + Debug + Send + Sync];
    Keeper, Signals: [AsFd + Debug + Send + Sync];
    Gate: [AsRawFd + Debug + Send + Sync];
    State, Environment, LogEntry, Histogram, Totals: [Clone + Debug + Default + DeserializeOwned + Eq + Send +
        Serialize + Sync];
    LogEvent: [Clone + Debug + Default + DeserializeOwned + Ord + Send + Serialize + Sync];
    Nest: [Clone + Debug + Default + Display + Eq + Send + Sync];
    Who: [Clone + Debug + Default + Eq + Send + Serialize + Sync];
    History, HttpResponse, TlsFiles, Look: [Clone + Debug + Default + Eq + Send + Sync];
    Checkup, Examined, Options, Ballot: [Clone + Debug + Default + Send + Sync];
    Url: [Clone + Debug + Deref + Send + Sync];
    Holdout, Survivor, Entry, Trace, PauseEvent, KeeperEvent: [Clone + Debug + DeserializeOwned + Eq + Send +
        Serialize + Sync];
    Charter: [Clone + Debug + DeserializeOwned + Send + Serialize + Sync];
    StoreError: [Clone + Debug + Display + Eq + Send + Sync];
    Error: [Clone + Debug + Display + Eq + Send + Sync + std::error::Error];
    Key: [Clone + Debug + Display + Hash + Ord + Send + Sync];
    Datacenter, ZkSite: [Clone + Debug + Display + Send + Site + Sync];
    Members, Call: [Clone + Debug + Display + Send + Sync];
    Ask, Op, Renew: [Clone + Debug + Eq + Hash + Send + Sync];
    Sighting, Program, Answer, Dropped, Said, Event, Release, ReportTarget, Command, Finding, ScriptReply, Stored,
        Foreign, Listed, Find: [Clone + Debug + Eq + Send + Sync];
    ClaimView, Report, PausedView, ServerView, ForeignView, HolderView, KeyView, WaiterView: [Clone + Debug + Send +
        Serialize + Sync];
    Tree, Terms, Request, Heard, Lease, News, End, PauseSpec, Spec, Monitor, Settings, StoreSettings, Task, Watched,
        RunSettings, DoctorSettings, ForceReleaseSettings, Exam: [Clone + Debug + Send + Sync];
    Voice: [Clone + Send + Sync];
    Retention, Thresholds, Output, Offset: [Copy + Debug + Default + Eq + Send + Sync];
    Line: [Copy + Debug + Default + Send + Sync];
    ClaimId: [Copy + Debug + DeserializeOwned + Display + Hash + Ord + Send + Serialize + Sync + TryFrom<String>];
    Limit: [Copy + Debug + DeserializeOwned + Eq + Hash + Send + Serialize + Sync];
    Hindrance, Why, Ending: [Copy + Debug + DeserializeOwned + Eq + Send + Serialize + Sync];
    RunResult: [Copy + Debug + DeserializeOwned + Ord + Send + Serialize + Sync];
    Code: [Copy + Debug + Eq + Send + Serialize + Sync];
    Condemnation, Renewal, What, Exit, OnLost, Loss, Act, Order, PauseStep, Instants, Woken, Level, Input, Do, Received,
        Election, Aftermath, Limits, Change: [Copy + Debug + Eq + Send + Sync];
    OnLostArg, Shell, Format: [Copy + Debug + Eq + Send + Sync + ValueEnum];
    Tie: [Copy + Debug + Ord + Send + Sync];
    Adoption, Plan, PauseRule, Policy, Selection, AtEntry, Contender, Can, Wanted: [Copy + Debug + Send + Sync];
    HttpRequest, Incident, Deadlock, Detached, PauseNotice: [Copy + Send + Sync];
    WaitProgress: [Debug + Default + Send + Sync];
    MonitorArgs, TaskArgs: [Debug + Send + Subcommand + Sync];
    Stop, Due, Claimant, Wants, Party, HttpError, ReportFile: [Debug + Send + Sync];
    Halt, Screen: [Default + Send + Sync];
    Notice: [Display];
    HttpClient, Exchange, Terminal: [Send];
    CheckupView, TimelineView: [Send + Serialize + Sync];
    Step, Eviction, Supervisor, Launch: [Send + Sync];
    String: [From<ClaimId>];
    Limit: [From<u32>];
    u32: [From<Limit>];
    Error: [From<StoreError>];
}

required_methods! {
    Site:
    open(&self, _: &Options, _: &Cancel) -> Box<dyn Store>;
}

required_methods! {
    Store:
    name(&self) -> String;
    can(&self) -> Can;
    line(&self) -> Line;
    obey(&mut self, _: &Key, _: &Op, _: Boot) -> Reply<Said>;
    wait(&mut self, _: &[(&Key, ClaimId)], _: Boot) -> Reply<Option<ClaimId>>;
    look(&mut self, _: &Key, _: Boot) -> Reply<Look>;
    search(&mut self, _: Option<&str>, _: Duration, _: &mut dyn FnMut(Find) -> bool) -> Reply<()>;
    remove_foreign(&mut self, _: &Key, _: &Foreign, _: Boot) -> Reply<bool>;
}

/// Types that are public only as parts of others, and have no path.
fn without_a_path(task: TaskArgs, view: &KeyView) {
    match task {
        TaskArgs::Renew(args) => drop::<(OsString, Option<String>)>((args.claim, args.ttl)),
        TaskArgs::Release(args) => drop::<OsString>(args.claim),
        TaskArgs::Monitor(MonitorArgs::Check(args)) => {
            drop::<(Vec<OsString>, [Option<String>; 3])>((args.keys, [args.max_age, args.max_held, args.max_queue]));
        }
        _ => {}
    }
    let _: (&usize, &String) = (&view.foreign_queue[0].position, &view.foreign_queue[0].what);
}

// What has moved since the release 3073d74: the old path names the same item as the new one.

values! {
    identity => fn(rlock::child::Left) -> Survivor;
    identity => fn(cli::OnLost) -> OnLostArg;
    identity => fn(rlock::error::Error) -> Error;
    identity => fn(keeper::Event) -> KeeperEvent;
    identity => fn(rlock::lease::Act) -> Act;
    identity => fn(rlock::lease::Instants) -> Instants;
    identity => fn(rlock::lease::Lease) -> Lease;
    identity => fn(rlock::lease::Loss) -> Loss;
    identity => fn(rlock::lease::OnLost) -> OnLost;
    identity => fn(rlock::lease::Plan) -> Plan;
    identity => fn(run::hold::Release) -> Release;
    identity => fn(run::next::Manner) -> Policy;
    identity => fn(run::next::Run) -> Supervisor;
    identity => fn(run::worker::Order) -> Order;
    identity => fn(store::Cancel) -> Cancel;
    identity => fn(store::Key) -> Key;
    keeper::bury => fn(Pid) -> bool;
    sys::run_before_others => fn() -> io::Result<()>;
    sys::share_heap => fn();
}
