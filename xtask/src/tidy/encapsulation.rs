//! Large state machines keep their fields private and their methods in few files (decision 0300).

use super::{
    Findings,
    source_text::{item_length, without_comments_and_strings},
    workspace::Member,
};

/// The package and the name of each guarded type.
const GUARDED: [(&str, &str); 15] = [
    ("ika-osd-pg", "Pg"),
    ("ika-osd-pg", "Metadata"),
    ("ika-osd-state", "Osd"),
    ("ika-osd-state", "PgTable"),
    ("ika-osd-state", "Space"),
    ("ika-osd-state", "Boot"),
    ("ika-store", "Intake"),
    ("ika-store", "Journal"),
    ("ika-store", "Pacing"),
    ("ika-store", "WriteBack"),
    ("ika-store", "Space"),
    ("ika-store", "Caches"),
    ("ika-fs", "Session"),
    ("ika-fs", "LeaseTable"),
    ("ika-fs", "WriteBack"),
];

/// The most files that may implement a guarded type.
const FILES_MAX: usize = 5;

pub(super) fn check(member: &Member, findings: &mut Findings) {
    for (_, name) in GUARDED.iter().filter(|(package, _)| *package == member.name()) {
        let (mut files, mut is_defined) = (Vec::new(), false);
        for source in &member.sources {
            let code = without_comments_and_strings(&source.text);
            if let Some(start) = code.find(&format!("struct {name} {{")) {
                is_defined = true;
                if words(&code[start..start + item_length(&code[start..])]).any(|word| word == "pub") {
                    findings.refuse(&source.path, "encapsulation", format!("the fields of `{name}` must be private"));
                }
            }
            if code.lines().any(|line| words(line).next() == Some("impl") && implemented(line) == Some(name)) {
                files.push(source.path.as_str());
            }
        }
        if !is_defined {
            findings.refuse(&member.path, "encapsulation", format!("`struct {name}` was not found; update this rule"));
        }
        if files.len() > FILES_MAX {
            let files = files.join(", ");
            let advice = format!("`impl {name}` is in more than {FILES_MAX} files ({files}); move the code to a part");
            findings.refuse(&member.path, "encapsulation", advice);
        }
    }
}

fn words(code: &str) -> impl Iterator<Item = &str> {
    code.split(|letter: char| !letter.is_alphanumeric() && letter != '_').filter(|word| !word.is_empty())
}

/// The type that an `impl` line names, without its path.
fn implemented(line: &str) -> Option<&str> {
    words(line.split('{').next()?).last()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tidy::workspace::Source;

    fn violations(definition: &str, other: &str, others: usize) -> usize {
        let mut member = Member::planted("osd/pg", "package.name = \"ika-osd-pg\"");
        let texts = std::iter::repeat_n(other, others).chain([definition, "struct Metadata {}"]);
        member.sources = texts.map(|text| Source { path: "a.rs".to_owned(), text: text.to_owned() }).collect();
        let mut findings = Findings::default();
        check(&member, &mut findings);
        findings.violations.len()
    }

    #[test]
    fn a_guarded_type_has_only_private_fields() {
        assert_eq!(violations("pub struct Pg { /* pub */ published: u8 }\npub struct Other { pub a: u8 }", "", 0), 0);
        for visibility in ["pub", "pub(crate)", "pub(super)"] {
            assert_eq!(violations(&format!("pub struct Pg {{ a: u8, {visibility} b: u8 }}"), "", 0), 1);
        }
        assert_eq!(violations("pub struct Renamed {}", "", 0), 1);
    }

    #[test]
    fn a_guarded_type_is_implemented_in_few_files() {
        for block in ["impl Pg {}\nimpl Pg {}", "impl crate::Pg {}", "impl Context for Pg {}"] {
            assert_eq!(violations("struct Pg {}", block, FILES_MAX), 0);
            assert_eq!(violations("struct Pg {}", block, FILES_MAX + 1), 1);
        }
        assert_eq!(violations("struct Pg {}", "impl PgLog {}\n// impl Pg {}", FILES_MAX + 1), 0);
    }
}
