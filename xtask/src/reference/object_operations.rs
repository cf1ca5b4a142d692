//! The page of object operations: the variants of `SubOp`, under the names that the client library gives them.

use std::fmt::Write;

use anyhow::{Context, Result};

use super::source;

pub(super) const DECLARATION: &str = "foundation/wire/src/client_op.rs";
/// Has the name of each variant, or an empty one if no client sends it. The compiler keeps that list complete.
const NAMES: &str = "tests/operations/src/steps.rs";
const OPENING: &str = "pub enum SubOp {";

pub(super) fn page() -> Result<String> {
    let (text, names) = (source::read(DECLARATION)?, source::read(NAMES)?);
    let names = source::members(&names, "steps!(")?;
    let variants = source::members(&text, OPENING)?;
    let declaration = source::items(text.lines()).into_iter().find(|item| item.code == OPENING).context(OPENING)?;
    let mut page = format!("# Object operations\n\n{}\n\n", declaration.comment.join("\n"));
    page += "See also the [limits](limits.md#objects) and the [errors](errors.md).\n";
    for variant in variants {
        if let Some(heading) = variant.heading {
            let title = heading.split_once(':').map_or(heading, |(title, _)| title);
            write!(page, "\n## {title}\n\n| Sub-operation | Effect |\n| --- | --- |\n")?;
        }
        let name = names.iter().find(|name| name.name() == variant.name()).and_then(|name| name.code.split('"').nth(1));
        let name = name.with_context(|| format!("{NAMES} has no name for {}", variant.name()))?;
        if !name.is_empty() {
            writeln!(page, "| `{name}` | {} |", variant.summary()?)?;
        }
    }
    Ok(page)
}
