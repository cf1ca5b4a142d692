//! XML documents: the limits that every request body must keep, and typed reading and writing.

use s3s::{S3Error, S3ErrorCode, S3Result, xml};

use crate::errors::refuse;

/// Levels of elements. The deepest document of S3 has seven.
const DEPTH_MAX: usize = 16;
/// Elements of a document: enough for 10,000 parts with checksums.
const ELEMENTS_MAX: usize = 100_000;

fn malformed(message: impl Into<std::borrow::Cow<'static, str>>) -> S3Error {
    refuse(S3ErrorCode::MalformedXML, message)
}

/// Bounds a document's depth and elements. Refuses DTDs and CDATA sections, which the protocol library would drop: a
/// key or prefix would silently lose a part of its text. The library checks the rest of the syntax.
pub fn check(document: &[u8]) -> S3Result<()> {
    let (mut rest, mut depth, mut elements) = (document, 0_usize, 0);
    let unterminated = || malformed("The XML document ends inside a tag.");
    while let Some(start) = memchr::memchr(b'<', rest) {
        rest = &rest[start + 1..];
        let end = match rest {
            [b'!', b'-', b'-', inside @ ..] => memchr::memmem::find(inside, b"-->").map(|at| at + 5),
            [b'!', ..] => return Err(malformed("DTDs and CDATA sections are not supported.")),
            [b'?', ..] => memchr::memmem::find(rest, b"?>"),
            _ => {
                let end = end_of_tag(rest).ok_or_else(unterminated)?;
                match &rest[..end] {
                    [b'/', ..] => depth = depth.saturating_sub(1),
                    [.., b'/'] => elements += 1,
                    _ => (depth, elements) = (depth + 1, elements + 1),
                }
                Some(end)
            }
        };
        if depth > DEPTH_MAX || elements > ELEMENTS_MAX {
            return Err(malformed("An XML document may have at most 16 levels and 100,000 elements."));
        }
        rest = &rest[end.ok_or_else(unterminated)?..];
    }
    Ok(())
}

/// The position of the first `>` that is not in the value of an attribute.
fn end_of_tag(tag: &[u8]) -> Option<usize> {
    let mut quote = None;
    tag.iter().position(|byte| {
        match (quote, *byte) {
            (None, b'"' | b'\'') => quote = Some(*byte),
            (Some(open), _) if open == *byte => quote = None,
            _ => {}
        }
        quote.is_none() && *byte == b'>'
    })
}

pub fn parse<T: for<'xml> xml::Deserialize<'xml>>(document: &[u8]) -> S3Result<T> {
    check(document)?;
    let mut reader = xml::Deserializer::new(document);
    let value = T::deserialize(&mut reader).and_then(|value| reader.expect_eof().map(|()| value));
    value.map_err(|error| malformed(format!("The XML document is not valid: {error}.")))
}

pub fn format(value: &impl xml::Serialize) -> S3Result<String> {
    let mut document = Vec::new();
    value.serialize(&mut xml::Serializer::new(&mut document)).map_err(S3Error::internal_error)?;
    String::from_utf8(document).map_err(S3Error::internal_error)
}

/// An element of a reply for which the protocol library has no reader. It has either text or children.
#[derive(Debug, Default)]
pub struct Element {
    pub name: String,
    text: String,
    children: Vec<Self>,
}

impl Element {
    /// The elements whose text is needed.
    const FIELDS: [&str; 12] = [
        "Code",
        "Message",
        "UploadId",
        "EncodingType",
        "IsTruncated",
        "NextContinuationToken",
        "Key",
        "Value",
        "Size",
        "ETag",
        "LastModified",
        "Prefix",
    ];

    /// The root of a document.
    pub fn parse(document: &[u8]) -> Option<Self> {
        check(document).ok()?;
        xml::Deserializer::new(document).element(|reader, name| Self::read(reader, name)).ok()
    }

    fn read(reader: &mut xml::Deserializer<'_>, name: &[u8]) -> xml::DeResult<Self> {
        let mut element = Self { name: String::from_utf8_lossy(name).into_owned(), ..Self::default() };
        if Self::FIELDS.contains(&element.name.as_str()) {
            element.text = reader.content()?;
        } else {
            reader
                .for_each_element(|reader, name| Self::read(reader, name).map(|child| element.children.push(child)))?;
        }
        Ok(element)
    }

    pub fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Self> {
        self.children.iter().filter(move |child| child.name == name)
    }

    /// The text of the first child with this name.
    pub fn text(&self, name: &str) -> Option<&str> {
        self.children.iter().find(|child| child.name == name).map(|child| child.text.as_str())
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn depth_and_elements_are_bounded() {
        let nested = |open: &str, depth| open.repeat(depth) + &"</a>".repeat(depth);
        assert!(check(format!("<?xml version='1.0'?><!-- <a> -->{}", nested("<a>", 16)).as_bytes()).is_ok());
        for refused in [
            nested("<a>", 17),
            nested("<a b='/>'>", 17),
            nested("<a><!--></a>-->", 17),
            "<a/>".repeat(100_001),
            "<!DOCTYPE a [<!ENTITY b 'c'>]><a/>".to_owned(),
            "<Prefix><![CDATA[logs/]]></Prefix>".to_owned(),
            "<a".to_owned(),
        ] {
            assert!(check(refused.as_bytes()).is_err(), "{refused:.80}");
        }
    }
}
