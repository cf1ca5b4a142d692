//! Finds declarations and their doc comments in a source file that rustfmt has formatted.

use std::fs;

use anyhow::{Context, Result, ensure};

/// A line of code, with the comments before it.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Item<'a> {
    /// The line, without its indentation.
    pub(super) code: &'a str,
    /// The lines of its doc comment, without `///`.
    pub(super) comment: Vec<&'a str>,
    /// The text of a plain comment that stands before the doc comment.
    pub(super) heading: Option<&'a str>,
}

impl Item<'_> {
    /// The first paragraph of the doc comment, on one line. Later paragraphs are for developers.
    pub(super) fn summary(&self) -> Result<String> {
        let summary = self.comment.iter().copied().take_while(|line| !line.is_empty()).collect::<Vec<_>>().join(" ");
        ensure!(!summary.is_empty(), "`{}` has no doc comment, which the manual needs", self.code);
        ensure!(!summary.contains("[`"), "the comment of `{}` has a link that the manual cannot follow", self.code);
        Ok(summary.replace('|', "\\|"))
    }

    /// The identifier with which the line begins, such as the name of a variant.
    pub(super) fn name(&self) -> &str {
        self.code.split(|c: char| !c.is_alphanumeric()).next().unwrap_or_default()
    }

    /// The name and the expression, if the line declares a constant.
    pub(super) fn constant(&self) -> Option<(&str, &str)> {
        let (visibility, declaration) = self.code.split_once("const ")?;
        let (name, rest) = declaration.split_once(": ")?;
        let expression = rest.split_once(" = ")?.1.strip_suffix(';')?;
        (visibility.is_empty() || visibility.starts_with("pub")).then_some((name, expression))
    }
}

/// Reads a file of the workspace.
pub(super) fn read(path: &str) -> Result<String> {
    fs::read_to_string(super::root().join(path)).with_context(|| format!("cannot read {path}"))
}

pub(super) fn items<'a>(lines: impl Iterator<Item = &'a str>) -> Vec<Item<'a>> {
    let (mut items, mut comment, mut heading) = (Vec::new(), Vec::new(), None);
    for code in lines.map(str::trim).filter(|line| !line.is_empty() && !line.starts_with("#[")) {
        if let Some(text) = code.strip_prefix("///") {
            comment.push(text.strip_prefix(' ').unwrap_or(text));
        } else if let Some(text) = code.strip_prefix("// ") {
            heading = Some(text);
        } else {
            items.push(Item { code, comment: std::mem::take(&mut comment), heading: heading.take() });
        }
    }
    items
}

/// The lines of the top-level block whose first line is `opening`.
pub(super) fn block<'a>(text: &'a str, opening: &str) -> Result<Vec<&'a str>> {
    let mut lines = text.lines().skip_while(|line| *line != opening);
    lines.next().with_context(|| format!("no line is `{opening}`"))?;
    Ok(lines.take_while(|line| line.is_empty() || line.starts_with(' ')).collect())
}

/// The direct members of such a block, such as the variants of an enum without their fields.
pub(super) fn members<'a>(text: &'a str, opening: &str) -> Result<Vec<Item<'a>>> {
    let is_member = |line: &&str| !line.starts_with("     ") && !line.starts_with("    }");
    Ok(items(block(text, opening)?.into_iter().filter(is_member)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_members_of_a_block_have_their_own_comments() -> Result<()> {
        let text = "enum E {\n    // Reads\n    /// One\n    /// line.\n    ///\n    /// More.\n    A {\n        \
                    /// A field.\n        x: u8,\n    },\n    B(u8),\n}\nenum F {\n    C,\n}\n";
        let members = members(text, "enum E {")?;
        assert_eq!(members.iter().map(Item::name).collect::<Vec<_>>(), ["A", "B"]);
        assert_eq!((members[0].heading, members[0].summary()?.as_str()), (Some("Reads"), "One line."));
        assert!(members[1].summary().is_err());
        assert!(block(text, "enum G {").is_err());
        Ok(())
    }

    #[test]
    fn a_comment_with_a_link_to_an_item_is_refused() {
        let items = items(["/// See [`B`].", "pub(crate) const A: u8 = 1 << 2;"].into_iter());
        assert_eq!(items[0].constant(), Some(("A", "1 << 2")));
        assert!(items[0].summary().is_err());
    }
}
