//! `ika s3 key create --bucket`, and the list of all keys.

use client::{ErrorKind, Result};
use s3::{Administration, GivenKey, KeyScope, ListedKey};
use serde_json::{Value, json};

use crate::{
    arguments::s3::S3KeyScope,
    console::{Console, shell_word},
    figures::{self, Side},
};

/// A line of an environment file. Docker's `--env-file` keeps quotes, so only values that need them have them.
fn assignment(name: &str, value: &str) -> String {
    format!("{name}={}\n", shell_word(value))
}

fn scope_value(scope: &KeyScope) -> Value {
    json!({ "bucket": scope.bucket, "prefix": scope.prefix, "read_only": scope.is_read_only })
}

fn scope_text(scope: &KeyScope) -> String {
    format!("{} {}/{}*", if scope.is_read_only { "read" } else { "read and write" }, scope.bucket, scope.prefix)
}

pub(super) async fn create(
    s3: &Administration,
    arguments: S3KeyScope,
    given: GivenKey,
    console: Console,
) -> Result<()> {
    if arguments.prefix.as_deref() == Some("") {
        return Err(client::Error::invalid("invalid --prefix: it is empty; omit it for a key to the whole bucket"));
    }
    let mut scope = KeyScope::default();
    scope.bucket = arguments.bucket.unwrap_or_default();
    scope.prefix = arguments.prefix.unwrap_or_default();
    scope.is_read_only = arguments.read_only;
    if let Err(mut error) = s3.bucket_owner(&scope.bucket).await {
        if error.kind == ErrorKind::NotFound {
            error.message += &format!("; create it with `ika s3 bucket create {}`", shell_word(&scope.bucket));
        }
        return Err(error);
    }
    // Nothing may fail between the creation of the key and the output of its secret.
    let endpoint = s3.endpoint().await?;
    let key = s3.create_bucket_key(&scope, arguments.label.as_deref(), given).await?;
    console.remark(&format!("created a key that may {}", scope_text(&scope)));
    let plain = || {
        assignment("AWS_ACCESS_KEY_ID", &key.access)
            + &assignment("AWS_SECRET_ACCESS_KEY", &key.secret)
            + &assignment("AWS_DEFAULT_REGION", s3::REGION_DEFAULT)
            + &endpoint.as_ref().map(|url| assignment("AWS_ENDPOINT_URL", url)).unwrap_or_default()
    };
    let value = || {
        json!({
            "iam_user": key.user,
            "access_key": key.access,
            "secret_key": key.secret,
            "created_ms": key.created_ms,
            "region": s3::REGION_DEFAULT,
            "endpoint": endpoint,
            "scope": scope_value(&scope),
        })
    };
    console.show(plain, value)
}

pub(super) async fn list(s3: &Administration, console: Console) -> Result<()> {
    let keys = s3.access_keys().await?;
    let row = |key: &ListedKey| {
        let scope = match (&key.scope, &key.iam_user) {
            _ if !key.is_active => "inactive".to_owned(),
            (Some(scope), _) => scope_text(scope),
            (None, Some(_)) => "IAM policies".to_owned(),
            (None, None) => "whole account".to_owned(),
        };
        let user = key.iam_user.as_ref().map_or_else(|| key.account.clone(), |user| format!("{}/{user}", key.account));
        vec![key.access_key.clone(), user, scope, key.last_used_ms.map_or_else(|| "-".to_owned(), figures::time)]
    };
    let entry = |key: &ListedKey| {
        json!({
            "access_key": key.access_key,
            "user": key.account,
            "iam_user": key.iam_user,
            "scope": key.scope.as_ref().map(scope_value),
            "active": key.is_active,
            "created_ms": key.created_ms,
            "last_used_ms": key.last_used_ms,
        })
    };
    let head = ["ACCESS KEY", "USER", "SCOPE", "LAST USED"].map(|name| (name, Side::Left));
    console.show(|| figures::table(&head, keys.iter().map(row)), || keys.iter().map(entry).collect())
}
