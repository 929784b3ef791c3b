//! Generates the events of a simulated year that do not depend on rlock: outages, cron starts, edits, freezes and
//! retirements.

use std::ops::Range;

use kit::Random;

use super::calendar::{BEGINNING, DAY, END, HOUR, MINUTE, SECOND};
use super::crontab::{HOSTS, Job, Line};

/// Returns a random time within `range`, in milliseconds but on a whole second.
pub(super) fn draw(random: &mut Random, range: Range<u64>) -> u64 {
    random.between(range.start / SECOND, range.end / SECOND - 1) * SECOND
}

fn random_span(random: &mut Random, longest: u64) -> Range<u64> {
    let start = draw(random, BEGINNING..END);
    start..start + draw(random, MINUTE..longest)
}

/// The times at which the store or a host is down. All keys share the same outages.
pub(super) struct Outages {
    store: Vec<Range<u64>>,
    hosts: [Vec<Range<u64>>; HOSTS.len()],
}

impl Outages {
    pub(super) fn new(random: &mut Random) -> Self {
        let mut random_spans =
            |longest: &[u64]| longest.iter().map(|longest| random_span(random, *longest)).collect::<Vec<_>>();
        let store = random_spans(&[[HOUR; 4], [12 * HOUR; 4], [3 * DAY; 4]].concat());
        let of_all = random_spans(&[DAY, DAY, 3 * DAY, 9 * DAY]);
        let hosts =
            HOSTS.map(|_| [random_spans(&[HOUR, DAY, DAY, 3 * DAY, 3 * DAY, 20 * DAY]), of_all.clone()].concat());
        Self { store, hosts }
    }

    pub(super) fn is_store_down(&self, at: u64) -> bool {
        self.store.iter().any(|outage| outage.contains(&at))
    }

    /// Returns the first time within `during` at which `host` or the store is down.
    pub(super) fn first(&self, host: usize, during: Range<u64>) -> Option<u64> {
        let all = self.store.iter().chain(&self.hosts[host]);
        let hits = all.filter(|outage| outage.start < during.end && during.start < outage.end);
        hits.map(|outage| outage.start.max(during.start)).min()
    }
}

/// One start of rlock by cron.
#[derive(Clone, Copy)]
pub(super) struct Tick<'a> {
    /// An index into the key's jobs.
    pub(super) job: usize,
    pub(super) line: &'a Line,
    /// How often the job's crontab line has been edited so far.
    pub(super) edits: usize,
    pub(super) host: usize,
    pub(super) launched: u64,
}

pub(super) enum Event<'a> {
    Tick(Tick<'a>),
    Retirement,
    /// A freeze that is meant to last until this time.
    Freeze(u64),
    Unfreeze,
}

/// The planned events of one key for the simulated year.
pub(super) struct Plan<'a> {
    /// The events, sorted by time. The time of a cron start includes its jitter.
    pub(super) events: Vec<(u64, Event<'a>)>,
    /// The time span in which every run on the second host fails.
    pub(super) broken: Range<u64>,
}

impl<'a> Plan<'a> {
    pub(super) fn new(jobs: &'a [Job], outages: &Outages, random: &mut Random) -> Self {
        // Plan two retirements: one while the crontab lines are removed, and one by mistake at a random time.
        let pause = random_span(random, 50 * DAY);
        let retirements = [draw(random, pause.clone()), draw(random, BEGINNING..END)];
        let mut events = Vec::from(retirements.map(|at| (at, Event::Retirement)));
        for (index, job) in jobs.iter().enumerate() {
            let ticks = ticks(index, job, random).into_iter().filter(|tick| !pause.contains(&tick.launched));
            for tick in ticks {
                let at = tick.launched + draw(random, SECOND..6 * SECOND + tick.line.jitter);
                events.extend(
                    outages.first(tick.host, tick.launched..at + 1).is_none().then_some((at, Event::Tick(tick))),
                );
            }
        }
        for longest in [[3 * HOUR; 4], [DAY; 4], [3 * DAY; 4]].concat() {
            let freeze = random_span(random, longest);
            events.push((freeze.start, Event::Freeze(freeze.end)));
            events.extend(random.one_in(2).then(|| (draw(random, freeze.start + SECOND..freeze.end), Event::Unfreeze)));
        }
        events.retain(|(at, _)| !outages.is_store_down(*at));
        events.sort_by_key(|(at, _)| *at);
        Self { events, broken: random_span(random, 120 * DAY) }
    }
}

/// Generates a year of cron starts for `job`. A crontab edit reaches all hosts at once.
fn ticks<'a>(index: usize, job: &'a Job, random: &mut Random) -> Vec<Tick<'a>> {
    let mut ticks = Vec::new();
    let mut since = BEGINNING;
    for (edits, line) in job.lines.iter().enumerate() {
        let until = if edits + 1 < job.lines.len() { (since + draw(random, DAY..120 * DAY)).min(END) } else { END };
        let times = std::iter::successors(Some(line.ticks.next(since)), |time| Some(line.ticks.next(*time)));
        for time in times.take_while(|time| *time <= until) {
            ticks.extend((0..job.hosts).map(|host| Tick { job: index, line, edits, host, launched: time + SECOND }));
        }
        since = until;
        if since == END {
            break;
        }
    }
    ticks
}
