//! Restores a bucket's policy. If the cluster refuses it, the restored objects must not become readable by callers that
//! the policy kept out.

use client::{ErrorKind, Result};
use serde_json::Value;

use super::{POLICY, restore::Target};

const BLOCK_ALL: &str = "<PublicAccessBlockConfiguration><BlockPublicAcls>true</BlockPublicAcls>\
    <IgnorePublicAcls>true</IgnorePublicAcls><BlockPublicPolicy>true</BlockPublicPolicy>\
    <RestrictPublicBuckets>true</RestrictPublicBuckets></PublicAccessBlockConfiguration>";

/// The values of an element that may be a list.
fn items(element: &mut Value) -> &mut [Value] {
    match element {
        Value::Array(items) => items,
        single => std::slice::from_mut(single),
    }
}

/// The policy's Deny statements, for the bucket `to` instead of `from`. `None` if it has none.
fn denials(document: &str, from: &str, to: &str) -> Option<String> {
    let mut policy: Value = serde_json::from_str(document).ok()?;
    let statements = policy.get_mut("Statement")?;
    let mut kept: Vec<Value> = items(statements).iter().filter(|it| it["Effect"] == "Deny").cloned().collect();
    let elements = kept.iter_mut().filter_map(Value::as_object_mut).flatten();
    let resources = elements.filter(|(name, _)| name.ends_with("Resource")).flat_map(|(_, element)| items(element));
    for resource in resources {
        let rest = resource.as_str().and_then(|arn| arn.strip_prefix("arn:aws:s3:::")?.strip_prefix(from));
        if let Some(rest) = rest.filter(|rest| rest.is_empty() || rest.starts_with(['/', '*'])) {
            *resource = format!("arn:aws:s3:::{to}{rest}").into();
        }
    }
    if kept.is_empty() {
        return None;
    }
    *statements = kept.into();
    Some(policy.to_string())
}

impl Target<'_> {
    /// `original` is the name of the bucket that was backed up.
    pub(super) async fn put_policy(&self, document: &str, original: &str) -> Result<()> {
        let needs_lost_tags =
            self.restorer.contents.doubt().is_some() && document.to_ascii_lowercase().contains("s3:existingobjecttag");
        if needs_lost_tags {
            self.remark("the `policy` of the bucket was not restored: it depends on the objects' lost tags".to_owned());
        } else if self.put_setting("", POLICY, document).await? {
            return Ok(());
        }
        let Some(denials) = denials(document, original, self.bucket.name) else { return Ok(()) };
        match self.bucket.setting("GET", "", POLICY, "").await {
            Err(failure) if failure.error.kind == ErrorKind::NotFound => {}
            // The operator has given the bucket another policy, or an earlier restore has done what follows.
            found => return Ok(found.map(drop)?),
        }
        if self.put_setting("", POLICY, &denials).await? {
            self.remark("the bucket has only the Deny statements of its policy".to_owned());
        } else {
            self.bucket.setting("PUT", "", "publicAccessBlock", BLOCK_ALL).await?;
            self.remark("public access to the bucket is blocked, because its policy denied some access".to_owned());
        }
        Ok(())
    }
}
