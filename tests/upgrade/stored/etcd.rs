//! etcd: `etcd KEY LEASE TTL REVISION` has a key's value. The keys are in the order of their creation.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use kit::Etcd;
use rlock::clock::wall_ms;
use serde_json::{Value, json};

use super::records::refreshed;
use super::{EARLIER_MS, Stored, Tokens};
use crate::upgrade::snapshot::Snapshot;

impl Stored for Etcd {
    fn dump(&self, snapshot: &mut Snapshot) {
        snapshot.add(&format!("at_ms {}", wall_ms()), "");
        let all = post(self, "kv/range", &json!({"key": "AA==", "range_end": "AA==", "sort_target": "CREATE"}));
        let text = |value: &Value| String::from_utf8(STANDARD.decode(value.as_str().unwrap()).unwrap()).unwrap();
        for pair in all["kvs"].as_array().unwrap() {
            let ttl = number(&post(self, "lease/timetolive", &json!({"ID": pair["lease"]}))["grantedTTL"]);
            let [lease, revision] = ["lease", "mod_revision"].map(|name| number(&pair[name]));
            snapshot.add(&format!("etcd {} {lease} {ttl} {revision}", text(&pair["key"])), &text(&pair["value"]));
        }
    }

    fn load(&self, snapshot: &Snapshot) -> Tokens {
        let now_ms = wall_ms();
        let mut tokens = Tokens::new();
        for section in snapshot.all("etcd") {
            let [key, value] =
                [&section.words[1], &refreshed(snapshot, now_ms, &section.text)].map(|text| STANDARD.encode(text));
            // A waiter's lease is only seconds long.
            let ttl = section.number(3).max(EARLIER_MS / 1000);
            if section.number(2) != 0 {
                post(self, "lease/grant", &json!({"ID": section.words[2], "TTL": ttl}));
            }
            let put = post(self, "kv/put", &json!({"key": key, "value": value, "lease": section.words[2]}));
            // Any other number is the token itself.
            if section.text.contains(r#""number":0,"#) {
                tokens.insert(section.number(4), number(&put["header"]["revision"]));
            }
        }
        // Revisions never go back.
        let last = snapshot.all("etcd").map(|section| section.number(4)).max().unwrap();
        for _ in 0..last {
            post(self, "kv/put", &json!({"key": STANDARD.encode("other")}));
        }
        tokens
    }
}

/// etcd leaves out a zero, such as the lease of a record.
fn number(value: &Value) -> u64 {
    value.as_str().unwrap_or("0").parse().unwrap()
}

/// `etcdctl` cannot choose the id of a lease.
fn post(etcd: &Etcd, path: &str, body: &Value) -> Value {
    let body = body.to_string();
    let mut stream = TcpStream::connect(("127.0.0.1", etcd.port)).unwrap();
    let request = format!("POST /v3/{path} HTTP/1.0\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    stream.write_all(request.as_bytes()).unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    assert_eq!(response.split(' ').nth(1), Some("200"), "{response}");
    serde_json::from_str(response.split_once("\r\n\r\n").unwrap().1).unwrap()
}
