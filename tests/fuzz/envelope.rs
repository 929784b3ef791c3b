//! Replies that are nearly the envelope of a recovery.

use proptest::collection::vec;
use proptest::prelude::*;
use redis::Value;
use rlock::claim::ClaimId;
use rlock::store::redis::layout::parse_entry;
use rlock::store::redis::recovery::{Envelope, Reclaim};

use crate::{config, entry, mutated};

fn value() -> impl Strategy<Value = Value> {
    prop_oneof![
        Just(Value::Nil),
        Just(Value::Array(Vec::new())),
        prop_oneof![-1..4_i64, Just(i64::MIN), any::<i64>()].prop_map(Value::Int),
        mutated(entry()).prop_map(Value::BulkString),
    ]
}

proptest! {
    #![proptest_config(config(4000))]

    #[test]
    fn an_envelope_gives_what_was_put_in(
        numbers in vec(0..i64::MAX, 2),
        reclaim in 0..3_u8,
        own in entry(),
        unwoken in vec(any::<u128>().prop_map(ClaimId::from_bits), 0..3),
        inner in value(),
    ) {
        let ids: Vec<String> = unwoken.iter().map(ClaimId::to_string).collect();
        let reply = Value::Array(vec![
            inner.clone(),
            Value::BulkString("recovery".into()),
            Value::Int(numbers[0]),
            Value::Int(numbers[1]),
            Value::Int(reclaim.into()),
            Value::Int(numbers[0] % 2),
            Value::BulkString(own.clone()),
            Value::BulkString(ids.join(" ").into()),
        ]);
        let expected = Envelope {
            put_off_ms: numbers[0].cast_unsigned(),
            awaited_ms: numbers[1].cast_unsigned(),
            reclaim: [Reclaim::None, Reclaim::Proven, Reclaim::Unproven][usize::from(reclaim)],
            has_pins: numbers[0] % 2 == 1,
            own: parse_entry(&String::from_utf8_lossy(&own)),
            unwoken,
        };
        prop_assert_eq!(Envelope::open(&reply), (expected, &inner));
    }

    #[test]
    fn any_other_reply_is_passed_on(word in mutated(Just(b"recovery".to_vec())), rest in vec(value(), 6..9)) {
        let has_numbers = rest[1..4].iter().all(|value| matches!(value, Value::Int(_)));
        let is_envelope = word == b"recovery" && rest.len() >= 7 && has_numbers;
        let reply = Value::Array([&rest[..1], &[Value::BulkString(word)], &rest[1..]].concat());
        let (envelope, inner) = Envelope::open(&reply);
        prop_assert_eq!(inner, if is_envelope { &rest[0] } else { &reply });
        prop_assert!(is_envelope || envelope == Envelope::default());
    }
}
