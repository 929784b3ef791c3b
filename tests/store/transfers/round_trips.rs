//! A random history moves to a store and back. All three stores must then judge alike, and treat further runs alike.
//!
//! `RLOCK_WORLDS` is the number of histories for each store.

use kit::{
    Cluster, ConsulPrefix, Directory, Etcd, Fixture, PgServer, Quorum, Random, Redis, Sentinel, TestStore, ZooKeeper,
};
use serde_json::{Value, json};

use super::{after, export, import, rlock};

const STEPS: usize = 24;
const OPTIONS: [&str; 13] = [
    "",
    "--once v1",
    "--once v2 --attempts 1",
    "--once v1 --again",
    "--once v1 --once-name n",
    "--once v1 -k KEY-too",
    "--once-per month",
    "--expect 1h",
    "--name n",
    "--name n --expect 2h",
    "--expect '0 3 1 * *' --overdue-after 40d",
    "--supersede=5",
    "--supersede=6",
];

/// A command line, and the exit code of its command.
struct Step(String, u8);

impl Step {
    fn random(random: &mut Random, key: &str, has_builds: bool) -> Self {
        let options = random.pick(if has_builds { &OPTIONS } else { &OPTIONS[..OPTIONS.len() - 2] });
        let run = format!("run -k KEY --skip --keep-stderr {options} -c 'echo ran; echo error: $CODE >&2; exit $CODE'");
        let retire = random.pick(&["retire KEY", "retire --job n KEY", "retire --job @month KEY"]);
        Self(if random.one_in(7) { retire } else { &run }.replace("KEY", key), random.pick(&[0, 0, 3]))
    }

    /// The exit code, the output and the number of messages.
    fn take(&self, store: &Fixture<impl TestStore>) -> (Option<i32>, String, usize) {
        let done = store.rlock(kit::pasted(&self.0)).env("CODE", self.1.to_string()).done();
        (done.status.code(), done.stdout, done.stderr.lines().filter(|line| line.contains("not run")).count())
    }
}

/// Without the remark on attempts, which comes from the log entry of a skip. The next skip brings it back.
fn status(store: &Fixture<impl TestStore>) -> Vec<Value> {
    let jobs = kit::json_lines(&rlock(store, "status --json").stdout.replace(", no attempts left for v2", ""));
    jobs.iter()
        .map(|job| json!(["key", "state", "failure", "recent", "expect_ms", "next_at"].map(|it| &job[it])))
        .collect()
}

fn round_trip<S: TestStore>(seed: u64, has_clock_tokens: bool) {
    let mut random = Random::new(seed);
    let (first, middle, last) = (after(&[]), Fixture::<S>::new(), after(&[]));
    // A quorum orders the runs of a key only to within a round trip, which a busy machine makes long.
    let keys = if middle.quorum_size() > 0 { STEPS } else { 4 };
    let step = |nth| Step::random(&mut random, &format!("job:{}", nth % keys), middle.features().supersede);
    let steps: Vec<_> = (0..STEPS).map(step).collect();
    for step in &steps {
        step.take(&first);
    }
    let exported = export(&first);
    let imported = import(&middle, &exported).code(0);
    assert_eq!(imported.stderr.contains("tokens may start lower"), !has_clock_tokens, "{imported:?}");
    assert_eq!(status(&middle), status(&first), "seed {seed}");

    for _ in 0..STEPS / 2 {
        let step = &steps[random.index(STEPS)];
        assert_eq!(step.take(&middle), step.take(&first), "seed {seed}: {}", step.0);
    }
    let expected = status(&first);
    assert_eq!(status(&middle), expected, "seed {seed}, after more runs");
    import(&middle, &exported).code(0);
    assert_eq!(status(&middle), expected, "seed {seed}, after the same import again");

    import(&last, &export(&middle)).code(0);
    assert_eq!(status(&last), expected, "seed {seed}, on the way back");
    for step in &steps {
        assert_eq!(step.take(&last), step.take(&first), "seed {seed}, on the way back: {}", step.0);
    }
}

fn round_trips<S: TestStore>(first_seed: u64, has_clock_tokens: bool) {
    for world in 0..kit::env_number("RLOCK_WORLDS").unwrap_or(1) {
        round_trip::<S>(kit::seed() + first_seed + world, has_clock_tokens);
    }
}

#[test]
#[ignore = "needs Redis"]
fn through_a_directory_and_redis() {
    round_trips::<Directory>(0, true);
    round_trips::<Redis>(100, true);
}

#[test]
#[ignore = "slow: takes 20 s"]
fn through_several_redis_servers() {
    round_trips::<Sentinel>(200, true);
    round_trips::<Cluster>(300, true);
    round_trips::<Quorum<3>>(400, true);
}

#[test]
#[ignore = "needs PostgreSQL, etcd, ZooKeeper and Consul"]
fn through_the_other_stores() {
    round_trips::<PgServer>(500, true);
    round_trips::<Etcd>(600, false);
    round_trips::<ZooKeeper>(700, false);
    round_trips::<ConsulPrefix>(800, false);
}
