//! Decodes text files as editors save them. Every text file that an operator supplies passes through here.
//!
//! A file may be UTF-8 with or without a byte-order mark, or UTF-16 with one. Lines may end with LF, CRLF or CR.

use crate::{Error, Result};

/// Decodes UTF-8, or UTF-16 with a byte-order mark (BOM). The result has no BOM, and every line ends with LF.
///
/// # Errors
/// `Invalid`, naming the cause and the line, for another encoding or for binary content.
pub fn decode_text(bytes: &[u8]) -> Result<String> {
    let text = match bytes {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => return Err(refusal("the text is UTF-32")),
        [0xff, 0xfe, rest @ ..] => decode_utf16(rest, u16::from_le_bytes)?,
        [0xfe, 0xff, rest @ ..] => decode_utf16(rest, u16::from_be_bytes)?,
        _ => decode_utf8(bytes)?,
    };
    let text = normalize_line_ends(text.trim_start_matches('\u{feff}'));
    match text.find('\0') {
        Some(at) => {
            let line = last_line(&text[..at]);
            Err(refusal(&format!("line {line} has a NUL byte, as binary files and UTF-16 without a BOM do")))
        }
        None => Ok(text),
    }
}

fn decode_utf8(bytes: &[u8]) -> Result<String> {
    str::from_utf8(bytes).map(str::to_owned).map_err(|error| {
        let (valid, rest) = bytes.split_at(error.valid_up_to());
        let line = last_line(&normalize_line_ends(&String::from_utf8_lossy(valid)));
        refusal(&format!("line {line} has the byte {:#04x}, which is not valid UTF-8", rest[0]))
    })
}

fn decode_utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String> {
    let (pairs, []) = bytes.as_chunks() else { return Err(refusal("the UTF-16 text ends inside a character")) };
    let characters = char::decode_utf16(pairs.iter().copied().map(unit));
    characters.collect::<Result<_, _>>().map_err(|_| refusal("the UTF-16 text has an unpaired surrogate"))
}

fn normalize_line_ends(text: &str) -> String {
    text.replace("\r\n", "\n").replace('\r', "\n")
}

fn last_line(text: &str) -> usize {
    text.matches('\n').count() + 1
}

fn refusal(cause: &str) -> Error {
    Error::invalid(format!("{cause}; save the file as UTF-8"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn byte_order_marks_and_line_ends_do_not_change_the_text() {
        let units = || "\u{feff}a\r\né\r\n".encode_utf16();
        let forms: [Vec<u8>; 5] = [
            "a\né\n".into(),
            "\u{feff}a\r\né\r\n".into(),
            "a\ré\r".into(),
            units().flat_map(u16::to_le_bytes).collect(),
            units().flat_map(u16::to_be_bytes).collect(),
        ];
        for form in forms {
            assert_eq!(decode_text(&form).unwrap(), "a\né\n");
        }
    }

    #[test]
    fn a_refusal_names_its_cause() {
        let cases: [(&[u8], &str); 5] = [
            (b"a\r\ncaf\xe9\n", "line 2 has the byte 0xe9"),
            (b"a\0b\0", "line 1 has a NUL byte"),
            (b"\xff\xfe\0\0a\0\0\0", "UTF-32"),
            (b"\xff\xfea", "ends inside a character"),
            (b"\xff\xfe\x00\xd8", "unpaired surrogate"),
        ];
        for (bytes, cause) in cases {
            assert!(decode_text(bytes).unwrap_err().message.contains(cause), "{cause}");
        }
    }
}
