//! `install.sh`, run for real in an empty prefix, and the scripts under shellcheck.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

const BINARY: &str = env!("CARGO_BIN_EXE_rlock");

fn install(prefix: &Path, args: &[&str]) -> Output {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("install.sh");
    kit::isolated("sh").arg(script).args(args).env("PREFIX", prefix).current_dir("/").output().unwrap()
}

fn printed(output: &Output) -> String {
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr[..]].concat()).into_owned()
}

fn files_below(dir: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() { found.append(&mut files_below(&path)) } else { found.push(path) }
    }
    found.sort();
    found
}

#[test]
#[ignore = "slow: takes 2 s"]
fn it_installs_replaces_and_removes() {
    let dir = kit::tempdir();
    let prefix = dir.path().join("a prefix");
    let first = install(&prefix, &["--binary", BINARY]);
    assert!(first.status.success(), "{first:?}");
    let program = prefix.join("bin/rlock");
    let files = files_below(&prefix);
    for file in &files {
        assert!(printed(&first).contains(&format!("installed {}\n", file.display())), "{file:?} in {first:?}");
    }
    for name in [
        "bin/rlock",
        "share/man/man1/rlock.1",
        "share/man/man1/rlock-run.1",
        "share/man/man7/rlock-cron.7",
        "share/man/man7/rlock-fencing.7",
        "share/man/man7/rlock-redis.7",
        "share/man/man7/rlock-etcd.7",
        "share/bash-completion/completions/rlock",
        "share/doc/rlock/CHANGELOG.md",
        "share/doc/rlock/examples/crontab",
        "share/zsh/site-functions/_rlock",
        "share/fish/vendor_completions.d/rlock.fish",
    ] {
        assert!(files.contains(&prefix.join(name)), "{name} in {files:?}");
    }
    let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
    assert_eq!((mode(&program), mode(&prefix.join("share/man/man1/rlock.1"))), (0o755, 0o644));
    assert!(Command::new(&program).arg("--version").output().unwrap().status.success());

    let before = fs::metadata(&program).unwrap().ino();
    let again = install(&prefix, &["--binary", BINARY]);
    assert!(again.status.success(), "{again:?}");
    assert_ne!(fs::metadata(&program).unwrap().ino(), before, "it is replaced by rename");
    assert_eq!(files_below(&prefix), files, "nothing is left over");

    fs::write(prefix.join("bin/other"), "").unwrap();
    let removed = install(&prefix, &["--uninstall"]);
    assert!(removed.status.success() && printed(&removed).contains("removed"), "{removed:?}");
    assert_eq!(files_below(&prefix), [prefix.join("bin/other")]);
    let none = install(&prefix, &["--uninstall"]);
    assert!(!none.status.success() && printed(&none).contains("rlock is not installed under"), "{none:?}");
}

#[test]
#[ignore = "needs git and man"]
fn a_clean_clone_has_all_it_installs_and_man_shows_it() {
    let dir = kit::tempdir();
    let clone = dir.path().join("clone");
    let prefix = dir.path().join("prefix");
    let cloned = Command::new("git").args(["clone", "-q", env!("CARGO_MANIFEST_DIR")]).arg(&clone).output().unwrap();
    assert!(cloned.status.success(), "{}", printed(&cloned));
    let done =
        Command::new(clone.join("install.sh")).args(["--binary", BINARY]).env("PREFIX", &prefix).output().unwrap();
    assert!(done.status.success(), "{}", printed(&done));
    let pages = files_below(&prefix.join("share/man"));
    assert!(pages.len() > 5, "{pages:?}");
    for (page, section) in pages.iter().map(|page| page.file_name().unwrap().to_str().unwrap().split_once('.').unwrap())
    {
        let mut man = Command::new("man");
        let shown = man.arg("-M").arg(prefix.join("share/man")).arg(page).env("MANPAGER", "cat").output().unwrap();
        let source = crate::docs::read(&format!("man/{page}.{section}"));
        let title = source.strip_prefix(".so man7/").map_or(page, |target| target.trim_end_matches(".7\n"));
        assert!(
            shown.status.success() && printed(&shown).contains(&format!("{title}({section})")),
            "{page}: {}",
            printed(&shown)
        );
    }
}

#[test]
#[ignore = "needs fish and zsh"]
fn it_says_how_to_load_the_completions() {
    let dir = kit::tempdir();
    let output = printed(&install(&dir.path().join("a prefix"), &["--binary", BINARY]));
    for (shell, check) in [
        ("fish", "complete -C 'rlock force-r' | grep -q force-release"),
        ("zsh", "autoload -U compinit; compinit -u -D; [[ -n $_comps[rlock] ]]"),
        ("bash", "complete -p rlock"),
    ] {
        let hint = output.lines().find(|line| line.contains(&format!("for completions in {shell}"))).expect(&output);
        let script = format!("{}; {check}", hint.rsplit_once(": ").unwrap().1);
        let loaded = kit::isolated(shell).args(["-c", &script]).env("HOME", dir.path()).output().unwrap();
        assert!(loaded.status.success(), "{script}: {}", printed(&loaded));
    }
}

#[test]
fn it_fails_in_one_line() {
    let dir = kit::tempdir();
    for (args, part) in [
        (&["--frob"][..], "unknown argument --frob"),
        (&["--static", "--binary", BINARY], "give only one of them"),
        (&["--binary"], "--binary needs a FILE"),
        (&["--binary", "/proc/nonexistent/rlock"], "there is no program /proc/nonexistent/rlock"),
    ] {
        let output = install(dir.path(), args);
        assert!(!output.status.success(), "{output:?}");
        assert!(printed(&output).contains(part) && printed(&output).lines().count() == 1, "{output:?}");
    }
    let file = dir.path().join("file");
    fs::write(&file, "").unwrap();
    let output = install(&file, &["--binary", BINARY]);
    assert!(!output.status.success() && printed(&output).contains("choose another PREFIX"), "{output:?}");
}

#[test]
fn the_example_config_is_valid_with_every_setting_uncommented() {
    let fixture = kit::Fixture::<kit::Directory>::new();
    let example = include_str!("../../examples/config.toml");
    for text in [example.to_owned(), example.replace("\n# ", "\n## ").replace("\n#", "\n")] {
        fixture.write("config", text);
        fixture.run("job", &["--config=config", "--report=report", "true"]).done().is(0, "");
    }
}

#[test]
#[ignore = "needs shellcheck"]
fn the_scripts_are_clean() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let scripts =
        ["install.sh", "scripts/test.sh", "benches/peers.sh", ".ci/run", "src/subcommand/completions/dynamic.bash"];
    let checked = Command::new("shellcheck").arg("--external-sources").args(scripts).current_dir(root).output();
    let checked = checked.expect("shellcheck");
    assert!(checked.status.success(), "{}", printed(&checked));
}
