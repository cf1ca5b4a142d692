//! The IAM calls of an administrator, which address both its own account and the cluster-wide one (decision 0540).
//!
//! A `UserName` that is an account addresses the cluster-wide account. If an IAM user has that name too, UpdateUser,
//! DeleteUser and the calls on access keys reach that user. Other names mean the cluster-wide entity if there is one. A
//! `Deny` that is attached to an account binds even its root user.
//!
//! Invariants
//! 1. A call changes one account.
//! 2. A call that names an entity of the cluster-wide account, and is valid there, addresses that account.
//! 3. An identity of the cluster-wide account never has a group or policy of another account.

use super::{
    Account, CLUSTER_ACCOUNT, Call, Fault,
    identities::{Identity, Kind, classify},
    managed, parse_arn,
};
use crate::{Caller, Context};

fn account_of<'a>(call: &'a Call, parameter: &str) -> Option<&'a str> {
    parse_arn(call.optional(parameter)?).map(|(_, account, _)| account)
}

impl Account {
    /// Whether an IAM call of this account's administrator addresses this account, and not `cluster`. `names_account`
    /// tells whether `UserName` is the name of an account.
    pub fn is_addressed(&self, call: &Call, cluster: &Self, names_account: bool) -> bool {
        let action = call.action.as_str();
        if let Some(user) =
            call.optional("UserName").filter(|_| action.contains("User") || action.contains("AccessKey"))
        {
            // The cluster-wide account refuses these actions, so they can reach an IAM user with the same name.
            let is_refused_there = matches!(action, "DeleteUser" | "UpdateUser") || action.contains("AccessKey");
            return !names_account || (is_refused_there && self.has_user(user));
        }
        if action.contains("OpenIDConnectProvider") {
            return account_of(call, "OpenIDConnectProviderArn") == Some(self.name.as_str());
        }
        if managed::ACTIONS.contains(&action) {
            let names_policy = !matches!(action, "CreatePolicy" | "ListPolicies");
            return names_policy && account_of(call, "PolicyArn") == Some(self.name.as_str());
        }
        let Some((kind, verb)) = classify(action) else { return false };
        let name = call.optional(&format!("{}Name", kind.title())).filter(|_| verb != "Create_" && verb != "List_s");
        name.is_some_and(|name| self.find(kind, name).is_ok() && cluster.find(kind, name).is_err())
    }

    /// Whether a call on an administrator's own account stores a reference to a group or policy of this account, which is
    /// the cluster-wide one. Gateways before release 5 would ignore its `Deny` statements.
    pub fn is_referred_to(&self, call: &Call) -> bool {
        let action = call.action.as_str();
        let is_shared = |parameter| account_of(call, parameter) == Some(CLUSTER_ACCOUNT);
        let has_group = call.optional("GroupName").is_some_and(|name| self.find(Kind::Group, name).is_ok());
        is_shared("PermissionsBoundary")
            || (action.starts_with("Attach") && is_shared("PolicyArn"))
            || (action == "AddUserToGroup" && has_group)
    }

    /// Executes an administrator's call on one of its two accounts, in which the entities of `other` are visible.
    ///
    /// Lists of the cluster-wide account then include the administrator's entities, and its groups and policies cannot
    /// be deleted while those use them.
    pub fn execute_beside(
        &mut self,
        other: &Self,
        caller: &Caller,
        context: &Context,
        call: &Call,
    ) -> Result<String, Fault> {
        let kinds: &[Kind] = match call.action.as_str() {
            // The entities of `other` must not count against the limits.
            "CreatePolicy" => return self.execute(caller, context, call),
            action if action.starts_with("Create") || action.starts_with("Update") => &[],
            _ if self.name == CLUSTER_ACCOUNT => &Kind::ALL,
            _ => &[Kind::Group],
        };
        for kind in kinds {
            for (key, identity) in other.all(*kind) {
                // No name has a colon.
                let shown = Identity { home: Some(other.name.clone()), ..identity.clone() };
                self.identities[*kind as usize].insert(format!("{key}:"), shown);
            }
        }
        self.policies.extend(other.policies.values().map(|policy| (policy.arn().to_owned(), policy.clone())));
        let outcome = self.execute(caller, context, call);
        self.identities.iter_mut().for_each(|all| all.retain(|_, identity| identity.home.is_none()));
        self.policies.retain(|key, policy| key != policy.arn());
        outcome
    }

    /// The ids of the groups with this name that a user of this account can be in. The first is the one that the name
    /// means in other calls too: a visible cluster-wide group, or else that of this account.
    pub(super) fn group_ids(&self, name: &str) -> Result<Vec<String>, Fault> {
        let shared = self.all(Kind::Group).get(&format!("{}:", self.key_of(Kind::Group, name)));
        let groups = match (shared.filter(|_| self.name != CLUSTER_ACCOUNT), self.find(Kind::Group, name)) {
            (None, own) => vec![own?],
            (Some(shared), own) => [shared].into_iter().chain(own.ok()).collect(),
        };
        Ok(groups.into_iter().map(|group| group.id.clone()).collect())
    }
}
