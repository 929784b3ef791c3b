//! From samples to the table and the aims.

use std::collections::{BTreeMap, BTreeSet};

use crate::contenders::{COPIES, Contender, locale};
use crate::delay::DELAY;

/// What is measured, in the order of the columns. Times are in milliseconds; a number counts the waiters.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Figure {
    Wall,
    Cpu,
    HandOver(usize),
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
            Self::HandOver(waiters) => format!("hand-over, {waiters} waiters"),
            Self::Delayed => format!("hand-over at {DELAY:?} each way, in round trips"),
            Self::Requests(waiters) => format!("requests per hand-over, {waiters} waiters"),
            Self::Memory => "PSS, MiB".into(),
            Self::ServerCpu(waiters) => format!("server's CPU time per hand-over, {waiters} waiters"),
            Self::RoundTrip => "round trip".into(),
        }
    }

    fn is_relative(self) -> bool {
        matches!(self, Self::Wall | Self::Cpu | Self::HandOver(_))
    }

    /// The greatest value that rlock aims at, as the table shows it.
    fn aim(self, on_redis: bool, is_static: bool) -> Option<f64> {
        match self {
            Self::Wall if is_static => Some(if on_redis { 1.3 } else { 1.15 }),
            Self::Wall => Some(if on_redis { 2.2 } else { 2.0 }),
            Self::HandOver(_) => Some(if on_redis { 1.5 } else { 1.3 }),
            Self::Delayed => Some(1.15),
            Self::Requests(_) => Some(3.0),
            Self::Memory => Some(2.0),
            Self::Cpu | Self::ServerCpu(_) | Self::RoundTrip => None,
        }
    }
}

/// The aim for the static build's run of `true`, relative to the static floor's.
const ABOVE_FLOOR: f64 = 1.25;

/// Each copy's samples, by figure and row. NaN stands for a failure.
pub(crate) type Samples = BTreeMap<(Figure, usize), [Vec<f64>; COPIES]>;

/// `None` if there is no aim, or nothing was measured.
type ValueAndAim = Option<(f64, f64)>;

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
        head("", columns.clone().map(|figure| figure.title()));
        for (row, contender) in self.rows.iter().enumerate() {
            line(&contender.title, columns.clone().map(|figure| self.cell(*figure, row)));
        }
        let processors = std::thread::available_parallelism().unwrap();
        println!("\n× is times flock's, with LANG={} on {processors} processors.", locale());
        self.print_aims(&figures);
    }

    fn print_aims(&self, figures: &BTreeSet<Figure>) {
        let ours = || self.rows.iter().zip(0..).filter(|(contender, _)| contender.name.starts_with("rlock"));
        let aim = |title: &str, evaluate: &dyn Fn(&Contender, usize) -> ValueAndAim| {
            if ours().any(|(contender, row)| evaluate(contender, row).is_some()) {
                line(title, ours().map(|(contender, row)| verdict(evaluate(contender, row))));
            }
        };
        if ours().next().is_some() {
            head("aim", ours().map(|(contender, _)| contender.title.clone()));
        }
        for figure in figures {
            aim(&figure.title(), &|contender, row| {
                self.shown(*figure, row).zip(figure.aim(contender.uses_redis(), contender.name.contains("static")))
            });
        }
        aim("run of `true`, times the static C floor's", &|contender, row| {
            let floor = format!("floor-static{}", contender.name.strip_prefix("rlock-static")?);
            let floor = self.rows.iter().position(|other| other.name == floor)?;
            Some((self.shown(Figure::Wall, row)? / self.shown(Figure::Wall, floor)?, ABOVE_FLOOR))
        });
        for figure in figures.iter().filter(|figure| matches!(figure, Figure::HandOver(_))) {
            aim(&format!("{}, times `etcdctl lock`'s", figure.title()), &|contender, row| {
                let etcdctl = self.rows.iter().position(|other| other.name == "etcdctl")?;
                let ratio = self.shown(*figure, row)? / self.shown(*figure, etcdctl)?;
                contender.uses_redis().then_some((ratio, 1.0))
            });
        }
    }
}

fn verdict(value_and_aim: ValueAndAim) -> String {
    match value_and_aim {
        None => "—".into(),
        Some((value, _)) if value.is_nan() => "failed".into(),
        Some((value, aim)) if value <= aim => format!("{value:.2} ≤ {aim}: met"),
        Some((value, aim)) => format!("{value:.2} > {aim}: missed"),
    }
}

fn head(first: &str, titles: impl Iterator<Item = String> + Clone) {
    println!();
    line(first, titles.clone());
    println!("|---|{}", "---|".repeat(titles.count()));
}

fn line(first: &str, cells: impl Iterator<Item = String>) {
    println!("| {first} | {} |", cells.collect::<Vec<_>>().join(" | "));
}

/// NaN if any value is: a failure must not pass as an outlier.
fn median(mut values: Vec<f64>) -> f64 {
    if values.iter().any(|value| value.is_nan()) {
        return f64::NAN;
    }
    values.sort_by(f64::total_cmp);
    values[(values.len() - 1) / 2].midpoint(values[values.len() / 2])
}
