//! The counts and violations of one or more worlds.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

#[derive(Debug, Default)]
pub(crate) struct Stats {
    pub(crate) worlds: usize,
    pub(crate) runs: usize,
    pub(crate) grants: usize,
    /// The grants of each kind; one grant may be of several.
    pub(crate) kinds: BTreeMap<String, usize>,
    pub(crate) faults: BTreeMap<String, usize>,
    pub(crate) codes: BTreeMap<String, usize>,
    pub(crate) lost: usize,
    /// Lost leases that only the measured delays of the machine or the store explain.
    pub(crate) lost_when_busy: Vec<String>,
    /// Lost leases that nothing explains.
    pub(crate) needless: Vec<String>,
    /// What happened in the cases that nothing protects after a loss of data, by outcome and case.
    pub(crate) not_promised: BTreeMap<String, usize>,
    pub(crate) overlaps: Vec<String>,
    pub(crate) regressions: Vec<String>,
    pub(crate) wrong: Vec<String>,
    pub(crate) left_out: BTreeSet<String>,
}

impl Stats {
    pub(crate) fn add(&mut self, other: Self) {
        self.worlds += other.worlds;
        self.runs += other.runs;
        self.grants += other.grants;
        let sums = [&mut self.kinds, &mut self.faults, &mut self.codes, &mut self.not_promised];
        for (sum, part) in sums.into_iter().zip([other.kinds, other.faults, other.codes, other.not_promised]) {
            for (name, count) in part {
                *sum.entry(name).or_default() += count;
            }
        }
        self.lost += other.lost;
        self.lost_when_busy.extend(other.lost_when_busy);
        self.needless.extend(other.needless);
        self.overlaps.extend(other.overlaps);
        self.regressions.extend(other.regressions);
        self.wrong.extend(other.wrong);
        self.left_out.extend(other.left_out);
    }

    pub(crate) fn excuse(&mut self, outcome: &str, case: &str) {
        *self.not_promised.entry(format!("{outcome} ({case})")).or_default() += 1;
    }

    pub(crate) fn is_clean(&self) -> bool {
        self.overlaps.is_empty() && self.regressions.is_empty() && self.wrong.is_empty() && self.needless.is_empty()
    }

    /// Whether enough commands ran, and delays excused few enough lost leases, for a clean result to mean something.
    pub(crate) fn is_conclusive(&self) -> bool {
        self.grants > 10 && self.lost_when_busy.len() <= self.grants / 20
    }

    /// Whether every planned fault was injected, and the checks found an overlap and a command without its claim.
    pub(crate) fn shows_broken_exclusion(&self) -> bool {
        let is_unheld = self.wrong.iter().any(|line| line.contains("ran without its claim"));
        self.left_out.is_empty() && is_unheld && !self.overlaps.is_empty()
    }
}

impl fmt::Display for Stats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let list = |counts: &BTreeMap<String, usize>| {
            counts.iter().map(|(name, count)| format!("{name} {count}")).collect::<Vec<_>>().join(", ")
        };
        writeln!(f, "{} worlds, {} runs, {} grants: {}", self.worlds, self.runs, self.grants, list(&self.kinds))?;
        writeln!(f, "{} faults: {}", self.faults.values().sum::<usize>(), list(&self.faults))?;
        writeln!(f, "ended with: {}", list(&self.codes))?;
        let busy = self.lost_when_busy.len();
        let needless = self.needless.len();
        writeln!(f, "{} leases lost, {busy} of them on a busy machine, {needless} needlessly", self.lost)?;
        writeln!(f, "{} not promised: {}", self.not_promised.values().sum::<usize>(), list(&self.not_promised))?;
        writeln!(f, "{} overlaps, {} token regressions", self.overlaps.len(), self.regressions.len())?;
        write!(f, "{} other violations", self.wrong.len())?;
        if !self.left_out.is_empty() {
            write!(f, "\nleft out: {}", self.left_out.iter().cloned().collect::<Vec<_>>().join(", "))?;
        }
        let lists = [&self.lost_when_busy, &self.needless, &self.overlaps, &self.regressions, &self.wrong];
        for (what, lines) in ["busy", "NEEDLESS", "OVERLAP", "TOKEN", "WRONG"].into_iter().zip(lists) {
            lines.iter().try_for_each(|line| write!(f, "\n{what}: {line}"))?;
        }
        Ok(())
    }
}
