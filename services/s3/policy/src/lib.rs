//! Access control for the S3 gateway: the AWS policy language, ACLs, IAM accounts, and the decision that combines them.
//!
//! Owns: what a policy means, which action each S3 operation needs, and every change of an IAM account. Does not know:
//! HTTP, signatures, the cluster, or the time, which is an argument.
//!
//! Invariants
//! 1. A request is denied unless something allows it, and an explicit deny overrides every allow.
//! 2. A policy is either understood completely or refused. No element is ignored.
//! 3. [`Account::execute`] authorizes a call before it changes or reveals anything.

mod acl;
mod authorize;
mod caller;
mod condition;
mod explain;
mod iam;
mod numbers;
mod operations;
mod pattern;
mod policy;
#[cfg(test)]
mod tests;
mod xml;

pub use acl::{Acl, Grant, Grantee, Ownership, Permission, PublicAccessBlock};
pub use authorize::{BucketAccess, Decision, Resource, authorize};
pub use caller::{Caller, CallerKind, account_id, account_name};
pub use condition::Context;
pub use explain::explain_denial;
pub use iam::{
    Account, AccountSettings, CLUSTER_ACCOUNT, Call, Fault, ForeignIdentities, ForeignUser, IamKey, KeyScope, KeyTask,
    Provider, Quota, RateLimit, Session, Subject, Topic, WebIdentity, format_time, parse_arn,
};
pub use numbers::{account_in, is_account_number, with_account};
pub use operations::{Operation, Scope, s3_actions};
pub use pattern::covers_action;
pub use policy::{Policy, PolicyKind, PrincipalIds};
pub use xml::{element, root_element, text_element};
