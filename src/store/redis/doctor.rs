//! Gathers what `doctor` needs to know about a server. `findings.rs` judges it.

pub(super) mod failover;
pub(super) mod findings;
mod losses;
mod partitions;
pub(super) mod probe;
pub(super) mod survey;

use std::time::Duration;

use redis::{Cmd, ConnectionLike as _, RedisResult, Value, cmd};

use self::findings::Usage;
use self::survey::{KVROCKS_SYNC, Survey, THIS_HOST};
use super::acl::rights::Purpose;
use super::client::Client;
use super::client::errors::{self, CommandObstacle};
use super::client::reply::{items, text};
use super::{acl, age, inspect};
use crate::clock::{self, BootInstant, ms};
use crate::key::Key;
use crate::store::StoreErrorKind::Indeterminate;
use crate::store::doctor::Offset;
use crate::store::{StoreError, StoreResult};

/// How many round trips are timed. Their median survives two slow ones.
const SAMPLES: usize = 5;
/// The settings that INFO does not show.
const SETTINGS: [&str; 5] =
    ["appendfsync", "cluster-node-timeout", "min-replicas-to-write", "no-appendfsync-on-rewrite", KVROCKS_SYNC];

impl Client {
    /// Starts a survey with the facts that need no request: the server's name, its address and the use of TLS.
    pub(super) fn blank_survey(&self) -> Survey {
        let url = self.url();
        let peer = self.address();
        let machine = peer.filter(|peer| !peer.is_loopback()).map_or(THIS_HOST.into(), |peer| peer.to_string());
        Survey { name: url.to_string(), machine, is_tls: url.tls.is_some(), ..Survey::default() }
    }

    pub(super) fn survey(&mut self, usage: &Usage<'_>, step: Duration) -> StoreResult<Survey> {
        let key = usage.request.key.as_ref().unwrap_or(&usage.request.scratch);
        // Start with PTTL, which every server and proxy supports. A later disconnect then means a refused command.
        let first = self.exchange(cmd("PTTL").arg(key.as_str()), step)?;
        let mut survey = self.blank_survey();
        survey.obstacles.extend(first.err().and_then(|err| errors::obstacle(&err)).map(|obstacle| ("pttl", obstacle)));
        self.read_info(&mut survey, step)?;
        if survey.mode() == Some("sentinel") {
            return Err(self.sentinel_error());
        }
        self.measure(&mut survey, key, step)?;
        self.try_commands(&mut survey, key, usage, step)?;
        if survey.replicas() > Some(0) {
            survey.lacks_wait = self.attempt(&probe::sample("wait", key), step)? == Err(CommandObstacle::Lacking);
        }
        for name in acl::for_confirmation(usage.routing.filter(|_| usage.confirms).unwrap_or_default()) {
            let obstacle = self.attempt(&probe::sample(name, key), step)?.err();
            survey.confirmation_obstacles.extend(obstacle.map(|found| (*name, found)));
        }
        if usage.request.sit_out.is_some_and(|time| !time.is_zero()) {
            let stats = self.attempt(&age::query(), step)?;
            survey.steady_age = Some(stats.and_then(|stats| age::steady(&stats).ok_or(CommandObstacle::Lacking)));
        }
        survey.script_info = self.try_script_info(&survey, key, step)?;
        survey.tracking = self.try_tracking(step)?;
        Ok(survey)
    }

    /// Sends one command. An error reply is the inner error, unless the server would reject every command that way.
    fn exchange(&mut self, command: &Cmd, step: Duration) -> StoreResult<RedisResult<Value>> {
        self.request((Purpose::Diagnose, None), BootInstant::now() + step, |connection| {
            match connection.req_command(command)?.extract_error() {
                Err(err) if errors::stops_every_command(&err) => Err(err),
                reply => Ok(reply),
            }
        })
    }

    /// Sends a command that the server may lack or deny. Any other error reply counts as `Nil`.
    fn attempt(&mut self, command: &Cmd, step: Duration) -> StoreResult<Result<Value, CommandObstacle>> {
        let deadline = BootInstant::now() + step;
        let reply = match self.exchange(command, step) {
            // Some proxies refuse a command by disconnecting. Count it as missing if that recurs after a PING works.
            Err(StoreError { kind: Indeterminate, .. }) if !deadline.left().is_zero() => {
                let _ = self.exchange(&cmd("PING"), step)?;
                match self.exchange(command, step) {
                    Err(StoreError { kind: Indeterminate, .. }) if !deadline.left().is_zero() => {
                        return Ok(Err(CommandObstacle::Lacking));
                    }
                    again => again?,
                }
            }
            reply => reply?,
        };
        Ok(reply.or_else(|err| errors::obstacle(&err).map_or(Ok(Value::Nil), Err)))
    }

    pub(super) fn read_info(&mut self, survey: &mut Survey, step: Duration) -> StoreResult<()> {
        match self.attempt(&cmd("INFO"), step)? {
            Ok(reply) => survey.add_info(&text(&reply).unwrap_or_default()),
            Err(obstacle) => survey.is_info_denied = obstacle == CommandObstacle::Denied,
        }
        for name in SETTINGS {
            let reply = self.attempt(cmd("CONFIG").arg("GET").arg(name), step)?;
            survey.is_config_denied = reply == Err(CommandObstacle::Denied);
            let Ok(reply) = reply else { break };
            survey.info.extend(items(&reply).get(1).and_then(text).map(|value| (name.into(), value.into())));
        }
        Ok(())
    }

    /// Times a few requests, and compares the clocks during the fastest.
    fn measure(&mut self, survey: &mut Survey, key: &Key, step: Duration) -> StoreResult<()> {
        let has_time = self.attempt(&cmd("TIME"), step)?.is_ok();
        let command = probe::sample(if has_time { "time" } else { "pttl" }, key);
        let mut samples = Vec::new();
        for _ in 0..SAMPLES {
            let start = BootInstant::now();
            let wall_ms = clock::wall_ms();
            let there_ms = self.exchange(&command, step)?.ok().as_ref().and_then(inspect::now);
            let took = BootInstant::now().since(start);
            let ahead = there_ms.map(|there_ms| i128::from(there_ms) - i128::from(wall_ms + ms(took / 2)));
            // Both clocks are rounded to a millisecond.
            let offset = |ahead_ms| Offset { ahead_ms, error_ms: ms(took / 2) + 2 };
            samples.push((took, ahead.and_then(|ahead| ahead.try_into().ok()).map(offset)));
        }
        samples.sort_by_key(|(took, _)| *took);
        survey.round_trip = samples[SAMPLES / 2].0;
        survey.clock = samples[0].1;
        Ok(())
    }

    fn try_script_info(&mut self, survey: &Survey, key: &Key, step: Duration) -> StoreResult<Option<CommandObstacle>> {
        let script = cmd("EVAL").arg("return type(redis.pcall('INFO', 'server'))").arg(1).arg(key.as_str()).clone();
        let kind = self.attempt(&script, step)?.ok().as_ref().and_then(text).map(|kind| kind == "string");
        // If this user cannot run a script on this key, go by the result of the plain INFO call.
        let works = kind.unwrap_or(survey.get("role").is_some());
        Ok((!works).then_some(if survey.is_info_denied { CommandObstacle::Denied } else { CommandObstacle::Lacking }))
    }

    fn try_tracking(&mut self, step: Duration) -> StoreResult<Option<CommandObstacle>> {
        let mut obstacle = None;
        for command in [&*cmd("HELLO").arg(3), &*cmd("CLIENT").arg("TRACKING").arg("ON")] {
            obstacle = match self.attempt(command, step) {
                // A proxy without tracking may return any error, or never reply.
                Ok(Ok(Value::Nil)) | Err(StoreError { kind: Indeterminate, .. }) => Some(CommandObstacle::Lacking),
                reply => reply?.err(),
            };
            if obstacle.is_some() {
                break;
            }
        }
        // Drop the connection, which HELLO may have switched to RESP3.
        self.disconnect();
        Ok(obstacle)
    }

    fn try_commands(&mut self, survey: &mut Survey, key: &Key, usage: &Usage<'_>, step: Duration) -> StoreResult<()> {
        let mut names = acl::outside_script();
        names.extend((usage.replicas > 0).then_some("wait"));
        names.extend(usage.routing.unwrap_or_default().split_whitespace());
        // Try MULTI last, because the server would only queue the commands after it.
        names.sort_by_cached_key(|name| *name == "multi");
        for name in names {
            survey.obstacles.extend(self.attempt(&probe::sample(name, key), step)?.err().map(|found| (name, found)));
        }
        // ASKING and ROLE may be missing: a server without ASKING never redirects with ASK, and INFO replaces ROLE.
        survey
            .obstacles
            .retain(|name, found| !(matches!(*name, "asking" | "role") && *found == CommandObstacle::Lacking));
        self.disconnect();
        if survey.obstacles.get("eval") == Some(&CommandObstacle::Lacking) {
            return Ok(());
        }
        let deadline = BootInstant::now() + step;
        for (name, err) in
            self.request((Purpose::Diagnose, None), deadline, |connection| probe::script_commands(connection, key))?
        {
            match errors::obstacle(&err) {
                Some(obstacle) => {
                    survey.obstacles.insert(name, obstacle);
                }
                None if name == "set" && !matches!(err.code(), Some("MOVED" | "ASK")) => {
                    let error = self.context(Some(key), Purpose::Change).explain(&err, None);
                    survey.write_error = Some(error.to_string());
                }
                None => {}
            }
        }
        Ok(())
    }
}
