//! Finds the calls, constants and paths that only Linux has. They belong in `src/sys`.

use syn::visit::{self, Visit};

const IDENTIFIERS: &str = "signalfd SignalFd SfdFlags timerfd TimerFd eventfd EventFd SigEvent prctl ptrace unshare \
                           syscall mallopt ppoll pipe2 gettid statfs fstatfs posix_fallocate renameat2 makedev \
                           CLOCK_BOOTTIME O_PATH O_TMPFILE O_NOATIME SeqPacket SOCK_CLOEXEC SOCK_NONBLOCK MSG_TRUNC \
                           SI_KERNEL SI_USER SI_QUEUE SI_TKILL __WALL F_SETSIG F_OFD_SETLK";

const DIRECTORIES: [&str; 3] = ["/proc", "/sys", "/dev/shm"];

struct Found(Vec<String>);

impl Visit<'_> for Found {
    fn visit_item_mod(&mut self, module: &syn::ItemMod) {
        if module.ident != "tests" {
            visit::visit_item_mod(self, module);
        }
    }

    fn visit_ident(&mut self, name: &syn::Ident) {
        if IDENTIFIERS.split(' ').any(|banned| name == banned) {
            self.0.push(name.to_string());
        }
    }

    fn visit_lit_str(&mut self, literal: &syn::LitStr) {
        let text = literal.value();
        if DIRECTORIES.iter().any(|directory| super::is_within(&text, directory)) {
            self.0.push(text);
        }
    }

    fn visit_macro(&mut self, call: &syn::Macro) {
        self.visit_expr(&super::arguments(call));
    }
}

/// What the file uses of them, outside comments and unit tests.
pub(crate) fn uses(file: &syn::File) -> Vec<String> {
    let mut found = Found(Vec::new());
    found.visit_file(file);
    found.0
}

#[test]
fn planted_uses_are_found() {
    let text = r#"use nix::sys::prctl;
        /// Needs no signalfd.
        fn f() { open(format!("/proc/{pid}"), OFlag::O_PATH); print("/proceed"); print("cannot read /proc"); }
        mod tests { use nix::sys::eventfd; }"#;
    assert_eq!(uses(&syn::parse_file(text).unwrap()), ["prctl", "/proc/{pid}", "O_PATH"]);
}
