//! Translates between the account numbers in calls and replies, and the account names that are stored (decision 0361).

use std::collections::BTreeMap;

use client::{Error, Result};
use s3_http::xml::Element;
use s3_policy::{CLUSTER_ACCOUNT, Call, account_in, with_account};
use s3_store::accounts::Accounts;

/// Parameters of a call that are ARNs. AssumeRole has the most: a role and ten policies.
const ARNS_MAX: usize = 16;

/// The call with account names in all parameters that are ARNs.
pub(super) async fn by_name(accounts: &Accounts, call: &Call) -> Result<Call> {
    let mut call = call.clone();
    let is_arn = |name: &str| name.ends_with("Arn") || name.ends_with(".arn") || name == "PermissionsBoundary";
    let arns: Vec<_> = call.parameters.iter_mut().filter(|(name, _)| is_arn(name)).collect();
    if arns.len() > ARNS_MAX {
        return Err(Error::invalid(format!("a call may have at most {ARNS_MAX} ARNs")));
    }
    for (_, arn) in arns {
        *arn = accounts.by_name(arn).await?;
    }
    Ok(call)
}

/// The texts that are an account or an ARN.
fn references(element: &mut Element) -> Vec<&mut String> {
    let is_reference = |name: &str| name.ends_with("Arn") || matches!(name, "Account" | "Owner");
    if is_reference(&element.name) {
        vec![&mut element.text]
    } else if element.text("key").is_some_and(is_reference) {
        element.children.iter_mut().filter(|child| child.name == "value").map(|value| &mut value.text).collect()
    } else {
        element.children.iter_mut().flat_map(references).collect()
    }
}

/// The result element of a reply, with the numbers of the accounts that have one.
pub(super) async fn by_number(accounts: &Accounts, result: &str) -> Result<String> {
    let mut root = Element::parse(result.as_bytes()).ok_or_else(|| Error::internal("a reply is not valid XML"))?;
    // The built-in policies belong to `aws`.
    let mut numbers = BTreeMap::from([CLUSTER_ACCOUNT, "aws"].map(|name| (name.to_owned(), None)));
    for text in references(&mut root) {
        let name = account_in(text);
        if !numbers.contains_key(name) {
            numbers.insert(
                name.to_owned(),
                accounts.without_users(name, std::time::Duration::ZERO).await?.account.number.clone(),
            );
        }
        if let Some(number) = &numbers[name] {
            *text = with_account(text, number);
        }
    }
    Ok(root.to_string())
}
