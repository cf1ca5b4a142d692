//! How identity policies, bucket policies, ACLs and bucket settings combine.

use std::sync::Arc;

use serde_json::{Value, json};

use super::document;
use crate::{
    Acl, BucketAccess, Caller, CallerKind, Context, Decision, Ownership, Policy, PolicyKind, PublicAccessBlock,
    Resource, authorize, operations::s3_actions,
};

fn everything(effect: &str) -> Vec<Arc<Policy>> {
    let text = document(json!({ "Effect": effect, "Action": "*", "Resource": "*" }));
    vec![Arc::new(Policy::parse(&text, PolicyKind::Identity).unwrap())]
}

fn user(account: &str, policies: Vec<Arc<Policy>>) -> Caller {
    Caller { kind: CallerKind::User, arn: format!("arn:aws:iam::{account}:user/u"), policies, ..Caller::root(account) }
}

fn bucket(effect: &str, element: &str, principal: Value) -> BucketAccess {
    let text = document(json!({ "Effect": effect, element: { "AWS": principal }, "Action": "s3:*", "Resource": "*" }));
    BucketAccess {
        policy: Some(Policy::parse(&text, PolicyKind::Bucket).unwrap()),
        ..BucketAccess::private("b", "own")
    }
}

fn read(caller: &Caller, bucket: &BucketAccess, acl: Option<&Acl>) -> Decision {
    authorize(caller, "s3:GetObject", Resource::Object(bucket, "k", acl), &Context::default())
}

#[test]
fn every_action_is_denied_by_default() {
    let private = BucketAccess::private("b", "own");
    let strangers = [Caller::default(), Caller::root("other"), user("own", vec![]), user("other", everything("Allow"))];
    for action in s3_actions().map(|action| format!("s3:{action}")) {
        for resource in
            [Resource::Bucket(&private), Resource::Key(&private, "k"), Resource::Object(&private, "k", None)]
        {
            let decide = |caller| authorize(caller, &action, resource, &Context::default());
            assert!(strangers.iter().all(|caller| decide(caller) == Decision::ImplicitDeny), "{action}");
            assert_eq!(authorize(&Caller::root("own"), &action, resource, &Context::default()), Decision::Allow);
        }
    }
}

#[test]
fn one_side_suffices_within_an_account_and_both_are_needed_across_accounts() {
    for (account, has_policy, principal, expected) in [
        ("own", true, "nobody", true),
        ("own", false, "arn:aws:iam::own:user/u", true),
        ("own", false, "arn:aws:iam::own:root", false),
        ("other", false, "arn:aws:iam::other:user/u", false),
        ("other", false, "*", false),
        ("other", true, "nobody", false),
        ("other", true, "other", true),
        ("other", true, "arn:aws:iam::other:user/u", true),
        ("other", true, "arn:aws:iam::other:user/v", false),
    ] {
        let caller = user(account, if has_policy { everything("Allow") } else { vec![] });
        let decision = read(&caller, &bucket("Allow", "Principal", json!(principal)), None);
        assert_eq!(decision.is_allowed(), expected, "{account} {has_policy} {principal}");
    }
}

#[test]
fn a_deny_anywhere_wins_and_limits_only_narrow() {
    let (open, private) = (bucket("Allow", "Principal", json!("*")), BucketAccess::private("b", "own"));
    let allowed = || user("own", everything("Allow"));
    for caller in [
        user("own", everything("Deny")),
        Caller { boundary: Some(everything("Deny")), ..allowed() },
        Caller { session: Some(everything("Deny")), ..allowed() },
        Caller { cluster_policies: everything("Deny"), ..Caller::root("own") },
    ] {
        assert_eq!(read(&caller, &open, None), Decision::ExplicitDeny);
    }
    assert!(!read(&Caller { session: Some(vec![]), ..allowed() }, &private, None).is_allowed());
    assert!(!read(&Caller { session: Some(everything("Allow")), ..user("own", vec![]) }, &private, None).is_allowed());
    let others = bucket("Deny", "NotPrincipal", json!("arn:aws:iam::own:root"));
    assert_eq!(read(&Caller::root("own"), &others, None), Decision::Allow);
    assert_eq!(read(&allowed(), &others, None), Decision::ExplicitDeny);
}

#[test]
fn the_root_user_can_repair_a_policy_unless_it_gave_that_up() {
    let mut locked = bucket("Deny", "Principal", json!("*"));
    let repair = |caller: &Caller, bucket: &BucketAccess| {
        authorize(caller, "s3:DeleteBucketPolicy", Resource::Bucket(bucket), &Context::default()).is_allowed()
    };
    assert!(repair(&Caller::root("own"), &locked) && !repair(&user("own", everything("Allow")), &locked));
    locked.policy_binds_root = true;
    assert!(!repair(&Caller::root("own"), &locked));
    assert!(!repair(&Caller::root("other"), &bucket("Allow", "Principal", json!("*"))));
}

#[test]
fn an_object_of_another_account_follows_its_acl_until_acls_are_disabled() {
    let mut open = bucket("Allow", "Principal", json!("*"));
    let (theirs, shared) = (Acl::private("writer"), Acl::canned("bucket-owner-read", "writer", "own").unwrap());
    assert_eq!(read(&Caller::root("own"), &open, Some(&theirs)), Decision::ImplicitDeny);
    assert_eq!(read(&Caller::root("own"), &open, Some(&shared)), Decision::AllowByAcl);
    assert_eq!(read(&Caller::root("writer"), &open, Some(&theirs)), Decision::Allow);
    (open.ownership, open.policy) = (Some(Ownership::BucketOwnerEnforced), None);
    assert_eq!(read(&Caller::root("own"), &open, Some(&theirs)), Decision::Allow);
    assert_eq!(read(&Caller::root("writer"), &open, Some(&theirs)), Decision::ImplicitDeny);
}

#[test]
fn the_public_access_block_disables_existing_grants() {
    let (mut open, public) = (bucket("Allow", "Principal", json!("*")), Acl::canned("public-read", "own", "own"));
    assert_eq!(read(&Caller::default(), &open, public.as_ref()), Decision::Allow);
    let block = PublicAccessBlock { restrict_public_buckets: true, ..PublicAccessBlock::default() };
    open.block = Some(block);
    assert_eq!(read(&Caller::default(), &open, public.as_ref()), Decision::AllowByAcl);
    open.block = Some(PublicAccessBlock { ignore_public_acls: true, ..block });
    assert_eq!(read(&Caller::default(), &open, public.as_ref()), Decision::ImplicitDeny);
}

#[test]
fn a_denial_is_explained_by_its_cause() {
    let private = BucketAccess::private("b", "own");
    let public = Acl::canned("public-read", "own", "own").unwrap();
    let foreign = Acl::private("other");
    let block = Some(PublicAccessBlock { ignore_public_acls: true, ..PublicAccessBlock::default() });
    let blocked = BucketAccess { block, ..private.clone() };
    let enforced = BucketAccess { ownership: Some(Ownership::BucketOwnerEnforced), ..private.clone() };
    let denying = bucket("Deny", "Principal", json!("*"));
    let allowed = || user("own", everything("Allow"));
    let explain = |caller: &Caller, bucket: &BucketAccess, acl: Option<&Acl>| {
        crate::explain_denial(caller, "s3:GetObject", Resource::Object(bucket, "k", acl), &Context::default())
    };
    assert_eq!(explain(&allowed(), &private, None), None);
    for (caller, bucket, acl, cause) in [
        (allowed(), &denying, None, "statement 1 of the policy of bucket b"),
        (Caller { session: Some(everything("Deny")), ..allowed() }, &private, None, "1 of the session policy"),
        (Caller { boundary: Some(vec![]), ..allowed() }, &private, None, "the permissions boundary does not allow it"),
        (user("own", vec![]), &private, None, "no identity policy of arn:aws:iam::own:user/u allows it"),
        (Caller::default(), &private, None, "bucket b belongs to own, it has no policy, and no ACL allows it"),
        (Caller::default(), &blocked, Some(&public), "(IgnorePublicAcls) overrides the ACL"),
        (Caller::default(), &enforced, Some(&public), "BucketOwnerEnforced disables the ACL"),
        (Caller::root("own"), &private, Some(&foreign), "the object belongs to other, and its ACL does not allow it"),
    ] {
        let reason = explain(&caller, bucket, acl).unwrap();
        assert!(reason.ends_with(cause), "{reason}");
    }
}
