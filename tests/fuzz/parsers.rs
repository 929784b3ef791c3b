//! Parsers and their round trips. These run in-process, which allows thousands of cases instead of hundreds.

use proptest::prelude::*;
use rlock::claim::{ClaimId, Entry, Limit, Owner};
use rlock::key::Key;
use rlock::lock::inherited::ClaimList;
use rlock::registry::Url;
use rlock::store::redis::layout::{Stored, entry_text, key_of, parse_entry, side_key};

use crate::{SECRET, assert_printable, config, entry, mutated};

fn url() -> impl Strategy<Value = String> {
    let form = format!(
        "(redis|valkey|unix|local|redis\\+unix|rediss|etcd|x)?:?(//)?([a-z%0-9]{{0,5}}:{SECRET}@)?\\[?[a-z0-9:/.?=&%#-]{{0,20}}\\]?\
         (@|:|/|#)?([a-z?]{{0,4}}(pass=)?{SECRET})?"
    );
    let form = proptest::string::string_regex(&form).unwrap().prop_map(String::into_bytes);
    prop_oneof![1 => any::<String>(), 9 => mutated(form).prop_map(|bytes| String::from_utf8_lossy(&bytes).into_owned())]
}

proptest! {
    #![proptest_config(config(10_000))]

    #[test]
    fn a_url_never_shows_its_password(text in url()) {
        match Url::parse(&text) {
            Ok(url) => {
                let name = url.name();
                // Without a host, an apparent login is part of a path, and paths are shown.
                let has_login = text.contains(&format!(":{SECRET}@")) && !text.contains("local") && !text.contains("unix");
                // A host name that equals the password is not a leak.
                let has_login = has_login && text.matches(SECRET).count() == 1;
                prop_assert!(!(has_login && name.contains(SECRET)), "{name}");
                // The displayed name parses again, unless its path needs encoding.
                if !name.contains(['%', '?', '#', ' ', '\\']) && !name.contains(char::is_control) {
                    prop_assert_eq!(Url::parse(&name).map(|again| again.name()), Ok(name));
                }
            }
            Err(why) => {
                assert_printable(&why);
                prop_assert!(!why.contains(char::is_control));
            }
        }
    }

    #[test]
    fn a_key_and_its_side_keys_round_trip(text in prop_oneof![".{0,30}", "[a-c{}:]{0,12}(:rlock1)?[:{}a]{0,3}"]) {
        match Key::parse(&text) {
            Ok(key) => {
                prop_assert_eq!(key.as_str(), &text);
                for name in ["token", "queue"] {
                    prop_assert_eq!(key_of(&side_key(&key, name), name), Some(key.clone()));
                }
            }
            Err(why) => prop_assert!(!why.is_empty() && !why.contains(char::is_control)),
        }
        // A server may contain any other key too.
        let _ = key_of(&text, "token");
    }

    #[test]
    fn an_entry_round_trips(
        (bits, limit, process) in (any::<u128>(), any::<u32>(), any::<bool>()),
        numbers in [0..1_u64 << 53, 0..1 << 53, 0..1 << 53, 0..1 << 53],
        metadata in prop_oneof![Just(String::new()), "\"[a-z]{1,5}\":.{0,60}"],
    ) {
        let [token, since_ms, until_ms, ttl_ms] = numbers;
        let id = ClaimId::from_bits(bits);
let limit = Limit::of(limit);
        let entry = Entry { id, limit, process, token, since_ms, until_ms, ttl_ms, metadata };
        prop_assert_eq!(parse_entry(&entry_text(&entry)), Some(entry));
    }

    #[test]
    fn any_entry_text_is_handled(bytes in prop_oneof![mutated(entry()), proptest::collection::vec(any::<u8>(), 0..99)]) {
        if let Stored::Holder(entry) = Stored::of(&bytes) {
            let text = entry_text(&entry);
            prop_assert_eq!(Some(*entry.clone()), parse_entry(&text));
            let shown = Owner::from_members(&entry.metadata).shown();
            prop_assert!(!shown.is_empty() && !shown.contains(char::is_control));
        }
    }

    #[test]
    fn enclosing_claims_are_passed_on(text in "([0-9a-f]{31,33}@[^,]{0,9},?|.{0,9},?){0,6}", bits: u128) {
        let id = ClaimId::from_bits(bits);
        let key = Key::parse("a b,c").unwrap();
        let outer = text.split(',').filter_map(ClaimList::parse).flat_map(|claims| claims.0);
        let value = ClaimList::default().with(outer).with([(id, key.clone())]).to_string();
        let claims = ClaimList::parse(&value).unwrap();
        prop_assert_eq!(claims.on(&key).next(), Some(id));
        // Nesting again neither loses nor duplicates a claim.
        prop_assert_eq!(claims.with([(id, key)]).to_string(), value);
    }
}
