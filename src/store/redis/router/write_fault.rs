//! Asks the masters whether they would refuse a run's write. Nothing is written.
//!
//! Since Redis 7, a server treats a script with a `#!lua` line like a write, and refuses it for the same reasons, even
//! if the script does nothing. Where that trial is not possible, INFO shows the usual reasons, and HELLO a replica.

use redis::{Cmd, ConnectionLike as _, Value, cmd};

use super::Router;
use crate::clock::BootInstant;
use crate::key::Key;
use crate::store::StoreErrorKind::Refused;
use crate::store::redis::acl::rights::Purpose;
use crate::store::redis::client::Client;
use crate::store::redis::client::reply::{hello_field, text};
use crate::store::redis::doctor::survey::Survey;
use crate::store::{StoreError, StoreResult};

/// A script that counts as a write, and does nothing. Like rlock's own, it runs on a server that is out of memory.
const TRIAL: &str = "#!lua flags=allow-oom\nreturn 1";
/// The error codes that concern the login, the script or the key, and so say nothing about the server's writes.
const UNRELATED: [&str; 5] = ["ERR", "NOPERM", "NOAUTH", "NOSCRIPT", "TRYAGAIN"];

const REPLICA: &str = "is a replica (READONLY); point runs and monitoring at the master";
const FEW_REPLICAS: &str = "has fewer replicas than its min-replicas-to-write (NOREPLICAS); start the missing ones";
const BAD_DISK: &str = "cannot write to its disk (MISCONF); see its log";

/// A server's answer to the [`TRIAL`].
enum TrialAnswer {
    Accepted,
    /// The server's name, and why it has refused.
    Declined(String),
    /// The login may not run scripts, or the server or a proxy does not understand this one.
    Unknown,
}

impl Router {
    /// Says why a master would refuse a write. The trial on `key` takes a run's route, so it passes through a proxy,
    /// and it shows a cluster that is down.
    pub(super) fn refusal_of_writes(&mut self, key: Option<&Key>, deadline: BootInstant) -> Option<String> {
        if key.is_some() || self.is_direct {
            match self.send_to_master(key, deadline, |client| trial(client, key, deadline)) {
                Ok(TrialAnswer::Declined(why)) => return Some(why),
                Ok(TrialAnswer::Accepted) if !self.is_cluster() => return None,
                Err(error) if error.is_transient() && self.is_silent(key, deadline) => {
                    return Some(format!("{} did not answer a trial write; check the server", self.name));
                }
                _ => {}
            }
        }
        if self.is_direct {
            return examine(&mut self.named_node().client, deadline);
        }
        self.topology.masters().iter().find_map(|master| examine(&mut self.node(master).client, deadline))
    }

    /// Whether the time is up, or a plain read fails too. A proxy may reject only the trial by closing the connection.
    fn is_silent(&mut self, key: Option<&Key>, deadline: BootInstant) -> bool {
        let call = cmd("PTTL").arg(key.map_or("rlock", Key::as_str)).clone();
        let read = |client: &mut Client| client.request((Purpose::Inspect, key), deadline, |it| call.exec(it));
        deadline.left().is_zero() || self.send_to_master(key, deadline, read).is_err_and(|error| error.is_transient())
    }

    /// Runs `send` on the master of `key`, or without a key on the URL's server.
    fn send_to_master<T>(
        &mut self,
        key: Option<&Key>,
        deadline: BootInstant,
        send: impl Fn(&mut Client) -> StoreResult<T>,
    ) -> StoreResult<T> {
        match key {
            Some(key) => self.route(key, deadline, |node| send(&mut node.client)),
            None => send(&mut self.named_node().client),
        }
    }
}

/// Asks one server without a key, in the best way that it and the login allow.
fn examine(client: &mut Client, deadline: BootInstant) -> Option<String> {
    match trial(client, None, deadline) {
        Ok(TrialAnswer::Accepted) => None,
        Ok(TrialAnswer::Declined(why)) => Some(why),
        Ok(TrialAnswer::Unknown) | Err(_) => {
            known_reason(client, deadline).map(|why| format!("{} {why}", client.name()))
        }
    }
}

fn trial(client: &mut Client, key: Option<&Key>, deadline: BootInstant) -> StoreResult<TrialAnswer> {
    let name = client.name();
    let declined = |why| TrialAnswer::Declined(format!("{name} {why}"));
    let call = cmd("EVAL").arg(TRIAL).arg(usize::from(key.is_some())).arg(key.map(Key::as_str)).clone();
    client.request((Purpose::Diagnose, key), deadline, |connection| {
        let Err(err) = connection.req_command(&call)?.extract_error() else { return Ok(TrialAnswer::Accepted) };
        match err.code() {
            Some("MOVED" | "ASK") => Err(err),
            // Without a key, a cluster's replica says this too, although it would redirect a run.
            Some("READONLY") if key.is_none() => Ok(TrialAnswer::Unknown),
            code => Ok(code.and_then(reason_of).map_or(TrialAnswer::Unknown, declined)),
        }
    })
}

/// Words the reason for the error `code` of a trial. The server's own text is left out, since this becomes a label.
fn reason_of(code: &str) -> Option<String> {
    let is_code = (1..=20).contains(&code.len()) && code.bytes().all(|byte| byte.is_ascii_uppercase());
    match code {
        "READONLY" => Some(REPLICA.into()),
        "NOREPLICAS" => Some(FEW_REPLICAS.into()),
        "MISCONF" => Some(BAD_DISK.into()),
        _ if is_code && !UNRELATED.contains(&code) => Some(format!("answers a write with {code}; see its log")),
        _ => None,
    }
}

/// Looks for the reasons that a server shows without a trial.
fn known_reason(client: &mut Client, deadline: BootInstant) -> Option<&'static str> {
    let survey = describe(client, deadline)?;
    // A cluster's replica redirects runs to its master.
    if survey.is_replica() {
        return (survey.mode() != Some("cluster")).then_some(REPLICA);
    }
    // INFO counts good replicas only while some are required, and does not say how many. Redis 6 exempts scripts.
    let is_redis_6 = survey.get("redis_version").is_some_and(|version| version.starts_with("6."));
    if survey.number("min_slaves_good_slaves") == Some(0) && !is_redis_6 {
        return Some(FEW_REPLICAS);
    }
    let has_failed = ["aof_last_write_status", "rdb_last_bgsave_status"].iter().any(|it| survey.get(it) == Some("err"));
    if !has_failed && !survey.is_info_denied {
        return None;
    }
    // PING is refused like a write, unless `stop-writes-on-bgsave-error` is off. If it is denied, assume that is on.
    let ping = client.request((Purpose::Diagnose, None), deadline, |connection| connection.req_command(&cmd("PING")));
    let refusal = ping.ok()?.extract_error().err()?;
    (has_failed || refusal.code() == Some("MISCONF")).then_some(BAD_DISK)
}

/// Reads INFO. If that is denied, reads the role and the mode from HELLO, which needs no permission.
fn describe(client: &mut Client, deadline: BootInstant) -> Option<Survey> {
    let mut send = |call: &Cmd| client.request((Purpose::Diagnose, None), deadline, |it| call.query::<Value>(it));
    let mut survey = Survey::default();
    match send(&cmd("INFO")) {
        Ok(info) => survey.add_info(&text(&info)?),
        // Send HELLO only after a denial, since a proxy may never answer it.
        Err(StoreError { kind: Refused, .. }) => {
            survey.is_info_denied = true;
            let hello = send(cmd("HELLO").arg(2)).ok()?;
            let fields = [("role", "role"), ("server_mode", "mode")].into_iter();
            survey.info.extend(fields.filter_map(|(name, field)| Some((name.into(), hello_field(&hello, field)?))));
        }
        Err(_) => return None,
    }
    Some(survey)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_code_about_the_server_is_a_reason() {
        assert!(reason_of("CLUSTERDOWN").is_some_and(|why| why.contains("CLUSTERDOWN")));
        for code in ["NOPERM", "ERR", "unsupported", "", "A\u{1b}[31m"] {
            assert_eq!(reason_of(code), None, "{code}");
        }
    }
}
