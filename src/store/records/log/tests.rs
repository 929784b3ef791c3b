use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::Index;
use serde_json::json;

use super::*;
use crate::claim::metadata::ACQUIRE;
use crate::claim::{Limit, Owner};
use crate::exit::ExitKind;
use crate::job::{Cause, RunResult};
use crate::store::records::history::StoredLog;
use crate::store::records::old_log::OldLog;
use crate::store::records::{RecordChange, RecordName, envelope};
use crate::testing::stored::assert_stored_as;

fn id(claim: u64) -> ClaimId {
    ClaimId::from_bits(claim.into())
}

fn grant(claim: u64, limit: Limit) -> Item {
    let event = LogEvent::Acquired;
    let id = Some(id(claim));
    let grant = LogEntry { at_ms: claim, event, id, limit: Some(limit), token: Some(claim), ..LogEntry::default() };
    let mut item = Item::empty(Bounds::default());
    item.grant = Some(OpenRun::new(grant, claim + 10));
    item
}

fn end(claim: u64, result: RunResult) -> Item {
    let note = LogEntry { at_ms: claim, id: Some(id(claim)), held_ms: Some(1), ..LogEntry::finished(ExitKind::Ok, 0) };
    let mut item = Item::empty(Bounds::default());
    item.note = Some(LogEntry { result: Some(result), ..note });
    item.release = Some(LoggedRelease { id: id(claim), at_ms: claim, kept_ms: 0 });
    item
}

/// The log with these `items` counted, which continues `old`.
fn log_of(items: &[Item], old: OldLog) -> StoredLog {
    let deletion = || RecordChange::delete(RecordName::in_log("job", "item"), 1);
    let items = items.iter().map(|item| (Item::decode(&item.encode()).unwrap(), deletion())).collect();
    let mut log = StoredLog { items, ..StoredLog::default() }.continuing(old);
    log.count();
    log
}

fn head_of(items: &[Item]) -> Head {
    log_of(items, OldLog::default()).head
}

/// The log as it is read after `head` has been stored.
fn reread(head: &Head, old: OldLog) -> StoredLog {
    let head = envelope::decode(&envelope::encode(head, None)).unwrap();
    StoredLog { head, ..StoredLog::default() }.continuing(old)
}

/// Counts the logged runs by result, assuming that nobody holds the key.
fn runs(log: StoredLog) -> BTreeMap<RunResult, u64> {
    let missing = log.open_runs();
    log.into_history(Vec::new(), &missing, usize::MAX, 99).totals.runs
}

#[test]
fn a_grant_that_is_logged_late_ends_no_later_run() {
    let items =
        [grant(2, Limit::EXCLUSIVE), grant(1, Limit::EXCLUSIVE), end(2, RunResult::Succeeded), grant(3, Limit::SHARED)];
    let head = head_of(&items);
    assert_eq!(head.totals.runs, [(RunResult::Succeeded, 1), (RunResult::Lost, 1)].into());
}

#[test]
fn a_reader_that_died_is_closed_but_not_one_whose_end_was_on_its_way() {
    let mut head = head_of(&[grant(1, Limit::SHARED), grant(2, Limit::SHARED)]);
    head.settle(&[], 11);
    head.add(&end(2, RunResult::Succeeded));
    head.settle(&[], 12);
    assert!(!head.has_open_runs() && head.missing.is_empty());
    assert_eq!(head.totals.runs, [(RunResult::Succeeded, 1), (RunResult::Lost, 1)].into());
}

#[test]
fn a_claim_that_one_version_acquires_and_the_other_releases_counts_once() {
    let old = |open, totals| {
        serde_json::from_value::<OldLog>(json!({"age_ms": 99, "totals": totals, "open": open, "entries": []})).unwrap()
    };
    let released = BTreeMap::from([(RunResult::Released, 1)]);
    let acquired_there = || old(json!({id(1).to_string(): grant(1, Limit::EXCLUSIVE).grant}), json!({}));
    let log = log_of(&[end(1, RunResult::Released)], acquired_there());
    assert_eq!(runs(reread(&log.head, acquired_there())), released);
    assert_eq!(runs(log), released);

    let mut totals = Totals::default();
    totals.add(end(1, RunResult::Released).note.unwrap(), false);
    let released_there = || old(json!({}), json!(totals));
    let log = log_of(&[grant(1, Limit::EXCLUSIVE)], released_there());
    assert_eq!(runs(reread(&log.head, released_there())), released);
    assert_eq!(runs(log), released);
}

#[test]
fn a_claim_that_only_the_old_log_shows_as_force_released_is_not_lost() {
    let revocation = LogEntry { at_ms: 2, event: LogEvent::Revoked, id: Some(id(1)), ..LogEntry::default() };
    let old = serde_json::from_value(json!({"age_ms": 99, "totals": {}, "open": {}, "entries": [revocation]})).unwrap();
    let log = log_of(&[grant(1, Limit::EXCLUSIVE), grant(3, Limit::EXCLUSIVE)], old);
    assert_eq!(runs(log), [(RunResult::ForceReleased, 1), (RunResult::Lost, 1)].into());
}

#[test]
fn a_loss_in_the_old_log_is_taken_back_if_the_run_had_ended_in_the_new_one() {
    for (ended_ms, result) in [(5, RunResult::Released), (7, RunResult::Lost)] {
        let run = grant(1, Limit::EXCLUSIVE).grant.unwrap();
        let mut totals = Totals::default();
        let entries = [run.grant.clone(), totals.add(run.loss(6), true).unwrap()];
        let old =
            serde_json::from_value(json!({"age_ms": 99, "totals": totals, "open": {}, "entries": entries})).unwrap();
        let mut item = end(1, RunResult::Released);
        item.note.as_mut().unwrap().at_ms = ended_ms;
        let totals = log_of(&[item], old).into_history(Vec::new(), &[], usize::MAX, 99).totals;
        assert_eq!((totals.count(), totals.runs[&result], totals.held.count), (1, 1, 1));
        assert_eq!(totals.last_failure_ms().is_some(), result == RunResult::Lost);
    }
}

/// Returns the log entry that ends an `acquire`. `claim` is both its id and its time.
fn acquire(claim: u64, limit: Limit, result: RunResult) -> LogEntry {
    let metadata = Owner { pid: Some(1), cmd: Some(ACQUIRE.into()), ..Owner::default() }.to_members();
    let cause = (result == RunResult::Busy).then_some(Cause::TimedOut);
    LogEntry { limit: Some(limit), metadata, held_ms: None, ..end(claim, result).note.unwrap() }.with_cause(cause)
}

#[test]
fn a_failure_in_the_old_log_ends_as_it_would_in_one_log() {
    let timeout = |limit| acquire(5, limit, RunResult::Busy);
    let release = |at_ms, limit| acquire(at_ms, limit, RunResult::Released);
    let failed_run = LogEntry { metadata: String::new(), ..acquire(5, Limit::EXCLUSIVE, RunResult::Failed) };
    let retirement = |at_ms| LogEntry { at_ms, ..LogEntry::retirement(id(at_ms), String::new()) };
    for (failure, notes, is_ended) in [
        (timeout(Limit::EXCLUSIVE), vec![release(6, Limit::EXCLUSIVE)], true),
        (timeout(Limit::SHARED), vec![release(6, Limit::SHARED)], true),
        (timeout(Limit::EXCLUSIVE), vec![release(4, Limit::EXCLUSIVE)], false),
        (timeout(Limit::EXCLUSIVE), vec![release(6, Limit::SHARED)], false),
        (failed_run.clone(), vec![release(6, Limit::EXCLUSIVE)], false),
        (failed_run.clone(), vec![retirement(6), release(7, Limit::EXCLUSIVE)], true),
        (failed_run, vec![retirement(4), release(7, Limit::EXCLUSIVE)], false),
    ] {
        let mut totals = Totals::default();
        totals.add(failure.clone(), false);
        let old = json!({"age_ms": 99, "totals": totals, "open": {}, "entries": []});
        let old = || serde_json::from_value::<OldLog>(old.clone()).unwrap();
        let item = |note: &LogEntry| {
            let mut item = Item::empty(Bounds::default());
            item.note = Some(note.clone());
            item
        };
        let head = || log_of(&notes.iter().map(item).collect::<Vec<_>>(), old()).head;
        let is_failing = |head: Head, now_ms| {
            reread(&head, old()).into_history(Vec::new(), &[], usize::MAX, now_ms).totals.last_failure_ms().is_some()
        };

        let mut compacted = head();
        compacted.expire(u64::MAX);
        assert_eq!(is_failing(compacted, u64::MAX), !is_ended, "without entries: {failure:?}, {notes:?}");

        let mut stored = json!(head());
        stored.as_object_mut().unwrap().remove("mended");
        let of_release_0_3 = serde_json::from_value(stored).unwrap();
        assert_eq!(is_failing(of_release_0_3, 99), !is_ended, "{failure:?}, {notes:?}");
    }
}

proptest! {
    #![proptest_config(crate::testing::scaled_cases(256))]

    /// Each element of `runs` says whether the run dies, and how often its items are appended, as after a lost reply.
    #[test]
    fn each_run_counts_once_and_parts_lose_no_entry(runs in vec((any::<bool>(), 1..3_usize), 1..60)) {
        let mut items = Vec::new();
        for (claim, &(dies, repeats)) in (1..).zip(&runs) {
            items.extend((0..repeats).map(|_| grant(claim, Limit::EXCLUSIVE)));
            items.extend((0..if dies { 0 } else { repeats }).map(|_| end(claim, RunResult::Succeeded)));
        }
        let mut stored = Head::default();
        let mut parts = Vec::new();
        for item in &items {
            stored.add(&Item::decode(&item.encode()).unwrap());
            parts.extend(stored.streams[0].seal(0, 64));
            stored = envelope::decode(&envelope::encode(&stored, None)).unwrap();
        }
        let needed: Vec<_> = stored.streams[0].leaves(0, 64).collect();
        let parts = parts.into_iter().filter(|(leaf, _)| needed.contains(leaf)).map(|(_, part)| part).collect();
        let stored = reread(&stored, OldLog::default());
        let missing = stored.open_runs();
        let history = stored.into_history(parts, &missing, usize::MAX, 99);
        let deaths = runs.iter().filter(|(dies, _)| *dies).count() as u64;
        prop_assert_eq!(history.totals.runs.get(&RunResult::Lost).copied().unwrap_or(0), deaths);
        prop_assert_eq!(history.totals.count(), runs.len() as u64);
        prop_assert_eq!(history, log_of(&items, OldLog::default()).into_history(Vec::new(), &missing, usize::MAX, 99));
    }

    #[test]
    fn a_damaged_item_causes_no_panic(at: Index, byte: u8) {
        let mut value = end(1, RunResult::Failed).encode();
        prop_assert!(Item::decode(&value[..at.index(value.len())]).is_none());
        *at.get_mut(&mut value) = byte;
        runs(log_of(Item::decode(&value).as_slice(), OldLog::default()));
    }
}

#[test]
fn a_log_keeps_its_stored_form() {
    assert_stored_as::<Head>(
        r#"{"bounds":{"entries":1,"age_ms":2},"former_age":{"age_ms":3,"until_ms":4},"last_ms":5,"totals":$TOTALS,
            "open":{$ID:{"grant":$LOG_ENTRY,"until_ms":2}},"missing":[$ID],"ended":[$ID],
            "mended":{"reader_release":1,"writer_release":2,"retirement":3},"count":6,
            "streams":[{"first":1,"next":2,"recent":[[3,$LOG_ENTRY]]},{"first":0,"next":0,"recent":[]}]}"#,
    );
    assert_stored_as::<Item>(
        r#"{"rlock":2,"grant":{"grant":$LOG_ENTRY,"until_ms":2},"note":$LOG_ENTRY,
            "release":{"id":$ID,"at_ms":1,"kept_ms":2},"bounds":{"entries":1,"age_ms":2}}"#,
    );
    assert_stored_as::<OldLog>(
        r#"{"age_ms":1,"totals":$TOTALS,"open":{$ID:{"grant":$LOG_ENTRY,"until_ms":2}},"entries":[$LOG_ENTRY]}"#,
    );
}
