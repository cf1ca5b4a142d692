//! Account numbers: the 12-digit ids of AWS, as a second spelling of an account's name (decision 0361).
//!
//! Owners in S3 replies, access logs and policy variables have the name. A name of 12 digits is its own number, which
//! lets an account keep the id that it had on AWS.

use crate::parse_arn;

/// Whether the text has the form of an AWS account id.
pub fn is_account_number(text: &str) -> bool {
    text.len() == 12 && text.bytes().all(|byte| byte.is_ascii_digit())
}

/// The account field of an ARN, or else the whole text.
pub fn account_in(text: &str) -> &str {
    parse_arn(text).map_or(text, |(_, account, _)| account)
}

/// Replaces the part of the text that [`account_in`] returns.
pub fn with_account(text: &str, account: &str) -> String {
    let Some((_, old, resource)) = parse_arn(text) else { return account.to_owned() };
    format!("{}{account}:{resource}", &text[..text.len() - resource.len() - 1 - old.len()])
}
