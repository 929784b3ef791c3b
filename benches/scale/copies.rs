//! Copies a job within each kind of store, which is far quicker than running every job.
//!
//! docs/dev/formats.md describes what is copied. A log's records are read in the order of their creation, so all copies
//! of a record are written before those of the next.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use kit::{Cluster, ConsulPrefix, Directory, Etcd, PgServer, Quorum, Redis, TestStore, ZooKeeper};
use serde_json::{Value, json};

/// The key of the job that is copied.
pub(crate) const ORIGINAL: &str = "job-0";
/// How many keys of an application a Redis has for each job.
const OTHER_KEYS: usize = 1000;
/// The most writes that Consul takes in a transaction. etcd takes more.
const MOST_WRITES: usize = 64;

pub(crate) trait Copies: TestStore {
    /// Gives each of `keys` the log and the IDs of [`ORIGINAL`].
    fn copy_job(&self, keys: &[String]);
}

impl Copies for Directory {
    fn copy_job(&self, keys: &[String]) {
        for folder in ["logs", "once"].map(|folder| self.path().join(folder)) {
            let text = fs::read_to_string(folder.join(ORIGINAL)).unwrap();
            for key in keys {
                fs::copy(folder.join(ORIGINAL), folder.join(key)).unwrap();
                fs::write(folder.join(key), text.replace(ORIGINAL, key)).unwrap();
            }
        }
    }
}

impl Copies for Redis {
    fn copy_job(&self, keys: &[String]) {
        copy_on_redis(&mut [self.redis_clients()[0].get_connection().unwrap()], keys);
    }
}

impl Copies for Cluster {
    fn copy_job(&self, keys: &[String]) {
        copy_on_redis(&mut [0, 1, 2].map(|master| self.servers()[master].connect()), keys);
    }
}

impl Copies for Quorum<3> {
    fn copy_job(&self, keys: &[String]) {
        self.servers().iter().for_each(|server| copy_on_redis(&mut [server.connect()], keys));
    }
}

/// Also adds the keys of an application. Every master gets every write, and refuses those of other masters' slots.
fn copy_on_redis(masters: &mut [redis::Connection], keys: &[String]) {
    let mut writes = Vec::new();
    for master in &mut *masters {
        let names: Vec<String> = redis::Cmd::keys(format!("{ORIGINAL}:rlock1:*")).query(master).unwrap();
        for name in names {
            let (ttl_ms, value): (i64, Vec<u8>) =
                redis::pipe().pttl(&name).cmd("DUMP").arg(&name).query(master).unwrap();
            let restore =
                |key| redis::cmd("RESTORE").arg(name.replace(ORIGINAL, key)).arg(ttl_ms.max(0)).arg(&value).clone();
            writes.extend(keys.iter().map(String::as_str).map(restore));
        }
    }
    let fill = format!("for n = 1, {OTHER_KEYS} do redis.call('SET', KEYS[1] .. n, n) end");
    writes.extend(
        (0..=keys.len()).map(|job| redis::cmd("EVAL").arg(&fill).arg(1).arg(format!("cache:{{{job}}}:")).clone()),
    );
    for master in masters {
        for error in writes.iter().filter_map(|write| write.exec(master).err()) {
            assert_eq!(error.code(), Some("MOVED"), "{error}");
        }
    }
}

impl Copies for PgServer {
    fn copy_job(&self, keys: &[String]) {
        for keys in keys.chunks(MOST_WRITES) {
            self.sql(&format!(
                "INSERT INTO rlock.rlock_records OVERRIDING SYSTEM VALUE SELECT copy.* \
                 FROM rlock.rlock_records job, unnest('{{{}}}'::text[]) key, \
                 json_populate_record(job, json_build_object('name', replace(job.name, '{ORIGINAL}', key))) copy \
                 WHERE job.name ~ '/{ORIGINAL}[/.]'",
                keys.join(",")
            ));
        }
        self.sql("ANALYZE");
    }
}

impl Copies for Etcd {
    fn copy_job(&self, keys: &[String]) {
        let all: Value = serde_json::from_str(&self.etcdctl("get --prefix :rlock1:/ --sort-by=CREATE -wjson")).unwrap();
        for pair in all["kvs"].as_array().unwrap() {
            let name = String::from_utf8(BASE64_STANDARD.decode(pair["key"].as_str().unwrap()).unwrap()).unwrap();
            let put = |name| json!({"request_put": {"key": BASE64_STANDARD.encode(name), "value": pair["value"]}});
            for writes in transactions(&name, keys, put) {
                let body = json!({"success": writes}).to_string();
                let mut server = TcpStream::connect(("127.0.0.1", self.port)).unwrap();
                let request = format!("POST /v3/kv/txn HTTP/1.0\r\nContent-Length: {}\r\n\r\n{body}", body.len());
                server.write_all(request.as_bytes()).unwrap();
                let mut response = String::new();
                server.read_to_string(&mut response).unwrap();
                assert!(response.contains(r#""succeeded":true"#), "{response}");
            }
        }
    }
}

impl Copies for ConsulPrefix {
    fn copy_job(&self, keys: &[String]) {
        let mut all = self.agent.call("GET", &format!("kv/{}/.rlock1/?recurse", self.prefix), "");
        let pairs = all.as_array_mut().unwrap();
        pairs.sort_by_key(|pair| pair["CreateIndex"].as_u64());
        for pair in pairs {
            let set =
                |name| json!({"KV": {"Verb": "set", "Key": name, "Value": pair["Value"], "Flags": pair["Flags"]}});
            for writes in transactions(pair["Key"].as_str().unwrap(), keys, set) {
                let response = self.agent.call("PUT", "txn", &writes.to_string());
                assert!(response["Errors"].is_null(), "{response}");
            }
        }
    }
}

/// The lists of writes that copy the record `name` to `keys`. There are none if the record is not the original job's.
fn transactions(name: &str, keys: &[String], write: impl Fn(String) -> Value) -> Vec<Value> {
    let chunks = keys.chunks(MOST_WRITES).filter(|_| name.contains(ORIGINAL));
    chunks.map(|keys| keys.iter().map(|key| write(name.replace(ORIGINAL, key))).collect()).collect()
}

impl Copies for ZooKeeper {
    fn copy_job(&self, keys: &[String]) {
        for keys in keys.chunks(4 * MOST_WRITES) {
            self.kazoo(&format!(
                "
def nodes(folder):
    for name in zk.get_children(folder):
        if name.startswith('{ORIGINAL}') or not name.startswith('job-'):
            value, stat = zk.get(folder + '/' + name)
            yield stat.czxid, folder + '/' + name, value
            yield from nodes(folder + '/' + name)
for _, path, value in sorted(node for node in nodes('/:rlock1:records') if '{ORIGINAL}' in node[1]):
    writes = zk.transaction()
    for key in {keys:?}:
        writes.create(path.replace('{ORIGINAL}', key), value or b'')
    assert not any(isinstance(result, Exception) for result in writes.commit())"
            ));
        }
    }
}
