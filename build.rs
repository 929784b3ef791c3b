//! Linker settings that shorten the start of a run. The figures are fractions of the time that flock(1) needs for `true`.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

/// The functions that a run executes, one pattern a line; benches/hot.sh writes it.
const HOT: &str = "packaging/hot.txt";

fn main() {
    println!("cargo:rerun-if-changed={HOT}");
    println!("cargo:rerun-if-env-changed=RLOCK_PIE");
    let is = |name: &str, value: &str| env::var(name).is_ok_and(|set| set == value);
    // Link the unwinder statically: loading libgcc_s costs 0.1. gcc, which drives the link, ships both forms.
    if is("CARGO_CFG_TARGET_OS", "linux") && is("CARGO_CFG_TARGET_ENV", "gnu") {
        println!("cargo:rustc-link-lib=static:+whole-archive,-bundle=gcc_eh");
    }
    if !is("PROFILE", "release") {
        return;
    }
    // A run uses a fifth of the code. Scattered, that touches nearly every 64 KiB that the kernel maps at a time: 0.1.
    let mut arguments = Vec::from_iter(script().map(|path| format!("-T{}", path.display())));
    // Relocations dirty 18 pages: 0.05. The stack, the heap and libc stay at random addresses.
    let is_static = env::var("CARGO_CFG_TARGET_FEATURE").is_ok_and(|features| features.contains("crt-static"));
    if is("CARGO_CFG_TARGET_ENV", "gnu") && !is_static && !is("RLOCK_PIE", "1") {
        arguments.push("-no-pie".into());
    }
    for argument in arguments.iter().filter(|argument| links_with(argument) == Some(true)) {
        println!("cargo:rustc-link-arg-bins={argument}");
    }
}

/// Writes a linker script that puts the hot functions side by side.
fn script() -> Option<PathBuf> {
    // GNU ld takes minutes unless each pattern has a statement of its own and begins with literal text.
    let statement = |name| format!("*(.text.{name} .text.unlikely.{name})");
    let hot = fs::read_to_string(HOT).ok()?;
    let hot = hot.lines().map(statement).collect::<Vec<_>>().join("\n");
    let runtime = "*crt*.o(.text) *libc.a:*(.text .text.*) *(.text.*dlmalloc*)";
    let path = Path::new(&env::var_os("OUT_DIR")?).join("hot.ld");
    fs::write(&path, format!("SECTIONS {{ .text.hot : {{ {runtime}\n{hot} }} }} INSERT BEFORE .text;\n")).ok()?;
    Some(path)
}

/// Whether an empty program links with `argument`. gold and mold cannot read the script.
fn links_with(argument: &str) -> Option<bool> {
    let folder = env::var_os("OUT_DIR")?;
    let source = Path::new(&folder).join("probe.rs");
    fs::write(&source, "fn main() {}").ok()?;
    let mut rustc = Command::new(env::var_os("RUSTC")?);
    rustc.arg(source).arg("--out-dir").arg(folder).arg("--target").arg(env::var_os("TARGET")?);
    rustc.args(env::var("CARGO_ENCODED_RUSTFLAGS").ok()?.split_terminator('\x1f'));
    rustc.args(env::var("RUSTC_LINKER").map(|linker| format!("-Clinker={linker}")));
    Some(rustc.arg(format!("-Clink-arg={argument}")).output().ok()?.status.success())
}
