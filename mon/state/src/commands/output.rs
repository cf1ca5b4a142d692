//! How the reply to a command becomes JSON.

use bytes::Bytes;
use serde_json::{Map, Value, json};
use types::{Error, Result};
use wire::CommandAnswer;

/// A reply of JSON alone, with the keys of every object in alphabetical order.
pub(crate) fn answer_json(value: &impl serde::Serialize) -> CommandAnswer {
    CommandAnswer { status: String::new(), output: Bytes::from(json!(value).to_string()) }
}

/// A reply of JSON alone, with the keys in the order of the fields.
pub(crate) fn answer_value(value: &impl serde::Serialize) -> Result<CommandAnswer> {
    let output =
        serde_json::to_vec(value).map_err(|error| Error::internal(format!("cannot serialize the reply: {error}")))?;
    Ok(CommandAnswer { status: String::new(), output: output.into() })
}

/// A typed reply: `value` is the JSON output, and `status` is the message that plain output shows instead.
///
/// New commands declare a struct for their reply, in the crate `replies` if another program reads it.
pub(crate) fn reply(status: impl Into<String>, value: &impl serde::Serialize) -> Result<CommandAnswer> {
    Ok(CommandAnswer { status: status.into(), ..answer_value(value)? })
}

/// An answer of a sentence alone.
pub(crate) fn answer_status(status: impl Into<String>) -> CommandAnswer {
    CommandAnswer { status: status.into(), output: Bytes::new() }
}

/// A JSON object from these fields, in order of names.
pub(crate) fn object(fields: impl IntoIterator<Item = (String, Value)>) -> Value {
    Value::Object(fields.into_iter().collect::<Map<_, _>>())
}

/// Adds the keys of the object `more` to the object `reply`. This extends a reply whose type is released.
pub(crate) fn add_keys(reply: &mut Value, more: Value) {
    if let (Value::Object(reply), Value::Object(more)) = (reply, more) {
        reply.extend(more);
    }
}

/// The items of a list in a reply.
pub(crate) fn items(list: &mut Value) -> impl Iterator<Item = &mut Value> {
    list.as_array_mut().into_iter().flatten()
}

/// `a, b, and 3 more`; `None` for no names.
pub(crate) fn short_list(names: &[String], named_max: usize) -> Option<String> {
    let (named, others) = names.split_at(names.len().min(named_max));
    let more = if others.is_empty() { String::new() } else { format!(", and {} more", others.len()) };
    (!named.is_empty()).then(|| named.join(", ") + &more)
}
