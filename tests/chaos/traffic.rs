//! Records the script calls that pass the hosts' proxies, and the server's replies. These times decide who came first
//! after a loss of data.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use kit::{Fate, Proxy};
use rlock::clock::BootInstant;

use crate::history::SHARED;
use crate::plan::KEYS;

/// The longest that a proxy delays a request after it has recorded it.
const LONGEST_DELAY: Duration = Duration::from_millis(1_600);
const STATUSES: [&str; 8] = ["granted", "renewed", "waiting", "busy", "gone", "held", "waited", "unknown"];

/// One call of the script.
#[derive(Clone, Debug)]
pub(crate) struct Exchange {
    pub(crate) key: usize,
    pub(crate) op: String,
    pub(crate) claim: String,
    pub(crate) ttl: Duration,
    /// The limit of an acquire request or a renewal; the milliseconds for which a finish keeps the key.
    pub(crate) amount: usize,
    /// The holders that the request vouches for.
    pub(crate) vouches: Vec<String>,
    /// The server cannot have run it earlier.
    pub(crate) sent: BootInstant,
    pub(crate) reply: Option<Response>,
}

/// A reply as it left the server; the client may never have got it.
#[derive(Clone, Debug)]
pub(crate) struct Response {
    pub(crate) at: BootInstant,
    pub(crate) status: &'static str,
    /// The holders that it names.
    pub(crate) holders: Vec<String>,
}

impl Exchange {
    /// If the server ran it at all, then by this time.
    pub(crate) fn latest(&self) -> BootInstant {
        self.reply.as_ref().map_or(self.sent + LONGEST_DELAY, |reply| reply.at)
    }

    pub(crate) fn got(&self, status: &str) -> bool {
        self.reply.as_ref().is_some_and(|reply| reply.status == status)
    }

    pub(crate) fn vouches_for(&self, claim: &str) -> bool {
        self.vouches.iter().any(|holder| holder == claim)
    }

    /// Whether this is an attempt to adopt a claim that is missing, which cannot put it back.
    pub(crate) fn is_failed_adoption(&self) -> bool {
        self.op == "renew" && self.got("gone") && !self.vouches_for(&self.claim)
    }

    pub(crate) fn is_shared(&self) -> bool {
        self.amount == SHARED
    }
}

/// What has passed the proxies of one world.
#[derive(Clone, Default)]
pub(crate) struct Traffic(Arc<Mutex<Vec<Option<Exchange>>>>);

#[derive(Default)]
struct Connection {
    /// The start of a request that is not complete yet.
    partial: Vec<u8>,
    /// The indices of the calls that have no reply yet.
    pending: Vec<usize>,
}

impl Traffic {
    /// A proxy that records here.
    pub(crate) fn proxy(&self, server: u16) -> Proxy {
        let traffic = self.clone();
        let connections = Mutex::new(HashMap::<usize, Connection>::new());
        let filter = move |number, to_server, chunk: &[u8]| {
            let mut connections = connections.lock().unwrap();
            let connection = connections.entry(number).or_default();
            if to_server {
                traffic.note_requests(connection, chunk);
            } else {
                traffic.note_reply(connection, &String::from_utf8_lossy(chunk));
            }
            Fate::Pass
        };
        Proxy::start(server, Arc::new(filter))
    }

    /// In the order in which they were sent.
    pub(crate) fn exchanges(&self) -> Vec<Exchange> {
        self.0.lock().unwrap().iter().flatten().cloned().collect()
    }

    fn note_requests(&self, connection: &mut Connection, chunk: &[u8]) {
        connection.partial.extend(chunk);
        while let Some((words, length)) = command(&connection.partial) {
            let mut all = self.0.lock().unwrap();
            if let Some(exchange) = call(&words) {
                connection.pending.push(all.len());
                all.push(Some(exchange));
            }
            connection.partial.drain(..length);
        }
        connection.partial.shrink_to_fit();
    }

    fn note_reply(&self, connection: &mut Connection, text: &str) {
        // With several calls in flight it is not clear whose reply this is, and all of them stay unanswered.
        let [index] = connection.pending[..] else { return };
        let mut all = self.0.lock().unwrap();
        if let Some(status) = text.lines().find_map(|line| STATUSES.into_iter().find(|status| *status == line)) {
            all[index].as_mut().unwrap().reply =
                Some(Response { at: BootInstant::now(), status, holders: claims(text) });
        } else if text.contains("-NOSCRIPT") {
            all[index] = None;
        } else if !text.lines().any(|line| line.starts_with('-')) {
            return;
        }
        connection.pending.clear();
    }
}

/// The words of the first command in `bytes` and its length; `None` if it is not complete.
fn command(bytes: &[u8]) -> Option<(Vec<String>, usize)> {
    // Reads a line such as `*3` or `$5`, and returns its number and where it ends.
    let header = |at: usize| {
        let line = bytes.get(at..)?.split_inclusive(|byte| *byte == b'\n').next()?;
        let number: usize = str::from_utf8(line.strip_suffix(b"\r\n")?).unwrap()[1..].parse().unwrap();
        Some((number, at + line.len()))
    };
    let (count, mut at) = header(0)?;
    let mut words = Vec::new();
    for _ in 0..count {
        let (length, start) = header(at)?;
        at = start + length + 2;
        words.push(String::from_utf8_lossy(&bytes.get(start..at)?[..length]).into_owned());
    }
    Some((words, at))
}

/// `None` for any command but an operation on one of the world's keys.
fn call(words: &[String]) -> Option<Exchange> {
    let [name, _, count, rest @ ..] = words else { return None };
    let (keys, arguments) = rest.split_at_checked(count.parse().ok()?)?;
    // The first four are for the log.
    let [_, _, _, _, op, claim, ttl, more @ ..] = arguments else { return None };
    if !name.starts_with("EVAL") || !["ask", "renew", "drop", "finish"].contains(&op.as_str()) {
        return None;
    }
    let amount = more.first().and_then(|word| word.parse().ok()).unwrap_or_default();
    Some(Exchange {
        key: KEYS.iter().position(|key| *key == keys[0])?,
        op: op.clone(),
        claim: claim.clone(),
        ttl: Duration::from_millis(ttl.parse().unwrap()),
        amount: if amount == 0 && op != "finish" { SHARED } else { amount },
        vouches: claims(&more.concat()),
        sent: BootInstant::now(),
        reply: None,
    })
}

/// The claims of the entries in this text.
fn claims(text: &str) -> Vec<String> {
    text.split(r#"{"rlock":1,"id":""#).skip(1).filter_map(|rest| Some(rest.split_once('"')?.0.to_owned())).collect()
}
