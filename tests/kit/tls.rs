//! Certificates made with the `openssl` program, and a server that demands one from its clients.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use crate::{Server, TestStore, free_port};

const NEW_KEY: &str = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes";
/// The names of this host.
pub const LOOPBACK_NAMES: &str = "DNS:localhost,IP:127.0.0.1";

/// A directory with a CA and what it has issued: `NAME.pem` and `NAME.key` for `ca`, `server` and `client`. Every user
/// may read them, since some tests run rlock as another user.
pub struct Certificates(tempfile::TempDir);

impl Certificates {
    pub fn new() -> Self {
        let made = Self(crate::tempdir());
        fs::set_permissions(made.0.path(), fs::Permissions::from_mode(0o755)).unwrap();
        let unique = made.0.path().file_name().unwrap().display();
        made.openssl(&format!("req -x509 {NEW_KEY} -keyout ca.key -out ca.pem -subj /CN=ca{unique}"));
        made.issue("server", LOOPBACK_NAMES);
        made.issue("client", "DNS:client");
        made
    }

    /// Issues `NAME.pem` and `NAME.key` for these subject alternative names.
    pub fn issue(&self, name: &str, names: &str) {
        self.openssl(&format!(
            "req -x509 {NEW_KEY} -keyout {name}.key -out {name}.pem -subj /CN={name} -CA ca.pem -CAkey ca.key \
             -addext basicConstraints=CA:FALSE -addext subjectAltName={names}"
        ));
        fs::set_permissions(self.path(&format!("{name}.key")), fs::Permissions::from_mode(0o644)).unwrap();
    }

    /// Runs `openssl` in the directory.
    pub fn openssl(&self, words: &str) {
        let done = Command::new("openssl").args(words.split_whitespace()).current_dir(self.0.path()).output();
        let done = done.expect("openssl must be installed; scripts/test.sh --install does that");
        assert!(done.status.success(), "openssl {words}: {}", String::from_utf8_lossy(&done.stderr));
    }

    /// The absolute path of a file in the directory.
    pub fn path(&self, file: &str) -> String {
        self.0.path().join(file).display().to_string()
    }

    /// The configuration lines, in one string, with which a server or a sentinel speaks TLS on `port`.
    pub fn lines(&self, port: u16) -> String {
        let [ca, cert, key] = ["ca.pem", "server.pem", "server.key"].map(|file| self.path(file));
        format!("tls-port {port}\ntls-ca-cert-file {ca}\ntls-cert-file {cert}\ntls-key-file {key}")
    }

    /// The lines with which a server speaks only TLS, to clients and to its peers.
    pub fn only_tls(&self) -> String {
        self.lines(0).replace("tls-port 0", "port 0\ntls-port $PORT\ntls-replication yes")
    }

    /// A client's files as the query of a URL, without the `?`; each key starts with `prefix`.
    pub fn query(&self, prefix: &str) -> String {
        let [ca, cert, key] = ["ca.pem", "client.pem", "client.key"].map(|file| self.path(file));
        format!("{prefix}tls-ca={ca}&{prefix}tls-cert={cert}&{prefix}tls-key={key}")
    }
}

/// A server that rlock reaches over TLS with a client certificate. Its plain port and socket are for the test itself.
pub struct Tls {
    servers: [Server; 1],
    port: u16,
    pub certificates: Certificates,
}

impl Tls {
    /// A server with extra configuration lines.
    pub fn with(lines: &[&str]) -> Self {
        let certificates = Certificates::new();
        let port = free_port();
        let server = Server::with(&[&[certificates.lines(port).as_str()], lines].concat());
        Self { servers: [server], port, certificates }
    }

    /// Its TLS port on 127.0.0.1.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Its URL through a proxy on `port`.
    pub fn url_at(&self, port: u16) -> String {
        format!("rediss://127.0.0.1:{port}?{}", self.certificates.query(""))
    }

    pub fn servers(&self) -> &[Server] {
        &self.servers
    }

    pub fn servers_mut(&mut self) -> &mut [Server] {
        &mut self.servers
    }
}

impl TestStore for Tls {
    fn start() -> Self {
        Self::with(&[])
    }

    fn url(&self) -> String {
        self.url_at(self.port)
    }
}
