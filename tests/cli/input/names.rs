//! Keys, IDs and patterns that look like others, and the name of a job.

use super::{Fixture, typed};

#[test]
fn a_key_that_looks_like_another_is_locked_as_it_is_with_a_warning() {
    let fixture = Fixture::new();
    for (key, what) in [("j\u{a0}ob", "U+00A0"), ("j\u{2013}ob", "U+2013"), ("'a' or 'b'", "literal quotes")] {
        let words = [what, "only looks like another key"];
        fixture.run(key, &["--skip", "true"]).done().assert_message(0, &words);
        fixture.rlock(["acquire", "--ttl=30s", "-k", key]).done().assert_message(0, &words);
        assert!(fixture.is_held(key) && !fixture.is_held("job"));
        for line in ["inspect", "ttl", "history", "check --max-held 1h"] {
            fixture.rlock(line.split(' ').chain([key])).done().assert_message(0, &words);
        }
    }
    typed(&fixture, "list 'db*'").assert_only_message(0, "the pattern `'db*'` has a pair of literal quotes");
    typed(&fixture, "run -k job --once \"v1\" true").assert_only_message(0, "only looks like another ID");
    typed(&fixture, "run -k job:* true").assert_only_message(0, "not as a pattern");
}

#[test]
fn force_release_of_a_pattern_frees_nothing_and_names_the_keys() {
    let fixture = Fixture::new();
    typed(&fixture, "acquire --ttl=30s -k job:a -k job:b -k other").code(0);
    let done = typed(&fixture, "force-release -y other job:*");
    done.assert_message(64, &["`job:*` is a key here, not a pattern", "nothing was freed"]);
    assert!(done.stderr.ends_with(" job:a job:b\n"), "{done:?}");
    assert_eq!(fixture.keys().len(), 3);
    // Without a match there is nothing to overlook, and a key that is held is meant.
    typed(&fixture, "force-release -y none:*").code(0);
    typed(&fixture, "acquire --ttl=30s -k job:?").code(0);
    typed(&fixture, "force-release -y job:?").code(0);
    assert!(!fixture.is_held("job:?") && fixture.is_held("job:a"));
}

#[test]
fn a_shell_line_is_listed_by_its_program_and_nothing_else() {
    let fixture = Fixture::new();
    for (line, name) in [("cd . && A='hunter2 x' /bin/echo hunter2", "echo"), ("${A:-echo} hunter2", "sh")] {
        fixture.run("job", &["-c", line]).done().code(0);
        let done = typed(&fixture, "history --json -n 1 job");
        assert_eq!(done.json()[0]["cmd"], name);
        assert!(!done.stdout.contains("hunter2"), "{done:?}");
    }
}
