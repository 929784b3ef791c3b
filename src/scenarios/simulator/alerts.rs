//! Evaluates the job alerts of examples/alerts.yml, ignoring their delays.

const RULES: &str = include_str!("../../../examples/alerts.yml");

/// An alert rule: its expression in alerts.yml, the metric that it reads, and a predicate on labels, value and time.
type Rule = (&'static str, &'static str, fn(&str, f64, f64) -> bool);

const JOB_RULES: [Rule; 3] = [
    ("rlock_last_failure_timestamp_seconds > 0", "rlock_last_failure_timestamp_seconds", |_, value, _| value > 0.0),
    ("time() > rlock_due_timestamp_seconds", "rlock_due_timestamp_seconds", |_, value, time| time > value),
    (r#"max by (key) (rlock_problem{state=~"stuck|misconfigured"})"#, "rlock_problem", |labels, _, _| {
        labels.contains(r#",state="stuck""#) || labels.contains(r#",state="misconfigured""#)
    }),
];

/// Whether any job alert fires for `metrics` at the time `now`, in milliseconds.
pub(super) fn is_firing(metrics: &str, now: u64) -> bool {
    let time = std::time::Duration::from_millis(now).as_secs_f64();
    metrics.lines().filter_map(|line| line.split_once('{')).any(|(name, rest)| {
        JOB_RULES.iter().filter(|(_, metric, _)| *metric == name).any(|(_, _, holds)| {
            let (labels, value) = rest.rsplit_once("} ").unwrap();
            holds(labels, value.parse().unwrap(), time)
        })
    })
}

#[test]
fn the_rules_are_those_of_the_example() {
    for (expression, ..) in JOB_RULES {
        assert!(RULES.contains(&format!("expr: {expression}\n")), "{expression}");
    }
}
