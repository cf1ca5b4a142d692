//! Temporary credentials (STS), and how credentials become a [`Caller`].
//!
//! GetSessionToken needs a permanent key, and its credentials cannot call IAM. They last for 15 minutes to 36 hours, or
//! at most an hour for a root user. The session of a role lasts for an hour by default, and at most for the role's
//! `MaxSessionDuration`. The policies of a session's role or user are looked up for each request.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{
    Account, CLUSTER_ACCOUNT, Call, Fault, Kind, SharedPolicy,
    identities::{Identity, SESSION_SECONDS_DEFAULT},
    providers::without_scheme,
};
use crate::{Caller, CallerKind, Context, PolicyKind, Resource, authorize};

const SESSION_SECONDS_MIN: u64 = 900;
/// Bytes of a session policy, as on AWS.
const POLICY_BYTES_MAX: usize = 2048;
/// Managed policies of a session, as on AWS.
const POLICY_ARNS_MAX: usize = 10;

/// Whose permissions credentials carry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Subject {
    /// The account's root user.
    Root,
    /// The IAM user with this id.
    User(String),
    /// A session of a role.
    Role {
        /// The role's id.
        id: String,
        /// The RoleSessionName.
        session: String,
    },
}

/// Credentials without their secret. A session token contains one; a permanent key stands for one that never expires.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Session {
    /// The account that the caller acts for.
    pub account: String,
    /// Whose permissions the caller has.
    pub subject: Subject,
    /// For temporary credentials, the times of issue and expiry in milliseconds since 1970.
    pub lifetime_ms: Option<(u64, u64)>,
    policy: Option<SharedPolicy>,
    policy_arns: Vec<String>,
    tags: Vec<(String, String)>,
    /// Condition keys from a web identity token.
    claims: Vec<(String, String)>,
}

impl Session {
    /// The session of a permanent key.
    pub fn permanent(account: &str, subject: Subject) -> Self {
        let (policy_arns, tags, claims) = Default::default();
        Self { account: account.to_owned(), subject, lifetime_ms: None, policy: None, policy_arns, tags, claims }
    }

    /// Executes GetSessionToken, which needs no permission.
    pub fn of_caller(caller: &Caller, call: &Call) -> Result<Self, Fault> {
        let seconds = call.number("DurationSeconds", SESSION_SECONDS_MIN..=129_600)?.unwrap_or(43_200);
        let (subject, seconds) = match caller.kind {
            CallerKind::Root if !caller.is_temporary => (Subject::Root, seconds.min(SESSION_SECONDS_DEFAULT)),
            CallerKind::User if !caller.is_temporary => (Subject::User(caller.id.clone()), seconds),
            _ => return Err(Fault::denied("GetSessionToken needs a permanent access key.")),
        };
        refuse_unsupported(call)?;
        let lifetime_ms = Some((call.now_ms, call.now_ms + seconds * 1000));
        Ok(Self { lifetime_ms, ..Self::permanent(&caller.account, subject) })
    }
}

fn refuse_unsupported(call: &Call) -> Result<(), Fault> {
    let unsupported = ["SerialNumber", "TokenCode", "SourceIdentity", "TransitiveTagKeys.member.1", "ProviderId"];
    match unsupported.into_iter().find(|name| call.optional(name).is_some()) {
        Some(name) => Err(Fault::new(501, "NotImplemented", format!("The parameter {name} is not implemented."))),
        None => Ok(()),
    }
}

/// The claims of a token whose signature, lifetime and audience have been verified.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WebIdentity {
    /// The URL of the provider.
    pub issuer: String,
    /// Pairs such as `sub` and its value. A name may repeat.
    pub claims: Vec<(String, String)>,
    /// Session tags.
    pub tags: Vec<(String, String)>,
}

impl Account {
    /// The caller for a session of this account. `None` when its user or role has been deleted.
    pub fn caller(&self, session: &Session, cluster: &Self) -> Option<Caller> {
        let mut caller = Caller::root(&self.name);
        self.add_number_to(&mut caller.attributes);
        caller.is_temporary = session.lifetime_ms.is_some();
        let mut names = Vec::new();
        let mut remember = |named: Vec<(SharedPolicy, String)>| {
            let policies: Vec<SharedPolicy> = named.iter().map(|(policy, _)| SharedPolicy::clone(policy)).collect();
            names.extend(named);
            policies
        };
        if let Ok(enrolled) = cluster.find(Kind::User, &self.name) {
            caller.cluster_policies = remember(cluster.policies_of(enrolled, cluster));
        }
        let by_id =
            |account: &'_ Self, kind, id: &str| account.all(kind).values().find(|found| found.id == id).cloned();
        let (home, identity) = match &session.subject {
            Subject::Root => {
                caller.is_admin = self.settings.is_admin;
                (self, Identity::default())
            }
            Subject::User(id) => {
                let user = by_id(self, Kind::User, id)?;
                (caller.kind, caller.arn) = (CallerKind::User, self.arn_of(Kind::User, &user));
                (caller.id, caller.user_name) = (user.id.clone(), Some(user.name.clone()));
                (self, user)
            }
            Subject::Role { id, session } => {
                let (home, role) =
                    [self, cluster].into_iter().find_map(|home| Some((home, by_id(home, Kind::Role, id)?)))?;
                (caller.kind, caller.id) = (CallerKind::Role, format!("{id}:{session}"));
                caller.arn = format!("arn:aws:sts::{}:assumed-role/{}/{session}", home.name, role.name);
                caller.role_arn = Some(home.arn_of(Kind::Role, &role));
                if home.name == CLUSTER_ACCOUNT {
                    caller.cluster_policies.extend(remember(cluster.policies_of(&role, cluster)));
                }
                (home, role)
            }
        };
        caller.policies = remember(home.policies_of(&identity, cluster));
        let document = |arn: &String| Some((home.document(arn).or_else(|| cluster.document(arn))?, arn.clone()));
        caller.boundary = identity.boundary.as_ref().map(|arn| remember(document(arn).into_iter().collect()));
        if session.policy.is_some() || !session.policy_arns.is_empty() {
            let managed = session.policy_arns.iter().filter_map(|arn| Some((home.document(arn)?, arn.clone())));
            caller.session = Some(session.policy.iter().cloned().chain(remember(managed.collect())).collect());
        }
        caller.policy_names = names;
        // A session tag replaces the role's tag with the same key.
        for (key, value) in &identity.tags {
            caller.attributes.add(&format!("aws:PrincipalTag/{key}"), value);
        }
        let mut own = Context::default();
        session.tags.iter().for_each(|(key, value)| own.add(&format!("aws:PrincipalTag/{key}"), value));
        session.claims.iter().for_each(|(key, value)| own.add(key, value));
        own.replace("aws:TokenIssueTime", session.lifetime_ms.map(|(issued_ms, _)| super::format_time(issued_ms)));
        caller.attributes.extend(&own);
        Some(caller)
    }

    /// The inline and attached policies of an identity and of its groups, with their names. An administrator's
    /// identities may also have groups and policies of `cluster`.
    fn policies_of(&self, identity: &Identity, cluster: &Self) -> Vec<(SharedPolicy, String)> {
        let shared = cluster.all(Kind::Group).values().filter(|_| self.name != CLUSTER_ACCOUNT);
        let groups = self.all(Kind::Group).values().chain(shared).filter(|group| identity.groups.contains(&group.id));
        let mut policies = Vec::new();
        for holder in std::iter::once(identity).chain(groups) {
            for (name, policy) in &holder.inline {
                policies.push((SharedPolicy::clone(policy), format!("{name} of {}", holder.name)));
            }
            for arn in &holder.attached {
                let policy = self.document(arn).or_else(|| cluster.document(arn));
                policies.extend(policy.map(|policy| (policy, arn.clone())));
            }
        }
        policies
    }

    /// Executes AssumeRole on a role of this account. `context` describes the request and the caller.
    pub fn assume_role(&self, caller: &Caller, context: &Context, call: &Call) -> Result<Session, Fault> {
        let mut context = context.clone();
        context.replace("sts:ExternalId", call.text("ExternalId", 1224)?.map(str::to_owned));
        self.assume(caller, context, call, call.tags("Tags")?)
    }

    /// Executes AssumeRoleWithWebIdentity on a role of this account. `context` describes the request.
    pub fn assume_with_token(&self, token: &WebIdentity, context: &Context, call: &Call) -> Result<Session, Fault> {
        let provider = without_scheme(&token.issuer).unwrap_or_default();
        let arn = self.arn("oidc-provider", "/", provider);
        // A provider's name such as `aws` must not produce keys of another namespace.
        if ["aws", "s3", "sts", "iam", "sns"]
            .contains(&provider.split(':').next().unwrap_or_default().to_ascii_lowercase().as_str())
        {
            return Err(Fault::denied(format!("The provider name `{provider}` is reserved.")));
        }
        let mut claims: Vec<_> =
            token.claims.iter().map(|(name, value)| (format!("{provider}:{name}"), value.clone())).collect();
        let caller = Caller { kind: CallerKind::Federated, arn: arn.clone(), ..Caller::default() };
        let mut context = context.clone();
        caller.describe(&mut context);
        claims.iter().for_each(|(key, value)| context.add(key, value));
        claims.push(("aws:FederatedProvider".to_owned(), arn));
        Ok(Session { claims, ..self.assume(&caller, context, call, token.tags.clone())? })
    }

    fn assume(
        &self,
        caller: &Caller,
        mut context: Context,
        call: &Call,
        tags: Vec<(String, String)>,
    ) -> Result<Session, Fault> {
        refuse_unsupported(call)?;
        let (arn, name) = (call.required("RoleArn")?, call.name("RoleSessionName", 64)?);
        let action = format!("sts:{}", call.action);
        // A missing role is indistinguishable from one that does not trust the caller.
        let found = self.find(Kind::Role, arn.rsplit('/').next().unwrap_or_default()).ok();
        let found = found.filter(|identity| self.arn_of(Kind::Role, identity) == arn);
        let (identity, role) = (found.and_then(|identity| Some((identity, identity.role.as_ref()?))))
            .ok_or_else(|| Fault::not_authorized(caller, &action, arn))?;
        self.add_number_to(&mut context);
        context.add("sts:RoleSessionName", name);
        for (key, value) in &identity.tags {
            context.add(&format!("aws:ResourceTag/{key}"), value);
            context.add(&format!("iam:ResourceTag/{key}"), value);
        }
        for (key, value) in &tags {
            context.add(&format!("aws:RequestTag/{key}"), value);
        }
        for key in BTreeMap::from_iter(tags.iter().cloned()).into_keys() {
            context.add("aws:TagKeys", key);
        }
        let trust = crate::Policy::clone(&role.trust).bound_to(role.trust_ids.clone());
        for action in std::iter::once(action.as_str()).chain(tags.first().map(|_| "sts:TagSession")) {
            let resource = Resource::Role { arn, owner: &self.name, trust: &trust };
            if !authorize(caller, action, resource, &context).is_allowed() {
                return Err(Fault::not_authorized(caller, action, arn));
            }
        }
        // AWS limits a chain of roles to one hour.
        let longest = if caller.kind == CallerKind::Role { SESSION_SECONDS_DEFAULT } else { role.session_seconds_max };
        let seconds = call.number("DurationSeconds", SESSION_SECONDS_MIN..=longest)?.unwrap_or(SESSION_SECONDS_DEFAULT);
        let policy = call.text("Policy", POLICY_BYTES_MAX)?.map(|_| call.policy("Policy", PolicyKind::Identity));
        let policy_arns = call.list("PolicyArns.member", ".arn");
        if policy_arns.len() > POLICY_ARNS_MAX || policy_arns.iter().any(|arn| self.document(arn).is_none()) {
            return Err(Fault::invalid("PolicyArns must name at most 10 existing policies of the role's account."));
        }
        let account = [&self.name, &caller.account, &role.creator].into_iter().find(|name| !name.is_empty());
        Ok(Session {
            account: account.cloned().unwrap_or_default(),
            subject: Subject::Role { id: identity.id.clone(), session: name.to_owned() },
            lifetime_ms: Some((call.now_ms, call.now_ms + seconds * 1000)),
            policy: policy.transpose()?,
            policy_arns: policy_arns.into_iter().map(str::to_owned).collect(),
            tags,
            claims: Vec::new(),
        })
    }
}
