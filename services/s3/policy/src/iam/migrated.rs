//! Users, groups and policies that follow those of another server. They have the path `/migrated/`.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::{
    Account, ENTITIES_MAX, Fault, IamKey,
    call::check_name,
    check_room,
    identities::{Identity, Kind},
    managed::ManagedPolicy,
};
use crate::Policy;

const PATH: &str = "/migrated/";

/// A user of another server. Policies and groups are named as in [`ForeignIdentities`].
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct ForeignUser {
    /// Any number, although IAM itself creates at most two.
    pub keys: Vec<IamKey>,
    /// Attached policies.
    pub policies: BTreeSet<String>,
    /// The groups that the user is a member of.
    pub groups: BTreeSet<String>,
    /// A policy that limits what the other policies allow.
    pub boundary: Option<String>,
}

/// The access control of another server, by name.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct ForeignIdentities {
    /// They become managed policies.
    pub policies: BTreeMap<String, Policy>,
    /// With the names of their policies.
    pub groups: BTreeMap<String, BTreeSet<String>>,
    /// They become IAM users.
    pub users: BTreeMap<String, ForeignUser>,
}

impl Account {
    /// Replaces the migrated entities. An entity that keeps its name keeps its id; new ids derive from `seed`.
    ///
    /// Returns the entities that were left out, with the reasons. A user or group is left out together with any of its
    /// policies or groups, because those may deny something.
    pub fn replace_migrated(&mut self, foreign: &ForeignIdentities, now_ms: u64, seed: u64) -> Vec<(String, String)> {
        let before = self.clone();
        self.policies.retain(|_, policy| policy.path() != PATH);
        self.identities.iter_mut().for_each(|all| all.retain(|_, identity| identity.path != PATH));
        let (mut refused, mut ids) = (Vec::new(), (0..).map(|count| format!("{:016X}", seed.wrapping_add(count))));
        let mut new_id = |prefix: &str| prefix.to_owned() + &ids.next().unwrap_or_default();
        let mut note = |noun: &str, name: &str, outcome: Result<(), Fault>| {
            refused.extend(outcome.err().map(|fault| (format!("{noun} {name}"), fault.message)));
        };
        for (name, document) in &foreign.policies {
            let arn = self.arn("policy", PATH, name);
            let kept = before.policies.get(&name.to_ascii_lowercase());
            let kept = kept.filter(|_| before.document(&arn).is_some_and(|old| old.text() == document.text())).cloned();
            let new = || ManagedPolicy::new(arn, new_id("ANPA"), Arc::new(document.clone()), now_ms);
            note("policy", name, self.add_migrated_policy(name, kept.unwrap_or_else(new)));
        }
        let groups = (foreign.groups.iter()).map(|(name, policies)| {
            (Kind::Group, name, ForeignUser { policies: policies.clone(), ..Default::default() })
        });
        for (kind, name, user) in
            groups.chain(foreign.users.iter().map(|(name, user)| (Kind::User, name, user.clone())))
        {
            let (id, created_ms) = match before.migrated(kind, name) {
                Ok(old) => (old.id.clone(), old.created_ms),
                Err(_) => (new_id(["AIDA", "AGPA"][kind as usize]), now_ms),
            };
            let identity =
                Identity { name: name.clone(), id, path: PATH.to_owned(), created_ms, ..Identity::default() };
            note(kind.noun(), name, self.add_migrated_identity(kind, identity, user));
        }
        refused
    }

    fn migrated(&self, kind: Kind, name: &str) -> Result<&Identity, Fault> {
        let found = self.find(kind, name).ok().filter(|found| found.path == PATH && found.name == name);
        found.ok_or_else(|| Fault::invalid(format!("Its {} `{name}` was left out.", kind.noun())))
    }

    fn add_migrated_policy(&mut self, name: &str, policy: ManagedPolicy) -> Result<(), Fault> {
        check_name("name", name, 128)?;
        check_room(self.policies.len(), ENTITIES_MAX, "policies per account")?;
        if self.policies.contains_key(&name.to_ascii_lowercase()) {
            return Err(Fault::exists(format!("policy `{name}`")));
        }
        self.policies.insert(name.to_ascii_lowercase(), policy);
        Ok(())
    }

    fn add_migrated_identity(&mut self, kind: Kind, mut identity: Identity, user: ForeignUser) -> Result<(), Fault> {
        check_name("name", &identity.name, kind.name_bytes_max())?;
        let arn_of = |name: &String| {
            let arn = self.arn("policy", PATH, name);
            self.document(&arn).map(|_| arn).ok_or_else(|| Fault::invalid(format!("Its policy `{name}` was left out.")))
        };
        identity.attached = user.policies.iter().map(arn_of).collect::<Result<_, _>>()?;
        identity.boundary = user.boundary.as_ref().map(arn_of).transpose()?;
        let id_of = |name: &String| self.migrated(Kind::Group, name).map(|group| group.id.clone());
        identity.groups = user.groups.iter().map(id_of).collect::<Result<_, _>>()?;
        for key in user.keys {
            if self.keys().any(|(_, other)| other.access == key.access) {
                return Err(Fault::exists(format!("access key `{}`", key.access)));
            }
            identity.keys.push(IamKey { created_ms: identity.created_ms, ..key });
        }
        identity.keys.sort_by(|one, other| one.access.cmp(&other.access));
        self.insert(kind, identity)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::PolicyKind;

    #[test]
    fn a_user_is_left_out_with_its_policy_and_a_repetition_changes_nothing() {
        let text = r#"{"Statement":{"Effect":"Deny","Action":"s3:*","Resource":"*"}}"#;
        let mut foreign = ForeignIdentities::default();
        for name in ["good", "bad name"] {
            foreign.policies.insert(name.to_owned(), Policy::parse(text, PolicyKind::Identity).unwrap());
            foreign.groups.insert(name.replace(' ', "-"), [name.to_owned()].into());
        }
        for (name, group) in [("ada", "good"), ("ADA", "good"), ("bob", "bad-name")] {
            foreign.users.insert(name.into(), ForeignUser { groups: [group.into()].into(), ..Default::default() });
        }
        let empty = Account::from_records("root", std::iter::empty()).unwrap();
        let mut account = empty.clone();
        let refused: Vec<_> = account.replace_migrated(&foreign, 1, 1).into_iter().map(|(name, _)| name).collect();
        assert_eq!(refused, ["policy bad name", "group bad-name", "user ada", "user bob"]);
        let first = account.clone();
        account.replace_migrated(&foreign, 2, 100);
        assert_eq!(account, first);
        account.replace_migrated(&ForeignIdentities::default(), 3, 200);
        assert_eq!(account, empty);
    }
}
