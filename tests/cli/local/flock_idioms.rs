//! Scripts that were converted line by line print under rlock what they print under the real flock.

use std::os::unix::fs::PermissionsExt as _;
use std::sync::Mutex;
use std::{fs, thread};

use super::Fixture;

const IDIOMS: &str = include_str!("flock_idioms.txt");
/// Moves the options of `locked` to `$options`.
const SPLIT: &str = "name=$1; shift; options=
while :; do case $1 in -w | -E) options=\"$options $1 $2\"; shift 2 ;; -*) options=\"$options $1\"; shift ;; *) break ;; esac; done";
const AT_ONCE: usize = 4;

#[derive(Clone, Copy)]
enum Tool {
    Flock,
    Rlock,
}

struct Idiom {
    title: &'static str,
    script: &'static str,
}

impl Idiom {
    fn all() -> impl Iterator<Item = Self> {
        let parts = IDIOMS.split("\n== ").skip(1).map(|part| part.split_once('\n').unwrap());
        parts.map(|(title, script)| Self { title, script })
    }

    fn runs_in(&self, shell: &str) -> bool {
        let name = shell.split(' ').next().unwrap();
        self.title.split_once('[').is_none_or(|(_, shells)| shells.split([' ', ']']).any(|one| one == name))
    }

    /// The commands `lock`, `unlock` and `locked`.
    fn commands(&self, tool: Tool) -> [String; 3] {
        let extra = if self.title.contains("--no-reenter") { "--no-reenter" } else { "" };
        match tool {
            Tool::Flock => [
                r#"shift; exec flock -E 75 "$@""#.into(),
                r#"exec flock -u "$@""#.into(),
                format!("{SPLIT}\nexec flock -E 75 $options \"$name\" \"$@\""),
            ],
            Tool::Rlock => [
                format!(r#"exec "$R" hold {extra} -k "$@""#),
                r#"exec "$R" hold -u "$@""#.into(),
                format!("{SPLIT}\nexec \"$R\" run {extra} -k \"$name\" $options -- \"$@\""),
            ],
        }
    }

    /// Its exit code and stdout, and its stderr.
    fn run(&self, shell: &str, tool: Tool) -> ((Option<i32>, String), String) {
        let fixture = Fixture::new();
        let [lock, unlock, locked] = self.commands(tool);
        let wait = r#"until [ -e "$1" ]; do sleep 0.02; done"#.into();
        fs::create_dir(fixture.path("bin")).unwrap();
        for (name, text) in [("lock", lock), ("unlock", unlock), ("locked", locked), ("await", wait)] {
            fixture.write(name, format!("#!/bin/sh\n{text}\n"));
            fs::set_permissions(fixture.path(name), fs::Permissions::from_mode(0o755)).unwrap();
            // A file that this process has written may be open in another thread's child, and then cannot be run.
            kit::copied(fixture.path(name).to_str().unwrap(), &fixture.path("bin").join(name));
        }
        fixture.write("script", self.script);
        let path = format!("{}:{}", fixture.path("bin").display(), kit::search_path());
        let words: Vec<_> = shell.split(' ').chain(["./script"]).collect();
        let done = fixture.through("env", &words).env("PATH", path).env("SH", shell).done();
        ((done.status.code(), done.stdout), done.stderr)
    }
}

fn agree_in(shell: &str) {
    assert!(Idiom::all().count() > 50);
    let pending = Mutex::new(Idiom::all().filter(|idiom| idiom.runs_in(shell)));
    let next = || pending.lock().unwrap().next();
    thread::scope(|scope| {
        for _ in 0..AT_ONCE {
            scope.spawn(|| {
                while let Some(idiom) = next() {
                    let (expected, _) = idiom.run(shell, Tool::Flock);
                    let (found, stderr) = idiom.run(shell, Tool::Rlock);
                    assert!(!expected.1.is_empty(), "{}", idiom.title);
                    assert_eq!(found, expected, "{shell}: {}\n{stderr}", idiom.title);
                }
            });
        }
    });
}

#[test]
#[ignore = "slow: takes 15 s"]
fn they_agree_in_bash() {
    agree_in("bash");
}

#[test]
#[ignore = "needs dash, zsh and busybox"]
fn they_agree_in_the_other_shells() {
    for shell in ["dash", "zsh -f", "busybox sh"] {
        agree_in(shell);
    }
}
