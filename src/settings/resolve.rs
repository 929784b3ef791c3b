//! From text to meaning: every default and every rule between options.

use std::ffi::{OsStr, OsString};
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::str::FromStr as _;
use std::time::Duration;

use clap::ValueEnum as _;

use super::duration::{self, YEAR};
use super::file::File;
use super::sources::{Origin, Sources};
use super::{Command, ForceReleaseSettings, Output, ReportTarget, RunSettings, Settings, StoreSettings, Task};
use crate::claim::ClaimId;
use crate::cli::{self, Cli};
use crate::exit::{Code, Error};
use crate::hold::lease::OnLost;
use crate::key::Key;
use crate::store::Options;
use crate::stores::Url;
use crate::text::{short, shown};
use crate::{signal, timing};

const TTL: RangeInclusive<Duration> = timing::LEAST_TTL..=timing::GREATEST_TTL;
const WAIT: RangeInclusive<Duration> = Duration::ZERO..=YEAR;
const HOLD: RangeInclusive<Duration> = Duration::ZERO..=timing::GREATEST_TTL;
const STORE_TIMEOUT: RangeInclusive<Duration> = Duration::from_millis(100)..=timing::GREATEST_TTL;
const DEFAULT_TTL: Duration = Duration::from_secs(30);
const DEFAULT_STORE_TIMEOUT: Duration = Duration::from_secs(30);

/// Decides, without looking at anything else.
pub(super) fn resolve(cli: &Cli, file: &File) -> Result<(Settings, Task), Error> {
    let sources = Sources { file };
    let mut output = Output {
        json: cli.global.json || file.is_on("json"),
        quiet: cli.global.quiet.max(file.is_on("quiet").into()),
        verbose: cli.global.verbose || file.is_on("verbose"),
    };
    let task = match &cli.task {
        cli::TaskArgs::Run(run) => {
            if run.skip {
                output.quiet = 2;
            }
            Task::Run(Box::new(run_settings(run, sources)?))
        }
        cli::TaskArgs::Inspect(inspect) => Task::Inspect(keys(&inspect.keys)?),
        cli::TaskArgs::List(list) => {
            Task::List(list.pattern.as_deref().map(|text| utf8(text, "the pattern")).transpose()?)
        }
        cli::TaskArgs::Ttl(ttl) => Task::Ttl { keys: keys(&ttl.keys)?, ms: ttl.ms },
        cli::TaskArgs::ForceRelease(force) => Task::ForceRelease(force_release(force)?),
        cli::TaskArgs::Completions(_) => return Err(Code::Software.error("completions need no settings")),
    };
    Ok((Settings { store: store(cli, sources)?, output, warning: None }, task))
}

fn store(cli: &Cli, sources: Sources<'_>) -> Result<StoreSettings, Error> {
    let timeout = sources.duration("store-timeout", cli.global.store_timeout.as_deref(), &STORE_TIMEOUT)?;
    let (url, from) = match url(cli, sources)? {
        Some((url, from)) => (Some(url), from.name()),
        None => (None, String::new()),
    };
    if cli.global.password_file.is_some() && url.as_ref().is_some_and(Url::has_password) {
        return Err(Code::Usage.error(format!(
            "--password-file would not be used: {from} has a password; take that out of the URL, or drop --password-file"
        )));
    }
    let password_file = match (&cli.global.password_file, &url) {
        (Some(path), _) => {
            Origin::Option("--password-file".into()).check(path.as_os_str())?;
            Some(path.clone())
        }
        // A secret goes only where it belongs: that of the file to the file's own store, whoever names it.
        (None, Some(url)) if is_the_files(url, sources) => {
            let path = sources.file.get("password-file");
            path.map(|(text, place)| Origin::File(place).check(OsStr::new(text)).map(|()| PathBuf::from(text)))
                .transpose()?
        }
        (None, _) => None,
    };
    let is_without = password_file.is_none() && url.as_ref().is_some_and(|url| !url.has_password());
    let login_hint = sources.file.get("password-file").filter(|_| is_without).map(|(_, place)| {
        format!("{place} goes to the `url` of that file alone: name this server there, or give the --password-file")
    });
    let (unconfigured, url) = (url.is_none(), url.unwrap_or_else(Url::local));
    Ok(StoreSettings {
        // Where there is no directory, nothing is locked on this host either.
        unconfigured: unconfigured && url.is_somewhere(),
        url,
        options: Options { password_file, login_hint, replicas: replicas(cli, sources)? },
        timeout: timeout.map_or(DEFAULT_STORE_TIMEOUT, |(timeout, _)| timeout),
    })
}

/// Whether a URL names the server and the user that the file's own does.
fn is_the_files(url: &Url, sources: Sources<'_>) -> bool {
    sources.file.get("url").and_then(|(text, _)| Url::parse(text).ok()).is_some_and(|own| own.has_login_of(url))
}

fn url(cli: &Cli, sources: Sources<'_>) -> Result<Option<(Url, Origin)>, Error> {
    let (text, from) = match (&cli.global.url, sources.file.get("url")) {
        (Some(text), _) if cli.global.url_from_environment => {
            (utf8_or(text, Code::Config, "RLOCK_URL")?, Origin::Environment("RLOCK_URL"))
        }
        (Some(text), _) => (utf8(text, "--url")?, Origin::Option("--url".into())),
        (None, Some((text, place))) => (text.to_owned(), Origin::File(place)),
        (None, None) => return Ok(None),
    };
    if text.is_empty() {
        let or = if matches!(from, Origin::Environment(_)) { ", or unset it to use the file" } else { "" };
        return Err(from.wrong(&format!(" is empty; give a URL, as in redis://db1{or}")));
    }
    from.check(OsStr::new(&text))?;
    let url = Url::parse(&text).map_err(|why| from.wrong(&format!(": the URL {why}")))?;
    if url.has_password() && matches!(from, Origin::Option(_)) {
        return Err(Code::Usage.error(
            "--url with a password would show it to every user of this host; \
             put the URL in RLOCK_URL or the file, or the password in a --password-file",
        ));
    }
    Ok(Some((url, from)))
}

fn run_settings(run: &cli::RunArgs, sources: Sources<'_>) -> Result<RunSettings, Error> {
    let [key] = &run.keys[..] else {
        return Err(Code::Usage.error("several -k are not offered yet; give one key"));
    };
    let ttl = sources.duration("ttl", run.ttl.as_deref(), &TTL)?.map_or(DEFAULT_TTL, |(ttl, _)| ttl);
    let signal = sources.text("signal", run.signal.as_deref());
    let signal = signal.map(|(text, from)| {
        let wrong = || from.wrong(&format!(" `{text}` is no signal; give a name or a number, as in TERM or 15"));
        signal::parse(&text).ok_or_else(wrong)
    });
    Ok(RunSettings {
        key: self::key(key)?,
        ttl,
        wait: wait(run, sources)?,
        busy_code: busy_code(run, sources)?,
        on_lost: on_lost(run, sources)?,
        signal: signal.transpose()?.unwrap_or(nix::libc::SIGTERM),
        grace: grace(run, sources, ttl)?,
        max_runtime: bound(sources, "max-runtime", run.max_runtime.as_deref(), &WAIT)?,
        hold_at_least: bound(sources, "hold-at-least", run.hold_at_least.as_deref(), &HOLD)?,
        jitter: bound(sources, "jitter", run.jitter.as_deref(), &HOLD)?.unwrap_or_default(),
        label: match &run.label {
            Some(label) => Some(label.to_string_lossy().into_owned()),
            None => sources.file.get("label").map(|(text, _)| text.to_owned()),
        },
        report: report(run, sources)?,
        forward: !(run.no_forward || sources.file.is_on("no-forward")),
        command: match &run.shell {
            Some(line) => Command::Shell(line.clone()),
            None => Command::Argv(run.command.clone()),
        },
    })
}

fn wait(run: &cli::RunArgs, sources: Sources<'_>) -> Result<Option<Duration>, Error> {
    if run.nonblock || run.skip {
        return Ok(Some(Duration::ZERO));
    }
    let off = sources.file.get("nonblock").filter(|(on, _)| *on == "true" && run.wait.is_none());
    match (sources.duration("wait", run.wait.as_deref(), &WAIT)?, off) {
        (Some((_, from)), Some(_)) => Err(from.wrong(" and `nonblock` exclude each other; keep one")),
        (Some((Duration::ZERO, _)), None) | (None, Some(_)) => Ok(Some(Duration::ZERO)),
        (Some((most, _)), None) => Ok(Some(most)),
        (None, None) => Ok(None),
    }
}

/// Zero is none, as for `timeout`.
fn bound(
    sources: Sources<'_>,
    name: &str,
    typed: Option<&str>,
    range: &RangeInclusive<Duration>,
) -> Result<Option<Duration>, Error> {
    let sources = sources.duration(name, typed, range)?;
    Ok(sources.map(|(bound, _)| bound).filter(|bound| !bound.is_zero()))
}

fn replicas(cli: &Cli, sources: Sources<'_>) -> Result<u32, Error> {
    let cli::TaskArgs::Run(run) = &cli.task else { return Ok(0) };
    let Some((text, from)) = sources.text("wait-replicas", run.wait_replicas.as_deref()) else { return Ok(0) };
    u32::from_str(&text).map_err(|_| from.wrong(&format!(" `{text}` is no number of replicas; give 0, 1, 2, …")))
}

fn busy_code(run: &cli::RunArgs, sources: Sources<'_>) -> Result<u8, Error> {
    if run.skip {
        return Ok(Code::Ok.number());
    }
    let Some((text, from)) = sources.text("conflict-exit-code", run.conflict_exit_code.as_deref()) else {
        return Ok(Code::Busy.number());
    };
    u8::from_str(&text).map_err(|_| from.wrong(&format!(" `{text}` is no exit code; give 0 to 255")))
}

fn on_lost(run: &cli::RunArgs, sources: Sources<'_>) -> Result<OnLost, Error> {
    let typed = match (run.on_lost, sources.file.get("on-lost")) {
        (Some(typed), _) => typed,
        (None, None) => cli::OnLostArg::Terminate,
        (None, Some((text, place))) => cli::OnLostArg::from_str(text, false)
            .map_err(|_| Origin::File(place).wrong(&format!(" `{text}` is unknown; give terminate, kill or warn")))?,
    };
    Ok(match typed {
        cli::OnLostArg::Terminate => OnLost::Terminate,
        cli::OnLostArg::Kill => OnLost::Kill,
        cli::OnLostArg::Warn => OnLost::Warn,
    })
}

fn grace(run: &cli::RunArgs, sources: Sources<'_>, ttl: Duration) -> Result<Duration, Error> {
    let Some((grace, from)) = sources.duration("kill-after", run.kill_after.as_deref(), &WAIT)? else {
        return Ok(timing::grace(ttl));
    };
    let most = timing::greatest_grace(ttl);
    if grace > most {
        // A ttl of the command line can make the file's value wrong, and then the command line is to be corrected.
        let from = if run.ttl.is_some() { Origin::Option(from.name()) } else { from };
        return Err(from.wrong(&format!(
            " of {} is more than a third of the ttl of {}; give {} or less, or a longer --ttl",
            short(grace),
            short(ttl),
            short(most)
        )));
    }
    Ok(grace)
}

fn report(run: &cli::RunArgs, sources: Sources<'_>) -> Result<Option<ReportTarget>, Error> {
    let (text, from) = match (&run.report, sources.file.get("report")) {
        (Some(text), _) => (text.as_os_str(), Origin::Option("--report".into())),
        (None, Some((text, place))) => (OsStr::new(text), Origin::File(place)),
        (None, None) => return Ok(None),
    };
    if text.is_empty() {
        return Err(from.wrong(" is empty; give a file or fd:N"));
    }
    from.check(text)?;
    let Some(number) = text.to_str().and_then(|text| text.strip_prefix("fd:")) else {
        return Ok(Some(ReportTarget::File(text.into())));
    };
    match number.parse() {
        Ok(0..=2) => {
            Err(from.wrong(&format!(" fd:{number} belongs to the command; open another, as in: --report fd:3 3>>FILE")))
        }
        Ok(fd) if fd > 2 => Ok(Some(ReportTarget::Fd(fd))),
        _ => Err(from.wrong(&format!(" fd:{number} is no descriptor; give fd: and a number from 3"))),
    }
}

fn force_release(force: &cli::ForceRelease) -> Result<ForceReleaseSettings, Error> {
    let claim = force.claim.as_deref().map(|text| {
        let wrong = || {
            Code::Usage.error(format!(
                "--claim `{text}` is no claim; give its 32 hexadecimal digits, as `rlock inspect` shows them"
            ))
        };
        ClaimId::parse(text).ok_or_else(wrong)
    });
    let wait = force
        .wait
        .as_deref()
        .map(|text| duration::parse(text, &WAIT).map_err(|why| Code::Usage.error(format!("--wait {why}"))));
    Ok(ForceReleaseSettings {
        keys: keys(&force.keys)?,
        claim: claim.transpose()?,
        yes: force.yes,
        now: force.now,
        wait: wait.transpose()?,
    })
}

fn keys(words: &[OsString]) -> Result<Vec<Key>, Error> {
    words.iter().map(|word| key(word)).collect()
}

pub(super) fn key(word: &OsStr) -> Result<Key, Error> {
    let text = utf8(word, "the key")?;
    Key::parse(&text).map_err(|why| {
        let name = if text.is_empty() { String::new() } else { format!("`{}` ", shown(&text, 40)) };
        Code::Usage.error(format!("the key {name}{why}"))
    })
}

fn utf8(word: &OsStr, name: &str) -> Result<String, Error> {
    utf8_or(word, Code::Usage, name)
}

fn utf8_or(word: &OsStr, code: Code, name: &str) -> Result<String, Error> {
    word.to_str().map(str::to_owned).ok_or_else(|| code.error(format!("{name} is not valid UTF-8; write it in UTF-8")))
}
