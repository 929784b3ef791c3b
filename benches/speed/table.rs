//! From samples to the table.

use std::collections::{BTreeMap, BTreeSet};

use crate::contenders::{COPIES, Contender, locale};
use crate::delay::DELAY;

/// What is measured, in the order of the columns. Times are in milliseconds; a number counts the waiters.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Figure {
    Wall,
    Cpu,
    HandOver(usize),
    /// For each waiter.
    WholeQueue(usize),
    /// In round trips.
    Delayed,
    Requests(usize),
    /// In MiB.
    Memory,
    ServerCpu(usize),
    RoundTrip,
}

impl Figure {
    fn title(self) -> String {
        match self {
            Self::Wall => "run of `true`".into(),
            Self::Cpu => "its CPU time".into(),
            Self::HandOver(waiters) => format!("median hand-over, {waiters} waiters"),
            Self::WholeQueue(waiters) => format!("whole queue of {waiters}, for each"),
            Self::Delayed => format!("hand-over at {DELAY:?} each way, in round trips"),
            Self::Requests(waiters) => format!("requests per hand-over, {waiters} waiters"),
            Self::Memory => "PSS, MiB".into(),
            Self::ServerCpu(waiters) => format!("server's CPU time per hand-over, {waiters} waiters"),
            Self::RoundTrip => "round trip".into(),
        }
    }

    fn is_relative(self) -> bool {
        matches!(self, Self::Wall | Self::Cpu | Self::HandOver(_) | Self::WholeQueue(_))
    }
}

/// Each copy's samples, by figure and row. NaN stands for a failure.
pub(crate) type Samples = BTreeMap<(Figure, usize), [Vec<f64>; COPIES]>;

pub(crate) struct Table<'a> {
    rows: &'a [Contender],
    values: BTreeMap<(Figure, usize), f64>,
}

impl<'a> Table<'a> {
    pub(crate) fn new(rows: &'a [Contender]) -> Self {
        Self { rows, values: BTreeMap::new() }
    }

    pub(crate) fn add(&mut self, samples: Samples) {
        for ((figure, row), copies) in samples {
            let medians = copies.map(median);
            eprintln!("{:<48}{:<28}{medians:8.3?}", figure.title(), self.rows[row].title);
            self.values.insert((figure, row), median(medians.into()));
        }
    }

    pub(crate) fn has_failures(&self) -> bool {
        self.values.values().any(|value| value.is_nan())
    }

    fn shown(&self, figure: Figure, row: usize) -> Option<f64> {
        let unit = if figure.is_relative() { *self.values.get(&(figure, 0))? } else { 1.0 };
        Some(self.values.get(&(figure, row))? / unit)
    }

    fn cell(&self, figure: Figure, row: usize) -> String {
        match self.shown(figure, row) {
            None => "—".into(),
            Some(value) if value.is_nan() => "failed".into(),
            Some(_) if figure.is_relative() && row == 0 => format!("{:.2} ms", self.values[&(figure, row)]),
            Some(value) => {
                format!("{value:.*}{}", if value < 10.0 { 2 } else { 0 }, if figure.is_relative() { "×" } else { "" })
            }
        }
    }

    pub(crate) fn print(&self) {
        let figures: BTreeSet<_> = self.values.keys().map(|(figure, _)| *figure).collect();
        // To keep the table narrow, it has the requests of the longest queue only.
        let longest = figures.iter().rfind(|figure| matches!(figure, Figure::Requests(_)));
        let columns = figures.range(..=Figure::Delayed).chain(longest).chain(figures.get(&Figure::Memory));
        head(columns.clone().map(|figure| figure.title()));
        for (row, contender) in self.rows.iter().enumerate() {
            line(&contender.title, columns.clone().map(|figure| self.cell(*figure, row)));
        }
        let processors = std::thread::available_parallelism().unwrap();
        println!("\n× is times flock's, with LANG={} on {processors} processors.", locale());
    }
}

fn head(titles: impl Iterator<Item = String> + Clone) {
    println!();
    line("", titles.clone());
    println!("|---|{}", "---|".repeat(titles.count()));
}

fn line(first: &str, cells: impl Iterator<Item = String>) {
    println!("| {first} | {} |", cells.collect::<Vec<_>>().join(" | "));
}

/// NaN if any value is: a failure must not pass as an outlier.
pub(crate) fn median(mut values: Vec<f64>) -> f64 {
    if values.iter().any(|value| value.is_nan()) {
        return f64::NAN;
    }
    values.sort_by(f64::total_cmp);
    values[(values.len() - 1) / 2].midpoint(values[values.len() / 2])
}
