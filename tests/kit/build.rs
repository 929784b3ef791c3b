//! Finds out whether `redis-server` is installed, because a test can be marked as ignored only when it is compiled.
//!
//! Each run of this script makes Cargo rebuild the tests, so it watches as little as it can.

#![allow(clippy::print_stdout, reason = "Cargo reads it")]

use std::env;
use std::path::Path;

/// Where an installation puts the program without a change to PATH.
const USUAL_FOLDERS: [&str; 2] = ["/usr/bin", "/usr/local/bin"];

fn main() {
    println!("cargo::rustc-check-cfg=cfg(has_redis)");
    let path = env::var_os("PATH").unwrap_or_default();
    let found = env::split_paths(&path).map(|folder| folder.join("redis-server")).find(|file| file.is_file());
    if let Some(program) = found {
        println!("cargo::rustc-cfg=has_redis");
        println!("cargo::rerun-if-changed={}", program.display());
        return;
    }
    println!("cargo::rerun-if-env-changed=PATH");
    for folder in USUAL_FOLDERS.into_iter().filter(|folder| Path::new(folder).is_dir()) {
        println!("cargo::rerun-if-changed={folder}");
    }
}
