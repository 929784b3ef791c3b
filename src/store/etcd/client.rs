//! Requests to the JSON gateway: the login, the version in the path, and what its errors mean.

pub(super) mod api;

use std::time::Duration;

use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use self::api::{LeaseResponse, RangeResponse, TxnResponse, lease_ms};
use super::layout::ROOT;
use crate::clock::BootInstant;
use crate::net::cancel::Cancel;
use crate::net::extended_wait::Scout;
use crate::net::http::{Exchange, HttpClient, HttpError, HttpRequest, HttpResponse};
use crate::secret;
use crate::store::StoreError;
use crate::store::StoreErrorKind::{Config, Indeterminate, Refused, Unavailable};
use crate::store::access::PasswordSource;
use crate::store::endpoints::Endpoints;
use crate::store::{Options, Reason, StoreResult, policy};
use crate::text::shown;
use crate::trace;

/// A header that makes a member without a leader refuse requests and end watches, instead of staying silent.
const REQUIRE_LEADER: (&str, &str) = ("Grpc-Metadata-hasleader", "true");
/// The error messages for a missing or expired auth token. The error codes differ between etcd's versions.
const NO_TOKEN: [&str; 3] = ["invalid auth token", "user name is empty", "revision of auth store is old"];
/// The gateway's messages for a failure of its own connection to etcd. They vary with its version, and with timing.
const NO_BACKEND: [&str; 4] = ["connection error", "connection closed", "write tcp", "remote error: tls"];
/// How much of a server's message is shown, in characters.
const LONGEST_MESSAGE: usize = 200;
/// How many key names one page of a listing has: about 200 KiB of JSON.
pub(super) const PAGE: u64 = 1000;
/// The advice for clearing a NOSPACE alarm.
pub(super) const MAKE_SPACE: &str = "run etcdctl compact, etcdctl defrag and etcdctl alarm disarm";

/// An error reply.
struct ErrorReply {
    status: u16,
    message: String,
}

impl ErrorReply {
    fn wants_login(&self) -> bool {
        NO_TOKEN.iter().any(|phrase| self.message.contains(phrase))
    }

    fn has_no_backend(&self) -> bool {
        NO_BACKEND.iter().any(|phrase| self.message.contains(phrase))
    }
}

/// Extracts the result or the error from a response.
/// A result must have etcd's `header`, which distinguishes an empty result from another server's reply.
fn result_of(method: &str, HttpResponse { status, body, .. }: &HttpResponse) -> Result<Value, ErrorReply> {
    let mut json: Value = serde_json::from_slice(body).unwrap_or_default();
    let json = json.get_mut("result").map(Value::take).unwrap_or(json);
    // etcd 3.4 omits the header from the list of alarms.
    if *status == 200 && (json["header"].is_object() || method == "maintenance/alarm" && json.is_object()) {
        return Ok(json);
    }
    let message = [&json["message"], &json["error"]["message"], &json["error"]].into_iter().find_map(Value::as_str);
    Err(ErrorReply { status: *status, message: message.unwrap_or(&String::from_utf8_lossy(body)).trim().into() })
}

/// A client of one cluster.
pub(super) struct Client {
    pub(super) endpoints: Endpoints,
    pub(super) http: HttpClient,
    pub(super) cancel: Cancel,
    options: Options,
    password: PasswordSource,
    /// The API version in request paths: `v3`, or `v3beta` for etcd 3.3.
    version: &'static str,
    /// The token from the last login. `None` if a login is due, and empty if no login is needed.
    auth_token: Option<String>,
    /// How long the last login took. Hashing the password makes it the slowest request by far.
    login_time: Option<Duration>,
    has_answered: bool,
    /// Whether the current request accesses records, so that a refusal names the separate permission they need.
    pub(super) is_for_records: bool,
}

impl Client {
    pub(super) fn new(endpoints: Endpoints, options: &Options, cancel: &Cancel) -> Self {
        trace::hide_user(endpoints.user.as_deref());
        let http = endpoints.client(options, cancel);
        let cancel = cancel.clone();
        let options = options.clone();
        let password = endpoints.password_source(&options, &cancel);
        Self {
            endpoints,
            http,
            cancel,
            options,
            password,
            version: "v3",
            auth_token: None,
            login_time: None,
            has_answered: false,
            is_for_records: false,
        }
    }

    /// Returns a client that talks only to the member `host`.
    pub(super) fn only(&self, host: (String, u16)) -> Self {
        let mut endpoints = self.endpoints.clone();
        endpoints.hosts = vec![host];
        Self::new(endpoints, &self.options, &self.cancel)
    }

    /// Returns a prober that checks whether etcd answers by reading `range`, starting at the URL's next server.
    pub(super) fn scout(&self, range: Value) -> Scout {
        let endpoints = self.endpoints.clone();
        let options = self.options.clone();
        let member = self.http.member().to_owned();
        let auth_token = self.auth_token.clone();
        let Self { version, has_answered, .. } = *self;
        let open = move |cancel: &Cancel| {
            let mut client = Self::new(endpoints.clone(), &options, cancel);
            client.http.pass(&member);
            Self { version, auth_token: auth_token.clone(), has_answered, ..client }
        };
        policy::scout(open, move |client, deadline| client.range(&range, deadline).map(drop))
    }

    /// Estimates how long the next request will take, allowing for a login if one is due.
    pub(super) fn round_trip(&self) -> Option<Duration> {
        let login_time = if self.auth_token.is_none() { self.login_time } else { None };
        self.http.round_trip().max(login_time)
    }

    /// A linearizable read. Unlike a transaction of reads, it also works while the database is full.
    pub(super) fn range(&mut self, range: &Value, deadline: BootInstant) -> StoreResult<RangeResponse> {
        self.call("kv/range", range, deadline)
    }

    /// All keys in `range` without their values, read in pages at one revision.
    pub(super) fn names(&mut self, range: Value, per_page: u64, deadline: BootInstant) -> StoreResult<RangeResponse> {
        let mut request = api::with(range, [("keys_only", true.into()), ("limit", per_page.into())]);
        let mut all = self.range(&request, deadline)?;
        if request["revision"].as_str().is_none_or(|revision| revision == "0") {
            request = api::as_of(request, all.header.revision);
        }
        while let Some(last) = all.kvs.last()
            && all.more
        {
            request["key"] = api::just_after(&last.key);
            let page = self.range(&request, deadline)?;
            all.more = page.more;
            all.kvs.extend(page.kvs);
        }
        Ok(all)
    }

    /// Whether the state at `revision` can still be read, which it can until it is compacted. `key` must be readable.
    pub(super) fn has_revision(&mut self, key: &[u8], revision: i64, deadline: BootInstant) -> StoreResult<bool> {
        match self.send("kv/range", &api::as_of(api::single(key), revision), deadline)? {
            Err(rejection) if rejection.message.contains("has been compacted") => Ok(false),
            result => self.decode::<RangeResponse>(result).map(|_| true),
        }
    }

    pub(super) fn txn(&mut self, txn: &Value, deadline: BootInstant) -> StoreResult<TxnResponse> {
        self.call("kv/txn", txn, deadline)
    }

    /// Creates a lease of at least `ttl_ms`. The server chooses its id if `id` is 0, or taken by an earlier try.
    pub(super) fn grant_lease(&mut self, id: i64, ttl_ms: u64, deadline: BootInstant) -> StoreResult<LeaseResponse> {
        let request = json!({"ID": id.to_string(), "TTL": ttl_ms.div_ceil(1000).to_string()});
        match self.send("lease/grant", &request, deadline)? {
            Err(rejection) if id != 0 && rejection.message.contains("already exists") => {
                self.grant_lease(0, ttl_ms, deadline)
            }
            result => self.decode(result),
        }
    }

    /// Restarts a lease. Returns false if the lease has ended, or if a deposed leader claims that it has.
    pub(super) fn keep_alive(&mut self, id: i64, deadline: BootInstant) -> StoreResult<bool> {
        Ok(self.call::<LeaseResponse>("lease/keepalive", &json!({"ID": id.to_string()}), deadline)?.ttl > 0)
    }

    /// Returns the milliseconds that a lease has left. etcd reports whole seconds, so this picks the value in that
    /// second nearest to when a renewal is due. That neither overstates a punctual holder's lease nor makes it look
    /// late.
    pub(super) fn time_to_live(&mut self, id: i64, deadline: BootInstant) -> StoreResult<u64> {
        let lease: LeaseResponse = self.call("kv/lease/timetolive", &json!({"ID": id.to_string()}), deadline)?;
        let due_ms = lease_ms(lease.granted_ttl) / 3 * 2;
        Ok(due_ms.clamp(lease_ms(lease.ttl), lease_ms(lease.ttl.saturating_add(1))))
    }

    /// Ends a lease, if it exists, and deletes its keys.
    pub(super) fn revoke_lease(&mut self, id: i64, deadline: BootInstant) -> StoreResult<()> {
        match self.send("kv/lease/revoke", &json!({"ID": id.to_string()}), deadline)? {
            Err(rejection) if !rejection.message.contains("lease not found") => Err(self.rejected(&rejection)),
            _ => Ok(()),
        }
    }

    /// Starts a watch, with the auth token of the last request.
    pub(super) fn watch(&mut self, watch: &Value, deadline: BootInstant) -> StoreResult<Exchange> {
        self.post(HttpClient::begin, "watch", &json!({"create_request": watch}), deadline)
    }

    pub(super) fn call<T: DeserializeOwned>(
        &mut self,
        method: &str,
        request: &Value,
        deadline: BootInstant,
    ) -> StoreResult<T> {
        let result = self.send(method, request, deadline)?;
        self.decode(result)
    }

    /// Sends a request that newer versions of etcd allow only to root. Returns null if it is refused.
    pub(super) fn call_if_allowed(&mut self, method: &str, deadline: BootInstant) -> StoreResult<Value> {
        match self.call(method, &json!({}), deadline) {
            Err(StoreError { kind: Refused, .. }) => Ok(Value::Null),
            reply => reply,
        }
    }

    pub(super) fn explain(&self, error: &HttpError) -> StoreError {
        self.endpoints.explain(error, self.has_answered)
    }

    fn decode<T: DeserializeOwned>(&mut self, result: Result<Value, ErrorReply>) -> StoreResult<T> {
        let result = result.map_err(|rejection| self.rejected(&rejection))?;
        T::deserialize(result).map_err(|_| Indeterminate.error(format!("{} sent a malformed reply", self.endpoints)))
    }

    /// Sends a request, logging in first if needed. Logs in again and retries once if the auth token has expired.
    fn send(&mut self, method: &str, request: &Value, deadline: BootInstant) -> StoreResult<Result<Value, ErrorReply>> {
        if self.auth_token.is_some() {
            match self.exchange(method, request, deadline)? {
                Err(rejection) if rejection.wants_login() => self.auth_token = None,
                result => return Ok(result),
            }
        }
        self.auth_token = Some(self.log_in(deadline)?);
        self.exchange(method, request, deadline)
    }

    fn log_in(&mut self, deadline: BootInstant) -> StoreResult<String> {
        let password = self.password.read(self.has_answered, deadline)?;
        // Without both a user and a password, skip the login and let the server decide whether it needs one.
        let Some((user, password)) = self.endpoints.user.clone().zip(password) else { return Ok(String::new()) };
        let result = self.exchange("auth/authenticate", &json!({"name": user, "password": password}), deadline)?;
        self.login_time = self.http.round_trip();
        match result {
            Ok(result) => Ok(result["token"].as_str().unwrap_or_default().into()),
            Err(rejection) if rejection.message.contains("authentication is not enabled") => Ok(String::new()),
            // Only a known message is shown; an unknown one could be a proxy's echo of the password.
            Err(rejection) => {
                Err(match self.classify(&rejection, &format!("HTTP {} to the login", rejection.status)) {
                    StoreError { kind: Refused, text, .. } => {
                        self.password.refused();
                        let error = Refused.error(text + &policy::password_hint(Some(&password)));
                        policy::transient_once_answered(error, self.has_answered, Unavailable)
                    }
                    error => error,
                })
            }
        }
    }

    fn exchange(
        &mut self,
        method: &str,
        request: &Value,
        deadline: BootInstant,
    ) -> StoreResult<Result<Value, ErrorReply>> {
        let mut result = result_of(method, &self.post(HttpClient::call, method, request, deadline)?);
        if result.as_ref().is_err_and(|rejection| rejection.status == 404 && !rejection.message.contains("etcdserver"))
        {
            self.version = if self.version == "v3" { "v3beta" } else { "v3" };
            result = result_of(method, &self.post(HttpClient::call, method, request, deadline)?);
        }
        self.has_answered |= result.is_ok();
        Ok(result)
    }

    fn post<T>(
        &mut self,
        send: fn(&mut HttpClient, &HttpRequest<'_>, BootInstant) -> Result<T, HttpError>,
        method: &str,
        request: &Value,
        deadline: BootInstant,
    ) -> StoreResult<T> {
        if self.cancel.is_fired() {
            return Err(StoreError::cancelled());
        }
        let token = self.auth_token.as_deref().filter(|token| !token.is_empty()).map(|token| ("Authorization", token));
        let headers: Vec<_> = [REQUIRE_LEADER].into_iter().chain(token).collect();
        let path = format!("/{}/{method}", self.version);
        let body = request.to_string();
        let request = HttpRequest { method: "POST", path: &path, headers: &headers, body: body.as_bytes() };
        send(&mut self.http, &request, deadline).map_err(|error| self.explain(&error))
    }

    fn rejected(&mut self, rejection: &ErrorReply) -> StoreError {
        let ErrorReply { status, message, .. } = rejection;
        let message = secret::quote(message.as_bytes(), self.auth_token.as_deref(), || shown(message, LONGEST_MESSAGE));
        let detail = format!("HTTP {status} {message}");
        self.classify(rejection, detail.trim_end())
    }

    /// Converts an error reply into a `StoreError`, and switches to the next member if that may help.
    /// `detail` is the part of the reply that is safe to print.
    fn classify(&mut self, rejection: &ErrorReply, detail: &str) -> StoreError {
        let name = &self.endpoints;
        let mentions = |phrase| rejection.message.contains(phrase);
        let user = shown(name.user.as_deref().unwrap_or_default(), LONGEST_MESSAGE);
        match rejection.status {
            _ if mentions("CommonName of client") => Refused.error(format!(
                "{name} has logins enabled, so its JSON gateway refuses a client certificate with a common name (CN); \
                 use one without, and log in as etcds://user@host with a --password-file"
            )),
            _ if mentions("authentication failed") => {
                Refused.error(format!("{name} refuses the login of user {user}; check the user and {}", self.password.name()))
            }
            _ if rejection.wants_login() && self.auth_token.as_deref() == Some("") => {
                let hint = policy::login_hint(&self.options);
                Refused.error(format!(
                    "{name} wants a login; pass a --password-file and a user as etcd://user@host, or set ETCDCTL_USER \
                     and ETCDCTL_PASSWORD{hint}"
                ))
            }
            _ if mentions("permission denied") && self.is_for_records => Refused.error(format!(
                "{name} denies this user the log and the records of --once; grant them with: etcdctl role \
                 grant-permission ROLE --prefix readwrite {ROOT}"
            )),
            _ if mentions("permission denied") => Refused.error(format!(
                "{name} denies permission to user {user}; grant it with: etcdctl role grant-permission ROLE --prefix \
                 readwrite KEY (list needs a pattern that begins with such a prefix)"
            )),
            _ if mentions("database space exceeded") => Unavailable.error(format!("{name} is full (NOSPACE); {MAKE_SPACE}")),
            _ if mentions("too many operations") => Config
                .error(format!("{name} allows too few operations in a transaction; raise its --max-txn-ops"))
                .because(Reason::TooLarge),
            _ if mentions("to an HTTPS server") => Config.error(format!("{name} wants TLS; write etcds://")),
            503 if name.tls.is_some() && !self.has_answered && rejection.has_no_backend() => {
                self.http.next_member();
                Unavailable.error(format!(
                    "{name}: its JSON gateway cannot reach etcd ({detail}); with --client-cert-auth, the server's own \
                     certificate needs the usage clientAuth"
                ))
            }
            200..=407 if !self.has_answered && !rejection.message.is_empty() && !mentions("etcdserver") => {
                Config.error(format!(
                    "{name} is not the JSON gateway of etcd 3.3 or newer ({detail}); check the port, and that the server has \
                 enable-grpc-gateway: true"
                ))
            }
            status => {
                // Log in again after an empty reply, which is how some versions answer an expired auth token.
                if status == 200 && rejection.message.is_empty() {
                    self.auth_token = None;
                }
                self.http.next_member();
                Indeterminate.error(format!("{name} is temporarily unavailable: {detail}"))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::ErrorReply;

    fn has_no_backend(message: &str) -> bool {
        ErrorReply { status: 503, message: message.into() }.has_no_backend()
    }

    #[test]
    fn a_gateway_that_etcd_refuses_is_recognised_at_any_step_of_its_connection() {
        assert!(has_no_backend("connection error: desc = \"error reading server preface: EOF\""));
        assert!(has_no_backend("write tcp 127.0.0.1:45520->127.0.0.1:2379: write: broken pipe"));
        assert!(has_no_backend("write tcp 127.0.0.1:45520->127.0.0.1:2379: write: connection reset by peer"));
        assert!(has_no_backend("remote error: tls: bad certificate"));
        assert!(!has_no_backend("etcdserver: no leader"));
    }
}
