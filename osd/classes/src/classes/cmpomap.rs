//! `cmpomap`: omap values that are compared, and changed or removed only where the comparison holds.
//!
//! As everywhere, `stored <comparison> given`; unlike Ceph's class, where the given value stands on the left.

use std::{cmp::Ordering, collections::BTreeMap};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use types::{Error, ErrorCode, Result};

use crate::{Call, Method, ObjectClass, Payload, decode_json, encode_json, unknown_method};

/// Keys that one call compares.
const KEYS_MAX: usize = 1000;

/// How values are compared.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CompareMode {
    /// Byte by byte.
    #[default]
    Text,
    /// As decimal numbers of 64 bits; an empty value is zero.
    Number,
}

/// `stored <relation> given`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ValueRelation {
    /// The same value.
    Equal,
    /// Another value.
    NotEqual,
    /// A greater one.
    Greater,
    /// A greater one or the same.
    GreaterOrEqual,
    /// A smaller one.
    Less,
    /// A smaller one or the same.
    LessOrEqual,
}

impl ValueRelation {
    fn holds(self, order: Ordering) -> bool {
        match self {
            Self::Equal => order.is_eq(),
            Self::NotEqual => order.is_ne(),
            Self::Greater => order.is_gt(),
            Self::GreaterOrEqual => order.is_ge(),
            Self::Less => order.is_lt(),
            Self::LessOrEqual => order.is_le(),
        }
    }
}

/// The argument of all methods.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CompareValues {
    /// How values are read.
    #[serde(default)]
    pub mode: CompareMode,
    /// How they must compare.
    pub relation: ValueRelation,
    /// The given values by their keys, at most 1,000.
    pub values: BTreeMap<String, Payload>,
    /// What a key that is not there counts as. Without it no comparison with such a key holds. `cmp_rm_keys` has no use for it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub default: Option<Payload>,
}

/// The answer of the methods that write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Compared {
    /// For how many keys the comparison held.
    pub held: u64,
}

/// The class.
#[derive(Debug)]
pub struct CompareOmap;

impl ObjectClass for CompareOmap {
    fn name(&self) -> &'static str {
        "cmpomap"
    }

    fn methods(&self) -> &'static [Method] {
        const { &[Method::read("cmp_vals"), Method::write("cmp_set_vals"), Method::write("cmp_rm_keys")] }
    }

    fn call(&self, method: &str, call: &mut Call<'_, '_>, input: &[u8]) -> Result<Bytes> {
        let run = match method {
            "cmp_vals" => compare_all,
            "cmp_set_vals" => set_where_it_holds,
            "cmp_rm_keys" => remove_where_it_holds,
            _ => return Err(unknown_method(self, method)),
        };
        let compare: CompareValues = decode_json(input)?;
        if compare.values.len() > KEYS_MAX {
            let count = compare.values.len();
            return Err(Error::coded(
                ErrorCode::TooLarge,
                format!("{count} values are compared at once; the limit is {KEYS_MAX}"),
            ));
        }
        run(call, compare)
    }
}

/// What a stored value that should be a number and is none means.
#[derive(Clone, Copy, PartialEq, Eq)]
enum NoNumber {
    Fails,
    DoesNotHold,
}

impl CompareValues {
    fn holds(&self, key: &str, given: &Bytes, stored: Option<Bytes>, no_number: NoNumber) -> Result<bool> {
        let Some(stored) = stored.or_else(|| self.default.as_ref().map(|Payload(default)| default.clone())) else {
            return Ok(false);
        };
        if self.mode == CompareMode::Text {
            return Ok(self.relation.holds(stored.cmp(given)));
        }
        let given =
            number(given).ok_or_else(|| Error::invalid(format!("the value given for `{key}` is not a number")))?;
        match number(&stored) {
            Some(stored) => Ok(self.relation.holds(stored.cmp(&given))),
            None if no_number == NoNumber::DoesNotHold => Ok(false),
            None => Err(Error::invalid(format!("the value stored under `{key}` is not a number"))),
        }
    }
}

/// A decimal number; nothing is zero.
fn number(text: &[u8]) -> Option<u64> {
    if text.is_empty() { Some(0) } else { std::str::from_utf8(text).ok()?.parse().ok() }
}

fn compare_all(call: &mut Call<'_, '_>, compare: CompareValues) -> Result<Bytes> {
    call.require_existing()?;
    for (key, Payload(given)) in &compare.values {
        let stored = call.omap_value(key.as_bytes())?;
        if !compare.holds(key, given, stored, NoNumber::Fails)? {
            return Err(Error::coded(ErrorCode::CompareFailed, format!("the comparison of omap key `{key}` failed")));
        }
    }
    Ok(Bytes::new())
}

fn set_where_it_holds(call: &mut Call<'_, '_>, compare: CompareValues) -> Result<Bytes> {
    let mut entries = BTreeMap::new();
    for (key, Payload(given)) in &compare.values {
        let stored = call.omap_value(key.as_bytes())?;
        if compare.holds(key, given, stored, NoNumber::DoesNotHold)? {
            entries.insert(key.clone().into_bytes(), given.clone());
        }
    }
    let held = entries.len() as u64;
    if held > 0 {
        call.omap_set(entries)?;
    }
    Ok(encode_json(&Compared { held }))
}

fn remove_where_it_holds(call: &mut Call<'_, '_>, compare: CompareValues) -> Result<Bytes> {
    call.require_existing()?;
    let compare = CompareValues { default: None, ..compare };
    let mut keys = Vec::new();
    for (key, Payload(given)) in &compare.values {
        let stored = call.omap_value(key.as_bytes())?;
        if compare.holds(key, given, stored, NoNumber::DoesNotHold)? {
            keys.push(key.clone().into_bytes());
        }
    }
    let held = keys.len() as u64;
    if held > 0 {
        call.omap_remove(keys)?;
    }
    Ok(encode_json(&Compared { held }))
}
