//! The syntax of `ceph.conf`. Errors name the line but never its content, which may be a key.

use crate::{Error, Result};

use super::options::normalize;

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Entry {
    pub line: usize,
    pub section: String,
    pub name: String,
    pub value: String,
}

const COMMENT: [char; 2] = ['#', ';'];
const SECTION_BYTES_MAX: usize = 256;

/// Parses text whose lines end with LF. Entries before the first section are global.
pub(super) fn parse(text: &str) -> Result<Vec<Entry>> {
    let (mut entries, mut section) = (Vec::new(), "global");
    let mut lines = text.lines().zip(1..);
    while let Some((text, line)) = lines.next() {
        let invalid = |expected: &str| Error::invalid(format!("line {line}: invalid syntax: expected {expected}"));
        let text = text.trim_start();
        if is_blank(text) {
            continue;
        }
        if let Some(header) = text.strip_prefix('[') {
            let header =
                header.split_once(']').filter(|(name, rest)| name.len() <= SECTION_BYTES_MAX && is_blank(rest));
            section = header.ok_or_else(|| invalid("[SECTION]"))?.0.trim();
            continue;
        }
        let pair = text.split_once('=').filter(|(name, _)| !name.is_empty() && !name.contains(COMMENT));
        let (name, first) = pair.ok_or_else(|| invalid("NAME = VALUE"))?;
        let value = value(first, || lines.next().map(|(text, _)| text));
        let value = value.ok_or_else(|| invalid("a closing quote at the end of the value"))?;
        entries.push(Entry { line, section: section.to_owned(), name: normalize(name), value });
    }
    Ok(entries)
}

fn is_blank(text: &str) -> bool {
    let text = text.trim_start();
    text.is_empty() || text.starts_with(COMMENT)
}

/// Reads a value. A backslash escapes the next character, or continues the value on the next line.
fn value<'a>(first: &'a str, mut next_line: impl FnMut() -> Option<&'a str>) -> Option<String> {
    let first = first.trim_start();
    let quote = first.chars().next().filter(|letter| matches!(letter, '"' | '\''));
    let mut letters = first[usize::from(quote.is_some())..].chars();
    let mut value = String::new();
    // Trailing spaces are trimmed, unless they are escaped.
    let mut kept = 0;
    while let Some(letter) = letters.next() {
        match letter {
            '\\' => match letters.next() {
                Some(escaped) => {
                    value.push(escaped);
                    kept = value.len();
                }
                None => letters = next_line().unwrap_or_default().chars(),
            },
            _ if Some(letter) == quote => return is_blank(letters.as_str()).then_some(value),
            _ if quote.is_none() && COMMENT.contains(&letter) => break,
            _ if quote.is_none() && letter.is_whitespace() && value.is_empty() => {}
            _ => value.push(letter),
        }
    }
    value.truncate(kept.max(value.trim_end().len()));
    quote.is_none().then_some(value)
}
