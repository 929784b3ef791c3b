//! A real Apache Kvrocks.

use std::fs;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::LazyLock;

use crate::process::installed_by;
use crate::{Killed, free_port, until};

/// It is installed at its first use.
static PROGRAM: LazyLock<PathBuf> = LazyLock::new(|| installed_by("kvrocks.sh").join("kvrocks"));

/// One server, killed on drop.
pub struct Kvrocks {
    child: Killed,
    port: u16,
    _dir: tempfile::TempDir,
}

impl Kvrocks {
    /// A server with extra configuration lines.
    pub fn with(lines: &[&str]) -> Self {
        let dir = crate::tempdir();
        let port = free_port();
        let file = dir.path().join("kvrocks.conf");
        let own = format!("bind 127.0.0.1\nport {port}\nworkers 2\ndir {}", dir.path().display());
        fs::write(&file, [&[own.as_str()], lines].concat().join("\n")).unwrap();
        let child = Command::new(&*PROGRAM).arg("-c").arg(file).stdout(Stdio::null()).spawn().unwrap();
        let mut server = Self { child: Killed(child), port, _dir: dir };
        let mut client = redis::Client::open(server.url()).unwrap();
        until("Kvrocks answers", || {
            assert!(server.child.0.try_wait().unwrap().is_none(), "Kvrocks does not start");
            redis::cmd("PING").exec(&mut client).is_ok()
        });
        server
    }

    pub fn url(&self) -> String {
        format!("redis://127.0.0.1:{}", self.port)
    }
}
