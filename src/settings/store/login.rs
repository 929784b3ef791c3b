//! Hides the login in the URL of a suggested command, and finds it again when that command runs.
//!
//! `redis://***@db1:6379` stands for the URL in `RLOCK_URL` or the config file that has this name. So a suggested
//! command has no secret, and still cannot reach another store.

use std::env;
use std::sync::LazyLock;

use crate::registry::Url;
use crate::settings::given::Given;
use crate::settings::sources::Sources;
use crate::settings::table;
use crate::text::without_wrapping;

const HIDDEN: &str = "://***@";

/// The value of `RLOCK_URL`, even if `--url` overrides it.
static VARIABLE: LazyLock<String> =
    LazyLock::new(|| without_wrapping(&env::var("RLOCK_URL").unwrap_or_default()).into());

/// The name of `url`, with a mask in place of its login.
pub(super) fn hidden(url: &Url) -> String {
    url.name().replacen("://", HIDDEN, 1)
}

pub(super) fn is_hidden(text: &str) -> bool {
    text.contains(HIDDEN)
}

/// Whether `url`, which is written as `text`, has a password or a passphrase.
pub(super) fn has_secret(url: &Url, text: &str) -> bool {
    url.has_password() || text.split(['?', '&']).skip(1).any(|parameter| parameter.contains("pass"))
}

/// Returns the setting whose URL `given` stands for. `None` if `given` hides no login, or no setting has that store.
pub(super) fn revealed<'a>(given: &Given<'_>, sources: &'a Sources) -> Option<Given<'a>> {
    let wanted = given.text.to_str().filter(|text| is_hidden(text))?;
    let has_login = |text: &str| {
        // PostgreSQL also takes its login from variables.
        let may_log_in = text.contains('@') || text.starts_with("postgres");
        Url::parse(text).is_ok_and(|url| hidden(&url) == wanted && (may_log_in || has_secret(&url, text)))
    };
    let variable = Given::global(table::URL.name(), &*VARIABLE, true);
    let mut settings = [variable].into_iter().chain(sources.in_file(table::URL));
    settings.find(|setting| setting.text.to_str().is_some_and(|text| !is_hidden(text) && has_login(text)))
}
