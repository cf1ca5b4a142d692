//! The authenticated sender of a request, with all policies that apply to it.

use std::sync::Arc;

use crate::{Context, Policy, PrincipalIds};

/// The type of a principal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum CallerKind {
    /// The request is not signed.
    #[default]
    Anonymous,
    /// An account itself, which needs no identity policy.
    Root,
    /// An IAM user.
    User,
    /// A session of a role.
    Role,
    /// A part of the gateway, such as log delivery.
    Service,
    /// The holder of a web identity token, before it has assumed a role.
    Federated,
}

/// A principal and its policies. The default is the anonymous caller.
#[derive(Debug, Clone, Default)]
pub struct Caller {
    /// The type of the principal.
    pub kind: CallerKind,
    /// The account that the caller acts for. Empty for anonymous, service and federated callers.
    pub account: String,
    /// The ARN of the user or session, or the name of the service.
    pub arn: String,
    /// The value of `aws:userid`.
    pub id: String,
    /// The name of an IAM user.
    pub user_name: Option<String>,
    /// Whether the credentials came from STS.
    pub is_temporary: bool,
    /// Whether the caller is the root user of an account that administers the cluster-wide account.
    pub is_admin: bool,
    /// How many removed accounts had the same name.
    pub incarnation: u32,
    pub(crate) role_arn: Option<String>,
    /// Of the user and its groups, or of the role.
    pub(crate) policies: Vec<Arc<Policy>>,
    pub(crate) boundary: Option<Vec<Arc<Policy>>>,
    pub(crate) session: Option<Vec<Arc<Policy>>>,
    /// Set by an administrator of the cluster. They apply to the resources of every account.
    pub(crate) cluster_policies: Vec<Arc<Policy>>,
    /// The names of the policies above, for the explanation of a denial. An inline session policy has none.
    pub(crate) policy_names: Vec<(Arc<Policy>, String)>,
    /// Principal tags and token claims.
    pub(crate) attributes: Context,
}

/// An item of a statement's `Principal`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Principal {
    Everyone,
    Account(String),
    Arn(String),
    External(CallerKind, String),
}

impl Principal {
    fn by_name(&self, context: &Context) -> Self {
        match self {
            Self::Everyone => Self::Everyone,
            Self::Account(account) => Self::Account(context.by_name(account)),
            Self::Arn(arn) => Self::Arn(context.by_name(arn)),
            Self::External(kind, name) => Self::External(*kind, context.by_name(name)),
        }
    }

    /// The key in [`PrincipalIds`].
    pub fn name(&self) -> Option<&str> {
        if let Self::Account(name) | Self::Arn(name) = self { Some(name) } else { None }
    }
}

/// The id by which the resources of other accounts refer to an account. A name has no colon, so no id is used twice.
pub fn account_id(name: &str, incarnation: u32) -> String {
    if incarnation == 0 { name.to_owned() } else { format!("{name}:{incarnation}") }
}

/// The name in an [`account_id`].
pub fn account_name(id: &str) -> &str {
    id.split_once(':').map_or(id, |(name, _)| name)
}

/// How closely a resource policy names a caller.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Named {
    /// The caller still needs an identity policy.
    ByAccount,
    /// The caller's permissions boundary and session policies still apply.
    ByRole,
    Directly,
}

impl Caller {
    /// The root user of an account without cluster-wide policies.
    pub fn root(account: &str) -> Self {
        let (arn, id) = (format!("arn:aws:iam::{account}:root"), account.to_owned());
        Self { kind: CallerKind::Root, account: id.clone(), arn, id, ..Self::default() }
    }

    /// A service principal such as `logging.s3.amazonaws.com`.
    pub fn service(name: &str) -> Self {
        Self { kind: CallerKind::Service, arn: name.to_owned(), id: name.to_owned(), ..Self::default() }
    }

    /// Whether any policy is attached to the caller. If none is, and the resource has none, no context is needed.
    pub fn has_policies(&self) -> bool {
        !self.policies.is_empty()
            || !self.cluster_policies.is_empty()
            || self.boundary.is_some()
            || self.session.is_some()
    }

    /// Whether the caller acts for `account`.
    pub fn belongs_to(&self, account: &str) -> bool {
        !self.account.is_empty() && self.account == account
    }

    /// Adds the condition keys that describe the caller.
    pub fn describe(&self, context: &mut Context) {
        context.extend(&self.attributes);
        let kind = match self.kind {
            CallerKind::Anonymous => {
                context.add("aws:userid", "anonymous");
                context.add("aws:PrincipalAccount", "anonymous");
                return context.add("aws:PrincipalType", "Anonymous");
            }
            CallerKind::Service => {
                context.add("aws:PrincipalServiceName", &self.arn);
                return context.add("aws:PrincipalIsAWSService", "true");
            }
            CallerKind::Federated => return context.add("aws:FederatedProvider", &self.arn),
            CallerKind::Root => "Account",
            CallerKind::User => "User",
            CallerKind::Role => "AssumedRole",
        };
        context.add("aws:PrincipalType", kind);
        context.add("aws:PrincipalIsAWSService", "false");
        context.add("aws:PrincipalAccount", &self.account);
        context.add("aws:PrincipalArn", self.role_arn.as_ref().unwrap_or(&self.arn));
        context.add("aws:userid", &self.id);
        // radosgw's key for telling temporary credentials from permanent ones.
        context.add("sts:authentication", self.is_temporary.to_string());
        if self.is_temporary {
            context.add("aws:MultiFactorAuthPresent", "false");
        }
        if let Some(name) = &self.user_name {
            context.add("aws:username", name);
        }
    }

    /// The caller's account as the ACLs of a bucket refer to it. The bucket's owner cannot be removed, and needs no id.
    pub fn id_in_acls(&self, bucket_owner: &str) -> String {
        account_id(&self.account, if self.account == bucket_owner { 0 } else { self.incarnation })
    }

    /// A statement that `restricts` applies to the bound identity and to the present holder of the name. Any other
    /// applies only to the bound identity.
    pub(crate) fn selected_by(
        &self,
        principal: &Principal,
        ids: &PrincipalIds,
        restricts: bool,
        context: &Context,
    ) -> Option<Named> {
        let by_name = self.named_by(&principal.by_name(context));
        let Some(name) = principal.name() else { return by_name };
        let by_id = match ids.get(name) {
            // The policy is older than ids, and so older than the reuse of the account's name.
            None => by_name.filter(|_| self.incarnation == 0),
            Some(id) if !name.starts_with("arn:") || name.starts_with("arn:aws:iam:::user/") => {
                by_name.filter(|_| *id == account_id(&self.account, self.incarnation))
            }
            Some(_) if !matches!(self.kind, CallerKind::User | CallerKind::Role) => None,
            Some(id) if *id == self.id => Some(Named::Directly),
            Some(id) => self.id.split_once(':').filter(|(role, _)| role == id).map(|_| Named::ByRole),
        };
        by_id.max(by_name.filter(|_| restricts))
    }

    fn named_by(&self, principal: &Principal) -> Option<Named> {
        let by_account = if self.kind == CallerKind::Root { Named::Directly } else { Named::ByAccount };
        match principal {
            Principal::Everyone => Some(Named::Directly),
            Principal::External(kind, name) => (*kind == self.kind && *name == self.arn).then_some(Named::Directly),
            Principal::Account(account) => self.belongs_to(account).then_some(by_account),
            Principal::Arn(_) if self.account.is_empty() => None,
            Principal::Arn(arn) if *arn == self.arn => Some(Named::Directly),
            Principal::Arn(arn) if Some(arn) == self.role_arn.as_ref() => Some(Named::ByRole),
            // Each account is also a user of the cluster-wide account.
            Principal::Arn(arn) => {
                arn.strip_prefix("arn:aws:iam:::user/").filter(|account| self.belongs_to(account)).map(|_| by_account)
            }
        }
    }
}
