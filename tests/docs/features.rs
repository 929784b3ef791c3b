//! The manual's table of features, from what each store says of itself.

use rlock::store::{Backend, Limits};
use rlock::text::short;

use crate::docs::{assert_current, between_markers};

pub(crate) const STORES_PAGE: &str = "docs/stores/stores.md";

/// Opening a store makes no connection.
const STORES: [(&str, &str); 7] = [
    ("local", "local:/unused"),
    ("Redis", "redis://a"),
    ("quorum", "redis://a redis://b redis://c"),
    ("PostgreSQL", "postgres://a@a"),
    ("etcd", "etcd://a"),
    ("ZooKeeper", "zk://a"),
    ("Consul", "consul://a"),
];

fn column(store: &dyn Backend) -> [(&'static str, String); 9] {
    let features = store.features();
    let word = |has| String::from(if has { "yes" } else { "no" });
    [
        ("first come, first served", word(features.ordered)),
        ("shared locks", word(matches!(features.limits, Limits::Any | Limits::ExclusiveAndShared))),
        ("permits", word(matches!(features.limits, Limits::Any | Limits::ExclusiveAndPermits))),
        ("slots", word(features.slots)),
        ("`acquire`, `--hold-at-least`", word(features.detached)),
        ("`--supersede`", word(features.supersede)),
        ("`--next`", word(features.next)),
        ("least ttl", short(features.least_ttl)),
        ("greatest ttl", short(features.greatest_ttl)),
    ]
}

/// The page, with a fresh table between its two markers.
pub(crate) fn stores_page() -> String {
    let columns = STORES.map(|(_, url)| column(kit::open(url).0.as_ref()));
    let row = |name: &str, cells: [&str; STORES.len()]| format!("| {name} | {} |\n", cells.join(" | "));
    let mut table = row("feature", STORES.map(|(name, _)| name)) + &"|---".repeat(STORES.len() + 1) + "|\n";
    for (at, (name, _)) in columns[0].iter().enumerate() {
        table += &row(name, columns.each_ref().map(|column| column[at].1.as_str()));
    }
    between_markers(STORES_PAGE, "features", &table)
}

#[test]
fn the_table_of_features_is_current() {
    assert_current(STORES_PAGE, &stores_page());
}

#[test]
fn sentinel_and_cluster_have_the_column_of_redis() {
    let of = |url| column(kit::open(url).0.as_ref());
    assert_eq!(["redis+sentinel://a/x", "redis+cluster://a"].map(of), ["redis://a"; 2].map(of));
}
