//! Each case is a request whose result on the source follows from that server's code.

use s3_policy::{BucketAccess, Caller, CallerKind, Context, Decision, Resource, authorize};

use super::*;

const OBJECTS: &str = "arn:aws:s3:::staff/*";

fn statement(effect: &str, action: &str, resource: &str, more: Value) -> Value {
    let mut statement = json!({ "Effect": effect, "Action": action, "Resource": resource, "Principal": "*" });
    statement.as_object_mut().unwrap().extend(more.as_object().cloned().unwrap_or_default());
    statement.as_object_mut().unwrap().retain(|_, value| !value.is_null());
    statement
}

struct Translated {
    bucket: BucketAccess,
    losses: Vec<String>,
}

/// An identity policy is evaluated as a bucket policy for everyone, which has the same conditions and variables.
fn translated(dialect: Dialect<'_>, statement: &Value) -> Translated {
    let Translation { text, losses } = translate(&json!({ "Statement": [statement] }).to_string(), dialect).unwrap();
    let for_everyone = |text: String| {
        let mut policy: Value = serde_json::from_str(&text).unwrap();
        if matches!(dialect, Dialect::MinioIdentity) {
            policy["Statement"].as_array_mut().unwrap().iter_mut().for_each(|it| it["Principal"] = json!("*"));
        }
        Policy::try_from(policy.to_string()).unwrap()
    };
    Translated {
        bucket: BucketAccess { policy: text.map(for_everyone), ..BucketAccess::private("staff", "owner") },
        losses,
    }
}

impl Translated {
    /// Whether a statement applies to the request. An empty `key` addresses the bucket.
    fn applies(&self, caller: &Caller, action: &str, key: &str, keys: &[(&str, &str)]) -> bool {
        let mut context = Context::default();
        caller.describe(&mut context);
        keys.iter().for_each(|(key, value)| context.add(key, *value));
        let resource = if key.is_empty() { Resource::Bucket(&self.bucket) } else { Resource::Key(&self.bucket, key) };
        authorize(caller, &format!("s3:{action}"), resource, &context) != Decision::ImplicitDeny
    }
}

fn intern() -> Caller {
    let mut caller = Caller::root("owner");
    (caller.kind, caller.id, caller.user_name) = (CallerKind::User, "AIDA1".to_owned(), Some("intern".to_owned()));
    caller
}

#[test]
fn a_condition_of_minio_holds_for_the_same_requests() {
    const TAGS: &str = "s3:RequestObjectTagKeys";
    let (both, none): (&[_], &[_]) = (&[(TAGS, "a"), (TAGS, "b")], &[]);
    for (operator, key, value, keys, holds) in [
        ("StringEquals", "aws:userid", "intern", none, true),
        ("StringNotEquals", "aws:userid", "intern", none, false),
        ("StringEquals", "aws:username", "${aws:userid}", none, true),
        ("StringEquals", "aws:userid", "boss", none, false),
        ("StringLike", "aws:Referer", "*", none, true),
        ("ForAllValues:StringEquals", "aws:Referer", "site", none, false),
        ("StringEquals", "s3:versionid", "", none, true),
        ("StringNotEquals", "s3:versionid", "", none, false),
        ("StringNotEquals", "s3:versionid", "", &[("s3:VersionId", "1")], true),
        ("ForAllValues:StringNotEquals", TAGS, "a", both, true),
        ("ForAllValues:StringNotEquals", TAGS, "a", none, false),
        ("ForAnyValue:StringNotEquals", TAGS, "a", both, false),
        ("ForAnyValue:StringNotEquals", TAGS, "a", none, true),
        ("NumericNotEquals", "aws:EpochTime", "1", none, false),
        ("NotIpAddress", "aws:SourceIp", "10.0.0.0/8", &[("aws:SourceIp", "192.0.2.1")], true),
    ] {
        for effect in ["Allow", "Deny"] {
            let more = json!({ "Condition": { operator: { key: value } } });
            let result = translated(Dialect::MinioIdentity, &statement(effect, "s3:PutObject", OBJECTS, more));
            assert_eq!(result.losses, [""; 0]);
            assert_eq!(result.applies(&intern(), "PutObject", "k", keys), holds, "{effect} {operator} {key} {value}");
        }
    }
}

#[test]
fn what_cannot_be_translated_is_reported_and_grants_less() {
    let accounts = Accounts { migrated: ["t$ben".to_owned()].into(), ..Accounts::default() };
    let (minio, radosgw, aws) = (Dialect::MinioIdentity, Dialect::Radosgw("staff", &accounts), Dialect::Aws("staff"));
    let condition = |operator: &str, key: &str, value: &str| json!({ "Condition": { operator: { key: value } } });
    for (dialect, more) in [
        (minio, condition("StringNotEquals", "jwt:groups", "a")),
        (minio, condition("StringEquals", "ldap:user", "a")),
        (minio, condition("StringEquals", "aws:groups", "a")),
        (minio, condition("StringEquals", "aws:principaltype", "User")),
        (minio, condition("StringNotLike", "s3:x-amz-copy-source", "/a/*")),
        (minio, condition("StringNotEquals", "s3:ExistingObjectTag/a", "b")),
        (minio, condition("StringNotEquals", "aws:username", "${jwt:sub}")),
        (minio, condition("Null", "aws:Referer", "true")),
        (minio, condition("BinaryEquals", "aws:username", "aW50ZXJu")),
        (minio, condition("StringSimilar", "aws:username", "intern")),
        (minio, json!({ "Resource": "arn:aws:s3:::staff/${jwt:sub}/*" })),
        (minio, json!({ "Resource": null, "NotResource": "arn:aws:s3:::staff/${ldap:user}/*" })),
        (radosgw, condition("StringNotEquals", "aws:username", "ben")),
        (radosgw, condition("StringEquals", "aws:PrincipalType", "User")),
        (radosgw, condition("StringNotEquals", "rgw:subuser", "a")),
        (radosgw, json!({ "Resource": "arn:aws:s3::t:staff/*" })),
        (radosgw, json!({ "Principal": { "AWS": "arn:aws:iam::t:user/ben:sub" } })),
        (aws, condition("StringNotEquals", "aws:SourceVpce", "vpce-1")),
        (aws, condition("StringLike", "aws:userid", "AIDA*")),
        (aws, json!({ "Principal": { "AWS": "t$ben" } })),
        (aws, json!({ "Principal": null, "NotPrincipal": { "AWS": "t$ben" } })),
    ] {
        for effect in ["Allow", "Deny"] {
            let result = translated(dialect, &statement(effect, "s3:PutObject", OBJECTS, more.clone()));
            let caller = if dialect.is_minio() { intern() } else { Caller::root("t$ben") };
            assert_eq!(result.losses.len(), 1, "{effect} {more}");
            assert_eq!(result.applies(&caller, "PutObject", "a/k", &[]), effect == "Deny", "{effect} {more}");
        }
    }
}

#[test]
fn the_actions_of_minio_decide_the_same_operations() {
    let not = |action: &str| json!({ "Action": null, "NotAction": action });
    for (effect, action, more, asked, key, applies) in [
        ("Allow", "s3:GetObject", Value::Null, "GetObjectVersion", "k", true),
        ("Allow", "s3:ListBucket", Value::Null, "ListBucketVersions", "", true),
        ("Allow", "s3:DeleteObjectVersion", Value::Null, "DeleteObjectVersion", "k", false),
        ("Allow", "s3:PutObject*", Value::Null, "PutObjectAcl", "k", false),
        ("Allow", "", not("s3:GetObject"), "GetObjectVersion", "k", false),
        ("Allow", "", not("s3:GetObject"), "PutObject", "k", true),
        ("Deny", "s3:DeleteObjectVersion", Value::Null, "DeleteObjectVersion", "k", true),
        ("Deny", "s3:GetObjectVersion", Value::Null, "GetObject", "k", true),
        ("Deny", "s3:*et?bject", Value::Null, "GetObjectVersion", "k", true),
        ("Deny", "s3:PutBucketPolicy", Value::Null, "PutBucketAcl", "", true),
        ("Deny", "s3:PutBucketTagging", Value::Null, "TagResource", "", true),
        ("Deny", "", not("s3:GetObject"), "GetObject", "k", false),
        ("Deny", "", not("s3:GetObject"), "PutObject", "k", true),
    ] {
        let result = translated(Dialect::MinioIdentity, &statement(effect, action, OBJECTS, more));
        assert_eq!(result.applies(&intern(), asked, key, &[]), applies, "{effect} {action}: {asked}");
    }
    let only_there = statement("Allow", "s3:ListenNotification", OBJECTS, Value::Null);
    assert!(translated(Dialect::MinioIdentity, &only_there).losses[0].contains("`s3:ListenNotification`"));
}

#[test]
fn a_bucket_policy_of_minio_opens_no_more_than_it_did() {
    let (dialect, anonymous) = (Dialect::MinioBucket("staff"), Caller::default());
    let listing = translated(dialect, &statement("Allow", "s3:ListBucket", OBJECTS, Value::Null));
    assert!(!listing.applies(&anonymous, "ListBucket", "", &[]));
    let named =
        translated(dialect, &statement("Allow", "s3:GetObject", OBJECTS, json!({ "Principal": { "AWS": "ben" } })));
    assert!(named.bucket.policy.is_none() && named.losses.len() == 1);
    let unless = json!({ "Condition": { "StringNotEquals": { "aws:username": "boss" } } });
    let denial = translated(dialect, &statement("Deny", "s3:GetObject", OBJECTS, unless));
    assert_eq!([anonymous, intern()].map(|caller| denial.applies(&caller, "GetObject", "k", &[])), [true, false]);
}

#[test]
fn a_policy_of_radosgw_follows_its_users() {
    let accounts = Accounts { migrated: ["ben".to_owned()].into(), existing: ["eve".to_owned()].into() };
    let dialect = Dialect::Radosgw("staff", &accounts);
    let users =
        json!({ "Principal": { "AWS": (["ben", "eve", "gone"].map(|name| format!("arn:aws:iam:::user/{name}"))) } });
    let by_name = json!({ "Condition": { "StringEquals": { "aws:username": "ben" } } });
    let unless_referred = json!({ "Condition": { "StringNotEquals": { "aws:Referer": "a" } } });
    for (effect, more, expected) in [
        ("Allow", &users, [true, false]),
        ("Deny", &users, [true, true]),
        ("Deny", &by_name, [true, false]),
        ("Allow", &unless_referred, [false, false]),
    ] {
        let result = translated(dialect, &statement(effect, "s3:GetObject", OBJECTS, more.clone()));
        let found = ["ben", "eve"].map(|name| result.applies(&Caller::root(name), "GetObject", "k", &[]));
        assert_eq!(found, expected, "{effect} {more}");
    }
    let exact =
        json!({ "Statement": statement("Deny", "s3:GetObject", OBJECTS, json!({ "Sid": "kept" })) }).to_string();
    assert_eq!(translate(&exact, dialect).unwrap().text, Some(exact));
    dialect.check(&deny_everything("staff")).unwrap();
}
