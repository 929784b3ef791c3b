//! The JSON members of a state file that this version does not know. They are written back byte for byte, and those of
//! a claim follow it from the queue to the holders.

use std::collections::BTreeMap;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use serde_json::value::RawValue;

/// The raw text of unknown JSON members, keyed by the [`owner`] string of the object that contains them.
#[derive(Clone, Debug, Default)]
pub(in crate::store::local) struct Extras(BTreeMap<String, Vec<String>>);

impl Extras {
    /// Parses `text`, and remembers the members that `T` has no field for.
    pub(in crate::store::local) fn parse<T: Serialize + DeserializeOwned>(
        &mut self,
        text: &[u8],
    ) -> serde_json::Result<T> {
        let known = serde_json::from_slice(text)?;
        // If the text survives a round trip unchanged, it has no unknown members.
        if serde_json::to_vec(&known)? != text {
            self.collect("", serde_json::from_slice(text)?, &serde_json::to_value(&known)?)?;
        }
        Ok(known)
    }

    /// Serializes `known` as JSON, and restores the unknown members of each object that still exists.
    pub(in crate::store::local) fn encode(&self, known: &impl Serialize) -> Vec<u8> {
        let text = if self.is_empty() {
            serde_json::to_vec(known)
        } else {
            serde_json::to_value(known).map(|known| self.render("", &known).into_bytes())
        };
        text.expect("a record has only structs, lists, strings and integers")
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn collect(&mut self, name: &str, all: &RawValue, known: &Value) -> serde_json::Result<()> {
        if let Value::Array(items) = known {
            let all: Vec<&RawValue> = serde_json::from_str(all.get())?;
            all.into_iter().zip(items).try_for_each(|(all, known)| self.collect(name, all, known))?;
        } else if known.is_object() {
            // An object that was stored as null has no members.
            let members: Option<BTreeMap<String, &RawValue>> = serde_json::from_str(all.get())?;
            for (member, value) in members.unwrap_or_default() {
                if let Some(known) = known.get(&member) {
                    self.collect(&member, value, known)?;
                } else {
                    self.0.entry(owner(name, known)).or_default().push(format!("{}:{value}", Value::from(member)));
                }
            }
        }
        Ok(())
    }

    fn render(&self, name: &str, known: &Value) -> String {
        match known {
            Value::Array(items) => {
                format!("[{}]", items.iter().map(|item| self.render(name, item)).collect::<Vec<_>>().join(","))
            }
            Value::Object(members) => {
                let members = members.iter().map(|(name, value)| format!("\"{name}\":{}", self.render(name, value)));
                let extras = self.0.get(&owner(name, known)).into_iter().flatten().cloned();
                format!("{{{}}}", members.chain(extras).collect::<Vec<_>>().join(","))
            }
            plain => plain.to_string(),
        }
    }
}

/// Returns a stable identifier for a JSON object under the member `name`. A claim is identified by its id alone, so it
/// can move between lists.
fn owner(name: &str, object: &Value) -> String {
    match object.get("id") {
        Some(id) if name == "traces" => format!("trace {id}"),
        Some(id) => format!("claim {id}"),
        None => name.to_owned(),
    }
}
