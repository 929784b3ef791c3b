//! Reads the strings and arrays in a reply.

use std::borrow::Cow;

use redis::Value;

/// The text of a string reply. Invalid UTF-8 becomes U+FFFD: the script accepts it in a claim's metadata, and every
/// reader must agree on who holds the lock.
pub(in crate::store::redis) fn text(value: &Value) -> Option<Cow<'_, str>> {
    match value {
        // The strict check is much faster than the lossy conversion.
        Value::BulkString(bytes) => {
            Some(str::from_utf8(bytes).map_or_else(|_| String::from_utf8_lossy(bytes), Cow::from))
        }
        Value::SimpleString(text) => Some(text.into()),
        _ => None,
    }
}

/// The elements of an array reply; empty for any other reply.
pub(in crate::store::redis) fn items(value: &Value) -> &[Value] {
    if let Value::Array(items) = value { items } else { &[] }
}

/// Returns the value of the field `name` in the reply to `HELLO 2`.
pub(in crate::store::redis) fn hello_field(hello: &Value, name: &str) -> Option<String> {
    let field = items(hello).chunks_exact(2).find(|field| text(&field[0]).as_deref() == Some(name))?;
    text(&field[1]).map(Into::into)
}
