//! ZooKeeper: `zk PATH CZXID` has the data of an ephemeral node or a record, in the order of their creation.

use std::process::Command;

use kit::{Cmd, ZooKeeper};
use rlock::clock::wall_ms;
use serde_json::{Value, json};

use super::records::refreshed;
use super::{Stored, Tokens};
use crate::upgrade::snapshot::Snapshot;

const DUMP: &str = "
def walk(path):
    data, stat = zk.get(path)
    if stat.ephemeralOwner or data:
        yield stat.czxid, path, data.decode()
    for name in zk.get_children(path):
        yield from walk(path.rstrip('/') + '/' + name)
result = sorted(walk('/'))";

const LOAD: &str = "
paths = [zk.create(path, data.encode(), ephemeral=':rlock1:records' not in path, makepath=True)
    for path, data in given]
result = [zk.exists(path).czxid for path in paths]";

impl Stored for ZooKeeper {
    fn dump(&self, snapshot: &mut Snapshot) {
        snapshot.add(&format!("at_ms {}", wall_ms()), "");
        let nodes: Vec<(u64, String, String)> = serde_json::from_value(kazoo(self, DUMP, &Value::Null)).unwrap();
        for (czxid, path, data) in nodes {
            snapshot.add(&format!("zk {path} {czxid}"), &data);
        }
    }

    fn load(&self, snapshot: &Snapshot) -> Tokens {
        let now_ms = wall_ms();
        let nodes = snapshot
            .all("zk")
            .map(|section| json!([section.words[1], refreshed(snapshot, now_ms, &section.text)]))
            .collect();
        let created: Vec<u64> = serde_json::from_value(kazoo(self, LOAD, &nodes)).unwrap();
        snapshot.all("zk").map(|section| section.number(2)).zip(created).collect()
    }
}

/// Runs Python code that makes `result` of `given`, in the chroot. Its session lives on for an hour.
fn kazoo(place: &ZooKeeper, code: &str, given: &Value) -> Value {
    let script = format!(
        "import json, os, sys, kazoo.client
zk = kazoo.client.KazooClient('127.0.0.1:{}', 3600)
zk.start(60)
zk.ensure_path(sys.argv[1])
zk.chroot = sys.argv[1]
given = json.load(open(sys.argv[2])){code}
print(json.dumps(result), flush=True)
os._exit(0)",
        place.port
    );
    // An argument could not be long enough.
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, given.to_string()).unwrap();
    let mut python = Command::new("/usr/bin/python3");
    python.args(["-c", &script, &place.chroot]).arg(file.path());
    Cmd(python).done().code(0).json().remove(0)
}
