//! The public Rust interface is exactly that of the last release. What a release makes public must stay for ever.

use std::collections::BTreeSet;

use super::{assert_none, listing, modules, parse};

const RELEASED: &str = "tests/interface/880c8290/rust.txt";

/// The types that rlock's own parsers and reports fill. Only these may gain fields and variants.
const OPEN: &str = "\
    AcquireArgs CheckArgs ClaimNotice ClaimView Cli Command Deadlock DoctorArgs DoctorSettings DoctorView Endpoints \
    FenceArgs ForceRelease ForceReleaseNotice ForceReleaseSettings ForeignView ForeignWaiterView Format Global \
    HolderView HttpResponse KeyView Level LockArgs Monitor MonitorArgs NotRecorded Notice OnLostArg OnceNotice \
    OnceView Output Owner ParseExit PauseNotice PausedView ReleaseArgs RenewArgs Report ReportTarget RunArgs \
    RunNotice RunSettings Selection ServerView Settings Shell StoreSettings Task TaskArgs Thresholds TimelineView \
    Totals WaiterView Watched";

/// The lines that are gone (`-`) and those that may not be added (`+`).
fn breaks(released: &BTreeSet<String>, ours: &BTreeSet<String>) -> Vec<String> {
    let may_be_added = |line: &str| {
        let (owner, member) = line.split_once(' ').unwrap();
        OPEN.split(' ').any(|open| open == owner) && (member.starts_with("field ") || member.starts_with("variant "))
    };
    let added = ours.difference(released).filter(|line| !may_be_added(line)).map(|line| format!("+ {line}"));
    released.difference(ours).map(|line| format!("- {line}")).chain(added).collect()
}

#[test]
#[ignore = "slow: takes 6 s"]
fn the_public_items_are_those_of_the_release() {
    let ours = listing::of(&modules());
    if let Ok(release) = std::env::var("RLOCK_RECORD") {
        let path = crate::docs::root(&format!("tests/interface/{release}/rust.txt"));
        assert!(!path.exists(), "{release}/rust.txt is recorded already");
        std::fs::write(path, Vec::from_iter(ours.clone()).join("\n") + "\n").unwrap();
    }
    assert_none(breaks(&crate::docs::read(RELEASED).lines().map(Into::into).collect(), &ours));
}

const SAMPLE: &str = "pub mod a { pub fn f(x: u8) -> S {} #[derive(Clone)] pub struct S { pub x: u8 } pub enum E { A }
    impl S { pub fn m(&self) {} } pub trait T { fn t(&self) {} } pub struct Cli { pub y: u8 } pub enum Notice { N(u8) } }";

fn breaks_of_edit(old: &str, new: &str) -> Vec<String> {
    assert_eq!(SAMPLE.matches(old).count(), 1, "{old}");
    let [released, ours] = [SAMPLE, &SAMPLE.replace(old, new)].map(|text| listing::of(&parse([("lib", text)])));
    breaks(&released, &ours)
}

#[test]
fn planted_changes_are_refused() {
    for (old, new, found) in [
        ("pub enum E", "#[doc(hidden)] pub fn g() {} pub enum E", "+ rlock::a::g fn g()"),
        ("pub mod a", "pub use a::S as Alias; pub mod a", "+ rlock::Alias = S"),
        ("pub mod a", "pub use a::*; pub mod a", "+ rlock::E = E"),
        ("pub mod a", "pub use nix::Pid; pub mod a", "+ use nix::Pid"),
        ("pub mod a", "mod b { impl crate::a::S { pub fn n() {} } } pub mod a", "+ S fn n()"),
        ("pub mod a", "impl Copy for a::S {} pub mod a", "+ S impl Copy"),
        ("pub mod a", "mod a", "- rlock::a::S = S"),
        ("f(x: u8)", "f(x: u16)", "- rlock::a::f fn f(u8) -> S"),
        ("m(&self)", "m(&mut self)", "- S fn m(&self)"),
        ("#[derive(Clone)]", "", "- S impl Clone"),
        ("pub x: u8", "pub x: u8, pub z: u8", "+ S field z: u8"),
        ("pub x: u8", "pub x: u8, z: u8", "+ S field (private)"),
        ("{ A }", "{ A, B }", "+ E variant B"),
        ("fn t(&self) {}", "fn t(&self);", "- T provides fn t(&self)"),
        ("fn t(&self) {}", "fn t(&self) {} fn u() {}", "+ T provides fn u()"),
        ("pub y: u8", "pub y: u16", "- Cli field y: u8"),
        ("N(u8)", "N(u8, u8)", "- Notice variant N (u8)"),
    ] {
        let breaks = breaks_of_edit(old, new);
        assert!(breaks.contains(&found.into()), "{new}: {breaks:?}");
    }
}

#[test]
fn moves_private_items_and_additions_to_open_types_pass() {
    for (old, new) in [
        ("pub fn f(x: u8) -> S {}", "pub use b::f; mod b { pub fn f(mut y: u8) -> super::S {} }"),
        ("pub enum E { A }", "pub use self::b::*; mod b { pub enum E { A } pub(crate) fn g() {} }"),
        ("pub mod a", "mod b { struct S; impl Copy for S {} trait P {} impl P for crate::a::S {} } pub mod a"),
        ("pub y: u8", "pub y: u8, pub z: u8"),
        ("N(u8)", "N(u8), M { z: u8 }"),
    ] {
        assert_none(breaks_of_edit(old, new));
    }
}
