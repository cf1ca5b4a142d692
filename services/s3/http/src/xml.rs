//! XML documents: a bounded tree, the validation of requests, and typed reading and writing.

mod schema;

use quick_xml::{
    Reader, Writer,
    escape::{partial_escape, resolve_xml_entity},
    events::{BytesStart, BytesText, Event, attributes::Attribute},
    name::QName,
};
use s3s::{S3Error, S3ErrorCode, S3Result, xml};

use crate::errors::refuse;

pub const NAMESPACE: &str = "http://s3.amazonaws.com/doc/2006-03-01/";
/// Levels of a request's XML. The deepest document of S3 has seven.
const DEPTH_MAX: usize = 16;
/// Elements of a request's XML: enough for 10,000 parts with checksums.
const ELEMENTS_MAX: usize = 100_000;
const ATTRIBUTES_MAX: usize = 8;

fn malformed(message: impl Into<std::borrow::Cow<'static, str>>) -> S3Error {
    refuse(S3ErrorCode::MalformedXML, message)
}

pub fn parse<T: for<'xml> xml::Deserialize<'xml>>(document: &[u8]) -> S3Result<T> {
    validate(document)?;
    let mut reader = xml::Deserializer::new(document);
    let value = T::deserialize(&mut reader).and_then(|value| reader.expect_eof().map(|()| value));
    value.map_err(invalid)
}

pub fn format(value: &impl xml::Serialize) -> S3Result<String> {
    let mut document = Vec::new();
    value.serialize(&mut xml::Serializer::new(&mut document)).map_err(S3Error::internal_error)?;
    String::from_utf8(document).map_err(S3Error::internal_error)
}

/// Refuses a request document of which the protocol library would skip or misread any part.
pub fn validate(document: &[u8]) -> S3Result<Element> {
    let root = Element::read(document)?;
    schema::check(&root).map_err(malformed).map(|()| root)
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Element {
    pub name: String,
    /// Names and escaped values.
    pub attributes: Vec<(String, String)>,
    /// All text directly inside the element.
    pub text: String,
    pub children: Vec<Self>,
}

fn invalid(error: impl std::fmt::Display) -> S3Error {
    malformed(format!("The XML document is not valid: {error}."))
}

impl Element {
    /// The root of a well-formed document.
    pub fn parse(document: &[u8]) -> Option<Self> {
        Self::read(document).ok()
    }

    /// Refuses DTDs and CDATA sections, which the protocol library would drop.
    fn read(document: &[u8]) -> S3Result<Self> {
        let mut reader = Reader::from_reader(document);
        reader.config_mut().expand_empty_elements = true;
        let (mut current, mut parents, mut elements) = (Self::default(), Vec::new(), 0);
        loop {
            match reader.read_event().map_err(invalid)? {
                Event::Start(tag) => {
                    let mut element = Self { name: tag.name().0.to_owned(), ..Self::default() };
                    for attribute in tag.attributes().take(ATTRIBUTES_MAX + 1) {
                        let attribute = attribute.map_err(invalid)?;
                        element.attributes.push((attribute.key.0.to_owned(), attribute.value.into_owned()));
                    }
                    elements += 1;
                    if parents.len() == DEPTH_MAX
                        || elements > ELEMENTS_MAX
                        || element.attributes.len() > ATTRIBUTES_MAX
                    {
                        return Err(invalid("expected at most 16 levels, 100,000 elements and 8 attributes of each"));
                    }
                    parents.push(std::mem::replace(&mut current, element));
                }
                Event::End(_) => {
                    let child = std::mem::replace(
                        &mut current,
                        parents.pop().ok_or_else(|| invalid("an end tag has no start"))?,
                    );
                    current.children.push(child);
                }
                Event::Text(part) => current.text += &part,
                Event::GeneralRef(reference) => match reference.resolve_char_ref().map_err(invalid)? {
                    Some(character) => current.text.push(character),
                    None => current.text += resolve_xml_entity(&reference).ok_or_else(|| invalid("unknown entity"))?,
                },
                Event::Comment(_) | Event::Decl(_) | Event::PI(_) => {}
                Event::Eof => break,
                _ => return Err(malformed("DTDs and CDATA sections are not supported.")),
            }
        }
        let is_whole = parents.is_empty() && current.children.len() == 1 && current.text.trim_ascii().is_empty();
        current.children.pop().filter(|_| is_whole).ok_or_else(|| invalid("expected one complete root element"))
    }

    pub fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Self> {
        self.children.iter().filter(move |child| child.name == name)
    }

    /// The text of the first child with this name.
    pub fn text(&self, name: &str) -> Option<&str> {
        self.children.iter().find(|child| child.name == name).map(|child| child.text.as_str())
    }

    fn write(&self, writer: &mut Writer<Vec<u8>>) -> std::io::Result<()> {
        let mut start = BytesStart::new(&self.name);
        for (name, value) in &self.attributes {
            start.push_attribute(Attribute { key: QName(name), value: value.replace('"', "&quot;").into() });
        }
        writer.write_event(Event::Start(start.borrow()))?;
        writer.write_event(Event::Text(BytesText::from_escaped(partial_escape(&self.text))))?;
        self.children.iter().try_for_each(|child| child.write(writer))?;
        writer.write_event(Event::End(start.to_end()))
    }
}

impl std::fmt::Display for Element {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut writer = Writer::new(Vec::new());
        self.write(&mut writer).map_err(|_| std::fmt::Error)?;
        f.write_str(&String::from_utf8_lossy(&writer.into_inner()))
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn depth_and_elements_are_bounded() {
        let nested = |open: &str, depth| open.repeat(depth) + &"</a>".repeat(depth);
        assert!(Element::read(format!("<?xml version='1.0'?><!-- <a> -->{}", nested("<a>", 16)).as_bytes()).is_ok());
        for refused in [
            nested("<a>", 17),
            nested("<a b='/>'>", 17),
            nested("<a><!--></a>-->", 17),
            format!("<a>{}</a>", "<a/>".repeat(100_000)),
            "<a/><a/>".to_owned(),
            "<a/>text".to_owned(),
            "<a>".to_owned(),
            "<!DOCTYPE a [<!ENTITY b 'c'>]><a/>".to_owned(),
            "<Prefix><![CDATA[logs/]]></Prefix>".to_owned(),
            "<a".to_owned(),
        ] {
            assert!(Element::read(refused.as_bytes()).is_err(), "{refused:.80}");
        }
    }
}
