//! The page of S3 operations: the rows of the table of permissions that the gateway has a handler for.

use std::fmt::Write;

use anyhow::{Context, Result};

use super::source;

pub(super) const TABLE: &str = "services/s3/policy/src/operations.rs";
/// The handlers of the S3 API.
const HANDLERS: &str = "services/s3/src/service.rs";
/// The handlers of S3 Control.
const CONTROL: &str = "services/s3/src/service/control.rs";

const INTRODUCTION: &str = "# S3 operations

The gateway serves these operations, and a form upload (PostObject) as a PutObject. Any other operation returns
`NotImplemented` (501). [S3 compatibility](s3.md) lists the differences from AWS, and
[S3 policies and IAM](s3-policies.md) the calls of IAM.

| Operation | Action in a policy | With a version id | Applies to |
| --- | --- | --- | --- |
";

pub(super) fn page() -> Result<String> {
    let table = source::read(TABLE)?;
    let handlers = source::block(&source::read(HANDLERS)?, "operations! {")?.concat() + &source::read(CONTROL)?;
    let scopes = source::members(&table, "pub enum Scope {")?;
    let mut rows = source::members(&table, "const TABLE: &[Operation] = &[")?;
    rows.sort_by_key(|row| row.code);
    let mut page = INTRODUCTION.to_owned();
    for row in rows {
        let invalid = || format!("invalid row `{}` in {TABLE}: expected a name, a scope and an action", row.code);
        let texts: Vec<&str> = row.code.split('"').skip(1).step_by(2).collect();
        let ([name, action], version_action) = texts.split_first_chunk().with_context(invalid)?;
        let scope = scopes.iter().find(|scope| row.code.contains(&format!("Scope::{},", scope.name())));
        let scope = scope.with_context(invalid)?.summary()?;
        if handlers.contains(&format!("\"{name}\"")) {
            let version_action = version_action.first().map(|action| format!("`{action}`")).unwrap_or_default();
            writeln!(page, "| {name} | `{action}` | {version_action} | {} |", scope.trim_end_matches('.'))?;
        }
    }
    Ok(page)
}
