//! What only PostgreSQL has: libpq's URLs, roles, poolers and standbys.

mod backups;
mod batches;
mod failover;
mod guest;
mod hardened;
mod init;
mod neighbours;
mod pooler;
mod queue;
mod restore_rights;
mod restore_steps;
mod restores;
mod route;
mod session;
mod stalls;
mod tables;
mod transactions;
mod urls;
mod variables;

use kit::{Cmd, Done, PgServer};

type Fixture = kit::Fixture<PgServer>;

/// A server with these settings, whose tables a run has used.
fn used(settings: &str) -> Fixture {
    let fixture = Fixture::at(PgServer::with(settings));
    fixture.run("first", &["-q", "true"]).done().is(0, "");
    fixture
}

/// A server without tables.
fn empty() -> Fixture {
    Fixture::at(PgServer::empty(""))
}

fn init(fixture: &Fixture, url: &str) -> Done {
    fixture.rlock(["init", "-q"]).env("RLOCK_URL", url).done()
}

fn doctor(fixture: &Fixture, url: &str) -> Done {
    fixture.rlock(["doctor", "--accept=fsync,ttl"]).env("RLOCK_URL", url).done()
}

fn acl(fixture: &Fixture, url: &str) -> String {
    fixture.rlock(["doctor", "--acl=*"]).env("RLOCK_URL", url).done().code(0).stdout
}

/// How many of rlock's connections meet this condition.
fn connections(server: &PgServer, condition: &str) -> usize {
    let query = format!("SELECT count(*) FROM pg_stat_activity WHERE application_name = 'rlock' AND ({condition})");
    server.sql(&query).parse().unwrap()
}

fn has(bytes: &[u8], text: &str) -> bool {
    String::from_utf8_lossy(bytes).contains(text)
}

/// A shell line with PostgreSQL's programs, which log in as the database's owner.
fn as_owner(fixture: &Fixture, line: &str) -> Cmd {
    let programs = kit::postgres_program("psql").with_file_name("");
    let variables =
        format!("PATH={}:$PATH PGHOST=127.0.0.1 PGPORT={} PGUSER=app", kit::quoted(programs), fixture.store.port);
    fixture.through("sh", &["-ec", &format!("export {variables}; {line}")])
}
