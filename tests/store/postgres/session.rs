//! A psql that stays connected, and runs one statement at a time.

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{ChildStdout, Command, Stdio};

use kit::{Killed, PgServer};

/// A session that ends at its first error, or on drop.
pub(super) struct Session {
    psql: Killed,
    output: BufReader<ChildStdout>,
}

impl Session {
    /// The superuser's session, whose details no other role can see. The server knows it by the name of this `program`.
    pub(super) fn open(server: &PgServer, program: &str) -> Self {
        Self::at(server.port, "postgres", program)
    }

    /// The session of `user`, on the server or pooler at `port`.
    pub(super) fn at(port: u16, user: &str, program: &str) -> Self {
        let mut command = Command::new(kit::postgres_program("psql"));
        command.args(["-XAtq", "--set=ON_ERROR_STOP=1", "-h127.0.0.1", "-U", user, &format!("-p{port}"), "app"]);
        let mut psql =
            Killed(command.env("PGAPPNAME", program).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap());
        Self { output: BufReader::new(psql.0.stdout.take().unwrap()), psql }
    }

    #[track_caller]
    pub(super) fn run(&mut self, statement: &str) {
        writeln!(self.psql.0.stdin.as_mut().unwrap(), "{statement};\n\\echo done").unwrap();
        assert!((&mut self.output).lines().any(|line| line.unwrap() == "done"), "it has failed: {statement}");
    }
}
