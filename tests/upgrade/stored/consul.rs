//! Consul: `session ID` has a session's terms, and `consul KEY FLAGS INDEX [SESSION]` a key's value. The keys are in the
//! order of their creation.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use kit::ConsulPrefix;
use rlock::clock::wall_ms;
use serde_json::json;

use super::records::refreshed;
use super::{Stored, Tokens};
use crate::upgrade::snapshot::Snapshot;

impl Stored for ConsulPrefix {
    fn dump(&self, snapshot: &mut Snapshot) {
        snapshot.add(&format!("at_ms {}", wall_ms()), "");
        for session in self.agent.call("GET", "session/list", "").as_array().unwrap() {
            let terms = ["Name", "TTL", "LockDelay", "Behavior", "NodeChecks"].map(|name| (name, &session[name]));
            let terms: serde_json::Value = terms.into_iter().map(|(name, value)| (name, value.clone())).collect();
            snapshot.add(&format!("session {}", session["ID"].as_str().unwrap()), &terms.to_string());
        }
        let all = self.agent.call("GET", &format!("kv/{}/?recurse", self.prefix), "");
        let mut pairs = all.as_array().unwrap().clone();
        pairs.sort_by_key(|pair| pair["CreateIndex"].as_u64());
        for pair in pairs {
            let text = |name: &str| pair[name].as_str().unwrap_or_default();
            let key = text("Key").strip_prefix(&self.prefix).unwrap();
            let head = format!("consul {key} {} {} {}", pair["Flags"], pair["CreateIndex"], text("Session"));
            snapshot.add(head.trim_end(), str::from_utf8(&STANDARD.decode(text("Value")).unwrap()).unwrap());
        }
    }

    /// Consul chooses the ids of sessions, and the times are by the host's clock.
    fn load(&self, snapshot: &Snapshot) -> Tokens {
        let mut sessions = Vec::new();
        for section in snapshot.all("session") {
            let created = self.agent.call("PUT", "session/create", &section.text);
            sessions.push((&section.words[1], created["ID"].as_str().unwrap().to_owned()));
        }
        let now_ms = wall_ms();
        let renewed = |text: &str| sessions.iter().fold(text.to_owned(), |text, (old, new)| text.replace(*old, new));
        let sections: Vec<_> = snapshot.all("consul").collect();
        // Indexes never go back.
        for count in 0..sections.last().unwrap().number(3) {
            self.agent.call("PUT", &format!("kv/{}-other", self.prefix), &count.to_string());
        }
        let mut tokens = Tokens::new();
        for transaction in sections.chunk_by(|one, next| one.words[3] == next.words[3]) {
            let writes = transaction.iter().map(|section| {
                let session = section.words.get(4).map(|session| renewed(session));
                let value = if section.words[1].starts_with("/.rlock1/") {
                    refreshed(snapshot, now_ms, &section.text)
                } else {
                    snapshot.moved_to(now_ms, &section.text, &["until_ms"])
                };
                json!({"KV": {
                    "Verb": if session.is_some() { "lock" } else { "set" },
                    "Key": self.prefix.clone() + &renewed(&section.words[1]),
                    "Flags": section.number(2),
                    "Session": session,
                    "Value": STANDARD.encode(renewed(&value)),
                }})
            });
            let done = self.agent.call("PUT", "txn", &writes.collect::<serde_json::Value>().to_string());
            tokens.insert(transaction[0].number(3), done["Results"][0]["KV"]["CreateIndex"].as_u64().unwrap());
        }
        tokens
    }
}
