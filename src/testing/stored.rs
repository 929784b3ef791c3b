//! The bytes that the stored types write. Serde derives them from the Rust names, so a rename can change a format, and
//! a round trip would still pass. Each text sets every member. A store's private types have their texts beside them.

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::claim::freeze::FreezeList;
use crate::claim::{Memory, State};
use crate::job::{Cause, Due, LogEntry, LogEvent, RetiredItems, RunResult, Totals, word};
use crate::lock::claim_file::ClaimInfo;
use crate::store::transfer::Work;

/// The parts that several formats have. A text names one as `$NAME`, and a part may name those after it.
const PARTS: [(&str, &str); 11] = [
    ("$STATE", r#"{"number":7,"holders":[$ENTRY],"queue":[$ENTRY],"traces":[$TOMBSTONE]}"#),
    (
        "$ENTRY",
        r#"{"id":$ID,"limit":2,"process":true,"number":7,"since_ms":1,"until_ms":2,"ttl_ms":3,"record":"\"pid\":1"}"#,
    ),
    ("$TOMBSTONE", r#"{"id":$ID,"until_ms":2,"condemned":true}"#),
    (
        "$MEMORY",
        r#"{"slots":{"1":$ID},"highest":{"record":"r","at_ms":1},"displaced":[{"claim":$ID,"until_ms":2,"successor":"s"}]}"#,
    ),
    (
        "$TOTALS",
        r#"{"last_success_ms":1,"kept_ms":2,"runs":{"succeeded":3},"held":$HISTOGRAM,"waited":$HISTOGRAM,
            "unproven_reclaims":4,"already_done":5,"timeouts":6,"last_run_ms":7,"blocked_ms":18,"has_writer":true,
            "reader_success_ms":8,"reader_failure":"a","writer_failure":"b","finished":"c","lost":"d",
            "failed":[$LOG_ENTRY],
            "expected":{"at_ms":1,"every_ms":2,"due_ms":3},"retired_ms":9,"dismissed":{$ID:10},
            "excused":{"a@day":11},"freezes":[[15,16]],"freeze_reasons":[{"at_ms":15,"until_ms":16,"text":"t"}],
            "programs":{"p":{"at_ms":17,"failure":"f"}},"lines":{"streaks":{"4":{"at_ms":1,"failure":"f"}},"success_ms":2},
            "recent":["busy"],"last_hold_ms":[12,13],"holds":{"shared":{"at_ms":13,"longest_ms":1}},
            "jobs":{"a":$JOB},"jobs_success_ms":1}"#,
    ),
    (
        "$JOB",
        r#"{"at_ms":1,"timetable":2,"schedule":"day","zone":"UTC0","overdue_after_ms":3,"own_ttl":true,"cmd":"c","args":4,
            "once_per":{"rule":"UTC0 day","keys":{"listed":["k"],"size":2}},
            "declared":{"declaration":$DECLARATION,"host":"h","user":"u","keys":{"listed":["k"],"size":2},"args":4,
            "job_args":5,"zone":"UTC0"},
            "done":"d","replaced":true,
            "edits":{"lines":[{"name":"a","timetable":1,"schedule":"day","every_ms":2}],"hosts":{"h":3},
            "behind":["h",4],"lapses_ms":5},
            "host":"h","success_ms":5,"successes":{"p":{"at_ms":12,"longest_ms":11}},
            "by_hand_ms":6,"by_hand_began_ms":7,
            "manual":{"by_hand_ms":6,"until_ms":2,"ids":{"i":3}},"failure":"f",
            "expected":{"at_ms":1,"every_ms":2,"due_ms":3,"retired":true},"due":$DUE,"first_limit_ms":8,"missed_ms":9,
            "resumed_ms":10,"gap":{"from_ms":1,"until_ms":2,"closed_ms":3},
            "hosts":{"h":{"at_ms":1,"failure":"f","repeated":true,"repeated_ms":2,"spells":3,"excused":true}},
            "commands":{"periods":{"present":{"id":"b","hosts":{"h":[["c",4,5,6]]},"done_by":["c",4,5,6]},
            "earlier":{"id":"a","hosts":{"h":[["c",4,4,0]]},"swapped":true}},
            "moves":[{"host":"h","from":"a","to":"b","state":"made"},{"host":"h","from":"a","to":"c","state":"undone"},
            {"host":"h","from":"b","to":"c","state":"both"}],"skip":"s"},
            "owed":{"cause":"turned_away","line":{"name":"a"},"once_per":{"rule":"UTC0 day"},"next_ms":1,
            "allowance_ms":2,"noted_ms":3}}"#,
    ),
    ("$DECLARATION", r#"{"config":"/c","url":"local:","own_options":["shell"]}"#),
    ("$DUE", r#"{"timetable":1,"period_ms":2,"next_ms":3,"next_end_ms":4,"after_ms":5,"chosen":true}"#),
    ("$HISTOGRAM", r#"{"buckets":[1,2,3,4,5,6,7,8,9],"count":1,"sum_ms":2}"#),
    (
        "$LOG_ENTRY",
        r#"{"at_ms":1,"event":"condemned","id":$ID,"limit":1,"token":7,"held_ms":2,"waited_ms":3,"record":"r",
            "result":"force_released","outcome":"lost","code":79,"renewals":4,"by":"b","reason":"why","later":true}"#,
    ),
    ("$ID", r#""00000000000000000000000000000001""#),
];

/// Asserts that `T` reads `text` and writes it back byte for byte, apart from its line breaks and indentation.
#[track_caller]
pub(crate) fn assert_stored_as<T: Serialize + DeserializeOwned>(text: &str) {
    let text = PARTS.iter().fold(text.to_owned(), |text, (name, part)| text.replace(name, part));
    let text: String = text.lines().map(str::trim_start).collect();
    let value: T = serde_json::from_str(&text).unwrap();
    assert_eq!(serde_json::to_string(&value).unwrap(), text);
}

#[test]
fn claims_keep_their_stored_form() {
    assert_stored_as::<State>("$STATE");
    assert_stored_as::<Memory>("$MEMORY");
    assert_stored_as::<crate::claim::Declaration>("$DECLARATION");
    assert_stored_as::<FreezeList>(
        r#"{"revision":1,"ttl_ms":5,"all":[{"id":$ID,"since_ms":1,"until_ms":2,"length_ms":3,"waiting":true,
            "claims":true,"tag":$ID,"argument":"job:*","host":"h","pid":4,"user":"u","reason":"r","later":true}]}"#,
    );
    assert_stored_as::<ClaimInfo>(
        r#"{"store":"s","key":"k","limit":1,"ttl_ms":2,"number":7,"acquired":true,"record":"r"}"#,
    );
    assert_stored_as::<crate::lock::claim_file::ShellJob>(r#"{"group":9,"ignores_int":true,"ignores_hup":false}"#);
}

#[test]
fn logs_keep_their_stored_form() {
    assert_stored_as::<LogEntry>("$LOG_ENTRY");
    assert_stored_as::<Totals>("$TOTALS");
    assert_stored_as::<Due>("$DUE");
    assert_stored_as::<RetiredItems>(
        r#"{"jobs":[{"name":"a"}],"failures":[$ID],"lost":[$ID],"host":"h","excused":{"a":1}}"#,
    );
}

/// These types read an unknown word too, so only writing shows a rename.
#[test]
fn events_results_and_causes_keep_their_stored_words() {
    use {Cause as C, LogEvent as E, RunResult as R};
    let events = [E::Acquired, E::Released, E::Restored, E::Lost, E::Revoked, E::Finished];
    assert_eq!(events.map(word).join(" "), "acquired released restored lost condemned finished");
    let notes = [E::Dismissed, E::Frozen, E::Outlived, E::Retired, E::Step];
    assert_eq!(notes.map(word).join(" "), "dismissed frozen outlived retired step");
    let results = [R::Succeeded, R::Failed, R::Busy, R::Lost, R::ForceReleased, R::Released];
    assert_eq!(results.map(word).join(" "), "succeeded failed busy lost force_released released");
    let causes = [C::TimedOut, C::NoAttemptsLeft, C::Superseded, C::Frozen, C::Stopped, C::EmptiedStdout];
    assert_eq!(causes.map(word).join(" "), "timed_out no_attempts_left superseded frozen stopped emptied_stdout");
}

#[test]
fn the_records_of_once_keep_their_stored_form() {
    assert_stored_as::<Work>(
        r#"{"once":[{"rlock":1,"id":"a","round":1,"done":true,"attempts":2,"claim":$ID,"host":"h","at_ms":3,"keep_ms":4,
            "job":{"v":1,"keys":"0a","key_count":2,"cmd":"c","args":5,"after":[0,1,false],"under":$ID,"begins_ms":6,
            "ends_ms":7,"timeless":9,"schedule":10,"spelling":"/k","most_attempts":11,
            "words":5,"owed":true,"former":{"id":"i","begins_ms":1,"ends_ms":2}}}],"build":"r"}"#,
    );
}
