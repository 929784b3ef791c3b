//! PostgreSQL: `sql` has the tables and their rows, as `pg_dump` writes them. They are loaded unchanged.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use kit::{Clocks, Cmd, Fixture, PgServer, TestStore, free_port, postgres_program};
use rlock::clock::wall_ms;

use super::{AGE_MS, EARLIER_MS, Stored, Tokens};
use crate::upgrade::snapshot::Snapshot;

/// A server with a clock that can be set.
pub(super) struct Database {
    server: PgServer,
    clocks: Clocks,
}

impl Database {
    fn file(&self) -> PathBuf {
        self.server.dir.path().join("fixture.sql")
    }

    /// A program of PostgreSQL that reads or writes [`Self::file`].
    fn client(&self, program: &str, args: &[&str]) -> Cmd {
        let mut command = Command::new(postgres_program(program));
        command.args(args).arg("--file").arg(self.file()).arg(self.url());
        Cmd(command)
    }
}

impl TestStore for Database {
    fn start() -> Self {
        let clocks = Clocks::new();
        clocks.set_shared(wall_ms() - AGE_MS);
        Self { server: PgServer::placed(free_port(), "", |command| clocks.shared(command)), clocks }
    }

    fn url(&self) -> String {
        self.server.url()
    }
}

impl Stored for Database {
    fn dump(&self, snapshot: &mut Snapshot) {
        snapshot.add(&format!("at_ms {}", wall_ms() - AGE_MS), "");
        let dump = self.client("pg_dump", &["--no-owner", "--inserts"]);
        dump.env("PGOPTIONS", "-c bytea_output=escape").done().code(0);
        let dump = fs::read_to_string(self.file()).unwrap();
        let is_of_client = |line: &str| ["--", "\\", "SET "].iter().any(|start| line.starts_with(start));
        let statements: Vec<_> = dump.lines().filter(|line| !line.is_empty() && !is_of_client(line)).collect();
        snapshot.add("sql", &statements.join("\n"));
    }

    fn load(&self, snapshot: &Snapshot) -> Tokens {
        self.set_clock(snapshot.at_ms() - EARLIER_MS);
        fs::write(self.file(), &snapshot.get(&["sql"]).text).unwrap();
        self.client("psql", &["-Xq", "--set=ON_ERROR_STOP=1"]).done().code(0);
        Tokens::new()
    }

    fn set_clock(&self, now_ms: u64) {
        self.clocks.set_shared(now_ms);
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn the_mark_of_0_6_1_tells_restored_tables_from_new_ones() {
    for is_restored in [false, true] {
        let fixture = Fixture::<Database>::new();
        let database = &fixture.store;
        database.server.sql("CREATE ROLE locker ROLE app; CREATE ROLE reader");
        database.server.sql(include_str!("../../interface/880c8290/acl-postgres.sql"));
        if is_restored {
            database.client("pg_dump", &["--clean"]).done().code(0);
            database.client("psql", &["-Xq"]).done().code(0);
        }

        fixture.run("job", &["true"]).done().code(0);
        let first_seen = "SELECT convert_from(value, 'UTF8')::json -> 'is_restored' FROM rlock.rlock_records \
                          WHERE name = 'first-seen'";
        assert_eq!(database.server.sql(first_seen), is_restored.to_string());
    }
}
