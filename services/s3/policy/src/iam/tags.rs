//! The tags of users, roles, managed policies and topics.

use std::collections::BTreeMap;

use super::{Call, Fault, call::TAGS_MAX, check_room, element, text_element};

pub(super) type Tags = BTreeMap<String, String>;

fn listed(tags: &Tags) -> impl Iterator<Item = (&String, String)> {
    tags.iter().map(|(key, value)| (key, text_element("Key", key) + &text_element("Value", value)))
}

/// Empty without tags.
pub(super) fn to_xml(tags: &Tags) -> String {
    if tags.is_empty() {
        return String::new();
    }
    element("Tags", listed(tags).map(|(_, tag)| element("member", tag)).collect::<String>())
}

/// Executes a call that adds, removes or lists tags.
pub(super) fn execute(tags: &mut Tags, call: &Call) -> Result<String, Fault> {
    let (added, removed) = match &call.action {
        action if action.starts_with("Tag") => (call.tags("Tags")?, Vec::new()),
        action if action.starts_with("Untag") => (Vec::new(), call.list("TagKeys.member", "")),
        _ => return call.page("Tags", listed(tags)),
    };
    for key in added.iter().map(|(key, _)| key.as_str()).chain(removed) {
        tags.retain(|other, _| !other.eq_ignore_ascii_case(key));
    }
    for (key, value) in added {
        check_room(tags.len(), TAGS_MAX, "tags")?;
        tags.insert(key, value);
    }
    Ok(String::new())
}
