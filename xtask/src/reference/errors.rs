//! The page of errors: the variants of `ErrorKind` and `ErrorCode`.

use std::fmt::Write;

use anyhow::{Context, Result};

use super::source;

const KINDS: &str = "# Errors

Every error has a kind, which says what to do. Match on the kind and the code, because messages can change.

## Kinds

| Kind | Meaning |
| --- | --- |
";
const CODES: &str = "
## Codes

A code names the exact cause if a kind has several. The message ends with it in brackets, and `--format json` prints it
as `error.code`.

| Code | Kind | Cause |
| --- | --- | --- |
";

pub(super) fn page() -> Result<String> {
    let mut page = KINDS.to_owned();
    for kind in source::members(&source::read("foundation/types/src/error.rs")?, "pub enum ErrorKind {")? {
        writeln!(page, "| `{}` | {} |", kind.name(), kind.summary()?)?;
    }
    page += CODES;
    for code in source::members(&source::read("foundation/types/src/error_code.rs")?, "codes! {")? {
        let row = code.code.split_once('"').and_then(|(_, rest)| rest.strip_suffix(';')?.split_once("\", "));
        let (name, kind) = row.with_context(|| format!("invalid code `{}`: expected a name and a kind", code.code))?;
        writeln!(page, "| `{name}` | `{kind}` | {} |", code.summary()?)?;
    }
    Ok(page)
}
