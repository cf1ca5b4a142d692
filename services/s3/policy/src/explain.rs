//! The reason for a denial, for operators. A caller never sees it, because it reveals policies and ownership.

use std::sync::Arc;

use crate::{
    BucketAccess, Caller, CallerKind, Context, Decision, Policy, Resource, account_name, authorize, policy::Query,
};

/// Why [`authorize`] denies these arguments. `None` if it allows them.
pub fn explain_denial(caller: &Caller, action: &str, resource: Resource<'_>, context: &Context) -> Option<String> {
    let arn = resource.arn();
    let query = Query { caller, action: action.to_ascii_lowercase(), resource: &arn, context };
    let (kind, cause) = match authorize(caller, action, resource, context) {
        Decision::Allow | Decision::AllowByAcl => return None,
        Decision::ExplicitDeny => ("explicit", denying_statement(&query, resource)?),
        Decision::ImplicitDeny => ("implicit", missing_permission(&query, action, resource)),
    };
    Some(format!("{kind} deny of {action}: {cause}"))
}

fn denying_statement(query: &Query<'_>, resource: Resource<'_>) -> Option<String> {
    let caller = query.caller;
    let of_caller = [
        ("identity policy", caller.policies.as_slice()),
        ("cluster-wide policy", caller.cluster_policies.as_slice()),
        ("permissions boundary", caller.boundary.as_deref().unwrap_or_default()),
        ("session policy", caller.session.as_deref().unwrap_or_default()),
    ];
    for (kind, policies) in of_caller {
        for policy in policies {
            let Some(statement) = query.denying_statement(policy) else { continue };
            let named = caller.policy_names.iter().find(|(other, _)| Arc::ptr_eq(other, policy));
            let name = named.map(|(_, name)| format!(" {name}")).unwrap_or_default();
            return Some(format!("{statement} of the {kind}{name}"));
        }
    }
    let (policy, name) = match resource {
        Resource::Other { policy, .. } => (policy?, "resource policy".to_owned()),
        Resource::Role { trust, .. } => (trust, "trust policy".to_owned()),
        Resource::Bucket(bucket) | Resource::Key(bucket, _) | Resource::Object(bucket, ..) => {
            (bucket.policy.as_ref()?, format!("policy of bucket {}", bucket.name))
        }
    };
    Some(format!("{} of the {name}", query.denying_statement(policy)?))
}

fn missing_permission(query: &Query<'_>, action: &str, resource: Resource<'_>) -> String {
    let caller = query.caller;
    let bucket = match resource {
        Resource::Bucket(bucket) | Resource::Key(bucket, _) | Resource::Object(bucket, ..) => Some(bucket),
        Resource::Other { .. } | Resource::Role { .. } => None,
    };
    if let Some(setting) = bucket.and_then(|bucket| blocking_setting(query, action, resource, bucket)) {
        return setting.to_owned();
    }
    let allows = |policies: &[Arc<Policy>]| query.ask(policies.iter().map(Arc::as_ref)).allows.is_some();
    for (limit, name) in [(&caller.boundary, "permissions boundary"), (&caller.session, "session policy")] {
        if limit.as_deref().is_some_and(|policies| !allows(policies)) {
            return format!("the {name} does not allow it");
        }
    }
    if matches!(caller.kind, CallerKind::User | CallerKind::Role) && !allows(&caller.policies) {
        return format!("no identity policy of {} allows it", caller.arn);
    }
    let Some(bucket) = bucket else { return "no policy of the resource allows it".to_owned() };
    if let Resource::Object(_, _, Some(acl)) = resource
        && bucket.has_acls()
        && acl.owner != bucket.acl.owner
    {
        return format!("the object belongs to {}, and its ACL does not allow it", account_name(&acl.owner));
    }
    let policy = if bucket.policy.is_some() { "no statement of its policy allows it" } else { "it has no policy" };
    format!("bucket {} belongs to {}, {policy}, and no ACL allows it", bucket.name, bucket.acl.owner)
}

/// The setting of the bucket without which the request would be allowed.
fn blocking_setting(
    query: &Query<'_>,
    action: &str,
    resource: Resource<'_>,
    bucket: &BucketAccess,
) -> Option<&'static str> {
    let decide = |changed: BucketAccess| {
        let resource = match resource {
            Resource::Key(_, key) => Resource::Key(&changed, key),
            Resource::Object(_, key, acl) => Resource::Object(&changed, key, acl),
            _ => Resource::Bucket(&changed),
        };
        authorize(query.caller, action, resource, query.context)
    };
    match decide(BucketAccess { block: None, ..bucket.clone() }) {
        Decision::Allow => return Some("the public access block (RestrictPublicBuckets) overrides the bucket policy"),
        Decision::AllowByAcl => return Some("the public access block (IgnorePublicAcls) overrides the ACL"),
        Decision::ExplicitDeny | Decision::ImplicitDeny => {}
    }
    let is_allowed = decide(BucketAccess { ownership: None, ..bucket.clone() }).is_allowed();
    is_allowed.then_some("the object ownership BucketOwnerEnforced disables the ACL")
}
