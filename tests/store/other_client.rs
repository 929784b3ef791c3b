//! PostgreSQL, etcd, ZooKeeper and Consul as another application uses them.

use std::collections::BTreeMap;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use kit::{ConsulPrefix, Etcd, PgServer, TestStore, ZooKeeper};
use rlock::net::cancel::Cancel;
use rlock::net::http::{HttpClient, HttpRequest};
use serde_json::json;

/// A path, its value, and whether it ends with its writer's lease or session.
pub(crate) type Item = (String, String, bool);

pub(crate) trait OtherClient: TestStore {
    /// Where rlock keeps its records.
    const RECORDS: &str;

    fn write(&self, items: &[Item]);
    /// Creates more paths than `write` could in good time. They are all in one folder.
    fn create_many(&self, items: &[(String, String)]);
    /// Every path with its value.
    fn read(&self) -> BTreeMap<String, String>;
}

fn decoded(value: &serde_json::Value) -> String {
    String::from_utf8(BASE64_STANDARD.decode(value.as_str().unwrap_or_default()).unwrap()).unwrap()
}

impl OtherClient for Etcd {
    const RECORDS: &str = ":rlock1:/";

    fn write(&self, items: &[Item]) {
        let granted = self.etcdctl("lease grant 600");
        for (path, value, is_leased) in items {
            let lease = if *is_leased { granted.split(' ').nth(1).unwrap() } else { "0" };
            self.client(&["put", "--lease", lease, "--", path, value]).done().code(0);
        }
    }

    fn create_many(&self, items: &[(String, String)]) {
        let mut http = HttpClient::new(&[("127.0.0.1".into(), self.port)], None, &Cancel::new().unwrap());
        // etcd 3.3 has only the second path.
        let mut post = |body: &str| {
            let request = |path| HttpRequest { method: "POST", path, headers: &[], body: body.as_bytes() };
            ["/v3/kv/txn", "/v3beta/kv/txn"]
                .iter()
                .any(|path| http.call(&request(path), kit::ample()).unwrap().status == 200)
        };
        for chunk in items.chunks(128) {
            let put = |(path, value): &(String, String)| json!({"request_put": {"key": BASE64_STANDARD.encode(path), "value": BASE64_STANDARD.encode(value)}});
            assert!(post(&json!({"success": chunk.iter().map(put).collect::<Vec<_>>()}).to_string()));
        }
    }

    fn read(&self) -> BTreeMap<String, String> {
        let all = self.client(&["get", "", "--from-key", "-wjson"]).0.output().unwrap().stdout;
        let all: serde_json::Value = serde_json::from_slice(&all).unwrap();
        all["kvs"].as_array().into_iter().flatten().map(|kv| (decoded(&kv["key"]), decoded(&kv["value"]))).collect()
    }
}

impl OtherClient for ZooKeeper {
    const RECORDS: &str = ":rlock1:records/";

    fn write(&self, items: &[Item]) {
        let items: Vec<_> = items.iter().map(|(path, value, is_leased)| (path, value, u8::from(*is_leased))).collect();
        self.kazoo(&format!(
            "for path, value, is_leased in {}:
    if zk.exists('/' + path): zk.set('/' + path, value.encode())
    else: zk.create('/' + path, value.encode(), ephemeral=bool(is_leased), makepath=True)",
            json!(items)
        ));
    }

    fn create_many(&self, items: &[(String, String)]) {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, json!(items).to_string()).unwrap();
        self.kazoo(&format!(
            "import json
items = json.load(open({}))
zk.ensure_path('/' + os.path.dirname(items[0][0]))
for start in range(0, len(items), 1000):
    batch = zk.transaction()
    for path, value in items[start:start + 1000]: batch.create('/' + path, value.encode())
    assert all(isinstance(result, str) for result in batch.commit())",
            json!(file.path())
        ));
    }

    fn read(&self) -> BTreeMap<String, String> {
        let code = "import json
def walk(path):
    for name in zk.get_children(path or '/'):
        try: yield from [((path + '/' + name)[1:], zk.get(path + '/' + name)[0].decode()), *walk(path + '/' + name)]
        except kazoo.exceptions.NoNodeError: pass
print(json.dumps(dict(walk(''))))";
        serde_json::from_str(&self.kazoo(code)).unwrap()
    }
}

impl OtherClient for ConsulPrefix {
    const RECORDS: &str = ".rlock1/";

    fn write(&self, items: &[Item]) {
        let session = self.agent.call("PUT", "session/create", r#"{"TTL": "600s"}"#);
        for (path, value, is_leased) in items {
            let query =
                if *is_leased { format!("?acquire={}", session["ID"].as_str().unwrap()) } else { String::new() };
            assert_eq!(self.agent.call("PUT", &format!("kv/{}/{path}{query}", self.prefix), value), true);
        }
    }

    fn create_many(&self, items: &[(String, String)]) {
        let set = |(path, value): &(String, String)| json!({"KV": {"Verb": "set", "Key": format!("{}/{path}", self.prefix), "Value": BASE64_STANDARD.encode(value)}});
        for chunk in items.chunks(64) {
            let done = self.agent.call("PUT", "txn", &json!(chunk.iter().map(set).collect::<Vec<_>>()).to_string());
            assert!(done["Errors"].is_null(), "{done}");
        }
    }

    fn read(&self) -> BTreeMap<String, String> {
        let all = self.agent.call("GET", &format!("kv/{}/?recurse", self.prefix), "");
        let path = |pair: &serde_json::Value| pair["Key"].as_str().unwrap()[self.prefix.len() + 1..].to_owned();
        all.as_array().into_iter().flatten().map(|pair| (path(pair), decoded(&pair["Value"]))).collect()
    }
}

impl OtherClient for PgServer {
    const RECORDS: &str = "";

    fn write(&self, items: &[Item]) {
        self.create_many(&items.iter().map(|(path, value, _)| (path.clone(), value.clone())).collect::<Vec<_>>());
    }

    fn create_many(&self, items: &[(String, String)]) {
        let tables = kit::rlock(["doctor", "--url", &self.url(), "--acl=*"]).done().code(0).stdout;
        let insert = format!(
            "INSERT INTO rlock.rlock_records (name, version, value) \
             SELECT item->>0, 2, convert_to(item->>1, 'UTF8') FROM json_array_elements($${}$$) item \
             ON CONFLICT (name) DO UPDATE SET version = 2, value = excluded.value",
            json!(items)
        );
        let file = self.dir.path().join("items.sql");
        std::fs::write(&file, tables + &insert).unwrap();
        self.psql("app", &format!("\\i {}", file.display())).done().is(0, "");
    }

    fn read(&self) -> BTreeMap<String, String> {
        let all = "SELECT coalesce(json_object_agg(name, convert_from(value, 'UTF8')), '{}') FROM rlock.rlock_records";
        serde_json::from_slice(&self.psql("app", all).0.output().unwrap().stdout).unwrap()
    }
}
