//! The grammar of policies, their limits and their conditions.

use serde_json::{Value, json};

use super::document;
use crate::{BucketAccess, Caller, Context, Policy, PolicyKind, Resource, authorize};

fn public_read(resource: &str, condition: &Value) -> Result<Policy, String> {
    let statement = json!({
        "Effect": "Allow", "Principal": "*", "Action": "s3:Get*", "Resource": resource, "Condition": condition,
    });
    Policy::parse(&document(statement), PolicyKind::Bucket)
}

fn allows(resource: &str, condition: &Value, key: &str, values: &[(&str, &str)]) -> bool {
    let policy = Some(public_read(resource, condition).unwrap());
    let bucket = BucketAccess { policy, ..BucketAccess::private("b", "owner") };
    let mut context = Context::default();
    values.iter().for_each(|(key, value)| context.add(key, *value));
    authorize(&Caller::default(), "s3:GetObject", Resource::Object(&bucket, key, None), &context).is_allowed()
}

#[test]
fn conditions_follow_the_rules_for_missing_and_multiple_values() {
    let cases: &[(&str, Value, &[&str], bool)] = &[
        ("StringEquals", json!(["a", "b"]), &["b"], true),
        ("StringEquals", json!("a*"), &["ab"], false),
        ("StringEquals", json!("a"), &[], false),
        ("StringEqualsIfExists", json!("a"), &[], true),
        ("StringEqualsIfExists", json!("a"), &["b"], false),
        ("StringNotEquals", json!(["a", "b"]), &["b"], false),
        ("StringNotEquals", json!("a"), &[], true),
        ("StringEqualsIgnoreCase", json!("Ü"), &["ü"], true),
        ("StringLike", json!("a?c*d"), &["aücxdxd"], true),
        ("StringLike", json!("a?c*d"), &["acd"], false),
        ("StringNotLike", json!("a*"), &["ba"], true),
        ("ForAllValues:StringEquals", json!(["a", "b"]), &["a", "c"], false),
        ("ForAllValues:StringEquals", json!("a"), &[], true),
        ("ForAnyValue:StringEquals", json!("a"), &["c", "a"], true),
        ("ForAnyValue:StringNotEquals", json!("a"), &[], false),
        ("NumericLessThanEquals", json!(10), &["10"], true),
        ("NumericLessThan", json!("1.3"), &["1.2"], true),
        ("NumericGreaterThan", json!("-1"), &["x"], false),
        ("DateLessThan", json!("2020-01-02"), &["2020-01-01T23:59:59Z"], true),
        ("DateEquals", json!("2020-01-01T01:00:00+01:00"), &["1577836800"], true),
        ("Bool", json!(false), &["false"], true),
        ("Null", json!("true"), &[], true),
        ("Null", json!("true"), &[""], false),
        ("IpAddress", json!("192.0.2.0/25"), &["192.0.2.127"], true),
        ("IpAddress", json!("192.0.2.0/25"), &["192.0.2.128"], false),
        ("IpAddress", json!("0.0.0.0/0"), &["2001:db8::1"], false),
        ("NotIpAddress", json!("2001:db8::/32"), &["2001:db8::1"], false),
        ("ArnLike", json!("arn:aws:iam::*:role/x"), &["arn:aws:iam::a:role/x"], true),
        ("ArnLike", json!("arn:aws:iam::*:role/x"), &["arn:aws:iam::a:user/b:role/x"], false),
    ];
    for (operator, expected, actual, holds) in cases {
        let values: Vec<_> = actual.iter().map(|value| ("AWS:referer", *value)).collect();
        let condition = json!({ *operator: { "aws:Referer": expected } });
        assert_eq!(allows("*", &condition, "k", &values), *holds, "{condition} with {actual:?}");
    }
    let tagged = json!({ "StringEquals": { "s3:ExistingObjectTag/Class": "open" } });
    assert!(allows("*", &tagged, "k", &[("s3:existingobjecttag/Class", "open")]));
    assert!(!allows("*", &tagged, "k", &[("s3:ExistingObjectTag/class", "open")]));
}

#[test]
fn the_value_of_a_variable_is_never_a_wildcard() {
    let (home, none) = ("arn:aws:s3:::b/${aws:username}/*", json!({}));
    assert!(allows(home, &none, "ada/x:y", &[("aws:username", "ada")]));
    assert!(!allows(home, &none, "ada/x", &[("aws:username", "*")]));
    assert!(!allows(home, &none, "/x", &[]));
    assert!(allows("arn:aws:s3:::b/${aws:username, 'guest'}${*}", &none, "guest*", &[]));
    assert!(!allows("arn:aws:s3:::b/${*}", &none, "k", &[]));
}

#[test]
fn a_policy_is_understood_completely_or_refused() {
    let valid = r#"{"Statement":{"Effect":"Deny","Principal":"*","Action":"s3:DeleteObject","Resource":"*"}}"#;
    assert_eq!(Policy::parse(valid, PolicyKind::Bucket).unwrap().text(), valid);
    let added = |text: &str| valid.replace("}}", &format!(",{text}}}}}"));
    for (text, error) in [
        (valid.replace("DeleteObject", "DeleteObjects"), "not an action of S3"),
        (valid.replace("Deny", "deny"), "invalid Effect"),
        (valid.replace(r#""Deny","P"#, r#""Allow","NotP"#), "only with the Effect Deny"),
        (valid.replace(r#""Principal":"*","#, ""), "no Principal"),
        (valid.replace(r#":"*","A"#, r#":{"AWS":"arn:aws:iam::a:user/*"},"A"#), "invalid principal"),
        (added(r#""Conditions":{}"#), "unknown element `Conditions`"),
        (added(r#""Effect":"Allow""#), "same name twice"),
        (added(r#""NotAction":"s3:*""#), "both Action and NotAction"),
        (added(r#""Condition":{"StringEqual":{"s3:prefix":""}}"#), "unknown condition operator"),
        (added(r#""Condition":{"StringEquals":{"s3:prefx":""}}"#), "unsupported condition key"),
        (added(r#""Condition":{"StringLike":{"s3:prefix":"keep/*"}}"#), "never applies"),
        (added(r#""Condition":{"StringEquals":{"s3:ExistingObjectTag/keep":"yes"}}"#), "never applies"),
        (valid.replace(r#":"*"}"#, r#":"arn:aws:s3::bucket/*"}"#), "invalid resource"),
        (valid.replace(r#":"*"}"#, r#":"arn:aws:s3:us-east-1::bucket/*"}"#), "invalid resource"),
        (added(r#""Condition":{"IpAddress":{"aws:SourceIp":"192.0.2.0/33"}}"#), "CIDR"),
        (added(&format!(r#""Sid":"{}""#, "x".repeat(20 << 10))), "the limit is 20480"),
        (added(&format!(r#""Sid":"{}""#, "${a}".repeat(101))), "100 variables"),
        ("[".repeat(5000), "nested"),
        (format!("\u{feff}{valid}"), "byte order mark"),
    ] {
        let found = Policy::parse(&text, PolicyKind::Bucket).unwrap_err();
        assert!(found.contains(error), "{found} instead of {error}");
    }
}

#[test]
fn only_fixed_callers_make_a_policy_private() {
    for (condition, is_public) in [
        (json!({}), true),
        (json!({ "IpAddress": { "aws:SourceIp": "192.0.2.0/24" } }), false),
        (json!({ "IpAddress": { "aws:SourceIp": ["192.0.2.0/24", "0.0.0.0/1"] } }), true),
        (json!({ "NotIpAddress": { "aws:SourceIp": "192.0.2.0/24" } }), true),
        (json!({ "StringEquals": { "aws:PrincipalAccount": "a" } }), false),
        (json!({ "StringEqualsIfExists": { "aws:PrincipalAccount": "a" } }), true),
        (json!({ "StringLike": { "aws:PrincipalAccount": "a*" } }), true),
        (json!({ "StringEquals": { "aws:userid": ["a", "anonymous"] } }), true),
        (json!({ "StringEquals": { "aws:Referer": "a" } }), true),
    ] {
        assert_eq!(public_read("*", &condition).unwrap().is_public(), is_public, "{condition}");
    }
}

#[test]
fn a_deny_that_cannot_match_is_refused_and_still_loads() {
    for (action, resource, key, error) in [
        ("s3:DeleteObject", "b/*", "aws:SecureTransport", ""),
        ("s3:*", "b*", "idp.test:sub", ""),
        ("s3:PutBucketObjectLockConfiguration", "b", "aws:SourceVpc", ""),
        ("s3:DeleteObject", "b", "aws:userid", "BUCKET/*"),
        ("s3:DeleteBucket", "b/*", "aws:userid", "does not apply"),
        ("s3:*", "c/*", "aws:userid", "invalid resource"),
        ("s3:*", "b/", "aws:userid", "invalid resource"),
        ("s3:*", "b/${aws:usrname}", "aws:userid", "usrname"),
        ("s3:*", "b/*", "aws:SecureTranport", "securetranport"),
        ("s3:*", "b/*", "asw:userid", "asw:userid"),
    ] {
        let text = document(json!({
            "Effect": "Deny", "Principal": "*", "Action": action, "Resource": format!("arn:aws:s3:::{resource}"),
            "Condition": { "StringEquals": { key: "x" } },
        }));
        let found = Policy::try_from(text).unwrap().check_for_bucket("b").err().unwrap_or_default();
        assert!(found.contains(error) && found.is_empty() == error.is_empty(), "{action} on {resource}: {found}");
    }
}

#[test]
fn an_allow_that_can_allow_nothing_is_refused_and_still_loads() {
    for (actions, resource, advice) in [
        (json!("s3:GetObject"), "b/*", None),
        (json!("s3:GetObject"), "*", None),
        (json!("s3:Get*"), "b", None),
        (json!(["s3:GetObject", "s3:ListBucket"]), "b/${aws:username}/*", None),
        (json!("s3:GetObject"), "b", Some(":::b/*")),
        (json!("s3:ListBucket"), "b/*", Some(":::b")),
        (json!("s3:*"), "c/*", Some(":::b/*")),
    ] {
        let resource = format!("arn:aws:s3:::{resource}");
        let text = document(json!({ "Effect": "Allow", "Principal": "*", "Action": actions, "Resource": resource }));
        let found = Policy::try_from(text).unwrap().check_allows_for_bucket("b").err();
        let expected =
            advice.map(|end| format!("statement 1 allows nothing: expected a resource such as arn:aws:s3{end}"));
        assert_eq!(found, expected, "{actions} on {resource}");
    }
}
