//! Shortens a column of owners, as in `backup@db1 (pg_dump, rlock pid 4121)`, so that hosts never look alike.

use std::collections::{BTreeSet, HashMap};
use std::net::IpAddr;
use std::ops::Range;

use super::without_middle;
use crate::text::{columns, fitted};

/// Shortens each host name in `column` to the fewest DNS labels that distinguish it from the other hosts.
pub(crate) fn drop_domains(rows: &mut [Vec<String>], column: usize) {
    let mut counts = HashMap::<String, usize>::new();
    for name in hosts(rows.iter().map(|row| row[column].as_str())).into_iter().flat_map(short_names) {
        *counts.entry(name.into()).or_default() += 1;
    }
    for cell in rows.iter_mut().map(|row| &mut row[column]) {
        let Some(place) = host_in(cell) else { continue };
        let kept = short_names(&cell[place.clone()]).find(|name| counts[*name] == 1).map_or(place.len(), str::len);
        cell.replace_range(place.start + kept..place.end, "");
    }
}

/// Returns the smallest width, at least `least`, at which [`cut`] keeps the hosts of these cells distinct.
pub(super) fn distinct_width<'a>(cells: impl Iterator<Item = &'a str>, least: usize) -> usize {
    let hosts = hosts(cells);
    let widest = hosts.iter().map(|host| columns(host)).max().unwrap_or(0).max(least);
    let count_at = |most| hosts.iter().map(|host| without_middle(host, most)).collect::<BTreeSet<_>>().len();
    (least..widest).find(|most| count_at(*most) == hosts.len()).unwrap_or(widest)
}

/// Shortens an owner to `most` columns. Drops the text after the host first, then the user, then the host's middle.
pub(super) fn cut(cell: &str, most: usize) -> String {
    let Some(place) = host_in(cell) else { return fitted(cell, most) };
    let with_user = &cell[..place.end];
    match most.checked_sub(columns(with_user)) {
        None => without_middle(&cell[place], most),
        // Omit an ellipsis directly after the host, where it would suggest a truncated host name.
        Some(0 | 1) => with_user.into(),
        Some(_) => fitted(cell, most),
    }
}

fn hosts<'a>(cells: impl Iterator<Item = &'a str>) -> BTreeSet<&'a str> {
    cells.filter_map(|cell| Some(&cell[host_in(cell)?])).collect()
}

/// Locates the host in `user@host (…, rlock pid N)`, where the user may contain `@`. `None` for a heading or another
/// program's lock.
fn host_in(cell: &str) -> Option<Range<usize>> {
    let end = cell.find(" (").filter(|_| cell.contains("rlock pid "))?;
    Some(cell[..end].rfind('@')? + 1..end)
}

/// Returns a host name's prefixes: `web1`, `web1.eu`, `web1.eu.example`. An IP address is never shortened.
fn short_names(host: &str) -> impl Iterator<Item = &str> {
    let is_name = host.parse::<IpAddr>().is_err();
    host.match_indices('.').filter(move |_| is_name).map(|(dot, _)| &host[..dot]).chain([host])
}

#[cfg(test)]
mod tests {
    use proptest::collection::btree_set;
    use proptest::prelude::*;

    use super::*;
    use crate::claim::Owner;
    use crate::report::table::{Shrink, aligned_within};

    fn owner(user: &str, host: &str, cmd: &str) -> String {
        let [user, host, cmd] = [user, host, cmd].map(|text| Some(text.into()));
        Owner { user, host, cmd, pid: Some(7), ..Owner::default() }.shown()
    }

    fn rows(hosts: impl IntoIterator<Item = impl AsRef<str>>) -> Vec<Vec<String>> {
        hosts.into_iter().map(|host| vec![owner("ann@corp", host.as_ref(), "a@b.c")]).collect()
    }

    #[test]
    fn a_host_keeps_the_labels_that_tell_it_from_the_others() {
        let mut all = rows(["web1.eu.example", "web1.us.example", "web1", "db1.example", "db1.example", "10.0.0.1"]);
        drop_domains(&mut all, 0);
        assert_eq!(all, rows(["web1.eu", "web1.us", "web1", "db1", "db1", "10.0.0.1"]));
    }

    #[test]
    fn the_host_gives_way_last() {
        let within = |most| cut(&owner("root", "frontend-01", "make"), most);
        assert_eq!(
            [23, 17, 15, 7].map(within),
            ["root@frontend-01 (make…", "root@frontend-01", "frontend-01", "fro…-01"]
        );
    }

    proptest! {
        #[test]
        fn hosts_stay_distinct_at_any_width(hosts in btree_set("a{0,12}[ab.]{1,3}a{0,12}", 1..8), width in 0..50_usize) {
            let mut rows = rows(&hosts);
            drop_domains(&mut rows, 0);
            let table = aligned_within(rows, width, &[Shrink::owner(0, 14), Shrink::owner(0, 6)]);
            let shown = table.lines().map(|line| line.trim_start_matches("ann@corp@").split(' ').next());
            prop_assert_eq!(shown.collect::<BTreeSet<_>>().len(), hosts.len(), "{}", table);
        }
    }
}
