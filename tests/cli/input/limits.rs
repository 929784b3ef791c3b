//! Input that is far too large is refused in a short line, or cut where that shows.

use super::{Fixture, typed};

#[test]
fn a_huge_file_is_refused_without_being_read() {
    let fixture = Fixture::new();
    fixture.secret("huge", &"# a comment\n".repeat(2_000_000));
    for (options, limit) in [
        ("--config huge", "262144 bytes"),
        ("--url redis://127.0.0.1:1 --password-file huge", "16384 bytes"),
        ("--url rediss://127.0.0.1:1 --tls-ca huge", "4194304 bytes"),
    ] {
        let script = format!(r#"ulimit -v 300000; exec "$R" list {options}"#);
        fixture.through("sh", &["-c", &script]).done().assert_only_message(78, limit);
    }
}

#[test]
#[ignore = "slow: takes 8 s"]
fn no_error_repeats_a_huge_word() {
    let fixture = Fixture::new();
    let huge = "x".repeat(100_000);
    let in_run = "key ttl wait permits signal on-lost once once-per report metrics url config password-file bogus";
    let mut lines: Vec<_> = in_run.split(' ').map(|option| format!("run -k job --{option} {huge} true")).collect();
    lines.extend(
        [
            "@",
            "run -k job --@ true",
            "run -k job @",
            "run -k job --label -@ true",
            "run -k job --report fd:@ true",
            "list @",
            "release @",
            "force-release job --claim @",
            "history job -n @",
            "doctor --acl @",
            "doctor --acl job --for @",
            "fence --state @ --token 1 true",
        ]
        .map(|line| line.replace('@', &huge)),
    );
    lines.extend(["redis://", "local:/"].map(|scheme| format!("list --url {scheme}{}", &huge[..20_000])));
    for line in lines {
        let shown = &line[..40];
        let script = ["-c", "\"$R\" \"$@\" 2> errors", "sh"].into_iter().chain(line.split(' '));
        let status = fixture.through("sh", &script.collect::<Vec<_>>()).done().status;
        assert!(matches!(status.code(), Some(64 | 127)), "{shown}: {status}");
        let lengths: Vec<_> = fixture.lines("errors").iter().map(String::len).collect();
        assert!(matches!(lengths[..], [..1000]), "{shown}: lines of {lengths:?} bytes");
    }
    fixture.write("config", format!("{huge} = 1"));
    assert!(typed(&fixture, "run --config config -k job true").code(78).stderr.len() < 1000);
}

#[test]
fn a_long_label_is_shown_whole_or_with_its_cut_marked() {
    let fixture = Fixture::new();
    let key = "k".repeat(500);
    let fits = "a".repeat(500);
    typed(&fixture, &format!("acquire --ttl=30s -k {key} --label {fits}")).code(0);
    let _waiter = fixture.waiter(&key, 1, &["--label", &"b".repeat(5000), "true"]);
    let stored = typed(&fixture, &format!("inspect --json {key}")).json()[0]["queue"][0]["label"].clone();
    assert_eq!(stored, "b".repeat(509) + "…");
    let shown = typed(&fixture, &format!("inspect {key}")).code(0).stdout;
    assert!([&key, &fits, stored.as_str().unwrap()].iter().all(|text| shown.contains(text)), "{shown}");
}
