//! Parses and checks the commands' history, without knowledge of faults or stores.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rlock::clock::BootInstant;

/// The limit of a shared lock.
pub(crate) const SHARED: usize = usize::MAX;
/// Begins each record in the file.
pub(crate) const RECORD_START: char = '>';

/// The time that one command and its child spent under one key.
#[derive(Clone, Debug)]
pub(crate) struct Life {
    pub(crate) run: usize,
    pub(crate) key: usize,
    pub(crate) claim: String,
    /// The limit that the claim's owner asked for.
    pub(crate) limit: usize,
    pub(crate) token: Option<u64>,
    /// An earlier command had the same claim.
    pub(crate) is_adopted: bool,
    pub(crate) from: BootInstant,
    /// The last time that either logged a line or was seen alive.
    pub(crate) to: BootInstant,
    /// The first process ran to completion.
    pub(crate) has_ended: bool,
}

/// More commands ran under one key than one of them allowed.
#[derive(Clone, Debug)]
pub(crate) struct Overlap {
    pub(crate) runs: Vec<usize>,
    pub(crate) key: usize,
    pub(crate) from: BootInstant,
    pub(crate) to: BootInstant,
}

/// The records that were written to their end, one a line. SIGKILL can end a write at the boundary of a page.
pub(crate) fn whole_records(file: &str) -> String {
    file.split(RECORD_START).filter(|record| record.ends_with('\n')).collect()
}

/// The lives in order of their start. Panics on a malformed line.
pub(crate) fn read(text: &str) -> Vec<Life> {
    let mut runs: BTreeMap<usize, Vec<Life>> = BTreeMap::new();
    for line in text.lines() {
        let words: Vec<&str> = line.split(' ').collect();
        let [at, what, run, who, ref keys @ ..] = words[..] else { panic!("{line}") };
        let at = BootInstant::at(Duration::from_nanos(at.parse().unwrap()));
        let run = run.parse().unwrap();
        if !keys.is_empty() {
            let lives = keys.iter().map(|word| started(word, run, at)).collect();
            assert!(runs.insert(run, lives).is_none(), "run {run} ran its command twice");
        }
        for life in runs.get_mut(&run).unwrap_or_else(|| panic!("no start before {line}")) {
            life.to = life.to.max(at);
            life.has_ended |= (what, who) == ("end", "first");
        }
    }
    let mut lives: Vec<Life> = runs.into_values().flatten().collect();
    lives.sort_by_key(|life| life.from);
    let mut owners = BTreeMap::new();
    for life in &mut lives {
        let (owner, limit) = *owners.entry(life.claim.clone()).or_insert((life.run, life.limit));
        life.is_adopted = owner != life.run;
        life.limit = limit;
    }
    lives
}

/// Cuts the lives of runs that `may_pause` into the stretches in which they logged: a paused command is alive, but no
/// actor. A single line makes a stretch.
pub(crate) fn stretches(text: &str, may_pause: impl Fn(usize) -> bool) -> Vec<Life> {
    // A pause begins at least grace + slack = 433 ms before the key can pass.
    const SILENCE: Duration = Duration::from_millis(100);
    let mut stamps: BTreeMap<usize, Vec<BootInstant>> = BTreeMap::new();
    for words in text.lines().map(|line| line.split(' ').collect::<Vec<_>>()).filter(|words| words[1] != "seen") {
        let at = BootInstant::at(Duration::from_nanos(words[0].parse().unwrap()));
        stamps.entry(words[2].parse().unwrap()).or_default().push(at);
    }
    for stamps in stamps.values_mut() {
        stamps.sort();
    }
    let (pausing, mut all): (Vec<_>, Vec<_>) = read(text).into_iter().partition(|life| may_pause(life.run));
    for life in pausing {
        let parts = stamps[&life.run].chunk_by(|before, at| at.since(*before) < SILENCE);
        all.extend(parts.map(|part| Life { from: part[0], to: part[part.len() - 1], ..life.clone() }));
    }
    all.sort_by_key(|life| life.from);
    all
}

/// Parses `key:limit:claim:token`.
fn started(word: &str, run: usize, at: BootInstant) -> Life {
    let parts: Vec<&str> = word.split(':').collect();
    let [key, limit, claim, token] = parts[..] else { panic!("{word}") };
    let key = key.parse().unwrap();
    let limit = limit.parse().unwrap();
    let token = token.parse().ok();
    // Other wrappers have no claims.
    let claim = if claim.is_empty() { format!("run {run}") } else { claim.to_owned() };
    Life { run, key, claim, limit, token, is_adopted: false, from: at, to: at, has_ended: false }
}

/// The lives under the key of `life` at its start, itself included.
pub(crate) fn concurrent<'a>(lives: &'a [Life], life: &Life) -> Vec<&'a Life> {
    lives.iter().filter(|other| other.key == life.key && (other.from..=other.to).contains(&life.from)).collect()
}

/// An owner and its adopters count as one.
pub(crate) fn claims(lives: &[&Life]) -> usize {
    lives.iter().map(|life| &life.claim).collect::<BTreeSet<_>>().len()
}

/// Finds the starts that exceeded a limit, and how long the excess lasted.
pub(crate) fn overlaps(lives: &[Life]) -> Vec<Overlap> {
    let is_excess = |lives: &[&Life]| lives.iter().any(|life| life.limit < claims(lives));
    let overlap = |life: &Life| {
        let mut concurrent = concurrent(lives, life);
        concurrent.sort_by_key(|life| life.to);
        let last = (0..concurrent.len()).rfind(|ended| is_excess(&concurrent[*ended..]))?;
        let runs = concurrent.iter().map(|life| life.run).collect();
        Some(Overlap { runs, key: life.key, from: life.from, to: concurrent[last].to })
    };
    lives.iter().filter_map(overlap).collect()
}

/// Pairs of consecutive exclusive owners of a key whose token did not grow.
pub(crate) fn regressions(lives: &[Life]) -> Vec<(&Life, &Life)> {
    let mut last = BTreeMap::new();
    let mut pairs = Vec::new();
    for life in lives.iter().filter(|life| life.limit == 1 && !life.is_adopted) {
        let Some(before) = last.insert(life.key, life) else { continue };
        if before.run != life.run && before.token >= life.token {
            pairs.push((before, life));
        }
    }
    pairs
}

/// The checks detect planted violations.
pub(crate) fn self_test() {
    let record = ">12 beat 5 first\n";
    for cut in (0..record.len()).map(|length| &record[..length]) {
        assert_eq!(whole_records(&[record, cut, record, cut].concat()), record[1..].repeat(2));
    }
    // Run n starts at n and logs until 10.
    let together = |runs: &[&str], more: &str| {
        let lines = |(run, keys)| format!("{run} start:9 {run} first {keys}\n10 end {run} first\n");
        read(&(runs.iter().enumerate().map(lines).collect::<String>() + more).replace('S', &SHARED.to_string()))
    };
    for (runs, excesses) in [
        (&["0:1:a:5", "0:1:b:6"][..], 1),
        (&["0:1:a:5", "1:1:b:6"], 0),
        (&["0:S:a:", "0:S:b:", "0:S:c:"], 0),
        (&["0:S:a:", "0:1:b:5"], 1),
        (&["0:2:a:", "0:2:b:", "0:2:c:"], 1),
        (&["0:2:a:", "0:3:b:", "0:S:c:"], 1),
        (&["0:1:a:5 2:1:b:5", "1:1:c:6 2:1:d:6"], 1),
        (&["0:2:a:", "0:2:a:", "0:2:b:"], 0),
    ] {
        assert_eq!(overlaps(&together(runs, "")).len(), excesses, "{runs:?}");
    }
    // A reader follows a writer and its shared adopter, which are gone, or beat once more, or are stopped but alive.
    for (late, excesses) in [("", 0), ("12 beat 0 child\n", 1), ("12 beat 1 first\n", 1), ("12 seen 0 witness\n", 1)] {
        let lives = together(&["0:1:a:5", "0:S:a:5"], &format!("11 start:9 2 first 0:S:b:\n{late}"));
        assert_eq!(overlaps(&lives).len(), excesses, "{late}");
        assert!(regressions(&lives).is_empty() && lives[0].has_ended);
    }
    // A paused command is seen alive, or beats once while another runs, or resumes after it.
    for (late, found) in [("2S seen 0 witness", (0, 0)), ("2S beat 0 child", (1, 1)), ("4S beat 0 first", (0, 1))] {
        let text = format!("0 start:9 0 first 0:1:a:5\n1S start:9 1 first 0:1:b:6\n3S end 1 first\n{late}\n");
        let lives = stretches(&text.replace('S', "000000000"), |run| run == 0);
        assert_eq!((overlaps(&lives).len(), regressions(&lives).len()), found, "{late}");
    }
    assert_eq!(regressions(&together(&["0:1:a:5 1:1:b:5", "1:S:c:", "0:1:d:6 1:1:e:5"], "")).len(), 1);
}
