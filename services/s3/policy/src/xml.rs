//! The elements of XML replies.

use std::fmt::Display;

use quick_xml::{Writer, escape::partial_escape, events::BytesText};

fn write(name: &str, namespace: Option<&str>, xml: &str) -> String {
    let mut writer = Writer::new(Vec::new());
    let element = writer.create_element(name).with_attributes(namespace.map(|namespace| ("xmlns", namespace)));
    element.write_text_content(BytesText::from_escaped(xml)).expect("writing to memory does not fail");
    String::from_utf8(writer.into_inner()).expect("all input is UTF-8")
}

/// An element around XML.
pub fn element(name: &str, xml: impl Display) -> String {
    write(name, None, &xml.to_string())
}

/// An element around XML, with a default namespace.
pub fn root_element(name: &str, namespace: &str, xml: &str) -> String {
    write(name, Some(namespace), xml)
}

/// An element around text. Characters that XML cannot carry are replaced.
pub fn text_element(name: &str, text: impl Display) -> String {
    write(name, None, &escape(&text.to_string()))
}

pub(crate) fn escape(text: &str) -> String {
    let is_illegal =
        |letter| matches!(letter, '\0'..='\x08' | '\x0b' | '\x0c' | '\x0e'..='\x1f' | '\u{fffe}' | '\u{ffff}');
    partial_escape(text).replace(is_illegal, "\u{fffd}")
}
