//! Measures when the machine keeps a thread from running, on each CPU: a host may take one CPU from a virtual machine
//! and leave it the others.

use std::fs;
use std::process::Command;
use std::sync::{Mutex, Once};
use std::thread;
use std::time::Duration;

use rlock::clock::BootInstant;

const SLEEP: Duration = Duration::from_millis(10);
/// A sleep or an inspection that takes this long is recorded. A request and its reply wake about five threads in turn,
/// and the shortest timeout is 133 ms.
pub(crate) const SLOW: Duration = Duration::from_millis(35);

static STALLS: Mutex<Vec<(BootInstant, BootInstant)>> = Mutex::new(Vec::new());

/// Starts measuring, once for all worlds.
pub(crate) fn watch() {
    static STARTED: Once = Once::new();
    STARTED.call_once(|| {
        for cpu in cpus() {
            let sleeper = thread::spawn(move || {
                pin(cpu);
                thread::spawn(sleep_for_ever);
            });
            // The inner thread has inherited the CPU, and a failure to pin it fails the test.
            sleeper.join().unwrap();
        }
    });
}

/// The stalls that ended after this instant.
pub(crate) fn since(began: BootInstant) -> Vec<(BootInstant, BootInstant)> {
    STALLS.lock().unwrap().iter().copied().filter(|(_, to)| *to > began).collect()
}

/// The CPUs that this process may use.
fn cpus() -> Vec<usize> {
    let status = fs::read_to_string("/proc/self/status").unwrap();
    let list = status.lines().find_map(|line| line.strip_prefix("Cpus_allowed_list:")).unwrap();
    let ranges = list.trim().split(',').map(|range| range.split_once('-').unwrap_or((range, range)));
    ranges.flat_map(|(first, last)| first.parse().unwrap()..=last.parse().unwrap()).collect()
}

fn pin(cpu: usize) {
    let thread = nix::unistd::gettid().to_string();
    let done = Command::new("taskset").args(["-pc", &cpu.to_string(), &thread]).output().expect("taskset");
    assert!(done.status.success(), "{done:?}");
}

fn sleep_for_ever() {
    let mut last = BootInstant::now();
    loop {
        thread::sleep(SLEEP);
        let now = BootInstant::now();
        if now.since(last) > SLOW {
            STALLS.lock().unwrap().push((last, now));
        }
        last = now;
    }
}
