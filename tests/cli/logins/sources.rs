//! Every source of a secret or of trust, against every source of an address.

use std::fs;

use kit::{Certificates, Cmd, LOOPBACK_NAMES};

use self::Source::{Client, File, Flag, Url, Variable};
use super::recorder::{Recorder, tls_config};

#[derive(Clone, Copy, Debug, PartialEq)]
enum Source {
    /// The URL that is in use, wherever that comes from.
    Url,
    Flag,
    /// `RLOCK_URL`.
    Variable,
    File,
    /// The variables of the store's own client.
    Client,
}

/// The address that the source of a setting names itself.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Beside {
    Nothing,
    Same,
    /// Only the first of the URL's servers.
    First,
    OtherHost,
    OtherPort,
    /// The same with TLS, while the URL has none.
    Encrypted,
}

const SECRET: &str = "hunter2";
const TRUSTED: &str = "trusted";
const CERTIFICATE: &str = "certificate";
const NAME: &str = "alias";

/// `$S` is the `s` of TLS, `$U` a user with any password, `$P` a password alone, and `$Q` the query.
const STORES: [&str; 7] = [
    "redis$S://$U$1?$Q",
    "redis$S+cluster://$U$1,$2?$Q",
    "redis$S+sentinel://$U$1,$2/main?$Q",
    "redis$S://$U$1?$Q redis$S://$U$2?$Q redis$S://$U$3?$Q",
    "etcd$S://$U$1,$2?$Q",
    "consul$S://$P$1,$2?$Q",
    "zk$S://$U$1,$2?$Q",
];

/// Where a setting is, its text, and what the server sees if it is used. An empty text is the password in a URL.
const SETTINGS: &[(Source, &str, &str)] = &[
    (Url, "", SECRET),
    (Url, "tls-ca=ca.pem", TRUSTED),
    (Url, "tls-insecure=yes", TRUSTED),
    (Url, "tls-cert=client.pem&tls-key=client.key", CERTIFICATE),
    (Url, "tls-server-name=alias", NAME),
    (Flag, "--password-file=password", SECRET),
    (Flag, "--password-command=cat password", SECRET),
    (Flag, "--tls-ca=ca.pem", TRUSTED),
    (Flag, "--tls-insecure", TRUSTED),
    (Flag, "--tls-cert=client.pem\n--tls-key=client.key", CERTIFICATE),
    (Flag, "--tls-server-name=alias", NAME),
    (Variable, "", SECRET),
    (File, "", SECRET),
    (File, "password-file='password'", SECRET),
    (File, "password-command='cat password'", SECRET),
    (File, "tls-ca='ca.pem'", TRUSTED),
    (File, "tls-insecure=true", TRUSTED),
    (File, "tls-cert='client.pem'\ntls-key='client.key'", CERTIFICATE),
    (File, "tls-server-name='alias'", NAME),
    (Client, "ETCDCTL_USER=app:hunter2", SECRET),
    (Client, "ETCDCTL_PASSWORD=hunter2\nETCDCTL_USER=app", SECRET),
    (Client, "ETCDCTL_CACERT=ca.pem", TRUSTED),
    (Client, "ETCDCTL_INSECURE_SKIP_TLS_VERIFY=true", TRUSTED),
    (Client, "ETCDCTL_CERT=client.pem\nETCDCTL_KEY=client.key", CERTIFICATE),
    (Client, "CONSUL_HTTP_TOKEN=hunter2", SECRET),
    (Client, "CONSUL_HTTP_TOKEN_FILE=password", SECRET),
    (Client, "CONSUL_CACERT=ca.pem", TRUSTED),
    (Client, "CONSUL_HTTP_SSL_VERIFY=false", TRUSTED),
    (Client, "CONSUL_CLIENT_CERT=client.pem\nCONSUL_CLIENT_KEY=client.key", CERTIFICATE),
    (Client, "CONSUL_TLS_SERVER_NAME=alias", NAME),
    (Client, "REDISCLI_AUTH=hunter2\nREDIS_URL=redis://:hunter2@localhost", SECRET),
];

#[derive(Clone, Copy, Debug)]
struct Case {
    store: &'static str,
    address: Source,
    source: Source,
    text: &'static str,
    sign: &'static str,
    beside: Beside,
}

impl Case {
    fn is_own_client(self) -> bool {
        ["etcd", "consul"].iter().any(|name| self.store.starts_with(name) && self.text.to_lowercase().starts_with(name))
    }

    /// Whether a user can write this.
    fn exists(self) -> bool {
        let has_bare_scheme = self.store.starts_with("etcd") || self.store.starts_with("consul");
        let fits = match self.source {
            Url if self.text.is_empty() => matches!(self.address, Variable | File) && self.beside == Beside::Nothing,
            Url | Flag => self.beside == Beside::Nothing,
            Variable | File if self.text.is_empty() => self.address == Flag && self.beside == Beside::OtherHost,
            Client if !self.is_own_client() => self.address == Flag && self.beside == Beside::Nothing,
            source if source == self.address => self.beside == Beside::Same,
            // A bare scheme has no place for the user that the file's URL names.
            File if self.address == Client && self.sign == SECRET => self.store.contains("$P"),
            _ => true,
        };
        fits && (self.address != Client || has_bare_scheme)
            && (self.beside != Beside::Encrypted || self.sign == SECRET)
            && (self.beside != Beside::First || self.store.contains("$2"))
    }

    /// Whether the setting has no part in this connection, whatever the addresses. Sentinels have their own login.
    fn is_unrelated(self) -> bool {
        self.source != Url && self.text.is_empty()
            || self.source == Client && !self.is_own_client()
            || self.sign == SECRET && self.store.contains("sentinel")
    }

    fn is_meant(self) -> bool {
        match self.beside {
            Beside::Nothing => self.source != File || self.sign != SECRET,
            Beside::Same => true,
            Beside::First => self.source == Client,
            Beside::OtherHost | Beside::OtherPort | Beside::Encrypted => false,
        }
    }

    fn url(self, hosts: &[String; 3], tls: &str, has_setting: bool) -> String {
        let (user, password) = match self.sign {
            SECRET if has_setting && self.text.is_empty() => ("app:hunter2@", ":hunter2@"),
            SECRET => ("app@", ""),
            _ => ("", ""),
        };
        let query = if has_setting { self.text } else { "" };
        let parts = [("$S", tls), ("$U", user), ("$P", password), ("$Q", query)];
        let parts = parts.into_iter().chain(["$1", "$2", "$3"].into_iter().zip(hosts.iter().map(String::as_str)));
        parts.fold(self.store.into(), |url: String, (name, text)| url.replace(name, text))
    }

    fn command(self, files: &Certificates, ports: [u16; 3]) -> Cmd {
        let hosts = ports.map(|port| format!("127.0.0.1:{port}"));
        let named = [0, 1, 2].map(|at| match self.beside {
            Beside::OtherPort => format!("127.0.0.1:{}", at + 1),
            Beside::OtherHost => format!("other.invalid:{}", ports[at]),
            Beside::First if at > 0 => format!("other.invalid:{}", ports[at]),
            _ => hosts[at].clone(),
        });
        let tls = if self.beside == Beside::Encrypted { "" } else { "s" };
        let mut rlock = in_directory(files, if self.sign == TRUSTED { "client.pem" } else { "ca.pem" });
        let mut config = if self.source == File { format!("{}\n", self.text) } else { String::new() };
        let mut name = |source, hosts: &[String; 3], tls, has_setting| {
            let url = self.url(hosts, tls, has_setting);
            let list = format!("http{tls}://{},http{tls}://{}", hosts[0], hosts[1]);
            match source {
                Flag => _ = rlock.0.args(["--url", &url]),
                Variable => _ = rlock.0.env("RLOCK_URL", url),
                File => config.extend(["url = '", &url, "'"]),
                Client | Url => _ = rlock.0.env("ETCDCTL_ENDPOINTS", &list).env("CONSUL_HTTP_ADDR", &list),
            }
        };
        name(self.address, &hosts, tls, self.source == Url);
        if self.beside != Beside::Nothing && self.source != self.address {
            name(self.source, &named, "s", self.text.is_empty());
        }
        if self.address == Client {
            let query = if self.source == Url { self.text } else { "" };
            let scheme = self.store.split('$').next().unwrap();
            rlock.0.env("RLOCK_URL", format!("{scheme}:?{query}")).env("ETCDCTL_USER", "app");
        }
        if self.source == Flag {
            rlock.0.args(self.text.lines());
        } else if self.source == Client {
            rlock.0.envs(self.text.lines().filter_map(|line| line.split_once('=')));
        }
        fs::write(files.path("config"), config).unwrap();
        rlock
    }

    /// What went wrong, if anything.
    fn fault(self, files: &Certificates) -> Option<String> {
        let config = tls_config(files);
        let servers = [(); 3].map(|()| Recorder::start(config.clone()));
        let done = self.command(files, servers.each_ref().map(|server| server.port)).done();
        let is_used = servers.iter().any(|server| server.log().contains(self.sign));
        let has_reason = ["left out", "applies only"].iter().any(|words| done.stderr.contains(words));
        let is_explained = has_reason && done.stderr.contains(self.text.split('=').next().unwrap());
        // A sentinel that wants its own login has no word on the settings of data servers.
        let may_be_silent = self.store.contains("sentinel") && self.sign != TRUSTED;
        let is_right = match (self.is_unrelated(), self.is_meant()) {
            (true, _) => !is_used,
            (false, true) => is_used && !has_reason,
            (false, false) => !is_used && (is_explained || may_be_silent),
        };
        let is_refused = matches!(done.status.code(), Some(77 | 78)) && !done.stderr.contains(SECRET);
        (!is_right || !is_refused).then(|| format!("{self:?}: used {is_used}: {}", done.stderr))
    }
}

/// `rlock ttl` beside the files, on a host whose root certificates are `roots`.
fn in_directory(files: &Certificates, roots: &str) -> Cmd {
    let mut rlock = kit::rlock(["ttl", "job", "-q"]).env("RLOCK_CONFIG", "config");
    rlock.0.current_dir(files.path(""));
    rlock.env("SSL_CERT_FILE", roots).env("SSL_CERT_DIR", "")
}

#[test]
#[ignore = "needs openssl"]
fn a_secret_or_trust_serves_only_the_server_that_it_is_for() {
    use Beside::{Encrypted, First, Nothing, OtherHost, OtherPort, Same};
    let files = Certificates::new();
    files.issue("server", &format!("{LOOPBACK_NAMES},DNS:{NAME}"));
    fs::write(files.path("password"), SECRET).unwrap();
    let mut cases = Vec::new();
    for store in STORES {
        for address in [Flag, Variable, File, Client] {
            for &(source, text, sign) in SETTINGS {
                let case = |beside| Case { store, address, source, text, sign, beside };
                cases.extend([Nothing, Same, First, OtherHost, OtherPort, Encrypted].map(case));
            }
        }
    }
    cases.retain(|case| case.exists());
    let faults: Vec<_> = cases.iter().filter_map(|case| case.fault(&files)).collect();
    assert!(faults.is_empty(), "{} of {} cases:\n{}", faults.len(), cases.len(), faults.concat());
}

#[test]
#[ignore = "needs openssl"]
fn a_ca_is_checked_although_a_default_turns_verification_off() {
    let files = Certificates::new();
    fs::write(files.path("config"), "tls-insecure = true").unwrap();
    let ttl = |line: &str| {
        let servers = [(); 3].map(|()| Recorder::start(tls_config(&files)));
        let at =
            |line: String, (name, server): (_, &Recorder)| line.replace(name, &format!("127.0.0.1:{}", server.port));
        let line = ["$1", "$2", "$3"].into_iter().zip(&servers).fold(line.into(), at);
        let mut rlock = in_directory(&files, "ca.pem").env("CONSUL_HTTP_SSL_VERIFY", "false");
        rlock.0.arg("--url").args(line.lines()).env("ETCDCTL_INSECURE_SKIP_TLS_VERIFY", "true");
        rlock.done()
    };
    for store in STORES {
        let url = |query| store.replace("$S", "s").replace("$U", "").replace("$P", "").replace("$Q", query);
        ttl(&url("")).code(77);
        ttl(&url("tls-ca=ca.pem")).code(77);
        ttl(&url("tls-ca=client.pem")).assert_message(78, &["unknown issuer"]);
        ttl(&(url("") + "\n--tls-ca=client.pem")).assert_message(78, &["unknown issuer"]);
        ttl(&(url("tls-ca=ca.pem") + "\n--tls-insecure")).assert_message(64, &["the URL has its own `tls-ca`"]);
    }
    ttl("rediss+sentinel://$1/main?tls-insecure=yes&sentinel-tls-ca=client.pem")
        .assert_message(78, &["unknown issuer"]);
}
