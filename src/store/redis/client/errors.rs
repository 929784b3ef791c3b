//! Turns Redis errors into [`StoreError`]s: classified by code, with the server's message quoted on one line.

use redis::{ErrorKind, RedisError};

use super::peer::Peer;
use crate::key::Key;
use crate::net::stream::Abort;
use crate::secret::{self, WITHHELD};
use crate::store::StoreErrorKind::{Config, Indeterminate, Refused, Unavailable};
use crate::store::policy;
use crate::store::redis::acl::rights::{self, Purpose};
use crate::store::redis::url::RedisUrl;
use crate::store::{Reason, StoreError};
use crate::text::quoted;

/// The advice when a proxy rejects a command that rlock needs.
pub(in crate::store::redis) const BYPASS_PROXY: &str = "if that is a proxy, name the server behind it with --url";
/// How much of a server's message is shown, in characters.
const LONGEST_MESSAGE: usize = 200;

/// The category of an error reply, which decides how it is handled.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ErrorClass {
    Retry,
    /// This server is full or no longer the right one; a new connection may reach a better one.
    Reconnect,
    NoPermission,
    /// The user's `db=` rule lacks the database. Valkey has such rules since 9.1.
    DatabaseDenied,
    NoLogin,
    BadLogin,
    Denied,
    WrongType,
    CrossSlot,
    TooOld,
    NoCommand,
    NoScan,
    NoDatabase,
}

const FULL: &str = "max number of clients";

/// Each error class with its error codes, and the phrases that identify it under the generic code `ERR`.
const ERROR_CLASSES: [(ErrorClass, &[&str], &[&str]); 9] = [
    (ErrorClass::Reconnect, &["READONLY", "MOVED", "ASK", "UNBLOCKED", "MASTERDOWN"], &[FULL]),
    (ErrorClass::NoPermission, &["NOPERM"], &[]),
    // Before login, the server rejects requests of more than ten arguments as a protocol error.
    (ErrorClass::NoLogin, &["NOAUTH"], &["unauthenticated"]),
    (ErrorClass::BadLogin, &["WRONGPASS"], &["without any password", "invalid password", "no password is set"]),
    (ErrorClass::Denied, &["DENIED"], &[]),
    (ErrorClass::WrongType, &["WRONGTYPE"], &[]),
    (ErrorClass::CrossSlot, &["CROSSSLOT"], &[]),
    (ErrorClass::TooOld, &[], &["non deterministic", "number of arguments"]),
    (ErrorClass::NoDatabase, &[], &["db index", "select is not allowed"]),
];

/// How servers and proxies say that they lack or forbid a command.
const NO_COMMAND: [&str; 11] = [
    "unknown command",
    "unknown redis command",
    "unsupported",
    "not supported",
    "is not allowed",
    "is disabled",
    "are disabled",
    "support disabled",
    "not enabled",
    "unknown subcommand",
    "could not find scripting engine",
];

fn classify(code: &str, detail: &str, is_scan: bool) -> ErrorClass {
    let text = format!("{code} {detail}").to_ascii_lowercase();
    let contains_any = |phrases: &[&str]| phrases.iter().any(|phrase| text.contains(phrase));
    match ERROR_CLASSES
        .iter()
        .find(|(_, codes, phrases)| codes.contains(&code) || (code == "ERR" && contains_any(phrases)))
    {
        Some((ErrorClass::NoPermission, ..)) if text.contains("to access database") => ErrorClass::DatabaseDenied,
        Some((class, ..)) if code != "ERR" => *class,
        // No proxy supports SCAN, and each phrases its refusal differently.
        _ if is_scan && contains_any(&["unknown", "unsupported", "not supported", "is not allowed"]) => {
            ErrorClass::NoScan
        }
        None if is_unspecific(code) && contains_any(&NO_COMMAND) => ErrorClass::NoCommand,
        // An unknown error most likely comes from a proxy and may be transient.
        row => row.map_or(ErrorClass::Retry, |(class, ..)| *class),
    }
}

/// Whether `code` is the generic `ERR` or no error code at all. Some proxies omit the code, as does Redis 6 inside a
/// script.
fn is_unspecific(code: &str) -> bool {
    code == "ERR" || code.contains(char::is_lowercase)
}

/// Whether the connection should be replaced after `err`.
pub(in crate::store::redis) fn needs_reconnect(err: &RedisError) -> bool {
    let class = innermost(err).map(|(code, detail)| classify(code, detail, false));
    matches!(
        class,
        None | Some(ErrorClass::Reconnect | ErrorClass::NoLogin | ErrorClass::BadLogin | ErrorClass::Denied)
    )
}

/// Whether `err` says that the server has reached `maxclients`.
pub(super) fn is_full(err: &RedisError) -> bool {
    innermost(err).is_some_and(|(code, detail)| code == "ERR" && detail.contains(FULL))
}

/// Why a command cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::store::redis) enum CommandObstacle {
    /// The server lacks the command.
    Lacking,
    /// The user may not run the command.
    Denied,
    /// The user may run the command, but not on this key.
    KeyDenied,
}

/// Returns why the command cannot be used, if `err` says that it is missing or denied.
pub(in crate::store::redis) fn obstacle(err: &RedisError) -> Option<CommandObstacle> {
    let (code, detail) = innermost(err)?;
    match classify(code, detail, false) {
        ErrorClass::NoPermission if detail.contains("to access") || detail.contains("can't access") => {
            Some(CommandObstacle::KeyDenied)
        }
        ErrorClass::NoPermission => Some(CommandObstacle::Denied),
        ErrorClass::NoCommand => Some(CommandObstacle::Lacking),
        _ => None,
    }
}

/// Whether `err` says that the keys of one command are on different shards.
pub(in crate::store::redis) fn is_cross_slot(err: &RedisError) -> bool {
    has_class(err, ErrorClass::CrossSlot)
}

fn has_class(err: &RedisError, class: ErrorClass) -> bool {
    innermost(err).is_some_and(|(code, detail)| classify(code, detail, false) == class)
}

/// Whether the server would give `err` for every command on a key.
pub(in crate::store::redis) fn stops_every_command(err: &RedisError) -> bool {
    matches!(err.code(), Some("NOAUTH" | "DENIED" | "LOADING" | "BUSY"))
        || err.code() == Some("ERR") && needs_reconnect(err)
        || has_class(err, ErrorClass::DatabaseDenied)
}

/// The circumstances of a failed request.
pub(in crate::store::redis) struct Context<'a> {
    pub(in crate::store::redis) url: &'a RedisUrl,
    pub(in crate::store::redis) peer: Peer,
    pub(in crate::store::redis) key: Option<&'a Key>,
    pub(in crate::store::redis) purpose: Purpose,
    /// The password sent at the last login.
    pub(in crate::store::redis) password: Option<&'a str>,
    /// The source of the password, as named in messages.
    pub(in crate::store::redis) password_source: &'a str,
    pub(in crate::store::redis) has_password_command: bool,
    /// Extra advice for a login refused without a password.
    pub(in crate::store::redis) hint: Option<&'a str>,
    /// The server has answered before, so it is a Redis, whatever it sends now.
    pub(in crate::store::redis) has_answered: bool,
}

impl Context<'_> {
    /// Converts `err` to a `StoreError` with a message for the user. `aborted` is set if the request timed out or was
    /// cancelled.
    pub(in crate::store::redis) fn explain(&self, err: &RedisError, aborted: Option<Abort>) -> StoreError {
        let url = self.url;
        let why = one_line(&err.to_string());
        let broke = |why: &str| Indeterminate.error(format!("{url} broke the connection: {why}"));
        match (aborted, err.kind(), innermost(err)) {
            (Some(Abort::Cancelled), ..) => StoreError::cancelled(),
            (Some(Abort::Late), ..) => Indeterminate.error(format!("{url} did not answer in time")),
            (_, ErrorKind::Parse, _) if self.has_answered => broke("its reply violates the Redis protocol"),
            (_, ErrorKind::Parse, _) => Config.error(format!(
                "{url} does not speak the Redis protocol; check host and port, and whether it wants TLS"
            )),
            // A refused client certificate.
            (_, ErrorKind::AuthenticationFailed, None) => {
                let error = Refused.error(format!("{url} {}", err.detail().unwrap_or_default()));
                policy::transient_once_answered(error, self.has_answered, Unavailable)
            }
            (_, ErrorKind::Io, _) => broke(&why),
            (.., Some((code, detail))) => self.error_reply(code, detail),
            (.., None) => Config.error(format!("{url} sent an unexpected reply: {why}")),
        }
    }

    fn error_reply(&self, code: &str, detail: &str) -> StoreError {
        let url = self.url;
        let user = self.url.user.as_deref().unwrap_or("default");
        let class = classify(code, detail, self.purpose == Purpose::List);
        let message = self.quote(code, detail, class);
        let config = |what: &str| Config.error(format!("{url} {what}: {message}"));
        let refused = |what: &str, advice: &str| Refused.error(format!("{url} {what}: {message}; {advice}"));
        let grant = |user| match class {
            ErrorClass::DatabaseDenied => {
                let rule = format!("ACL SETUSER {} db={}", quoted(user), url.db);
                format!("db= must list all the user's databases, so if it needs no other, grant it with: {rule}")
            }
            _ => format!("grant it with: {}", rights::rule(user, self.key, self.purpose)),
        };
        let denied = || match self.ambiguous_user() {
            Some(_) => refused("denies permission to the URL's user", &grant("USER")),
            None => refused(&format!("denies permission to user {user}"), &grant(user)),
        };
        match class {
            ErrorClass::Reconnect if code == "MOVED" => {
                Unavailable.error(format!("{url} is a cluster node, and redirects: {message}"))
            }
            // A proxy may report its own timeout, while the server goes on to run the request.
            ErrorClass::Retry if self.purpose == Purpose::Change && is_unspecific(code) => {
                Indeterminate.error(format!("{url} is temporarily unavailable: {message}"))
            }
            ErrorClass::Retry | ErrorClass::Reconnect => {
                Unavailable.error(format!("{url} is temporarily unavailable: {message}"))
            }
            ErrorClass::NoPermission => denied().because(Reason::LacksRights),
            ErrorClass::DatabaseDenied => denied(),
            // NOAUTH after a successful login means that an auth token has expired.
            ErrorClass::NoLogin if self.password.is_some() && self.purpose != Purpose::Login => {
                Unavailable.error(format!("{url} wants a new login: {message}"))
            }
            ErrorClass::NoLogin | ErrorClass::BadLogin => self.login_refused(code, class, &message),
            ErrorClass::Denied => Refused.error(format!("{url} refuses connections: {message}")),
            ErrorClass::WrongType => {
                let keys = self.key.map_or(String::new(), |key| format!(" ({key}:rlock1:*)"));
                config(&format!("has foreign data in the key's side keys{keys}; remove it"))
            }
            ErrorClass::CrossSlot => {
                let advice = "put a hash tag into the key, as in {job}, that the server's hashing policy knows";
                Config.error(format!("{url} keeps the key and its side keys on different shards: {message}; {advice}"))
            }
            ErrorClass::TooOld => config("is too old; Redis 6.0 or Valkey 7.2 is needed"),
            ErrorClass::NoCommand => self.missing_command(&message),
            ErrorClass::NoScan => {
                Config.error(format!("{url} rejects SCAN, which list needs: {message}; {BYPASS_PROXY}"))
            }
            ErrorClass::NoDatabase => config("has no such database"),
        }
    }

    fn login_refused(&self, code: &str, class: ErrorClass, message: &str) -> StoreError {
        let url = self.url;
        let hint = self.hint.map(|hint| format!("; {hint}")).unwrap_or_default();
        let stray = policy::password_hint(self.password);
        let log_in = format!("pass a --password-file{hint}");
        let of_user = format!("refuses the login of user {}: {message}", url.user.as_deref().unwrap_or("default"));
        let (what, advice) = match class {
            // Omit the server's message, which misleadingly calls the missing login a protocol error.
            ErrorClass::NoLogin if code == "ERR" => ("wants a login".into(), log_in),
            ErrorClass::NoLogin => (format!("wants a login: {message}"), log_in),
            _ if self.password.is_some() => (of_user, format!("check the user and {}{stray}", self.password_source)),
            _ if url.user.is_none() => {
                (of_user, format!("no password was given: pass it in a --password-file or in RLOCK_URL{hint}"))
            }
            // The user name is left out: it may really be a password.
            _ => (
                format!("refuses the login: {message}"),
                format!(
                    "the URL names a user and no password: pass it in a --password-file, or in RLOCK_URL as \
                     redis://USER:PASSWORD@HOST, or redis://:PASSWORD@HOST without a user{hint}"
                ),
            ),
        };
        let text = if self.peer == Peer::Sentinel {
            let advice = "sentinels have their own login: ?sentinel-user=NAME&sentinel-password-file=FILE in the URL";
            format!("the sentinel {url} {what}; {advice}{stray}")
        } else {
            format!("{url} {what}; {advice}")
        };
        let may_be_rotated = class == ErrorClass::BadLogin && self.password.is_some();
        let blames_command = may_be_rotated && self.has_password_command && self.peer != Peer::Sentinel;
        let error = StoreError { kind: Refused, reason: blames_command.then_some(Reason::PasswordCommand), text };
        policy::transient_once_answered(error, self.has_answered && may_be_rotated, Unavailable)
    }

    fn missing_command(&self, message: &str) -> StoreError {
        let url = self.url;
        if self.purpose == Purpose::Replicate {
            return Config
                .error(format!("{url} lacks WAIT: {message}; drop --wait-replicas, or have that command enabled"));
        }
        let is_eval = ["eval", "scripting", "scripts"].iter().any(|word| message.to_lowercase().contains(word));
        let what = if is_eval { "Lua scripts (EVAL and EVALSHA), which" } else { "a command that" };
        let advice = format!("have it enabled under its own name or, {BYPASS_PROXY}");
        Config.error(format!("{url} lacks {what} rlock needs: {message}; {advice}")).because(Reason::LacksCommand)
    }

    /// The URL's user name if it may really be a password, which is how redis-cli reads `redis://WORD@host`. A separate
    /// password or a successful login rules that out.
    fn ambiguous_user(&self) -> Option<&str> {
        let is_ambiguous = self.password.is_none() && self.purpose == Purpose::Login;
        if is_ambiguous { self.url.user.as_deref() } else { None }
    }

    /// The server's message, made safe to show. Servers and proxies echo input they do not understand, so unknown login
    /// errors are withheld, as is any message that contains the password.
    fn quote(&self, code: &str, detail: &str, class: ErrorClass) -> String {
        let refused = if class == ErrorClass::BadLogin { self.url.user.as_deref() } else { None };
        let text = format!("{code} {}", without_arguments(detail));
        let is_unknown_at_login = self.purpose == Purpose::Login
            && (class == ErrorClass::Retry || class == ErrorClass::NoCommand && !detail.starts_with("unknown command"));
        let password = self.password.or(self.ambiguous_user()).or(refused);
        if password.is_some() && is_unknown_at_login {
            return WITHHELD.into();
        }
        let line = || if code == "ERR" { one_line(detail) } else { format!("{} {}", one_line(code), one_line(detail)) };
        secret::quote(text.as_bytes(), password, line)
    }
}

/// Whether `err` is how Redis before 6.0 rejects a fractional BLPOP timeout.
pub(in crate::store::redis) fn is_from_old_server(err: &RedisError) -> bool {
    err.detail().is_some_and(|detail| detail.contains("timeout is not an integer"))
}

/// The warning about a server older than 6.0; `info` is its reply to INFO.
pub(in crate::store::redis) fn old_server(url: &RedisUrl, info: &str) -> String {
    let version = info.lines().find_map(|line| line.strip_prefix("redis_version:")).unwrap_or_default().trim();
    let is_number = (1..20).contains(&version.len()) && version.bytes().all(|b| b.is_ascii_digit() || b == b'.');
    let version = if is_number { format!("Redis {version}, ") } else { String::new() };
    format!(
        "{url} is {version}older than Redis 6.0: it cannot wake waiters, so a key passes up to 1s late; use Redis \
         6.0 or Valkey 7.2, or newer"
    )
}

/// Strips the arguments that a server echoes after an unknown command.
fn without_arguments(text: &str) -> &str {
    text.split(", with args beginning with").next().unwrap_or(text)
}

/// The code and detail of an error reply, unwrapped from a script's or transaction's error. Servers before 7 wrap
/// whatever stopped a script, and all versions wrap an ACL refusal.
fn innermost(err: &RedisError) -> Option<(&str, &str)> {
    let code = err.code()?;
    let detail = err.detail().unwrap_or_default();
    // Redis 6 gives the position in the script, then the error, sometimes after a dash.
    let in_script = || detail.split_once("@user_script:")?.1.split_once(": ");
    let wrapped = detail.split_once(": -").or_else(in_script).or_else(|| detail.split_once("because of: "));
    let is_acl = detail.contains("The user executing the script can't") || detail.contains("ACL failure in script");
    // Some services put `ERR` before every code.
    let prefixed =
        detail.split_once(' ').filter(|(word, _)| ERROR_CLASSES.iter().any(|(_, codes, _)| codes.contains(word)));
    Some(match prefixed.or(wrapped.map(|(_, inner)| inner.split_once(' ').unwrap_or((inner, "")))) {
        Some(inner) if matches!(code, "ERR" | "EXECABORT") && inner.0.bytes().all(|b| b.is_ascii_uppercase()) => inner,
        _ if is_acl => ("NOPERM", detail),
        _ => (code, detail),
    })
}

/// The server's message on one line, without echoed arguments or a script's trace.
fn one_line(text: &str) -> String {
    let text = without_arguments(text).trim_start_matches("ACL failure in script: ");
    let plain = text.split(" script: ").next().unwrap_or(text).trim().trim_end_matches('.');
    let line: String = plain.chars().map(|c| if c.is_control() { ' ' } else { c }).take(LONGEST_MESSAGE).collect();
    if plain.chars().count() > LONGEST_MESSAGE { line + "…" } else { line }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PASSWORD: Option<&str> = Some("hunter2");

    fn parse(line: &str) -> RedisError {
        redis::parse_redis_value(format!("{line}\r\n").as_bytes()).and_then(redis::Value::extract_error).unwrap_err()
    }

    fn explain(purpose: Purpose, reply: &str) -> StoreError {
        explain_line(purpose, PASSWORD, false, &format!("-{reply}"))
    }

    fn explain_line(purpose: Purpose, password: Option<&str>, has_answered: bool, line: &str) -> StoreError {
        let url = &RedisUrl::parse_tcp("app:hunter2@db1").unwrap();
        let key = Key::parse("job:b").unwrap();
        let context = Context {
            peer: Peer::Data,
            url,
            key: Some(&key),
            purpose,
            password,
            password_source: "the password file",
            has_password_command: false,
            hint: None,
            has_answered,
        };
        let error = context.explain(&parse(line), None);
        assert!(!["hunter2", "\n", "@user_script"].iter().any(|part| error.to_string().contains(part)), "{error}");
        error
    }

    #[test]
    fn transient_errors_are_retried() {
        for (reply, closes) in [
            ("READONLY You can't write against a read only replica. script: 78, on @user_script:1.", true),
            ("MOVED 12182 127.0.0.1:21406", true),
            ("UNBLOCKED force unblock from blocking operation", true),
            ("MASTERDOWN Link with MASTER is down", true),
            ("LOADING Redis is loading the dataset in memory", false),
            ("CLUSTERDOWN Hash slot not served", false),
            ("TRYAGAIN Multiple keys request during rehashing of slot", false),
            ("BUSY Redis is busy running a script.", false),
            ("NOREPLICAS Not enough good replicas to write.", false),
            ("OOM command not allowed when used memory > 'maxmemory'. script: 78, on @user_script:30.", false),
            ("MISCONF Redis is configured to save RDB snapshots", false),
            ("NOSCRIPT No matching script.", false),
            ("ERR max number of clients reached", true),
            ("ERR Error running script (call to f_78): @user_script:1: -OOM command not allowed", false),
            ("ERR Error running script (call to f_78): @user_script:1: -READONLY You can't", true),
            ("NEWCODE what may this be", false),
        ] {
            assert!(matches!(explain(Purpose::Change, reply), StoreError { kind: Unavailable, .. }), "{reply}");
            assert_eq!(needs_reconnect(&parse(&format!("-{reply}"))), closes, "{reply}");
        }
        let error = explain(Purpose::Change, "OOM command not allowed. script: 7, on @user_script:3.");
        assert_eq!(error, Unavailable.error("redis://db1:6379 is temporarily unavailable: OOM command not allowed"));
        assert!(
            matches!(explain(Purpose::Change, "ERR upstream failure"), StoreError { kind: Indeterminate, .. }),
            "it may yet be run"
        );
    }

    #[test]
    fn a_missing_permission_comes_with_the_acl_rule() {
        for reply in [
            "NOPERM this user has no permissions to run the 'eval' command",
            "NOPERM No permissions to access a key",
            "ERR The user executing the script can't run this command or subcommand script: 7, on @user_script:1.",
            "ERR The user executing the script can't access at least one of the keys mentioned in the command arguments",
            "ERR ACL failure in script: User app has no permissions to run the 'xadd' command script: 7, on @user_script:1.",
            "NOPERM ACL failure in script: User app has no permissions",
            "EXECABORT Transaction discarded because of: NOPERM this user has no permissions to run the 'exec' command",
            "ERR Error running script (call to f_78): @user_script:1: -NOPERM this user has no permissions",
        ] {
            let StoreError { kind: Refused, text, .. } = explain(Purpose::Change, reply) else { panic!("{reply}") };
            assert!(text.contains("ACL SETUSER app '~job:b' '~job:b:rlock1:*' +eval +evalsha +blpop +del "), "{text}");
        }
    }

    #[test]
    fn a_refused_login_and_a_wrong_server() {
        for reply in [
            "NOAUTH Authentication required.",
            "ERR Protocol error: unauthenticated multibulk length",
            "WRONGPASS invalid username-password pair or user is disabled.",
            "ERR WRONGPASS invalid username-password pair or user is disabled.",
            "ERR WRONGPASS invalid username-password pair",
            "DENIED Redis is running in protected mode",
            "ERR AUTH <password> called without any password configured for the default user.",
            "ERR invalid password",
        ] {
            assert!(matches!(explain(Purpose::Login, reply), StoreError { kind: Refused, .. }), "{reply}");
        }
        for reply in [
            "ERR unknown command 'EVALSHA', with args beginning with:",
            "ERR This instance has Lua scripting support disabled",
            "ERR DB index is out of range",
            "ERR SELECT is not allowed in cluster mode",
            "CROSSSLOT Keys in request don't hash to the same slot",
            "WRONGTYPE Operation against a key holding the wrong kind of value",
            "ERR Error running script (call to f_78): @user_script:259: WRONGTYPE Operation against a key holding the \
             wrong kind of value",
            "ERR wrong number of arguments for 'auth' command",
        ] {
            assert!(matches!(explain(Purpose::Change, reply), StoreError { kind: Config, .. }), "{reply}");
        }
    }

    #[test]
    fn a_login_that_has_worked_is_retried() {
        for (purpose, reply) in [(Purpose::Login, "-WRONGPASS invalid"), (Purpose::Change, "-NOAUTH token expired")] {
            assert!(
                matches!(explain_line(purpose, PASSWORD, true, reply), StoreError { kind: Unavailable, .. }),
                "{reply}"
            );
            assert!(matches!(explain_line(purpose, None, true, reply), StoreError { kind: Refused, .. }), "{reply}");
        }
    }

    #[test]
    fn the_old_server_warning_shows_only_a_plausible_version() {
        let url = RedisUrl::parse_tcp("db1").unwrap();
        let is = |info| old_server(&url, info).split(':').nth(2).unwrap_or_default().to_owned();
        let info = "# Server\r\nredis_version:5.0.14\r\nredis_mode:standalone\r\n";
        assert_eq!(is(info), "6379 is Redis 5.0.14, older than Redis 6.0");
        for info in ["", "redis_version:\r\n", "redis_version:5\u{1b}[31m\r\n", "redis_version:12345678901234567890"] {
            assert_eq!(is(info), "6379 is older than Redis 6.0");
        }
    }

    #[test]
    fn a_rejected_scan_is_recognised_in_any_proxys_wording() {
        for reply in [
            "ERR unknown command 'SCAN', with args beginning with: '0'",
            "ERR unknown command `SCAN`, with args beginning with: `0`, ",
            "ERR unsupported command 'scan'",
            "unsupported command 'scan'",
            "ERR command 'SCAN' is not allowed",
        ] {
            let StoreError { kind: Config, text, .. } = explain(Purpose::List, reply) else { panic!("{reply}") };
            assert!(text.contains("SCAN, which list needs: ") && text.ends_with(BYPASS_PROXY), "{text}");
        }
        assert!(matches!(explain(Purpose::List, "ERR upstream failure"), StoreError { kind: Unavailable, .. }));
    }

    #[test]
    fn no_error_reveals_the_password() {
        for reply in [
            "ERR unknown command 'AUTH', with args beginning with: 'hunter2' ",
            "ERR unknown command `AUTH`, with args beginning with: `app`, `hunter2`, ",
            "ERR unknown command 'AUTH hunter2'",
            "ERR syntax error near 'hunter2'",
            "ERR cannot parse 'hunt' 'er2'",
            "PROXYERR AUTH hunt-er2",
            "WRONGPASS hunter2 is wrong",
            "hunter2 what",
        ] {
            let text = explain(Purpose::Login, reply).to_string();
            assert!(!text.contains("er2") && !text.contains("args"), "{text}");
        }
        let known = "WRONGPASS invalid username-password pair or user is disabled.";
        let text = explain(Purpose::Login, known).to_string();
        assert!(text.contains("WRONGPASS invalid") && text.ends_with("check the user and the password file"), "{text}");
        let without_password = |reply| explain_line(Purpose::Login, None, false, &format!("-{reply}")).to_string();
        let text = without_password(known);
        assert!(text.contains("a user and no password") && !text.contains("check"), "{text}");
        // The user name may really be a password.
        assert!(!text.contains("app") && text.contains("redis://:PASSWORD@HOST"), "{text}");
        for reply in
            ["WRONGPASS app is wrong", "NOPERM no permissions", "NOPERM User app has none", "ERR app", "NEW app"]
        {
            assert!(!without_password(reply).contains("app"), "{reply}");
        }
        // The password is also withheld after login, and when truncation would split it.
        for before in ["a proxy's message with ".to_owned(), "x".repeat(LONGEST_MESSAGE - 3)] {
            assert!(explain(Purpose::Inspect, &format!("ERR {before}hunter2 in it")).to_string().ends_with(WITHHELD));
        }
        let noise = explain_line(Purpose::Inspect, None, true, "-ERR Protocol error: unauthenticated multibulk length");
        assert!(noise.to_string().starts_with("redis://db1:6379 wants a login; pass a --password-file"), "{noise}");
    }

    #[test]
    fn garbage_is_transient_once_the_server_has_answered() {
        let odd = "HTTP/1.1 502 Bad Gateway";
        assert!(matches!(explain_line(Purpose::Change, PASSWORD, false, odd), StoreError { kind: Config, .. }));
        assert!(matches!(explain_line(Purpose::Change, PASSWORD, true, odd), StoreError { kind: Indeterminate, .. }));
        assert!(needs_reconnect(&parse(odd)));
    }

    #[test]
    fn a_message_becomes_one_short_line() {
        assert_eq!(one_line("a\r\nb\u{1b}[31m script: 7"), "a  b [31m");
        assert_eq!(one_line(&"x".repeat(500)).chars().count(), LONGEST_MESSAGE + 1);
    }
}
