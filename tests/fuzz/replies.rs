//! Hostile replies, sent over a real socket: random bytes, corrupted replies, huge lengths and deep nesting.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use kit::{Calls as _, TTL, acquire_request, after, id, key, open, renew_request};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use proptest::collection::vec;
use proptest::prelude::*;
use rlock::clock::BootInstant;
use rlock::store::{Backend, Foreign, ForeignKind, StoreError};

use crate::{SECRET, assert_one_short_line, assert_printable, config, entry, mutated, number};

/// How far a request may overrun its deadline on a busy machine.
const TOLERANCE: Duration = Duration::from_secs(10);

/// A server that gives the same reply to every request.
pub(crate) struct FakeServer {
    pub(crate) port: u16,
    reply: Arc<Mutex<CannedReply>>,
}

/// The reply, the size of each write, and whether to hang up afterwards.
#[derive(Clone, Debug, Default)]
pub(crate) struct CannedReply {
    pub(crate) bytes: Vec<u8>,
    pub(crate) chunk: usize,
    pub(crate) hangs_up: bool,
}

impl FakeServer {
    pub(crate) fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let reply = Arc::<Mutex<CannedReply>>::default();
        let shared = Arc::clone(&reply);
        thread::spawn(move || {
            for client in listener.incoming() {
                let reply = Arc::clone(&shared);
                thread::spawn(move || converse(client.unwrap(), &reply));
            }
        });
        Self { port, reply }
    }

    pub(crate) fn set(&self, reply: CannedReply) {
        *self.reply.lock().unwrap() = reply;
    }
}

fn converse(mut client: TcpStream, reply: &Mutex<CannedReply>) {
    let mut buffer = vec![0; 64 << 10];
    while let Ok(1..) = client.read(&mut buffer) {
        let reply = reply.lock().unwrap().clone();
        if reply.bytes.chunks(reply.chunk.max(1)).any(|part| client.write_all(part).is_err()) || reply.hangs_up {
            return;
        }
    }
}

fn bulk(bytes: impl AsRef<[u8]>) -> Vec<u8> {
    [format!("${}\r\n", bytes.as_ref().len()).as_bytes(), bytes.as_ref(), b"\r\n"].concat()
}

/// An encoded RESP value.
fn value() -> impl Strategy<Value = Vec<u8>> {
    let words = "granted|waiting|busy|gone|renewed|condemned|held|waited|unknown|marked|dropped|none|string|hash|list";
    let codes = "ERR|NOPERM|NOSCRIPT|WRONGPASS|LOADING|READONLY|MOVED|BUSY|OOM|NOAUTH|EXECABORT||x";
    let error = (codes, "[^\r\n]{0,60}", any::<bool>()).prop_map(|(code, text, with_secret)| {
        let secret = if with_secret { SECRET } else { "" };
        format!("-{code} {text}, with args beginning with: '{secret}'\r\n").into_bytes()
    });
    let leaf = prop_oneof![
        4 => words.prop_map(bulk),
        4 => number().prop_map(|number| format!(":{number}\r\n").into_bytes()),
        4 => number().prop_map(|number| bulk(number.to_string())),
        4 => entry().prop_map(bulk),
        2 => vec(any::<u8>(), 0..40).prop_map(bulk),
        2 => error,
        1 => "[+(,#_=!][^\r\n]{0,20}\r\n".prop_map(String::into_bytes),
        1 => (prop::sample::select(b"$=!".to_vec()), number(), vec(any::<u8>(), 0..20))
            .prop_map(|(kind, length, rest)| [format!("{}{length}\r\n", char::from(kind)).as_bytes(), &rest].concat()),
        1 => Just(b"+QUEUED\r\n".to_vec()),
        1 => Just(b"$-1\r\n".to_vec()),
    ];
    leaf.prop_recursive(4, 40, 12, |inner| {
        let kind = prop::sample::select(b"*****%~|>".to_vec());
        (kind, vec(inner, 0..12), prop::option::weighted(0.1, number())).prop_map(|(kind, all, length)| {
            let count = if matches!(kind, b'%' | b'|') { all.len() / 2 } else { all.len() };
            let length = length.unwrap_or(i128::try_from(count).unwrap());
            [format!("{}{length}\r\n", char::from(kind)).as_bytes(), &all.concat()].concat()
        })
    })
}

/// One reply, or several in a row as for a transaction.
fn replies() -> impl Strategy<Value = Vec<u8>> {
    let queued = format!("+OK\r\n{}", "+QUEUED\r\n".repeat(9));
    let status = (number(), "none|string|hash|x", number(), entry(), number(), vec(entry(), 0..3)).prop_map(
        move |(time, kind, left, held, count, waiters)| {
            let all = waiters.iter().flat_map(bulk).collect::<Vec<_>>();
            let many = [format!("*{}\r\n", waiters.len()).as_bytes(), &all].concat();
            let time = [b"*2\r\n".to_vec(), bulk(time.to_string().as_bytes()), bulk(b"5")].concat();
            let rest = format!(":{left}\r\n:{count}\r\n").into_bytes();
            let parts = [time, format!("+{kind}\r\n").into_bytes(), rest, bulk(&held), bulk(b"7"), many.clone()];
            [queued.as_bytes(), b"*9\r\n", &parts.concat(), b"*1\r\n$1\r\n1\r\n", &many].concat()
        },
    );
    prop_oneof![
        2 => vec(any::<u8>(), 0..300),
        6 => value(),
        3 => vec(value(), 2..12).prop_map(|all| all.concat()),
        4 => status,
        1 => (prop::sample::select(b"*%~|>".to_vec()), 1..4000_usize)
            .prop_map(|(kind, depth)| format!("{}1\r\n", char::from(kind)).repeat(depth).into_bytes()),
    ]
}

fn reply() -> impl Strategy<Value = CannedReply> {
    let chunk = prop_oneof![4 => Just(1 << 20), 1 => 1..9_usize];
    let parts = (mutated(replies()), chunk, prop::bool::weighted(0.8));
    parts.prop_map(|(bytes, chunk, hangs_up)| CannedReply { bytes, chunk, hangs_up })
}

/// From now on, allocating an announced length aborts the process.
fn bound_memory() {
    let (_, hard) = getrlimit(Resource::RLIMIT_AS).unwrap();
    setrlimit(Resource::RLIMIT_AS, hard.min(2 << 30), hard).unwrap();
}

fn every_request(store: &mut dyn Backend) -> Vec<StoreError> {
    let key = key("k");
    let mut all = Vec::new();
    let mut check = |what, request: &mut dyn FnMut(BootInstant) -> Option<StoreError>| {
        let deadline = after(10);
        all.extend(request(deadline));
        assert!(
            BootInstant::now().since(deadline) < TOLERANCE,
            "{what} overran its deadline by {:?}",
            BootInstant::now().since(deadline)
        );
    };
    let shown = Foreign {
        kind: ForeignKind::Value("string".into()),
        what: String::new(),
        value: vec![],
        left: None,
        seen: vec![b"x".to_vec()],
    };
    check("acquire", &mut |deadline| store.send_acquire(&key, &acquire_request(1, true), deadline).err());
    check("renew", &mut |deadline| store.send_renew(&key, &renew_request(1), deadline).err());
    check("wait", &mut |deadline| store.wait_for(&key, id(1), deadline).err());
    check("inspect", &mut |deadline| store.inspect(&key, deadline).err());
    check("revoke", &mut |deadline| store.send_revoke(&key, id(1), TTL, deadline).err());
    check("remove", &mut |deadline| store.remove_foreign(&key, &shown, deadline).err());
    check("finish", &mut |deadline| store.send_finish(&key, id(1), TTL, TTL, deadline).err());
    check("release", &mut |deadline| store.send_release(&key, id(1), TTL, deadline).err());
    // A listing takes many requests, and this server may never run out of keys.
    let mut left = 50;
    let listed = store.list(None, Duration::from_millis(10), &mut |_, _| {
        left -= 1;
        left > 0
    });
    all.extend(listed.err());
    all
}

proptest! {
    #![proptest_config(config(1000))]

    #[test]
    fn any_reply_is_handled(reply in reply(), login: bool) {
        thread_local!(static SERVER: FakeServer = FakeServer::start());
        bound_memory();
        SERVER.with(|server| {
            server.set(reply);
            let userinfo = if login { format!(":{SECRET}@") } else { String::new() };
            let (mut store, _) = open(&format!("redis://{userinfo}127.0.0.1:{}", server.port));
            for error in every_request(&mut *store) {
                let check = if login { assert_printable } else { assert_one_short_line };
                check(&error.to_string());
            }
        });
    }
}
