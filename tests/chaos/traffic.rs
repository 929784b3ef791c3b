//! Records the script calls that pass the hosts' proxies, and the server's replies. These times decide who came first
//! after a loss of data.

use std::collections::{HashMap, VecDeque};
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
    /// Likewise for a reply.
    partial_reply: Vec<u8>,
    /// The indices of the calls that have no reply yet. The server answers them in this order.
    pending: VecDeque<usize>,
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
                traffic.note_replies(connection, chunk);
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
                connection.pending.push_back(all.len());
                all.push(Some(exchange));
            }
            connection.partial.drain(..length);
        }
        connection.partial.shrink_to_fit();
    }

    fn note_replies(&self, connection: &mut Connection, chunk: &[u8]) {
        connection.partial_reply.extend(chunk);
        while let Some(length) = value_end(&connection.partial_reply, 0) {
            let reply: Vec<_> = connection.partial_reply.drain(..length).collect();
            self.note_reply(connection, &String::from_utf8_lossy(&reply));
        }
    }

    fn note_reply(&self, connection: &mut Connection, text: &str) {
        let Some(&index) = connection.pending.front() else { return };
        let mut all = self.0.lock().unwrap();
        if let Some(status) = text.lines().find_map(|line| STATUSES.into_iter().find(|status| *status == line)) {
            all[index].as_mut().unwrap().reply =
                Some(Response { at: BootInstant::now(), status, holders: claims(text) });
        } else if text.contains("-NOSCRIPT") {
            all[index] = None;
        } else if !text.lines().any(|line| line.starts_with('-')) {
            return;
        }
        connection.pending.pop_front();
    }
}

/// The type and the number of a line such as `*3` or `$5`, and where it ends; `None` if it is not complete.
fn header(bytes: &[u8], at: usize) -> Option<(u8, Option<usize>, usize)> {
    let line = bytes.get(at..)?.split_inclusive(|byte| *byte == b'\n').next()?;
    let (kind, text) = line.strip_suffix(b"\r\n")?.split_first()?;
    Some((*kind, String::from_utf8_lossy(text).parse().ok(), at + line.len()))
}

/// Where the value that starts `at` ends; `None` if it is not complete.
fn value_end(bytes: &[u8], at: usize) -> Option<usize> {
    let after = |count: usize, start| (0..count).try_fold(start, |at, _| value_end(bytes, at));
    match header(bytes, at)? {
        (b'$' | b'=' | b'!', Some(length), start) => Some(start + length + 2).filter(|end| *end <= bytes.len()),
        (b'*' | b'~' | b'>', Some(count), start) => after(count, start),
        (b'%', Some(pairs), start) => after(2 * pairs, start),
        (.., end) => Some(end),
    }
}

/// The words of the first command in `bytes` and its length; `None` if it is not complete.
fn command(bytes: &[u8]) -> Option<(Vec<String>, usize)> {
    let (_, count, mut at) = header(bytes, 0)?;
    let mut words = Vec::new();
    for _ in 0..count.unwrap() {
        let (_, length, start) = header(bytes, at)?;
        let length = length.unwrap();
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

/// A run with several keys sends its calls together.
pub(crate) fn pipelined_calls_get_their_own_replies() {
    let request =
        |claim: &str| redis::cmd("EVALSHA").arg(("sha", 1, KEYS[0], 0, 0, 0, 0, "renew", claim, 1000)).clone();
    let requests = ["one", "two", "three"].map(|claim| request(claim).get_packed_command());
    let replies = "*2\r\n$7\r\nrenewed\r\n$-1\r\n+PONG\r\n-BUSY script\r\n*1\r\n*1\r\n$4\r\ngone\r\n";
    for size in 1..=replies.len() {
        let traffic = Traffic::default();
        let connection = &mut Connection::default();
        traffic.note_requests(connection, &requests.concat());
        replies.as_bytes().chunks(size).for_each(|chunk| traffic.note_replies(connection, chunk));
        let statuses: Vec<_> = traffic.exchanges().iter().map(|call| Some(call.reply.as_ref()?.status)).collect();
        assert_eq!(statuses, [Some("renewed"), None, Some("gone")], "in chunks of {size}");
    }
}
