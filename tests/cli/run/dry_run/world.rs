//! Random states of a key, and a random line to rehearse on each.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use kit::{Cmd, Random, Running, until};
use nix::sys::signal::Signal;
use rlock::clock::wall_ms;

use crate::cli::Fixture;

/// The command of every run. It notes its start, and then stays or exits as its variables say.
const WORK: &str =
    "#!/bin/sh\necho >> \"${NOTE:-/dev/null}\"\n[ -z \"$STAY\" ] || exec sleep 600\nexit \"${CODE:-0}\"\n";

/// Writes the two programs that the lines run.
pub(super) fn install_programs(fixture: &Fixture) {
    for name in ["work", "other"] {
        fixture.write(name, WORK);
        fs::set_permissions(fixture.path(name), fs::Permissions::from_mode(0o755)).unwrap();
    }
}

/// The keys of one case, with the runs that hold them or wait for them.
pub(super) struct World<'a> {
    fixture: &'a Fixture,
    random: Random,
    keys: Vec<String>,
    /// The option for an ID that most of the world's runs have.
    usual_id: Option<String>,
    uses_builds: bool,
    running: Vec<Running>,
    /// What has happened, for the message of a failure.
    pub(super) story: Vec<String>,
}

impl<'a> World<'a> {
    /// Draws the past runs and the present holders of case `number`.
    pub(super) fn new(fixture: &'a Fixture, number: u64) -> Self {
        let mut random = Random::of(&[kit::seed(), number]);
        let keys = ["a", "b"][..=usize::from(random.one_in(5))].iter().map(|end| format!("job:{number}{end}"));
        // The cases take turns at being about a crowd, IDs, builds, and all of these.
        let [id_chance, build_chance, holder_chance] =
            [[0, 0, 100], [100, 0, 0], [30, 100, 40], [70, 20, 60]][usize::try_from(number % 4).unwrap()];
        let usual_id = random.percent(id_chance).then(|| id_option(&mut random));
        let uses_builds = fixture.features().supersede && random.percent(build_chance);
        let mut world = Self {
            fixture,
            random,
            keys: keys.collect(),
            usual_id,
            uses_builds,
            running: Vec::new(),
            story: Vec::new(),
        };

        for _ in 0..if id_chance + build_chance == 0 { 0 } else { world.random.between(1, 3) } {
            let code = world.random.pick(&["0", "1"]);
            let line = world.line();
            world.story.push(format!("CODE={code} {line:?}"));
            world.run(&line).env("CODE", code).done();
        }
        let is_held = world.random.percent(holder_chance);
        if is_held && fixture.features().detached && world.random.one_in(5) {
            world.freeze();
        } else if is_held {
            (0..world.random.between(1, 2)).for_each(|_| world.add_holder());
        }
        world
    }

    /// The options and the command of a run that would wait without a limit.
    fn line(&mut self) -> Vec<String> {
        let random = &mut self.random;
        let keys = &self.keys[usize::from(self.keys.len() > 1 && random.one_in(3))..];
        let mut line: Vec<_> = keys.iter().map(|key| format!("--key={key}")).collect();

        let id = if random.one_in(6) { Some(id_option(random)) } else { self.usual_id.clone() };
        if let Some(id) = id {
            line.push(id);
            line.extend(random.one_in(2).then(|| format!("--attempts={}", random.pick(&[1, 1, 2]))));
            line.extend(random.one_in(12).then(|| "--again".into()));
            line.extend(random.one_in(10).then(|| "--name=named".into()));
        } else {
            line.push(random.pick(&["-x", "-s", "-s", "--permits=2", "--permits=2", "--permits=3"]).into());
        }

        let order = [format!("--supersede={}", random.between(1, 4)), "--supersede".into()];
        line.extend(self.uses_builds.then(|| order[usize::from(random.one_in(6))].clone()));
        line.extend(random.one_in(12).then(|| "--next".into()));
        line.extend(["--".into(), if random.one_in(3) { "./other" } else { "./work" }.into()]);
        line
    }

    /// The line to rehearse: one of the world's usual lines, with some way to wait.
    pub(super) fn last_line(&mut self) -> Vec<String> {
        let mut line = self.line();
        let way = self.random.pick(&["--wait=1h", "-n", "--skip", "--max-queue=0"]);
        line.insert(0, way.into());
        // The server has not been up for a day.
        if self.random.one_in(10) {
            line.insert(0, "--recovery-grace=1d".into());
        }
        self.story.push(format!("then {line:?}"));
        line
    }

    pub(super) fn run(&self, line: &[String]) -> Cmd {
        self.fixture.rlock(["run"].into_iter().chain(line.iter().map(String::as_str)))
    }

    fn freeze(&mut self) {
        let key = self.keys.last().unwrap();
        self.story.push(format!("freeze {key}"));
        self.fixture.rlock(["freeze", key, "--for", "1h"]).done().code(0);
    }

    /// Starts a run that stays if it gets the lock at once. Its ttl is so long that it writes nothing for a while.
    fn add_holder(&mut self) {
        let line = [vec!["-n".into(), "--ttl=1m".into()], self.line()].concat();
        self.story.push(format!("holder {line:?}"));
        let note = format!("{}.{}", self.keys[0], self.running.len());
        let mut run = self.run(&line).env("STAY", "1").env("NOTE", &note).start();
        until("the holder starts or ends", || run.is_over() || self.fixture.path(&note).exists());
        self.running.push(run);
    }

    /// Lets some runs queue for the held keys, if the store has a queue.
    pub(super) fn add_waiters(&mut self) {
        let is_held = self.keys.iter().any(|key| self.fixture.is_held(key));
        let count = if is_held && self.fixture.features().ordered { self.random.below(3) } else { 0 };
        for _ in 0..count {
            let line = self.line();
            self.story.push(format!("waiter {line:?}"));
            let note = format!("{}.{}", self.keys[0], self.running.len());
            let mut run = self.run(&line).env("STAY", "1").env("NOTE", &note).start();
            let pid = u32::try_from(run.pid().as_raw()).ok();
            let waits = |key: &String| self.fixture.inspect(key).queue.iter().any(|it| it.owner().pid == pid);
            let has_started = || self.fixture.path(&note).exists();
            until("the run queues, starts or ends", || run.is_over() || has_started() || self.keys.iter().any(waits));
            self.running.push(run);
        }
    }

    /// The holders and waiters of the keys. A waiter that a newer one supersedes may take a while to leave.
    pub(super) fn claims(&self) -> Vec<String> {
        let of_key = |key: &String| {
            let status = self.fixture.inspect(key);
            let ids = |entries: &[rlock::claim::Entry]| entries.iter().map(|it| it.id).collect::<Vec<_>>();
            format!("{:?} {:?}", ids(&status.holders), ids(&status.queue))
        };
        self.keys.iter().map(of_key).collect()
    }

    /// Stops the runs, the waiters first.
    pub(super) fn end(self) {
        for mut run in self.running.into_iter().rev() {
            if !run.is_over() {
                run.signal(Signal::SIGTERM);
            }
            run.ended();
        }
    }
}

/// An ID, a long period, or a cron expression whose time was 5 minutes, 2 hours or 3 hours ago. None of them has a new
/// period within the next hours.
fn id_option(random: &mut Random) -> String {
    let cron = |minutes_ago: u64| {
        let minute = wall_ms() / 60_000 - minutes_ago;
        format!("--once-per={} {} * * *", minute % 60, minute / 60 % 24)
    };
    let periods = ["--once-per=200d".into(), cron(5), cron(120), cron(180)];
    if random.one_in(2) { "--once=v1".into() } else { random.pick(&periods) }
}
