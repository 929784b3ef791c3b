//! Finding and building the programs to measure.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::{env, fs, io};

const CHECKOUT: &str = env!("CARGO_MANIFEST_DIR");
/// The settings of the profile `dist`, for builds that know only `release`.
const AS_RELEASED: [(&str, &str); 2] =
    [("CARGO_PROFILE_RELEASE_LTO", "fat"), ("CARGO_PROFILE_RELEASE_CODEGEN_UNITS", "1")];

pub(crate) fn in_path(name: &str) -> Option<PathBuf> {
    env::split_paths(&env::var_os("PATH")?).map(|folder| folder.join(name)).find(|path| path.is_file())
}

/// Keeps stdout clear for the table.
fn succeeds(command: &mut Command) -> bool {
    command.stdout(io::stderr()).status().is_ok_and(|status| status.success())
}

/// Installs the tests' Consul if that is possible.
pub(crate) fn has_consul() -> bool {
    Command::new(format!("{CHECKOUT}/scripts/consul.sh")).arg("--path").output().is_ok_and(|done| done.status.success())
}

/// The static floor uses musl, as the static rlock does.
pub(crate) fn floor(dir: &Path, is_static: bool) -> Option<PathBuf> {
    let compiler = if is_static { "musl-gcc" } else { "cc" };
    let source = dir.join("floor.c");
    let program = dir.join(format!("floor-{compiler}"));
    fs::write(&source, include_str!("floor.c")).unwrap();
    let mut command = Command::new(compiler);
    command.args(is_static.then_some("-static")).args(["-O2", "-Wall", "-s", "-o"]).args([&program, &source]);
    succeeds(&mut command).then_some(program)
}

pub(crate) fn static_rlock(dir: &Path) -> Option<PathBuf> {
    let mut command = Command::new(format!("{CHECKOUT}/install.sh"));
    let status = command.arg("--static").envs(AS_RELEASED).env("PREFIX", dir).stdout(Stdio::null()).status().unwrap();
    status.success().then(|| dir.join("bin/rlock"))
}

/// The file `name`, or else the release build of that commit, which is kept for the next run.
pub(crate) fn older_rlock(name: &str) -> PathBuf {
    if Path::new(name).is_file() {
        return name.into();
    }
    let git = |args: &[&str]| Command::new("git").args(["-C", CHECKOUT]).args(args).output().unwrap().stdout;
    let commit = String::from_utf8(git(&["rev-parse", "--verify", &format!("{name}^{{commit}}")])).unwrap();
    if commit.is_empty() {
        let line = format!("--older {name} is neither a file nor a commit; see `git log`\n");
        clap::Error::raw(clap::error::ErrorKind::InvalidValue, line).exit();
    }
    let target = Path::new(env!("CARGO_TARGET_TMPDIR")).join("older");
    let program = target.join(commit.trim());
    if !program.exists() {
        // Outside the checkout, whose workspace and settings must not apply.
        let source = tempfile::tempdir().unwrap();
        fs::write(source.path().join("tar"), git(&["archive", commit.trim()])).unwrap();
        // With the commit's own file times, Cargo would take an earlier build for current.
        assert!(succeeds(Command::new("tar").args(["-xmf", "tar"]).current_dir(&source)));
        let build = ["build", "--release", "--locked", "--bin=rlock", "--target-dir"];
        let mut cargo = Command::new("cargo");
        cargo.envs(AS_RELEASED);
        assert!(succeeds(cargo.args(build).arg(&target).current_dir(&source)), "{name} does not build");
        fs::copy(target.join("release/rlock"), &program).unwrap();
    }
    program
}
