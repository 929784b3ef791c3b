//! A server that records what it is sent, with or without TLS, and refuses the login in the protocol of any store.

use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;

use kit::Certificates;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig, ServerConnection, StreamOwned};

/// The first byte of a TLS hello.
const HANDSHAKE: u8 = 0x16;

pub(super) struct Recorder {
    pub(super) port: u16,
    log: Arc<Mutex<String>>,
}

/// Asks for a client certificate, and does without.
pub(super) fn tls_config(files: &Certificates) -> Arc<ServerConfig> {
    let certificate = |name| CertificateDer::from_pem_file(files.path(name)).unwrap();
    #[expect(deprecated, reason = "the provider that rlock is built with")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let mut roots = RootCertStore::empty();
    roots.add(certificate("ca.pem")).unwrap();
    let verifier = WebPkiClientVerifier::builder_with_provider(roots.into(), provider.clone()).allow_unauthenticated();
    let key = PrivateKeyDer::from_pem_file(files.path("server.key")).unwrap();
    let builder = ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
    let builder = builder.with_client_cert_verifier(verifier.build().unwrap());
    Arc::new(builder.with_single_cert(vec![certificate("server.pem")], key).unwrap())
}

impl Recorder {
    pub(super) fn start(config: Arc<ServerConfig>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let recorder = Self { port: listener.local_addr().unwrap().port(), log: Arc::default() };
        let log = Arc::downgrade(&recorder.log);
        thread::spawn(move || {
            for socket in listener.incoming().flatten() {
                let Some(log) = log.upgrade() else { return };
                let config = config.clone();
                thread::spawn(move || serve(socket, config, &log));
            }
        });
        recorder
    }

    /// The bytes that came, and the words `trusted`, `certificate` and the server name for a TLS session.
    pub(super) fn log(&self) -> String {
        self.log.lock().unwrap().clone()
    }
}

impl Drop for Recorder {
    /// The listener ends at the first connection after its log is gone.
    fn drop(&mut self) {
        kit::until("the clients have left", || Arc::strong_count(&self.log) == 1);
        self.log = Arc::default();
        let _ = TcpStream::connect(("127.0.0.1", self.port));
    }
}

fn serve(mut socket: TcpStream, config: Arc<ServerConfig>, log: &Mutex<String>) -> io::Result<()> {
    let mut first = [0];
    socket.set_nodelay(true)?;
    socket.peek(&mut first)?;
    if first != [HANDSHAKE] {
        return refuse(socket, log);
    }
    let mut session = ServerConnection::new(config).unwrap();
    while session.is_handshaking() {
        session.complete_io(&mut socket)?;
    }
    let certificate = session.peer_certificates().map_or("", |_| "certificate ");
    log.lock().unwrap().extend(["trusted ", certificate, session.server_name().unwrap_or_default()]);
    refuse(StreamOwned::new(session, socket), log)
}

fn refuse(mut stream: impl Read + Write, log: &Mutex<String>) -> io::Result<()> {
    let mut buffer = [0; 8192];
    loop {
        let length = stream.read(&mut buffer)?;
        let text = String::from_utf8_lossy(&buffer[..length]);
        log.lock().unwrap().push_str(&text);
        let reply = match &buffer[..length] {
            [] => return Ok(()),
            [b'*', ..] => b"-NOAUTH Authentication required.\r\n".repeat(text.matches("\n*").count() + 1),
            frames @ [0, ..] => zookeeper_replies(frames),
            _ if text.contains("authenticate") => forbidden("authentication failed"),
            _ => forbidden("user name is empty"),
        };
        stream.write_all(&reply)?;
    }
}

fn forbidden(why: &str) -> Vec<u8> {
    format!("HTTP/1.1 403 Forbidden\r\nContent-Length: {}\r\n\r\n{why}", why.len()).into()
}

fn zookeeper_replies(mut frames: &[u8]) -> Vec<u8> {
    const LOGIN: i32 = -4;
    const NO_AUTH: i32 = -102;
    let mut words = Vec::new();
    while let Some((length, rest)) = frames.split_first_chunk() {
        match i32::from_be_bytes(*rest.first_chunk().unwrap()) {
            // The length, the version, the timeout, the session and its password.
            0 => words.extend([36, 0, 30_000, 0, 1, 16, 0, 0, 0, 0]),
            request => words.extend([16, request, 0, 0, if request == LOGIN { 0 } else { NO_AUTH }]),
        }
        frames = &rest[u32::from_be_bytes(*length) as usize..];
    }
    words.into_iter().flat_map(i32::to_be_bytes).collect()
}
