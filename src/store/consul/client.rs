//! The requests of Consul's HTTP API, and what their failures mean.

pub(super) mod sessions;
mod throttle;

use std::io::ErrorKind;
use std::time::Duration;

use percent_encoding::utf8_percent_encode;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use self::throttle::Throttle;
use super::layout::{ESCAPED, KvOp, KvPair, LOCK, MOST_OPS, ROOT, Subtree};
use super::url::ConsulUrl;
use crate::clock::{BootInstant, ms};
use crate::net::cancel::Cancel;
use crate::net::extended_wait::Scout;
use crate::net::http::{Exchange, HttpClient, HttpError, HttpRequest, HttpResponse, LARGEST_BODY};
use crate::net::poll;
use crate::secret;
use crate::store::StoreError;
use crate::store::StoreErrorKind::{Config, Indeterminate, Refused, Unavailable};
use crate::store::access::PasswordSource;
use crate::store::{Options, Reason, StoreResult, policy};
use crate::text::shown;

/// After how many ttls without a renewal Consul ends a session. It guarantees only the first ttl.
pub(super) const TTLS_TO_EXPIRY: u32 = 2;
/// A holder's retry delay after HTTP 429. It is short, so that holders get through ahead of waiters.
const HOLDER_PAUSE: Duration = Duration::from_millis(40);
/// A session ID that is well-formed, but that Consul never issues.
const NO_SESSION: &str = "00000000-0000-0000-0000-000000000000";

/// The result of a transaction.
pub(super) enum Commit<T = Subtree> {
    /// The transaction was committed, and has read this value.
    Done(T),
    /// A condition failed, because another client changed the keys first.
    Conflict,
    /// These keys are under a lock delay: Consul refuses to lock them for a while after their holder's session ended.
    Delayed(Vec<String>),
    NoSession,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct TxnReply {
    results: Option<Vec<TxnResult>>,
    errors: Option<Vec<TxnError>>,
}

#[derive(Deserialize)]
struct TxnResult {
    #[serde(rename = "KV")]
    pair: KvPair,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct TxnError {
    op_index: usize,
    what: String,
}

/// The connection to one of the URL's agents.
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub(super) struct Client {
    pub(super) url: ConsulUrl,
    pub(super) options: Options,
    pub(super) cancel: Cancel,
    pub(super) http: HttpClient,
    token: Option<String>,
    token_source: PasswordSource,
    has_answered: bool,
    /// Whether the current request accesses records, so that a refusal names the separate permission they need.
    pub(super) is_for_records: bool,
    pub(super) throttle: Throttle,
    /// Whether requests are for a holder, and so retry quickly after HTTP 429 instead of backing off.
    pub(super) is_urgent: bool,
    /// The ACL token may not use or register [`sessions::NODE`], the catalog node that rlock adds for its sessions.
    pub(super) is_node_denied: bool,
}

impl Client {
    pub(super) fn new(url: ConsulUrl, options: &Options, cancel: &Cancel) -> Self {
        let http = url.endpoints.client(options, cancel);
        let token_source = url.endpoints.password_source(options, cancel);
        Self {
            url,
            options: options.clone(),
            cancel: cancel.clone(),
            http,
            token: None,
            token_source,
            has_answered: false,
            is_for_records: false,
            throttle: Throttle::default(),
            is_urgent: false,
            is_node_denied: false,
        }
    }

    /// Returns a prober that checks on its own connection whether Consul answers, starting at the URL's next agent. It
    /// sends an attempt to lock `key` that always fails, but is as slow as any write.
    pub(super) fn scout(&self, key: String) -> Scout {
        let url = self.url.clone();
        let options = self.options.clone();
        let member = self.http.member().to_owned();
        let token = self.token.clone();
        let has_answered = self.has_answered;
        let open = move |cancel: &Cancel| {
            let mut client = Self::new(url.clone(), &options, cancel);
            client.http.pass(&member);
            Self { token: token.clone(), has_answered, ..client }
        };
        policy::scout(open, move |client, deadline| client.delayed(std::slice::from_ref(&key), deadline).map(drop))
    }

    /// Builds a request's path and query under `/v1/`, adding the datacenter and the namespace.
    fn target(&self, path: &str, query: &str) -> String {
        let parts = self.url.scope().into_iter().chain((!query.is_empty()).then(|| query.into()));
        format!("/v1/{}?{}", utf8_percent_encode(path, ESCAPED), parts.collect::<Vec<_>>().join("&"))
    }

    /// Returns the error for a request that exceeds the agent's rate or connection limit.
    pub(super) fn over_limit(&self) -> StoreError {
        Unavailable.error(format!(
            "{} says: too many requests; raise the agent's limits.rpc_rate or limits.http_max_conns_per_client, or give \
             --local-first",
            self.url
        ))
    }

    /// Returns the error for a read of `prefix` that does not fit into a reply. Consul cannot send it in pages.
    fn too_large(&self, prefix: &str, query: &str) -> StoreError {
        let (what, advice) = match query.split('&').next() {
            Some("keys") if prefix.contains(ROOT) => ("names", "use a narrower pattern"),
            Some("keys") => ("names", "use a narrower pattern, such as 'job*', or a URL with a prefix only for rlock"),
            _ => ("entries", "choose another key"),
        };
        let limit = format!("rlock's limit of {} MiB", LARGEST_BODY >> 20);
        let text = format!("{}: the {what} under `/{}` exceed {limit}; {advice}", self.url, shown(prefix, 120));
        Config.error(text).because(Reason::TooLarge)
    }

    pub(super) fn explain(&self, error: &HttpError) -> StoreError {
        self.url.endpoints.explain(error, self.has_answered)
    }

    /// Sends a request and returns its response, whatever the status.
    /// Retries once after HTTP 403 if the ACL token has been rotated.
    pub(super) fn send(
        &mut self,
        method: &str,
        (path, query): (&str, &str),
        body: &str,
        deadline: BootInstant,
    ) -> StoreResult<HttpResponse> {
        if self.token.is_none() {
            self.reload_token(deadline)?;
        }
        let target = &self.target(path, query);
        let mut is_reloaded = false;
        loop {
            let header = self.token.as_deref().map(|token| ("X-Consul-Token", token));
            let request = HttpRequest { method, path: target, headers: header.as_slice(), body: body.as_bytes() };
            let response = self.http.call(&request, deadline).map_err(|error| match path.strip_prefix("kv/") {
                Some(prefix) if error.cause.kind() == ErrorKind::FileTooLarge => self.too_large(prefix, query),
                _ => self.explain(&error),
            })?;
            if response.status == 429 && self.is_urgent && deadline.left() > HOLDER_PAUSE * 2 {
                poll::wait(&[], &self.cancel, BootInstant::now() + policy::jittered(HOLDER_PAUSE));
                continue;
            }
            if response.status == 429 {
                self.throttle.refused(BootInstant::now());
            }
            // Reload the token only once, since a password command may print a new token each time.
            if response.status != 403 || is_reloaded {
                return Ok(response);
            }
            is_reloaded = true;
            self.token_source.refused();
            let has_changed = self.reload_token(deadline)?;
            if !has_changed {
                return Ok(response);
            }
        }
    }

    /// Reads the ACL token from its source again, and returns whether it has changed.
    fn reload_token(&mut self, deadline: BootInstant) -> StoreResult<bool> {
        let token = self.token_source.read(self.has_answered, deadline)?;
        let has_changed = token != self.token;
        self.token = token;
        Ok(has_changed)
    }

    /// The body of a response; `None` for "not found".
    pub(super) fn parse<T: DeserializeOwned>(&mut self, response: &HttpResponse) -> StoreResult<Option<T>> {
        let status = response.status;
        let text = String::from_utf8_lossy(&response.body);
        let parsed = match status {
            200 | 409 => serde_json::from_slice(text.as_bytes()).ok().map(Some),
            // Accept a 404 as "not found" only if it comes from Consul, and not from a proxy.
            404 => (response.header("x-consul-index").is_some() || text.starts_with("Session id")).then_some(None),
            _ => None,
        };
        self.has_answered |= parsed.is_some();
        parsed.ok_or_else(|| self.failure(status, &text))
    }

    fn failure(&mut self, status: u16, text: &str) -> StoreError {
        let name = &self.url;
        let line = || if text.is_empty() { format!("HTTP {status}") } else { shown(text.trim(), 200) };
        let detail = secret::quote(text.as_bytes(), self.token.as_deref(), line);
        let config = |fix: &str| Config.error(format!("{name} says: {detail}; {fix}"));
        match status {
            // Treat an unknown token as transient if it has worked before, since it may be in rotation.
            403 if self.has_answered && text.contains("ACL not found") => {
                Unavailable.error(format!("{name} says: {detail}; check {}", self.token_source.name()))
            }
            _ if self.is_for_records && text.contains("Permission denied") => Refused.error(format!(
                "{name} denies this ACL token the log and the records of --once; add to its policy: key_prefix \
                 \"{}{ROOT}\" {{ policy = \"write\" }}",
                name.prefix
            )),
            _ if matches!(status, 401 | 403) || text.contains("Permission denied") => {
                let hint = if self.token.is_none() { self.options.login_hint.as_ref() } else { None };
                let (verb, source) = match self.token_source {
                    PasswordSource::Fixed(_, source) => ("replace", source),
                    _ => ("give", "--password-file"),
                };
                Refused.error(format!(
                    "{name} says: {detail}; {verb} {source} with an ACL token that may write the key's key_prefix \
                     and the node's session{}",
                    hint.map_or_else(|| policy::password_hint(self.token.as_deref()), |hint| format!("; {hint}"))
                ))
            }
            // An empty 400 also means a bad name: every Consul version refuses unprintable characters that way.
            _ if text.contains("invalid key name") || status == 400 && text.is_empty() => {
                config("this Consul restricts names: use only letters, digits and -_./ in the key, as in job/backup")
            }
            _ if text.contains("Invalid Session TTL") => {
                config("pass a longer --ttl, and that minimum as ?session-ttl-min= in the URL")
            }
            _ if text.contains("Missing node registration") && name.node.is_some() => {
                config("register the URL's node in the catalog (see: man rlock-consul)")
            }
            _ if text.contains("Missing node registration") && name.datacenter.is_some() => {
                config("the agent is no node of that datacenter; name one with ?node= (see: man rlock-consul)")
            }
            _ if text.contains("No path to datacenter") && !self.has_answered => config("correct ?dc= in the URL"),
            _ if text.contains("Enterprise feature") => config("omit ?ns=, and unset CONSUL_NAMESPACE"),
            400 if text.contains("HTTPS") => config("write consuls:// for TLS"),
            429 => {
                // Keep a connection that has worked, since the agent may allow no new connections.
                if !self.has_answered {
                    self.http.next_member();
                }
                self.over_limit()
            }
            _ if self.has_answered || matches!(status, 408 | 500..) || status == 200 && text.is_empty() => {
                self.http.next_member();
                Indeterminate.error(format!("{name} says: {detail}"))
            }
            _ => Config.error(format!("{name} does not answer like Consul (HTTP {status}); check host and port")),
        }
    }

    pub(super) fn get<T: DeserializeOwned>(
        &mut self,
        path: &str,
        query: &str,
        deadline: BootInstant,
    ) -> StoreResult<Option<T>> {
        let response = self.send("GET", (path, query), "", deadline)?;
        self.parse(&response)
    }

    fn put<T: DeserializeOwned>(&mut self, path: &str, body: &str, deadline: BootInstant) -> StoreResult<Option<T>> {
        let response = self.send("PUT", (path, ""), body, deadline)?;
        self.parse(&response)
    }

    /// Reads the current lock state under `dir`. `extent` is the prefix that an earlier read needed, if known.
    pub(super) fn read(&mut self, dir: &str, extent: Option<String>, deadline: BootInstant) -> StoreResult<Subtree> {
        let prefix = extent.unwrap_or_else(|| format!("{dir}{LOCK}"));
        let response = self.send("GET", (&format!("kv/{prefix}"), "recurse&consistent"), "", deadline)?;
        let tree = self.subtree(dir, prefix, &response)?;
        if tree.is_complete() { Ok(tree) } else { self.read(dir, Some(tree.extent()), deadline) }
    }

    /// Fails if `tree` is empty only because the ACL token may not read it: Consul filters a listing without saying so.
    pub(super) fn confirm(&mut self, tree: &Subtree, deadline: BootInstant) -> StoreResult<()> {
        if tree.lock().is_none() {
            self.get::<Value>(&format!("kv/{}", tree.lock_key()), "", deadline)?;
        }
        Ok(())
    }

    pub(super) fn subtree(&mut self, dir: &str, prefix: String, response: &HttpResponse) -> StoreResult<Subtree> {
        let index = response.header("x-consul-index").and_then(|index| index.parse().ok());
        Ok(Subtree::new(dir, prefix, self.parse(response)?.unwrap_or_default(), index))
    }

    /// Starts a read that is answered when `prefix` has changed since `index`, or after `wait`.
    pub(super) fn begin_read(
        &mut self,
        prefix: &str,
        index: u64,
        wait: Duration,
        deadline: BootInstant,
    ) -> StoreResult<Exchange> {
        let path = &self.target(&format!("kv/{prefix}"), &format!("recurse&index={index}&wait={}ms", ms(wait)));
        let header = self.token.as_deref().map(|token| ("X-Consul-Token", token));
        let request = HttpRequest { method: "GET", path, headers: header.as_slice(), body: &[] };
        self.http.begin(&request, deadline).map_err(|error| self.explain(&error))
    }

    /// Runs `ops`, and reads `prefix` in the same transaction.
    pub(super) fn commit(
        &mut self,
        dir: &str,
        prefix: String,
        ops: &[KvOp],
        deadline: BootInstant,
    ) -> StoreResult<Commit> {
        // A transaction cannot read the empty prefix, so read the keys that begin with `.lock` instead.
        let prefix = if prefix.is_empty() { LOCK.into() } else { prefix };
        let read = KvOp::new("get-tree", &prefix);
        let written = ops.iter().filter(|op| op.has_result()).count();
        let take = |pairs: Vec<_>| Subtree::new(dir, prefix, pairs.into_iter().skip(written).collect(), None);
        self.transact(ops, Some(&read), take, deadline)
    }

    /// Runs `ops`, and reads nothing.
    pub(super) fn write(&mut self, ops: &[KvOp], deadline: BootInstant) -> StoreResult<Commit<()>> {
        self.transact(ops, None, drop, deadline)
    }

    /// Runs `ops`, and returns the keys that they have read.
    pub(super) fn fetch(&mut self, ops: &[KvOp], deadline: BootInstant) -> StoreResult<Commit<Vec<KvPair>>> {
        self.transact(ops, None, |pairs| pairs, deadline)
    }

    /// Returns the `keys` that are under a lock delay.
    /// No read shows a delay, so this tries to lock them with an invalid session, and examines the errors.
    pub(super) fn delayed(&mut self, keys: &[String], deadline: BootInstant) -> StoreResult<Vec<String>> {
        let attempts: Vec<_> = keys.iter().map(|key| KvOp::new("lock", key).with_session(NO_SESSION)).collect();
        let mut delayed = Vec::new();
        for batch in attempts.chunks(MOST_OPS) {
            if let Commit::Delayed(keys) = self.write(batch, deadline)? {
                delayed.extend(keys);
            }
        }
        Ok(delayed)
    }

    fn transact<T>(
        &mut self,
        ops: &[KvOp],
        read: Option<&KvOp>,
        take: impl FnOnce(Vec<KvPair>) -> T,
        deadline: BootInstant,
    ) -> StoreResult<Commit<T>> {
        let mut body: Vec<_> = ops.iter().chain(read).map(|op| json!({"KV": op})).collect();
        // Set the namespace on each operation, since a transaction ignores the namespace in the URL's query.
        if let Some(namespace) = &self.url.namespace {
            for op in &mut body {
                op["KV"]["Namespace"] = namespace.as_str().into();
            }
        }
        let body = Value::from(body);
        let reads_trees = !ops.is_empty() && ops.iter().all(KvOp::reads_tree);
        let query = if reads_trees { "consistent" } else { "" };
        let response = self.send("PUT", ("txn", query), &body.to_string(), deadline)?;
        let TxnReply { results, errors } = self.parse(&response)?.ok_or_else(|| self.failure(404, ""))?;
        let errors = errors.unwrap_or_default();
        let with = |part: &'static str| errors.iter().filter(move |error| error.what.contains(part));
        let delayed: Vec<_> =
            with("lock delay").filter_map(|error| Some(ops.get(error.op_index)?.key.clone())).collect();
        let is_race =
            |what: &str| what.starts_with("failed ") || what.ends_with(" exists") || what.ends_with("n't exist");
        Ok(match (results, errors.first()) {
            (Some(results), None) => Commit::Done(take(results.into_iter().map(|result| result.pair).collect())),
            (None, None) if reads_trees => Commit::Done(take(Vec::new())),
            _ if !delayed.is_empty() => Commit::Delayed(delayed),
            _ if with("invalid session").next().is_some() => Commit::NoSession,
            (_, Some(error)) if is_race(&error.what) => Commit::Conflict,
            (_, error) => return Err(self.failure(409, error.map_or("", |error| &error.what))),
        })
    }
}
