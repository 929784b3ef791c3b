//! The parts of a server's URL. Errors complete the sentence "the URL …", and repeat nothing that could be a password.

mod misplaced;

pub(crate) use self::misplaced::check_parameters;
use crate::text::decode;

/// The longest host name that DNS allows, in bytes.
const LONGEST_HOST: usize = 255;
const ENCODE: &str = "special characters in a user or a password must be percent-encoded, `@` as %40, `/` as %2F, \
                      `#` as %23, `?` as %3F, `%` as %25";

/// The error for a bad parameter after `password`. It omits the parameter, which may be the rest of the password.
pub(crate) const AFTER_PASSWORD: &str = "has an unusable parameter after `password`; in a password, write `&` as `%26`";

/// `[user[:password]@]hosts[/path][?query]`, with the login decoded.
#[derive(Clone)]
pub(crate) struct UrlParts<'a> {
    pub(crate) user: Option<String>,
    pub(crate) password: Option<String>,
    pub(crate) hosts: &'a str,
    pub(crate) path: &'a str,
    pub(crate) query: &'a str,
}

impl<'a> UrlParts<'a> {
    /// Splits the part after the scheme.
    pub(crate) fn split(rest: &'a str) -> Result<Self, String> {
        let end = rest.find(['/', '?', '#']).unwrap_or(rest.len());
        let (authority, tail) = rest.split_at(end);
        if tail.contains('@') {
            return Err(format!("has an `@` after the host; {ENCODE}"));
        }
        if tail.contains('#') {
            return Err("has a `#`, which means nothing here; in a password, write it as %23".into());
        }
        let (path, query) = tail.split_once('?').unwrap_or((tail, ""));
        let (login, hosts) = authority.rsplit_once('@').unwrap_or(("", authority));
        let (user, password) = login.split_once(':').unwrap_or((login, ""));
        check_parameters(&[user, hosts, path], password, query)?;
        let user = credential(user)?;
        let password = credential(password)?;
        Ok(Self { user, password, hosts, path, query })
    }
}

/// Decodes a user name or password; an empty one counts as absent.
pub(crate) fn credential(text: &str) -> Result<Option<String>, String> {
    let text = decode(text).ok_or_else(|| format!("has a malformed login; {ENCODE}"))?;
    Ok((!text.is_empty()).then_some(text))
}

/// Parses `host[:port]`.
pub(crate) fn parse_host(text: &str, scheme: &str, default_port: u16) -> Result<(String, u16), String> {
    let (host, port) = match text.strip_prefix('[') {
        Some(rest) => {
            let (host, after) = rest.split_once(']').ok_or("has a `[` without its `]`")?;
            (host, if after.is_empty() { None } else { Some(after.strip_prefix(':').unwrap_or("")) })
        }
        None => match text.split_once(':') {
            Some((_, port)) if port.contains(':') => {
                return Err("has several `:` in its host; an IPv6 address is written in brackets, [::1]".into());
            }
            Some((host, port)) => (host, Some(port)),
            None => (text, None),
        },
    };
    let plain = |c: char| c.is_ascii_alphanumeric() || ".-_:%".contains(c);
    let host = decode(host).filter(|host| host.chars().all(plain)).ok_or("has an invalid host")?;
    if host.len() > LONGEST_HOST {
        return Err(format!("has a host of {} bytes; a name has at most {LONGEST_HOST}", host.len()));
    }
    if host.is_empty() {
        return Err(format!("has no host; write {scheme}://host:{default_port}"));
    }
    let number = port.map_or(Some(default_port), |port| digits(port).and_then(|port| port.try_into().ok()));
    let port = number.filter(|port| *port != 0);
    // Do not quote the port: in `user:password` without `@host` it is the password.
    let port = port.ok_or("has a port that is not a number from 1 to 65535 (after a password comes `@host`)")?;
    Ok((host, port))
}

pub(crate) fn digits(text: &str) -> Option<u32> {
    text.bytes().all(|b| b.is_ascii_digit()).then(|| text.parse().ok()).flatten()
}

pub(crate) fn pairs(query: &str) -> impl Iterator<Item = (&str, &str)> {
    query.split('&').filter(|pair| !pair.is_empty()).map(|pair| pair.split_once('=').unwrap_or((pair, "")))
}

/// Returns the error for an unknown query parameter. Quotes `name` only if it looks like a name, not a password.
pub(crate) fn unknown(name: &str) -> String {
    let is_plain =
        (1..=40).contains(&name.len()) && name.bytes().all(|b| b.is_ascii_alphabetic() || b"_-.".contains(&b));
    let which =
        if is_plain { &format!("the unknown parameter `?{name}=`") } else { "an unknown parameter after its `?`" };
    format!("has {which}; correct or remove it")
}
