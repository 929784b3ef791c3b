//! Redis: `redis SERVER COMMAND…` is a command that writes a key again. Its last argument is the section's text.

use kit::{Server, TestStore};
use rlock::clock::wall_ms;

use super::{AGE_MS, EARLIER_MS, Stored, Tokens};
use crate::upgrade::snapshot::Snapshot;

/// One server or a quorum, with clocks that can be set.
pub(super) struct Servers<const N: usize>(pub(super) [Server; N]);

impl<const N: usize> TestStore for Servers<N> {
    fn start() -> Self {
        let servers = Self([(); N].map(|()| Server::with_own_clock(&[])));
        servers.set_clock(wall_ms() - AGE_MS);
        servers
    }

    fn url(&self) -> String {
        self.0.each_ref().map(Server::url).join(" ") + if N > 1 { "?quorum-max-ttl=0" } else { "" }
    }
}

impl<const N: usize> Stored for Servers<N> {
    fn dump(&self, snapshot: &mut Snapshot) {
        snapshot.add(&format!("at_ms {}", wall_ms() - AGE_MS), "");
        for (at, server) in self.0.iter().enumerate() {
            let mut keys: Vec<String> = server.query(&["KEYS", "*"]);
            keys.sort();
            for key in keys {
                for mut words in commands(server, &key) {
                    let last = words.pop().unwrap();
                    assert!(words.iter().all(|word| !word.contains(' ')), "{words:?}");
                    snapshot.add(&format!("redis {at} {}", words.join(" ")), &last);
                }
            }
        }
    }

    fn load(&self, snapshot: &Snapshot) -> Tokens {
        self.set_clock(snapshot.at_ms() - EARLIER_MS);
        for section in snapshot.all("redis") {
            let words: Vec<_> = section.words[2..].iter().chain([&section.text]).map(String::as_str).collect();
            self.0[usize::try_from(section.number(1)).unwrap()].query::<()>(&words);
        }
        Tokens::new()
    }

    fn set_clock(&self, now_ms: u64) {
        for server in &self.0 {
            server.set_clock(now_ms.cast_signed() - wall_ms().cast_signed());
        }
    }
}

/// The commands that create `key` as it is.
fn commands(server: &Server, key: &str) -> Vec<Vec<String>> {
    let command = |name: &str, rest: Vec<String>| [vec![name.to_owned(), key.to_owned()], rest].concat();
    let mut all: Vec<_> = match server.query::<String>(&["TYPE", key]).as_str() {
        "string" => vec![command("SET", vec![server.query(&["GET", key])])],
        "hash" => {
            let pairs: Vec<(String, String)> = server.query(&["HGETALL", key]);
            pairs.into_iter().map(|(field, value)| command("HSET", vec![field, value])).collect()
        }
        "zset" => {
            let pairs: Vec<(String, String)> = server.query(&["ZRANGE", key, "0", "-1", "WITHSCORES"]);
            pairs.into_iter().map(|(member, score)| command("ZADD", vec![score, member])).collect()
        }
        "list" => {
            let items: Vec<String> = server.query(&["LRANGE", key, "0", "-1"]);
            items.into_iter().map(|item| command("RPUSH", vec![item])).collect()
        }
        "stream" => {
            let entries: Vec<redis::Value> = server.query(&["XRANGE", key, "-", "+"]);
            let entries = entries.into_iter().map(|entry| redis::from_redis_value(entry).unwrap());
            entries.map(|(id, fields): (String, Vec<String>)| command("XADD", [vec![id], fields].concat())).collect()
        }
        kind => panic!("{key} is a {kind}"),
    };
    let until_ms: i64 = server.query(&["PEXPIRETIME", key]);
    all.extend((until_ms > 0).then(|| command("PEXPIREAT", vec![until_ms.to_string()])));
    all
}
