//! libpq's parameters, from the URL, a service file or the environment, in that order. Errors never include a value.

use std::collections::hash_map::{Entry, HashMap};
use std::path::Path;

use super::Dialect;
use crate::file::read_text;
use crate::net::url::{AFTER_PASSWORD, check_parameters, pairs, unknown};
use crate::store::own_client;
use crate::text::decode;

/// The parameters that rlock uses, with their environment variables.
pub(super) const VARIABLES: [(&str, &str); 26] = [
    ("application_name", "PGAPPNAME"),
    ("channel_binding", "PGCHANNELBINDING"),
    ("dbname", "PGDATABASE"),
    ("gssencmode", "PGGSSENCMODE"),
    ("host", "PGHOST"),
    ("hostaddr", "PGHOSTADDR"),
    ("options", "PGOPTIONS"),
    ("passfile", "PGPASSFILE"),
    ("password", "PGPASSWORD"),
    ("port", "PGPORT"),
    ("require_auth", "PGREQUIREAUTH"),
    ("requirepeer", "PGREQUIREPEER"),
    ("requiressl", "PGREQUIRESSL"),
    ("service", "PGSERVICE"),
    ("ssl_max_protocol_version", "PGSSLMAXPROTOCOLVERSION"),
    ("ssl_min_protocol_version", "PGSSLMINPROTOCOLVERSION"),
    ("sslcert", "PGSSLCERT"),
    ("sslcertmode", "PGSSLCERTMODE"),
    ("sslcrl", "PGSSLCRL"),
    ("sslcrldir", "PGSSLCRLDIR"),
    ("sslkey", "PGSSLKEY"),
    ("sslmode", "PGSSLMODE"),
    ("sslrootcert", "PGSSLROOTCERT"),
    ("sslsni", "PGSSLSNI"),
    ("target_session_attrs", "PGTARGETSESSIONATTRS"),
    ("user", "PGUSER"),
];
const WITHOUT_VARIABLE: &str = "replication rlock-schema sslaccept";
/// Parameters of libpq, Prisma and Supabase that are ignored, since they affect neither the database nor security.
/// Prisma's `schema` is the application's; if it moved the locks, two URLs of one database would not exclude each
/// other.
const IGNORED: &str = "client_encoding connect_timeout fallback_application_name gssdelegation gsslib keepalives \
    keepalives_count keepalives_idle keepalives_interval krbsrvname load_balance_hosts max_protocol_version \
    min_protocol_version sslcompression sslkeylogfile sslnegotiation sslpassword tcp_user_timeout \
    connection_limit max_connection_lifetime max_idle_connection_lifetime pgbouncer pool pool_timeout schema \
    socket_timeout statement_cache_size supa uselibpqcompat workaround";
const SERVICE_FILE: &str = "the service file";
/// The maximum size of a service file, in bytes.
const LARGEST_SERVICE_FILE: u64 = 1 << 20;

/// Connection parameters by name. Each has its value, and its source unless that is the URL.
#[derive(Clone, Default)]
pub(super) struct Parameters(HashMap<String, (String, Option<&'static str>)>);

fn is_known(name: &str) -> bool {
    let others = WITHOUT_VARIABLE.split(' ').chain(IGNORED.split(' '));
    VARIABLES.iter().map(|(name, _)| *name).chain(others).any(|known| known == name)
}

/// Whether a wrong value of the parameter can change neither the database nor the login.
fn is_harmless(name: &str) -> bool {
    name == "application_name" || IGNORED.split(' ').any(|ignored| ignored == name)
}

fn decoded(text: &str) -> Result<String, String> {
    decode(text).ok_or_else(|| "has a bad percent-encoding; write `%` as %25".into())
}

impl Parameters {
    pub(super) fn of_url(rest: &str, dialect: Dialect) -> Result<Self, String> {
        let (login, rest) = rest.split_once('@').filter(|(login, _)| !login.contains('/')).unwrap_or(("", rest));
        let (user, password) = login.split_once(':').unwrap_or((login, ""));
        let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
        let (authority, database) = rest.split_once('/').unwrap_or((rest, ""));
        // Refuse a stray `@`: the host and database, which messages show, could be parts of an unescaped password.
        if rest.contains('@') {
            return Err("has an `@` after its login; in a password or a name, write `@` as %40 and `/` as %2F".into());
        }
        check_parameters(&[user, rest], password, query)?;
        let (hosts, ports): (Vec<_>, Vec<_>) = authority.split(',').map(host_and_port).collect::<Result<_, _>>()?;
        let [hosts, ports] = [hosts, ports].map(|list| list.join(","));
        let fields = [("user", user), ("password", password), ("host", &hosts), ("port", &ports), ("dbname", database)];
        let decoded_pair = |(name, value)| Ok::<_, String>((decoded(name)?, decoded(value)?));
        let fields = fields.into_iter().filter(|(_, value)| !value.is_empty()).map(decoded_pair);
        let fields: Vec<_> = fields.collect::<Result<_, _>>()?;
        let decoded_parameter = |(name, value)| {
            let name = decoded(name)?;
            decoded(&dialect.with_blanks(&name, value)).map(|value| (name, value))
        };
        let after_password: Vec<_> =
            pairs(query).map(|(name, _)| name).skip_while(|name| *name != "password").collect();
        let query = dialect.translate(pairs(query).map(decoded_parameter).collect::<Result<_, _>>()?)?;
        let mut all = Self::default();
        for (name, value) in fields.into_iter().chain(query) {
            if !is_known(&name) {
                return Err(if after_password.contains(&&*name) { AFTER_PASSWORD.into() } else { unknown(&name) });
            }
            all.0.insert(name, (value, None));
        }
        Ok(all)
    }

    /// Adds the settings of the service that these parameters name.
    pub(super) fn with_service(mut self, home: &Path) -> Result<Self, String> {
        if let Some(service) = self.get("service").map(String::from) {
            self.add_service(&service, home)?;
        }
        Ok(self)
    }

    /// Adds the variables, and before them the service of `PGSERVICE` unless these parameters name another.
    pub(super) fn with_environment(mut self, home: &Path) -> Result<Self, String> {
        let variable = |name| own_client::text(name).map_err(|why| format!("cannot be completed: {why}"));
        if let Some(service) = variable("PGSERVICE")?.filter(|_| self.get("service").is_none()) {
            self.add_service(&service, home)?;
        }
        for (name, source) in VARIABLES {
            if let Some(value) = variable(source)? {
                self.0.entry(name.into()).or_insert((value, Some(source)));
            }
        }
        Ok(self)
    }

    /// Copies the parameter `name` from `other` unless it is set here, and returns whether it did.
    pub(super) fn take_from(&mut self, other: &Self, name: &str) -> bool {
        let value = other.0.get(name).filter(|_| !self.0.contains_key(name));
        self.0.extend(value.map(|value| (name.into(), value.clone())));
        value.is_some()
    }

    pub(super) fn has_host(&self) -> bool {
        self.get("host").or(self.get("hostaddr")).is_some()
    }

    fn add_service(&mut self, service: &str, home: &Path) -> Result<(), String> {
        let chosen = own_client::path("PGSERVICEFILE");
        let own = chosen.clone().unwrap_or_else(|| home.join(".pg_service.conf"));
        let common = own_client::path("PGSYSCONFDIR").unwrap_or_else(|| "/etc/postgresql-common".into());
        for path in [&own, &common.join("pg_service.conf")] {
            let text = match read_text(path, LARGEST_SERVICE_FILE) {
                Err(error) if error.kind() == std::io::ErrorKind::NotFound && chosen.as_ref() != Some(path) => continue,
                text => {
                    text.map_err(|error| format!("has a service, but {} cannot be read: {error}", path.display()))?
                }
            };
            let Some(lines) = section(&text.content, service) else { continue };
            for (number, line) in lines {
                let mistake = |what, advice| {
                    format!("names a service with {what} in line {number} of {}; {advice}", path.display())
                };
                let setting = line.split_once('=').filter(|(name, _)| is_known(name));
                let (name, value) = setting.ok_or_else(|| mistake("an unknown setting", "correct it"))?;
                let Entry::Vacant(unset) = self.0.entry(name.into()) else { continue };
                if text.is_garbled(value) && !is_harmless(name) {
                    return Err(mistake("a value that is not in UTF-8", "save the file as that"));
                }
                unset.insert((value.into(), Some(SERVICE_FILE)));
            }
            return Ok(());
        }
        let why = if own.exists() { "lacks it" } else { "does not exist" };
        Err(format!("or PGSERVICE names a service, but {} {why}; define it there", own.display()))
    }

    /// Returns a parameter's value. An empty value counts as unset.
    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(|(value, _)| value.as_str()).filter(|value| !value.is_empty())
    }

    /// Where the parameter is set, if that is outside the URL.
    pub(super) fn outside_source(&self, name: &str) -> Option<&'static str> {
        self.0.get(name)?.1
    }

    /// Describes a bad value of the parameter `name`, in words that complete the sentence "the URL …".
    pub(super) fn error(&self, name: &str, what: &str) -> String {
        let source = self.outside_source(name).map(|source| format!(" (from {source})")).unwrap_or_default();
        let has_comment =
            self.outside_source(name) == Some(SERVICE_FILE) && self.get(name).is_some_and(|value| value.contains('#'));
        let what =
            if has_comment { "includes a comment; as for psql, put the comment on a line of its own" } else { what };
        format!("has a value for {name}{source} that {what}")
    }

    pub(super) fn choice<T: Copy>(&self, name: &str, choices: &[(&str, T)]) -> Result<Option<T>, String> {
        // As in libpq, only these parameters may be empty. An empty sslmode would override what PGSSLMODE requires.
        let may_be_empty = name.ends_with("_protocol_version") || name == "replication";
        let Some((value, _)) = self.0.get(name).filter(|(value, _)| !(may_be_empty && value.is_empty())) else {
            return Ok(None);
        };
        choices.iter().find(|(word, _)| word.eq_ignore_ascii_case(value)).map(|(_, it)| Some(*it)).ok_or_else(|| {
            let words: Vec<_> = choices.iter().map(|(word, _)| *word).collect();
            self.error(name, &format!("rlock cannot use; give one of {}", words.join(", ")))
        })
    }
}

fn host_and_port(text: &str) -> Result<(&str, &str), &'static str> {
    let Some(rest) = text.strip_prefix('[') else { return Ok(text.split_once(':').unwrap_or((text, ""))) };
    let parts = rest.split_once("]:").or_else(|| Some((rest.strip_suffix(']')?, "")));
    parts.filter(|(host, _)| !host.is_empty()).ok_or("has a malformed IPv6 address; write it as [::1]:5432")
}

/// Returns the lines of the section `[name]` in a service file, with their line numbers.
fn section<'a>(text: &'a str, name: &str) -> Option<impl Iterator<Item = (usize, &'a str)>> {
    let mut lines =
        (1..).zip(text.lines().map(str::trim)).filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
    let heading = format!("[{name}]");
    lines.find(|(_, line)| line.starts_with(&heading))?;
    Some(lines.take_while(|(_, line)| !line.starts_with('[')))
}

#[cfg(test)]
mod tests {
    use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_plus_is_a_blank_only_in_the_query_of_sqlalchemy_and_never_in_a_password() {
        for (dialect, options) in [(Dialect::Python, "-c a=+"), (Dialect::Libpq, "-c+a=+")] {
            for start in ["me:p+w@host/d+b?", "host/d+b?password=p+w&"] {
                let given = Parameters::of_url(&format!("{start}options=-c+a%3D%2B"), dialect).unwrap();
                let values = ["password", "dbname", "options"].map(|name| given.get(name).unwrap());
                assert_eq!(values, ["p+w", "d+b", options]);
            }
        }
    }

    proptest! {
        #[test]
        fn any_text_survives_in_any_part(text in "[^\0]{1,20}") {
            let it = utf8_percent_encode(&text, NON_ALPHANUMERIC);
            let given = Parameters::of_url(&format!("{it}:{it}@[::1]:7,b/{it}?options={it}"), Dialect::Libpq).unwrap();
            prop_assert_eq!(["user", "password", "dbname", "options"].map(|name| given.get(name)), [Some(&*text); 4]);
            prop_assert_eq!([given.get("host"), given.get("port")], [Some("::1,b"), Some("7,")]);
        }

        #[test]
        fn a_password_that_is_not_encoded_is_never_shown(before in "[@/:,%#\\[1]{0,4}", after in "[@/:,%#\\]1]{0,4}") {
            let said = format!("{:?}", super::super::PostgresUrl::parse(&format!("me:{before}secret{after}@host/db")));
            prop_assert!(!said.contains("secret"), "{said}");
        }

        #[test]
        fn a_service_has_only_its_own_lines(other in "[a-z=# \r\n]{0,40}") {
            let text = format!("{other}\n[ab]\n{other}\n[a]\r\n# note\n port=1\n[b]\n{other}");
            prop_assert_eq!(section(&text, "a").unwrap().map(|(_, line)| line).collect::<Vec<_>>(), ["port=1"]);
        }
    }
}
