//! Mistakes around `--supersede`, `--next` and long leases.

use super::{Fixture, typed};

#[test]
fn each_mistake_gets_its_way_out() {
    let fixture = Fixture::new();
    for (line, advice) in [
        ("run -k job --supersede 42 -- touch ran", "write --supersede=42"),
        ("acquire --ttl=30s -k job --supersede 42", "write --supersede=42"),
        ("run -k job --supersede= touch ran", "perhaps because a variable is unset"),
        ("run -k job --supersede=1.2.3 touch ran", "give a whole number from 0 to 9007199254740991"),
        ("run -k job --supersede=-1 touch ran", "is not a build number"),
        ("run -k job --supersede=9007199254740992 touch ran", "is not a build number"),
        ("run -k job --supersede --again touch ran", "or --supersede=N"),
        ("run -k job --supersede --max-queue=3 touch ran", "omit it, since older runs leave the queue"),
        ("run -k job --next --local-first touch ran", "--local-first would hold it back"),
        ("run -k job --ttl=3d touch ran", "--ttl"),
        ("acquire -k job --ttl=31d", "30d"),
    ] {
        typed(&fixture, line).assert_only_message(64, advice);
    }
    assert!(!fixture.path("ran").exists() && !fixture.is_held("job"));
    typed(&fixture, "run -k job --supersede echo 42").is(0, "42\n");
}

#[test]
fn build_numbers_are_compared_exactly_and_as_numbers() {
    let fixture = Fixture::new();
    for (build, code) in [("0", 0), ("9", 0), ("010", 0), ("9", 75), ("9007199254740991", 0), ("9007199254740990", 75)]
    {
        typed(&fixture, &format!("run -k job --supersede={build} true")).code(code);
    }
}
