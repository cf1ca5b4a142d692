//! Users, groups and roles, with their policies, tags and access keys.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{
    Account, CLUSTER_ACCOUNT, Call, ENTITIES_MAX, Execution, Fault, SharedPolicy, call::policy_element, check_room,
    element, format_time, tags, text_element,
};
use crate::{Context, PolicyKind, PrincipalIds};

/// Access keys of an IAM user, as on AWS.
pub(super) const KEYS_MAX: usize = 2;
/// Groups of a user, as on AWS.
const GROUPS_MAX: usize = 10;
/// Managed policies of an identity.
const ATTACHED_MAX: usize = 20;
/// Bytes of the names and documents of an identity's inline policies.
const INLINE_BYTES_MAX: usize = 40 << 10;
/// The default and the smallest MaxSessionDuration of a role.
pub(super) const SESSION_SECONDS_DEFAULT: u64 = 3600;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    User,
    Group,
    Role,
}

impl Kind {
    pub const ALL: [Self; 3] = [Self::User, Self::Group, Self::Role];

    /// As in ARNs.
    pub fn noun(self) -> &'static str {
        ["user", "group", "role"][self as usize]
    }

    /// As in the names of actions and parameters.
    pub fn title(self) -> &'static str {
        ["User", "Group", "Role"][self as usize]
    }

    pub fn name_bytes_max(self) -> usize {
        if self == Self::Group { 128 } else { 64 }
    }
}

/// An access key of an IAM user.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IamKey {
    /// The access key id.
    pub access: String,
    /// The secret key.
    pub secret: String,
    /// Whether requests may use the key.
    pub is_active: bool,
    /// Milliseconds since 1970.
    pub created_ms: u64,
}

impl std::fmt::Debug for IamKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "IamKey({})", self.access)
    }
}

impl IamKey {
    /// The fields of a listed key. They do not include the secret.
    pub fn to_xml(&self, user: &str) -> String {
        text_element("UserName", user)
            + &text_element("AccessKeyId", &self.access)
            + &text_element("Status", if self.is_active { "Active" } else { "Inactive" })
            + &text_element("CreateDate", format_time(self.created_ms))
    }

    /// The result of CreateAccessKey.
    pub fn to_xml_with_secret(&self, user: &str) -> String {
        element("AccessKey", self.to_xml(user) + &text_element("SecretAccessKey", &self.secret))
    }

    /// Whether the `Status` of UpdateAccessKey activates the key.
    pub fn activates(call: &Call) -> Result<bool, Fault> {
        match call.required("Status")? {
            "Active" => Ok(true),
            "Inactive" => Ok(false),
            other => Err(Fault::invalid(format!("Invalid Status `{other}`: expected Active or Inactive."))),
        }
    }
}

/// A user, group or role. Fields that do not apply to its kind are empty.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) struct Identity {
    pub name: String,
    /// Survives a rename, and is never used again.
    pub id: String,
    pub path: String,
    pub created_ms: u64,
    pub inline: BTreeMap<String, SharedPolicy>,
    /// ARNs of managed policies.
    pub attached: BTreeSet<String>,
    pub boundary: Option<String>,
    pub tags: BTreeMap<String, String>,
    /// Ids of a user's groups.
    pub groups: BTreeSet<String>,
    pub keys: Vec<IamKey>,
    pub role: Option<Role>,
    /// The identity's own account, while [`Account::execute_beside`] shows it in another.
    #[serde(skip)]
    pub home: Option<String>,
}

impl Identity {
    /// Adds the condition keys of a call on this identity.
    pub fn describe_tags(&self, context: &mut Context) {
        for (key, value) in &self.tags {
            context.add(&format!("aws:ResourceTag/{key}"), value);
            context.add(&format!("iam:ResourceTag/{key}"), value);
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Role {
    pub trust: SharedPolicy,
    pub description: Option<String>,
    pub session_seconds_max: u64,
    /// The account of the caller that created the role. Web identity sessions of a cluster-wide role act for it.
    pub creator: String,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub trust_ids: PrincipalIds,
}

/// The kind that an action is about, and the action with `_` in place of the kind.
pub(super) fn classify(action: &str) -> Option<(Kind, String)> {
    let kind = match action {
        "AddUserToGroup" | "RemoveUserFromGroup" => Kind::Group,
        _ if action.contains("AccessKey") => Kind::User,
        _ => Kind::ALL.into_iter().find(|kind| action.contains(kind.title()))?,
    };
    Some((kind, action.replacen(kind.title(), "_", 1)))
}

impl Account {
    pub(super) fn all(&self, kind: Kind) -> &BTreeMap<String, Identity> {
        &self.identities[kind as usize]
    }

    /// Names ignore case, except those of accounts.
    pub(super) fn key_of(&self, kind: Kind, name: &str) -> String {
        if self.name == CLUSTER_ACCOUNT && kind == Kind::User { name.to_owned() } else { name.to_ascii_lowercase() }
    }

    pub(super) fn find(&self, kind: Kind, name: &str) -> Result<&Identity, Fault> {
        let found = self.all(kind).get(&self.key_of(kind, name)).filter(|identity| identity.home.is_none());
        found.ok_or_else(|| Fault::missing(format!("{} `{name}`", kind.noun())))
    }

    pub(super) fn find_mut(&mut self, kind: Kind, name: &str) -> Result<&mut Identity, Fault> {
        let key = self.key_of(kind, name);
        let found = self.identities[kind as usize].get_mut(&key).filter(|identity| identity.home.is_none());
        found.ok_or_else(|| Fault::missing(format!("{} `{name}`", kind.noun())))
    }

    pub(super) fn arn_of(&self, kind: Kind, identity: &Identity) -> String {
        let account = identity.home.as_ref().unwrap_or(&self.name);
        format!("arn:aws:iam::{account}:{}{}{}", kind.noun(), identity.path, identity.name)
    }

    /// Whether the account has an IAM user with this name.
    pub fn has_user(&self, name: &str) -> bool {
        self.find(Kind::User, name).is_ok()
    }

    /// The keys of all IAM users, each with the user's id.
    pub fn keys(&self) -> impl Iterator<Item = (&str, &IamKey)> {
        self.all(Kind::User).values().flat_map(|user| user.keys.iter().map(|key| (user.id.as_str(), key)))
    }

    /// Each IAM user's keys, with the name that follows [`Self::USER_RECORDS`] in its record's name.
    pub fn keys_by_user(&self) -> impl ExactSizeIterator<Item = (&str, &[IamKey])> {
        self.all(Kind::User).iter().map(|(name, user)| (name.as_str(), user.keys.as_slice()))
    }

    /// Makes an existing account a user of the cluster-wide account, so that policies can be attached to it.
    pub fn enroll(&mut self, name: &str, created_ms: u64) {
        let (id, path) = (name.to_owned(), "/".to_owned());
        let user = Identity { name: id.clone(), id, path, created_ms, ..Identity::default() };
        self.identities[Kind::User as usize].entry(name.to_owned()).or_insert(user);
    }

    /// The record of the cluster-wide account that must be removed together with the account `name`.
    pub fn enrollment_record(name: &str) -> String {
        format!("user/{name}")
    }

    pub(super) fn execute_on_identities(&mut self, execution: &mut Execution<'_>) -> Result<String, Fault> {
        let call = execution.call;
        let (kind, verb) = classify(&call.action).ok_or_else(|| call.unknown_action())?;
        if verb == "List_s" {
            self.permit(execution, &self.arn(kind.noun(), "/", ""))?;
            let prefix = call.optional("PathPrefix").unwrap_or_default();
            let listed = self.all(kind).iter().filter(|(_, identity)| identity.path.starts_with(prefix));
            let listed = listed.map(|(key, identity)| (key, self.describe(kind, identity)));
            return call.page(&format!("{}s", kind.title()), listed);
        }
        let parameter = format!("{}Name", kind.title());
        let is_self_service = kind == Kind::User && (verb == "Get_" || verb.contains("AccessKey"));
        let name = match (call.optional(&parameter), &execution.caller.user_name) {
            (None, Some(own)) if is_self_service => own.as_str(),
            _ => call.required(&parameter)?,
        };
        let found = self.find(kind, name).ok().filter(|_| verb != "Create_");
        let arn = match found {
            Some(identity) => self.arn_of(kind, identity),
            None => self.arn(kind.noun(), call.path("Path")?.filter(|_| verb == "Create_").unwrap_or("/"), name),
        };
        if let Some(identity) = found {
            identity.describe_tags(&mut execution.context);
            if verb != "Put_PermissionsBoundary" {
                execution.context.replace("iam:PermissionsBoundary", identity.boundary.clone());
            }
        }
        self.permit(execution, &arn)?;
        if verb == "Create_" && kind != Kind::Group && !call.tags("Tags")?.is_empty() {
            // Policies may grant permissions by a principal's tags.
            self.permit_action(execution, &format!("Tag{}", kind.title()), &arn)?;
        }
        let changes_account = ["Create_", "Delete_", "Update_"].contains(&verb.as_str()) || verb.contains("AccessKey");
        if self.name == CLUSTER_ACCOUNT && kind == Kind::User && changes_account {
            return Err(Fault::invalid("Cluster-wide users and their keys are managed with `ika s3 user` and `key`."));
        }
        match (kind, verb.as_str()) {
            (_, "Create_") => self.create(kind, execution),
            (_, "Get_") => self.show(kind, name, call),
            (_, "Delete_") => self.delete(kind, name),
            (Kind::User | Kind::Group, "Update_") => self.rename(kind, name, execution),
            (Kind::Role, "Update_" | "UpdateAssume_Policy") => self.update_role(name, call),
            (Kind::Role, "Update_Description") => {
                self.update_role(name, call).and_then(|_| self.show(kind, name, call))
            }
            // There are no virtual machines, so no instance profile can be created.
            (Kind::Role, "ListInstanceProfilesFor_") => {
                self.find(kind, name).and_then(|_| call.page("InstanceProfiles", std::iter::empty::<(&str, String)>()))
            }
            (Kind::Group, "AddUserTo_" | "RemoveUserFrom_") => self.change_membership(name, call),
            (Kind::User, "ListGroupsFor_") => {
                let user = self.find(kind, name)?;
                let groups = self.all(Kind::Group).iter().filter(|(_, group)| user.groups.contains(&group.id));
                call.page("Groups", groups.map(|(key, group)| (key, self.describe(Kind::Group, group))))
            }
            (Kind::User, _) if verb.contains("AccessKey") => self.find_mut(kind, name)?.execute_on_keys(call),
            (Kind::User | Kind::Role, "Tag_" | "Untag_" | "List_Tags") => {
                tags::execute(&mut self.find_mut(kind, name)?.tags, call)
            }
            (Kind::User | Kind::Role, "Put_PermissionsBoundary" | "Delete_PermissionsBoundary") => {
                let arn = verb.starts_with("Put").then(|| self.existing_policy(call, "PermissionsBoundary"));
                self.find_mut(kind, name)?.boundary = arn.transpose()?;
                Ok(String::new())
            }
            (_, "Attach_Policy") => {
                let arn = self.existing_policy(call, "PolicyArn")?;
                let attached = &mut self.find_mut(kind, name)?.attached;
                attached.remove(&arn);
                check_room(attached.len(), ATTACHED_MAX, "attached policies")?;
                attached.insert(arn);
                Ok(String::new())
            }
            _ => self.find_mut(kind, name)?.execute_on_policies(kind, &verb, call),
        }
    }

    fn describe(&self, kind: Kind, identity: &Identity) -> String {
        let title = kind.title();
        let mut xml = text_element(&format!("{title}Name"), &identity.name)
            + &text_element(&format!("{title}Id"), &identity.id)
            + &text_element("Path", &identity.path)
            + &text_element("Arn", self.arn_of(kind, identity))
            + &text_element("CreateDate", format_time(identity.created_ms));
        if let Some(role) = &identity.role {
            xml += &policy_element("AssumeRolePolicyDocument", &role.trust);
            xml += &text_element("MaxSessionDuration", role.session_seconds_max);
            xml.extend(role.description.as_ref().map(|text| text_element("Description", text)));
        }
        if let Some(arn) = &identity.boundary {
            let fields =
                text_element("PermissionsBoundaryType", "Policy") + &text_element("PermissionsBoundaryArn", arn);
            xml += &element("PermissionsBoundary", fields);
        }
        xml + &tags::to_xml(&identity.tags)
    }

    fn create(&mut self, kind: Kind, execution: &Execution<'_>) -> Result<String, Fault> {
        let call = execution.call;
        let mut identity = Identity {
            name: call.name(&format!("{}Name", kind.title()), kind.name_bytes_max())?.to_owned(),
            id: call.new_id(["AIDA", "AGPA", "AROA"][kind as usize]),
            path: call.path("Path")?.unwrap_or("/").to_owned(),
            created_ms: call.now_ms,
            ..Identity::default()
        };
        if kind != Kind::Group {
            identity.tags.extend(call.tags("Tags")?);
            let boundary = call.optional("PermissionsBoundary");
            identity.boundary = boundary.map(|_| self.existing_policy(call, "PermissionsBoundary")).transpose()?;
        }
        if kind == Kind::Role {
            let mut role = Role {
                trust: call.policy("AssumeRolePolicyDocument", PolicyKind::Trust)?,
                description: None,
                session_seconds_max: SESSION_SECONDS_DEFAULT,
                creator: execution.caller.account.clone(),
                trust_ids: PrincipalIds::new(),
            };
            role.update(call)?;
            identity.role = Some(role);
        }
        let xml = element(kind.title(), self.describe(kind, &identity));
        self.insert(kind, identity)?;
        Ok(xml)
    }

    pub(super) fn insert(&mut self, kind: Kind, identity: Identity) -> Result<(), Fault> {
        if self.find(kind, &identity.name).is_ok() {
            return Err(Fault::exists(format!("{} `{}`", kind.noun(), identity.name)));
        }
        let limit = if kind == Kind::User { Self::USERS_MAX } else { ENTITIES_MAX };
        check_room(self.all(kind).len(), limit, &format!("{}s per account", kind.noun()))?;
        let key = self.key_of(kind, &identity.name);
        self.identities[kind as usize].insert(key, identity);
        Ok(())
    }

    fn members<'a>(&'a self, group: &'a Identity) -> impl Iterator<Item = (&'a String, &'a Identity)> {
        self.all(Kind::User).iter().filter(|(_, user)| user.groups.contains(&group.id))
    }

    fn show(&self, kind: Kind, name: &str, call: &Call) -> Result<String, Fault> {
        let identity = self.find(kind, name)?;
        let mut xml = element(kind.title(), self.describe(kind, identity));
        if kind == Kind::Group {
            xml += &call
                .page("Users", self.members(identity).map(|(key, user)| (key, self.describe(Kind::User, user))))?;
        }
        Ok(xml)
    }

    fn delete(&mut self, kind: Kind, name: &str) -> Result<String, Fault> {
        let identity = self.find(kind, name)?;
        let dependents = [
            (identity.inline.len() + identity.attached.len(), "policies"),
            (identity.keys.len(), "access keys"),
            (identity.groups.len() + self.members(identity).count(), "group memberships"),
        ];
        if let Some((_, what)) = dependents.iter().find(|(count, _)| *count > 0) {
            return Err(Fault::conflict(format!("The {} `{name}` still has {what}. Remove them first.", kind.noun())));
        }
        let key = self.key_of(kind, name);
        self.identities[kind as usize].remove(&key);
        Ok(String::new())
    }

    fn rename(&mut self, kind: Kind, name: &str, execution: &Execution<'_>) -> Result<String, Fault> {
        let (call, parameter) = (execution.call, format!("New{}Name", kind.title()));
        let mut identity = self.find(kind, name)?.clone();
        if call.optional(&parameter).is_some() {
            call.name(&parameter, kind.name_bytes_max())?.clone_into(&mut identity.name);
        }
        if let Some(path) = call.path("NewPath")? {
            path.clone_into(&mut identity.path);
        }
        // Resource policies may grant something to the new ARN.
        self.permit(execution, &self.arn_of(kind, &identity))?;
        let key = self.key_of(kind, name);
        self.identities[kind as usize].remove(&key);
        self.insert(kind, identity).map(|()| String::new())
    }

    fn update_role(&mut self, name: &str, call: &Call) -> Result<String, Fault> {
        let role = self.find_mut(Kind::Role, name)?.role.as_mut().ok_or_else(|| Fault::missing("trust policy"))?;
        if call.action.starts_with("UpdateRole") {
            role.update(call)?;
        } else {
            role.trust = call.policy("PolicyDocument", PolicyKind::Trust)?;
        }
        Ok(String::new())
    }

    fn change_membership(&mut self, group: &str, call: &Call) -> Result<String, Fault> {
        let ids = self.group_ids(group)?;
        let groups = &mut self.find_mut(Kind::User, call.required("UserName")?)?.groups;
        if call.action == "AddUserToGroup" {
            groups.remove(&ids[0]);
            check_room(groups.len(), GROUPS_MAX, "groups per user")?;
            groups.insert(ids[0].clone());
        } else {
            groups.retain(|id| !ids.contains(id));
        }
        Ok(String::new())
    }
}

impl Role {
    fn update(&mut self, call: &Call) -> Result<(), Fault> {
        if let Some(description) = call.text("Description", 1000)? {
            self.description = Some(description.to_owned());
        }
        if let Some(seconds) = call.number("MaxSessionDuration", SESSION_SECONDS_DEFAULT..=43_200)? {
            self.session_seconds_max = seconds;
        }
        Ok(())
    }
}

impl Identity {
    fn execute_on_policies(&mut self, kind: Kind, verb: &str, call: &Call) -> Result<String, Fault> {
        let name = || call.name("PolicyName", 128);
        let missing = |name: &str| Fault::missing(format!("policy `{name}` of the {} `{}`", kind.noun(), self.name));
        match verb {
            "Put_Policy" => {
                self.inline.insert(name()?.to_owned(), call.policy("PolicyDocument", PolicyKind::Identity)?);
                let bytes = self.inline.iter().map(|(name, policy)| name.len() + policy.text().len()).sum();
                check_room(bytes, INLINE_BYTES_MAX, "bytes of inline policies").map(|()| String::new())
            }
            "Get_Policy" => {
                let name = name()?;
                Ok(text_element(&format!("{}Name", kind.title()), &self.name)
                    + &text_element("PolicyName", name)
                    + &policy_element("PolicyDocument", self.inline.get(name).ok_or_else(|| missing(name))?))
            }
            "Delete_Policy" => {
                let name = name()?;
                self.inline.remove(name).map(|_| String::new()).ok_or_else(|| missing(name))
            }
            "List_Policies" => {
                call.page("PolicyNames", self.inline.keys().map(|name| (name, crate::xml::escape(name))))
            }
            "Detach_Policy" => {
                let arn = call.required("PolicyArn")?;
                self.attached.take(arn).map(|_| String::new()).ok_or_else(|| missing(arn))
            }
            "ListAttached_Policies" => {
                let describe = |arn: &str| {
                    text_element("PolicyName", arn.rsplit('/').next().unwrap_or(arn)) + &text_element("PolicyArn", arn)
                };
                call.page("AttachedPolicies", self.attached.iter().map(|arn| (arn, describe(arn))))
            }
            _ => Err(call.unknown_action()),
        }
    }

    fn execute_on_keys(&mut self, call: &Call) -> Result<String, Fault> {
        let position = |keys: &[IamKey]| {
            let access = call.required("AccessKeyId")?;
            let found = keys.iter().position(|key| key.access == access);
            found.ok_or_else(|| Fault::missing(format!("access key `{access}`")))
        };
        match call.action.as_str() {
            "CreateAccessKey" => {
                check_room(self.keys.len(), KEYS_MAX, "access keys per user")?;
                let (access, secret) = (call.new_id("AKIA"), call.new_secret());
                let key = IamKey { access, secret, is_active: true, created_ms: call.now_ms };
                let xml = key.to_xml_with_secret(&self.name);
                self.keys.push(key);
                self.keys.sort_by(|one, other| one.access.cmp(&other.access));
                return Ok(xml);
            }
            "ListAccessKeys" => {
                return call
                    .page("AccessKeyMetadata", self.keys.iter().map(|key| (&key.access, key.to_xml(&self.name))));
            }
            "UpdateAccessKey" => {
                let at = position(&self.keys)?;
                self.keys[at].is_active = IamKey::activates(call)?;
            }
            "DeleteAccessKey" => drop(self.keys.remove(position(&self.keys)?)),
            _ => return Err(call.unknown_action()),
        }
        Ok(String::new())
    }
}
