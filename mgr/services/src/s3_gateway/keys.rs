//! Endpoints of access keys. An S3 user manages its own keys through IAM, and an administrator names a user.

use client::{Error, Result};
use mgr::api::{
    Access::{Audited, Inspect},
    Call, Endpoint, Reply,
    Verb::{Delete, Get, Post},
};
use s3_http::xml::Element;
use serde_json::json;

use super::{
    named_user,
    requester::{Requester, administration, own_key, time_ms},
};
use crate::api::{data, done, function};

pub(super) const ENDPOINTS: &[Endpoint] = &[
    Endpoint::new((Get, "/s3/keys"), &["user?"], Inspect, "List your access keys, or those of `user`", function!(list)),
    Endpoint::new(
        (Post, "/s3/keys"),
        &["user?"],
        Audited,
        "Create an access key and return its secret",
        function!(create),
    ),
    Endpoint::new((Delete, "/s3/keys/{access_key}"), &["user?"], Audited, "Remove an access key", function!(remove)),
];

async fn list(call: Call) -> Result<Reply> {
    let Some(user) = named_user(&call, "user")? else {
        let result = Requester::open(&call).await?.iam("ListAccessKeys", &[]).await?;
        let row = |key: &Element| {
            json!({
                "access_key": key.text("AccessKeyId"),
                "is_active": key.text("Status") == Some("Active"),
                "created_ms": time_ms(key, "CreateDate"),
                "is_signed_in": key.text("AccessKeyId") == own_key(&call).map(|key| key.id.as_str()),
            })
        };
        return data(result.all("AccessKeyMetadata").flat_map(|list| list.all("member")).map(row).collect());
    };
    let s3 = administration(&call).await?;
    s3.users().user(user).await?;
    let row = |(key, is_active): (s3::UserKey, bool)| json!({ "access_key": key.access, "is_active": is_active, "created_ms": key.created_ms, "is_signed_in": false });
    data(s3.users().keys_with_status(user).await?.into_iter().map(row).collect())
}

async fn create(call: Call) -> Result<Reply> {
    let key = match named_user(&call, "user")? {
        Some(user) => {
            let key = administration(&call).await?.users().create_key(user).await?;
            json!({ "access_key": key.access, "secret_key": key.secret })
        }
        None => {
            let result = Requester::open(&call).await?.iam("CreateAccessKey", &[]).await?;
            let field = |name| result.all("AccessKey").next().and_then(|key| key.text(name));
            json!({ "access_key": field("AccessKeyId"), "secret_key": field("SecretAccessKey") })
        }
    };
    Ok(Reply::Json("key created".to_owned(), key))
}

async fn remove(call: Call) -> Result<Reply> {
    let access = call.text("access_key");
    match named_user(&call, "user")? {
        Some(user) => {
            let s3 = administration(&call).await?;
            if s3.users().keys(user).await?.iter().all(|key| key.access != access) {
                return Err(Error::not_found(format!("user {user} has no access key `{access}`")));
            }
            s3.users().remove_key(access).await?;
        }
        None if own_key(&call).is_some_and(|key| key.id == access) => {
            return Err(Error::exists("you are signed in with this key; sign in with another one to remove it"));
        }
        None => drop(Requester::open(&call).await?.iam("DeleteAccessKey", &[("AccessKeyId", access)]).await?),
    }
    done(format!("key {access} removed"))
}
