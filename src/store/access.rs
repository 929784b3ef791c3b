//! The settings that a URL may give to each of its servers, and the source of the password.

use std::path::PathBuf;
use std::time::Duration;

use super::own_client::Login;
use super::{Options, StoreResult, policy};
use crate::clock::BootInstant;
use crate::net::cancel::Cancel;
use crate::net::password_command::{PasswordCommand, PasswordFetcher};
use crate::net::reread::Rereader;
use crate::net::tls::TlsChecks;
use crate::secret;
use crate::store::Reason;

/// Login, TLS and timeout settings that apply to every connection made from a parsed URL.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Access {
    pub(crate) password_command: Option<PasswordCommand>,
    pub(crate) tls: TlsChecks,
    /// The login from the settings of the store's own client (`etcdctl`, `consul` or libpq), used if rlock has no login
    /// configured.
    pub(crate) fallback: Login,
    /// `--store-timeout`, which limits how long the local store waits for the mirror of its records.
    pub(crate) store_timeout: Option<Duration>,
}

impl Access {
    /// Returns `defaults`, overridden by any password command and TLS checks that are set in `self`.
    pub(super) fn or(&self, defaults: &Self) -> Self {
        let password_command = self.password_command.clone().or(defaults.password_command.clone());
        Self { password_command, tls: self.tls.or(&defaults.tls), ..defaults.clone() }
    }
}

/// Where the password for each login comes from.
pub(super) enum PasswordSource {
    None,
    /// A literal password, and a description of its source for error messages.
    Fixed(String, &'static str),
    File(PathBuf, Rereader<String>),
    Command(PasswordFetcher),
}

impl PasswordSource {
    pub(super) fn new(in_url: Option<&str>, options: &Options, access: &Access, cancel: &Cancel) -> Self {
        match (in_url, &access.password_command, &options.password_file) {
            (Some(password), ..) => Self::Fixed(password.into(), "the URL's password"),
            (_, Some(command), _) => Self::Command(PasswordFetcher::new(command.clone(), cancel)),
            (.., Some(path)) => Self::File(path.clone(), Rereader::new(path, cancel)),
            _ => access.fallback.password.clone().map_or(Self::None, |(password, name)| Self::Fixed(password, name)),
        }
    }

    /// Returns the current password. Once the store `has_answered`, a failing file or command is a transient error.
    pub(super) fn read(&mut self, has_answered: bool, deadline: BootInstant) -> StoreResult<Option<String>> {
        let classify = |error| policy::file_error(&error, has_answered);
        let password = match self {
            Self::None => Ok(None),
            Self::Fixed(password, _) => Ok(Some(password.clone())),
            Self::File(path, reader) => reader.password(path, deadline).map(Some).map_err(classify),
            Self::Command(fetcher) => {
                fetcher.password(deadline).map(Some).map_err(|error| classify(error).because(Reason::PasswordCommand))
            }
        }?;
        Ok(password.inspect(|password| secret::remember(password)))
    }

    /// Discards the password command's cached output after a refused login, so the next login waits for a new password.
    pub(super) fn refused(&mut self) {
        if let Self::Command(fetcher) = self {
            fetcher.forget();
        }
    }

    /// Describes the password's source, for the message about a refused login.
    pub(super) fn name(&self) -> &'static str {
        match self {
            Self::Fixed(_, name) => name,
            Self::Command(_) => "the password command",
            Self::None | Self::File(..) => "the password file",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::StoreError;
    use crate::store::StoreErrorKind::{Config, Unavailable};

    #[test]
    fn the_password_file_is_read_only_if_the_url_has_no_password() {
        let dir = kit::tempdir();
        let options = Options { password_file: Some(dir.path().join("missing")), ..Options::default() };
        let cancel = Cancel::new().unwrap();
        let deadline = BootInstant::now() + Duration::from_secs(60);
        let read = |in_url, has_answered| {
            PasswordSource::new(in_url, &options, &Access::default(), &cancel).read(has_answered, deadline)
        };
        assert_eq!(read(Some("secret"), false), Ok(Some("secret".into())));
        assert!(matches!(read(None, false), Err(StoreError { kind: Config, .. })));
        assert!(matches!(read(None, true), Err(StoreError { kind: Unavailable, .. })));
    }
}
