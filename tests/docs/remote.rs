//! Runs the recipes of docs/reference/fencing.md against real servers. `remote.sh` sets those up, and judges.

use std::path::Path;

use crate::docs::commands::host::{self, Step, Workdir};
use crate::docs::markdown::blocks;
use crate::docs::read;

/// `programs` has those that the host lacks.
fn never_overlaps(heading: &str, programs: Option<&Path>) {
    let recipe = blocks(&read("docs/reference/fencing.md")).into_iter().find(|block| block.heading == heading).unwrap();
    let judge = read("tests/docs/remote.sh");
    let path = programs.map(|folder| format!("PATH=$PATH:{}\n", kit::quoted(folder))).unwrap_or_default();
    let script = format!("{path}cat > recipe <<'END'\nexec {}END\nset -- '{heading}'\n{judge}", recipe.text);
    if let Err(failure) = host::run(Workdir::Stubs, &[Step::new(recipe.line, script)]) {
        panic!("{failure}");
    }
}

#[test]
#[ignore = "needs root, iproute2 and OpenSSH"]
fn ssh() {
    never_overlaps("ssh", None);
}

#[test]
#[ignore = "needs root, iproute2 and PostgreSQL"]
fn psql() {
    never_overlaps("psql", None);
}

#[test]
#[ignore = "needs root, iproute2 and sudo"]
fn sudo() {
    never_overlaps("sudo", None);
}

#[test]
#[ignore = "long: needs root, iproute2, Docker's client and podman"]
fn long_docker() {
    // The host hides /usr/local/bin.
    let programs = kit::tempdir();
    let path = std::env::var_os("PATH").unwrap();
    let client = std::env::split_paths(&path).map(|folder| folder.join("docker")).find(|file| file.exists()).unwrap();
    kit::copied(client.to_str().unwrap(), &programs.path().join("docker"));
    never_overlaps("docker run", Some(programs.path()));
    never_overlaps("docker exec", Some(programs.path()));
}
