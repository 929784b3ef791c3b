//! The checks of `doctor -k` for a key whose table has a command. They send no request to the store.

use std::collections::BTreeSet;
use std::fs::Metadata;
use std::os::unix::fs::MetadataExt as _;
use std::path::{self, Path, PathBuf};

use crate::key::Key;
use crate::run::find_program;
use crate::settings::Settings;
use crate::store::doctor::Finding;
use crate::text::quoted;

const PROGRAM: &str = "program";
const WRITERS: &str = "config_writers";

/// The mode bits that let the group or others write.
const OTHERS_WRITE: u32 = 0o022;

/// Returns what would keep the command of `key` from starting, and who else could replace it.
pub(super) fn findings(settings: &Settings, key: &Key) -> Vec<Finding> {
    let key = settings.store.url.canonical(key).unwrap_or(key.clone());
    let Some((run, file)) = settings.audit.declared_run(&key) else { return Vec::new() };
    let mut findings = Vec::new();
    if let Some(refusal) = &run.refusal {
        let what = "the key's command would be refused";
        findings.push(Finding::problem(PROGRAM, what, "its runs exit 64", refusal.without_verdict()));
    }
    if let Err(error) = find_program(&run).and_then(|program| program.check_line().and(program.check_interpreter())) {
        let what = "the key's command cannot be started";
        let why = "its runs fail, unless they have another user, PATH or directory than this shell";
        findings.push(Finding::problem(PROGRAM, what, why, error.to_string()));
    }
    findings.extend(other_writers(file));
    findings
}

/// Returns a finding for each way in which somebody other than its owner and root can change or replace `file`.
fn other_writers(file: &Path) -> Vec<Finding> {
    let Ok(owner) = file.metadata().map(|stat| stat.uid()) else { return Vec::new() };
    let finding = |path: PathBuf| {
        let stat = path.symlink_metadata().ok()?;
        let name = quoted(&path.to_string_lossy());
        let (what, fix) = if ![0, owner].contains(&stat.uid()) {
            (format!("{name} belongs to another user than the config file"), format!("chown -h {owner} {name}"))
        } else if is_open(&stat) {
            (format!("others than its owner can write to {name}"), format!("chmod go-w {name}"))
        } else {
            return None;
        };
        let fix = if stat.is_file() { fix } else { format!("move the config file elsewhere, or run: {fix}") };
        Some(Finding::problem(
            WRITERS,
            what,
            "whoever can change the config file chooses what the job's user runs",
            fix,
        ))
    };
    way_to(file).into_iter().filter_map(finding).collect()
}

/// Whether others can write to a file, or replace the entries of a directory. The mode of a link means nothing.
fn is_open(stat: &Metadata) -> bool {
    let is_sticky = stat.is_dir() && stat.mode() & libc::S_ISVTX != 0;
    stat.mode() & OTHERS_WRITE != 0 && !is_sticky && !stat.is_symlink()
}

/// `file`, and every directory and link that leads to it.
fn way_to(file: &Path) -> BTreeSet<PathBuf> {
    let mut way = BTreeSet::new();
    let mut pending = Vec::from_iter(path::absolute(file));
    while let Some(path) = pending.pop() {
        for step in path.ancestors() {
            // Resolve the directory, so that each step has only one name.
            let directory = step.parent().and_then(|parent| parent.canonicalize().ok());
            let named = directory.as_ref().zip(step.file_name()).map(|(directory, name)| directory.join(name));
            let is_new = way.insert(named.or_else(|| step.canonicalize().ok()).unwrap_or(step.into()));
            let target = directory.zip(step.read_link().ok()).map(|(directory, target)| directory.join(target));
            pending.extend(target.filter(|_| is_new));
        }
    }
    way
}
