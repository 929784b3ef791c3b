//! Reads and writes an [`Owner`] in a claim's metadata, where each stored member has the name of its field.

use std::borrow::Cow;
use std::fmt::{self, Write as _};

use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer as _};
use serde_json::Value;

use super::{Declaration, Owner};
use crate::claim::metadata::{LONGEST_METADATA, LONGEST_OPTIONS};
use crate::claim::options::ClaimOptions;
use crate::text::cut_with_ellipsis;

/// Lists the stored fields for the reader and the writer. Serde cannot derive these: it would write the fields in the
/// order of `--json`, and refuse the whole owner for one malformed member.
macro_rules! stored_fields {
    ($($field:ident)*) => {
        impl Owner {
            fn stored_fields(&self) -> Vec<(&'static str, &dyn StoredField)> {
                vec![$((stringify!($field), &self.$field)),*]
            }

            fn stored_field(&mut self, name: &str) -> Option<&mut dyn StoredField> {
                match name {
                    $(stringify!($field) => Some(&mut self.$field),)*
                    _ => None,
                }
            }
        }
    };
}

// This order is part of the format.
stored_fields! {
    host pid user cmd label
    expect_ms due_ms timetable schedule zone overdue_after_ms own_ttl backfill ahead args words dated
    overdue_ms warn_held_ms may_hold_ms
    acquired freeze machine boot ci_job pause_at_most_ms
    once once_name once_per
    set set_size
    declared
}

impl Owner {
    /// Parses the owner that has made a claim, ignoring unknown and malformed members. `None` if `metadata` is not JSON.
    pub(crate) fn of(metadata: &str) -> Option<Self> {
        let object = ["{", metadata, "}"].concat();
        let mut json = serde_json::Deserializer::from_slice(object.as_bytes());
        let owner = json.deserialize_map(OwnerVisitor).ok()?;
        json.end().ok()?;

        let ClaimOptions { slot, supersede, build, earlier_builds, next, .. } = ClaimOptions::of(metadata);
        Some(Self { slot, supersede, build, again: !earlier_builds.count(), next, ..owner })
    }

    /// Encodes the owner as a claim's metadata of at most [`LONGEST_METADATA`] bytes, without options such as
    /// `--supersede`.
    pub fn to_members(&self) -> String {
        self.members_within(LONGEST_METADATA)
    }

    /// Encodes `options` and the owner as a claim's metadata.
    pub(crate) fn to_metadata(&self, options: ClaimOptions) -> String {
        let reserved = if options == ClaimOptions::default() { 0 } else { LONGEST_OPTIONS };
        options.applied_to(&self.members_within(LONGEST_METADATA - reserved))
    }

    /// Halves the room for each text until all members fit into `longest` bytes. `declared` only serves advice, so it
    /// gets the room that the others leave.
    fn members_within(&self, longest: usize) -> String {
        let mut room = LONGEST_METADATA;
        loop {
            let members = self.members(room);
            if members.len() <= longest {
                return members;
            }
            let others = Self { declared: None, ..self.clone() }.members(room);
            if others.len() <= longest || room == 0 {
                return others;
            }
            room /= 2;
        }
    }

    fn members(&self, room: usize) -> String {
        let mut members = String::new();
        for (name, field) in self.stored_fields() {
            // Only a run with several keys has a set.
            if self.set_size == 0 && matches!(name, "set" | "set_size") {
                continue;
            }
            if let Some(value) = field.written(room) {
                let comma = if members.is_empty() { "" } else { "," };
                let _ = write!(members, r#"{comma}"{name}":{value}"#);
            }
        }
        members
    }
}

/// A member's name, which is copied only if it has escapes.
#[derive(Deserialize)]
struct MemberName<'a>(#[serde(borrow)] Cow<'a, str>);

struct OwnerVisitor;

impl<'de> Visitor<'de> for OwnerVisitor {
    type Value = Owner;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<Owner, A::Error> {
        let mut owner = Owner::default();
        while let Some((MemberName(name), value)) = members.next_entry()? {
            if let Some(field) = owner.stored_field(&name) {
                field.read(value);
            }
        }
        Ok(owner)
    }
}

/// The type of a stored field.
trait StoredField {
    /// Takes a member's `value`. One of another type counts as absent.
    fn read(&mut self, value: Value);

    /// The member's value, with at most `room` bytes of text. `None` if the member is left out.
    fn written(&self, room: usize) -> Option<Value>;
}

impl StoredField for Option<String> {
    fn read(&mut self, value: Value) {
        *self = if let Value::String(text) = value { Some(text) } else { None };
    }

    fn written(&self, room: usize) -> Option<Value> {
        Some(cut_with_ellipsis(self.as_ref()?, room).into())
    }
}

impl StoredField for Option<u64> {
    fn read(&mut self, value: Value) {
        *self = value.as_u64();
    }

    fn written(&self, _: usize) -> Option<Value> {
        self.map(Value::from)
    }
}

impl StoredField for Option<u32> {
    fn read(&mut self, value: Value) {
        *self = u32::deserialize(value).ok();
    }

    fn written(&self, _: usize) -> Option<Value> {
        self.map(Value::from)
    }
}

impl StoredField for usize {
    fn read(&mut self, value: Value) {
        *self = Self::deserialize(value).unwrap_or_default();
    }

    fn written(&self, _: usize) -> Option<Value> {
        Some((*self).into())
    }
}

impl StoredField for bool {
    fn read(&mut self, value: Value) {
        *self = value == true;
    }

    fn written(&self, _: usize) -> Option<Value> {
        self.then_some(true.into())
    }
}

impl StoredField for Option<Declaration> {
    fn read(&mut self, value: Value) {
        *self = Declaration::deserialize(value).ok();
    }

    fn written(&self, _: usize) -> Option<Value> {
        serde_json::to_value(self.as_ref()?).ok()
    }
}

impl StoredField for Vec<String> {
    fn read(&mut self, value: Value) {
        *self = Self::deserialize(value).unwrap_or_default();
    }

    /// Lists each of the run's keys whole or not at all.
    fn written(&self, mut room: usize) -> Option<Value> {
        let mut listed = Vec::new();
        for key in self {
            // In JSON, a key also takes two quotes and a comma.
            let Some(left) = room.checked_sub(key.len() + 3) else { break };
            room = left;
            listed.push(key.as_str());
        }
        Some(listed.into())
    }
}
