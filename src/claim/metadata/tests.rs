use proptest::prelude::*;
use proptest::{array, collection, option};

use super::*;
use crate::claim::Owner;
use crate::text::cut_with_ellipsis;

#[test]
fn the_options_keep_their_stored_form() {
    let all = ClaimOptions {
        wants_slot: true,
        slot: None,
        supersede: true,
        build: Some(7),
        earlier_builds: EarlierBuilds::Replaced,
        next: true,
    };
    let text = r#""slot":0,"supersede":true,"build":7,"again":true,"next":true,"pid":1"#;
    assert_eq!(all.applied_to(r#""pid":1"#), text);
    assert_eq!(with_slot(text, 12), text.replace(":0", ":12"));
}

#[test]
fn only_a_member_of_the_metadata_allows_a_pause() {
    assert_eq!(Owner::from_members(r#""pid":7,"pause_at_most_ms":9"#).pause_at_most_ms, Some(9));
    for metadata in ["", r#""label":"pause_at_most_ms""#, r#""label":"\"pause_at_most_ms\":9""#] {
        assert_eq!(Owner::from_members(metadata).pause_at_most_ms, None, "{metadata}");
    }
}

#[test]
fn a_declaration_is_stored_whole_and_only_where_it_cuts_nothing_else() {
    let text = r#""pid":1,"declared":{"config":"/c","own_options":["shell"],"url":"local:"}"#;
    let owner = Owner::from_members(text);
    let members = |text: &str| serde_json::from_str::<Value>(&format!("{{{text}}}")).unwrap();
    assert_eq!(members(&owner.to_members()), members(text));
    for length in [900, 980, 2000] {
        let owner = Owner { label: Some("x".repeat(length)), ..owner.clone() };
        let stored = Owner::from_members(&owner.to_members());
        assert_eq!(stored.declared.is_some(), length != 980);
        assert_eq!(Owner { declared: None, ..stored }.to_members(), released_metadata(&owner, ClaimOptions::default()));
    }
}

/// A copy of the metadata encoder of 0.8.0, which shares no constants with the current encoder.
fn released_metadata(owner: &Owner, options: ClaimOptions) -> String {
    let longest = if options == ClaimOptions::default() { 1024 } else { 928 };
    let mut most = 1024;
    while most > 0 && released_members(owner, most).len() > longest {
        most /= 2;
    }
    let members = [
        options.wants_slot.then(|| format!(r#""slot":{}"#, options.slot.unwrap_or(0))),
        options.supersede.then(|| r#""supersede":true"#.into()),
        options.build.map(|build| format!(r#""build":{build}"#)),
        (!options.earlier_builds.count()).then(|| r#""again":true"#.into()),
        options.next.then(|| r#""next":true"#.into()),
        Some(released_members(owner, most)).filter(|members| !members.is_empty()),
    ];
    members.into_iter().flatten().collect::<Vec<_>>().join(",")
}

fn released_members(owner: &Owner, most: usize) -> String {
    let text = |text: &Option<String>| text.as_deref().map(|text| cut_with_ellipsis(text, most));
    let fits = |room: &mut usize, key: &String| {
        *room = room.checked_sub(key.len() + 3)?;
        Some(key.clone())
    };
    let is_set = owner.set_size > 0;
    let number = |number: Option<u64>| number.map(Value::from);
    let flag = |is_set: bool| is_set.then_some(Value::Bool(true));
    let parts = [
        ("host", text(&owner.host).map(Value::from)),
        ("pid", owner.pid.map(Value::from)),
        ("user", text(&owner.user).map(Value::from)),
        ("cmd", text(&owner.cmd).map(Value::from)),
        ("label", text(&owner.label).map(Value::from)),
        ("expect_ms", number(owner.expect_ms)),
        ("due_ms", number(owner.due_ms)),
        ("timetable", number(owner.timetable)),
        ("schedule", text(&owner.schedule).map(Value::from)),
        ("zone", text(&owner.zone).map(Value::from)),
        ("overdue_after_ms", number(owner.overdue_after_ms)),
        ("own_ttl", flag(owner.own_ttl)),
        ("backfill", flag(owner.backfill)),
        ("ahead", flag(owner.ahead)),
        ("args", number(owner.args)),
        ("overdue_ms", number(owner.overdue_ms)),
        ("warn_held_ms", number(owner.warn_held_ms)),
        ("may_hold_ms", number(owner.may_hold_ms)),
        ("acquired", flag(owner.acquired)),
        ("freeze", flag(owner.freeze)),
        ("machine", number(owner.machine)),
        ("boot", number(owner.boot)),
        ("ci_job", number(owner.ci_job)),
        ("pause_at_most_ms", number(owner.pause_at_most_ms)),
        ("once", text(&owner.once).map(Value::from)),
        ("once_name", text(&owner.once_name).map(Value::from)),
        ("once_per", text(&owner.once_per).map(Value::from)),
        ("set", is_set.then(|| owner.set.iter().scan(most, fits).collect())),
        ("set_size", is_set.then(|| owner.set_size.into())),
    ];
    let member = |(name, value): (&str, Option<Value>)| value.map(|value| format!("\"{name}\":{value}"));
    parts.into_iter().filter_map(member).collect::<Vec<_>>().join(",")
}

/// A pattern for strings that get truncated, need escaping, or look like JSON fields.
const ANY_TEXT: &str = r#"[a-zü\x00"\\,]{0,9}|[a-zü\x00"]{0,700}|,"(once|due_ms|set_size)":7,"#;
/// A pattern for strings so short that the metadata is never truncated.
const SHORT_TEXT: &str = r#"[a-zü"\\,]{0,9}|rlock (acquire|hold)|,"(once|acquired|expect_ms|due_ms|set_size)":7,"#;

prop_compose! {
    fn owners(text: &'static str)(
        [host, user, cmd, label, schedule, zone, once, once_name, once_per] in array::uniform9(option::of(text)),
        [expect_ms, due_ms, timetable, overdue_after_ms, args, overdue_ms] in any::<[Option<u64>; 6]>(),
        [warn_held_ms, may_hold_ms, machine, boot, ci_job, pause_at_most_ms] in any::<[Option<u64>; 6]>(),
        [own_ttl, backfill, ahead, acquired, freeze] in any::<[bool; 5]>(),
        pid in any::<Option<u32>>(),
        set in collection::vec(text, 0..4),
    ) -> Owner {
        let set_size = set.len();
        let owner = Owner { host, user, cmd, label, once, once_name, schedule, zone, once_per, ..Owner::default() };
        let owner = Owner { expect_ms, due_ms, timetable, overdue_after_ms, args, overdue_ms, ..owner };
        let owner = Owner { pause_at_most_ms, warn_held_ms, may_hold_ms, machine, boot, ci_job, ..owner };
        Owner { pid, acquired, freeze, set, set_size, own_ttl, backfill, ahead, ..owner }
    }
}

prop_compose! {
    fn options()(
        slot in option::of(1..u32::MAX),
        build in option::of(0..=ClaimOptions::GREATEST_BUILD),
        [wants_slot, supersede, again, next] in any::<[bool; 4]>(),
    ) -> ClaimOptions {
        ClaimOptions { wants_slot, slot, supersede, build, earlier_builds: EarlierBuilds::of(again), next }
    }
}

proptest! {
    #![proptest_config(crate::testing::scaled_cases(256))]

    #[test]
    fn the_bytes_are_those_of_the_release(owner in owners(ANY_TEXT), options in options()) {
        let plain = released_metadata(&owner, ClaimOptions::default());
        prop_assert_eq!(&owner.to_members(), &plain);
        prop_assert_eq!(owner.to_metadata(ClaimOptions::default()), plain);
        prop_assert_eq!(owner.to_metadata(options), released_metadata(&owner, options));
    }

    #[test]
    fn each_reader_finds_what_was_written(owner in owners(SHORT_TEXT), options in options()) {
        // Every owner that rlock describes has a pid.
        let owner = Owner { pid: Some(1), ..owner };
        prop_assert_eq!(&Owner::from_members(&owner.to_members()), &owner);
        let metadata = owner.to_metadata(options);
        prop_assert_eq!(Owner::from_members(&metadata).pause_at_most_ms, owner.pause_at_most_ms);
        prop_assert_eq!(is_freeze(&metadata), owner.freeze);
        prop_assert_eq!(is_acquire_or_hold(&metadata), matches!(owner.cmd.as_deref(), Some(ACQUIRE | HOLD)));
        let may_skip = owner.once.is_some() || owner.set_size > 0 && !owner.acquired;
        prop_assert_eq!(may_skip_after_grant(&metadata), may_skip);
    }

    #[test]
    fn a_malformed_member_counts_as_absent(
        owner in owners(SHORT_TEXT),
        at: prop::sample::Index,
        malformed in r#"null|-1|1\.5|18446744073709551616|\[7\]|\{"pid":7\}"#,
    ) {
        let known = Owner { pid: Some(1), ..owner }.to_members();
        let mut members: Map<String, Value> = serde_json::from_str(&format!("{{{known}}}")).unwrap();
        let name = members.keys().nth(at.index(members.len())).unwrap().clone();
        members.remove(&name);
        let others: Vec<_> = members.iter().map(|(name, value)| format!(r#""{name}":{value}"#)).collect();
        // Of two members with one name, the last counts.
        let damaged = Owner::of(&format!(r#"{known},"{name}":{malformed}"#));
        prop_assert_eq!(damaged, Some(Owner::of(&others.join(",")).unwrap()));
    }

    #[test]
    fn unknown_members_pass_through(owner in owners(SHORT_TEXT), options in options(), value in SHORT_TEXT) {
        let known = Owner { pid: Some(1), ..owner }.to_members();
        let newer = format!(r#""first":[1,2],{known},"last":{}"#, Value::from(value));
        prop_assert_eq!(Owner::from_members(&newer), Owner::from_members(&known));
        let edited = without_supersede(&with_slot(&options.applied_to(&newer), 3));
        prop_assert_eq!(ClaimOptions::default().applied_to(&edited), newer);
    }

    #[test]
    fn options_read_back_and_leave_the_owner_alone(
        slot in option::of(0..u32::MAX),
        build in option::of(0..=ClaimOptions::GREATEST_BUILD),
        [supersede, again, next]: [bool; 3],
        owner in r#"("host":".{0,9}(,"next":true)?)?"#,
    ) {
        let wants_slot = slot.is_some();
        let slot = slot.filter(|slot| *slot > 0);
        let earlier_builds = EarlierBuilds::of(again);
        let options = ClaimOptions { wants_slot, slot, supersede, build, earlier_builds, next };
        let metadata = options.applied_to(&owner);
        prop_assert_eq!(ClaimOptions::split(&metadata), (options, owner.as_str()));
        prop_assert_eq!(ClaimOptions::default().applied_to(&metadata), owner);
    }

    #[test]
    fn no_metadata_is_too_strange(metadata in r#"("(slot|build|next|supersede)":[0-9a-zü-]{0,24},?){0,4}.{0,5}"#) {
        prop_assert!(metadata.ends_with(ClaimOptions::split(&metadata).1));
    }
}
