//! An account's IAM users, groups, roles, policies, identity providers and topics, and the API calls that change them.

mod administrators;
mod bucket_keys;
mod call;
mod identities;
mod managed;
mod migrated;
mod principals;
mod providers;
mod sessions;
mod tags;
mod topics;

use std::{collections::BTreeMap, sync::Arc};

use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::{Caller, Context, Resource, authorize, element, text_element};
pub use bucket_keys::{KeyScope, KeyTask};
pub use call::{Call, Fault, format_time, parse_arn};
pub use identities::IamKey;
use identities::{Identity, Kind};
use managed::ManagedPolicy;
pub use migrated::{ForeignIdentities, ForeignUser};
pub use providers::Provider;
pub use sessions::{Session, Subject, WebIdentity};
pub use topics::Topic;

/// The name of the cluster-wide account. Its users are the other accounts, and its policies apply to all buckets.
pub const CLUSTER_ACCOUNT: &str = "";
/// Groups, roles, managed policies or topics of an account, for each kind.
const ENTITIES_MAX: usize = 1000;

/// Limits on stored data. `None` is unlimited.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Quota {
    /// Bytes of all object versions and uploaded parts.
    pub bytes: Option<u64>,
    /// Object versions.
    pub objects: Option<u64>,
}

/// Limits per minute and gateway. `None` is unlimited.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct RateLimit {
    /// GET and HEAD requests.
    pub read_ops: Option<u64>,
    /// All other requests.
    pub write_ops: Option<u64>,
    /// Bytes of replies to reads.
    pub read_bytes: Option<u64>,
    /// Bytes of the bodies of writes.
    pub write_bytes: Option<u64>,
}

/// What the cluster's operator sets for an account.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct AccountSettings {
    /// Whether the IAM calls of the root user address the cluster-wide account.
    pub is_admin: bool,
    /// For all buckets of the account together.
    pub quota: Quota,
    /// For all callers of the account together.
    pub rate_limit: RateLimit,
}

/// The IAM state of one account.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Account {
    name: String,
    /// The 12-digit id. Stored ARNs have the name in its place.
    pub number: Option<String>,
    /// Not changed by any API call.
    pub settings: AccountSettings,
    /// Indexed by [`Kind`], then by [`Account::key_of`].
    identities: [BTreeMap<String, Identity>; 3],
    /// By lower-case name.
    policies: BTreeMap<String, ManagedPolicy>,
    /// By URL without the scheme.
    providers: BTreeMap<String, Provider>,
    topics: BTreeMap<String, Topic>,
}

/// A call that is being executed.
struct Execution<'a> {
    call: &'a Call,
    caller: &'a Caller,
    context: Context,
}

impl Account {
    /// IAM users of an account. Each of its 10,000 buckets can have a key.
    pub const USERS_MAX: usize = 15_000;
    /// Begins the name of each IAM user's record. All other records sort before these.
    pub const USER_RECORDS: &str = "user/";

    /// Decodes an account from the records of [`Account::records`]. An account without records is empty.
    pub fn from_records<'a>(name: &str, records: impl Iterator<Item = (&'a str, &'a [u8])>) -> Result<Self, String> {
        Self { name: name.to_owned(), ..Self::default() }.with_records(records)
    }

    /// Adds further records of [`Account::records`].
    pub fn with_records<'a>(self, records: impl Iterator<Item = (&'a str, &'a [u8])>) -> Result<Self, String> {
        fn insert<T: DeserializeOwned>(
            map: &mut BTreeMap<String, T>,
            key: &str,
            json: &[u8],
        ) -> serde_json::Result<()> {
            serde_json::from_slice(json).map(|value| drop(map.insert(key.to_owned(), value)))
        }
        let mut account = self;
        for (record, json) in records {
            let decoded = match record.split_once('/') {
                Some(("settings", _)) => serde_json::from_slice(json).map(|settings| account.settings = settings),
                Some(("number", _)) => serde_json::from_slice(json).map(|number| account.number = number),
                Some(("user", key)) => insert(&mut account.identities[Kind::User as usize], key, json),
                Some(("group", key)) => insert(&mut account.identities[Kind::Group as usize], key, json),
                Some(("role", key)) => insert(&mut account.identities[Kind::Role as usize], key, json),
                Some(("policy", key)) => insert(&mut account.policies, key, json),
                Some(("provider", key)) => insert(&mut account.providers, key, json),
                Some(("topic", key)) => insert(&mut account.topics, key, json),
                _ => return Err(format!("the record `{record}` has an unknown type")),
            };
            decoded.map_err(|error| format!("decode the record `{record}`: {error}"))?;
        }
        Ok(account)
    }

    /// One JSON record per entity, by `TYPE/NAME`.
    pub fn records(&self) -> BTreeMap<String, Vec<u8>> {
        fn encode<T: Serialize>(kind: &str, (key, value): (&String, &T)) -> (String, Vec<u8>) {
            (format!("{kind}/{key}"), serde_json::to_vec(value).expect("entities are plain data"))
        }
        let mut records = BTreeMap::new();
        if self.settings != AccountSettings::default() {
            records.extend([encode("settings", (&String::new(), &self.settings))]);
        }
        records.extend(self.number.as_ref().map(|number| encode("number", (&String::new(), number))));
        for kind in Kind::ALL {
            records.extend(self.all(kind).iter().map(|entry| encode(kind.noun(), entry)));
        }
        records.extend(self.policies.iter().map(|entry| encode("policy", entry)));
        records.extend(self.providers.iter().map(|entry| encode("provider", entry)));
        records.extend(self.topics.iter().map(|entry| encode("topic", entry)));
        records
    }

    /// Lets the policies that are evaluated in `context` name this account by its number.
    pub fn add_number_to(&self, context: &mut Context) {
        context.numbers.extend(self.number.clone().map(|number| (self.name.clone(), number)));
    }

    /// Authorizes and executes an IAM or SNS call. Returns the XML inside the result element.
    ///
    /// `context` describes the request and the caller. After an error, the account must be discarded.
    pub fn execute(&mut self, caller: &Caller, context: &Context, call: &Call) -> Result<String, Fault> {
        let mut execution = Execution { call, caller, context: context.clone() };
        let action = call.action.as_str();
        if call.is_for_topics() {
            return self.execute_on_topics(&execution);
        }
        if caller.is_temporary && caller.role_arn.is_none() {
            return Err(Fault::denied("Credentials from GetSessionToken cannot call IAM."));
        }
        describe_parameters(call, &mut execution.context)?;
        if action == "GetAccountSummary" {
            self.permit(&execution, "*")?;
            Ok(self.summary())
        } else if action.contains("OpenIDConnectProvider") {
            self.execute_on_providers(&execution)
        } else if managed::ACTIONS.contains(&action) {
            self.execute_on_policies(&execution)
        } else {
            self.execute_on_identities(&mut execution)
        }
    }

    /// Authorizes an IAM call on the resource `arn` of this account.
    fn permit(&self, execution: &Execution<'_>, arn: &str) -> Result<(), Fault> {
        self.permit_action(execution, &execution.call.action, arn)
    }

    /// Authorizes an action that a call needs. `action` has no prefix.
    fn permit_action(&self, execution: &Execution<'_>, action: &str, arn: &str) -> Result<(), Fault> {
        self.permit_caller(execution.caller, &execution.context, action, arn)
    }

    fn permit_caller(&self, caller: &Caller, context: &Context, action: &str, arn: &str) -> Result<(), Fault> {
        let owner = if self.name == CLUSTER_ACCOUNT && caller.is_admin { &caller.account } else { &self.name };
        let action = format!("iam:{action}");
        let decision = authorize(caller, &action, Resource::Other { arn, owner, policy: None }, context);
        if decision.is_allowed() { Ok(()) } else { Err(Fault::not_authorized(caller, &action, arn)) }
    }

    fn arn(&self, kind: &str, path: &str, name: &str) -> String {
        format!("arn:aws:iam::{}:{kind}{path}{name}", self.name)
    }

    fn summary(&self) -> String {
        let entries = [
            ("Users", self.all(Kind::User).len()),
            ("Groups", self.all(Kind::Group).len()),
            ("Roles", self.all(Kind::Role).len()),
            ("Policies", self.policies.len()),
            ("Providers", self.providers.len()),
            ("UsersQuota", Self::USERS_MAX),
            ("GroupsQuota", ENTITIES_MAX),
            ("RolesQuota", ENTITIES_MAX),
            ("PoliciesQuota", ENTITIES_MAX),
            ("AccessKeysPerUserQuota", identities::KEYS_MAX),
        ];
        let entry = |(key, value)| element("entry", text_element("key", key) + &text_element("value", value));
        element("SummaryMap", entries.map(entry).concat())
    }
}

/// Adds the condition keys of the parameters that the action uses. A parameter that it ignores must not satisfy a
/// condition.
fn describe_parameters(call: &Call, context: &mut Context) -> Result<(), Fault> {
    let action = call.action.as_str();
    let creates_principal = matches!(action, "CreateUser" | "CreateRole");
    if creates_principal || matches!(action, "TagUser" | "TagRole") {
        for (key, value) in call.tags("Tags")? {
            context.add(&format!("aws:RequestTag/{key}"), value);
            context.add("aws:TagKeys", key);
        }
    }
    if matches!(action, "UntagUser" | "UntagRole") {
        call.list("TagKeys.member", "").into_iter().for_each(|key| context.add("aws:TagKeys", key));
    }
    if action.starts_with("Attach") || action.starts_with("Detach") {
        context.replace("iam:PolicyARN", call.optional("PolicyArn").map(str::to_owned));
    }
    if creates_principal || matches!(action, "PutUserPermissionsBoundary" | "PutRolePermissionsBoundary") {
        context.replace("iam:PermissionsBoundary", call.optional("PermissionsBoundary").map(str::to_owned));
    }
    Ok(())
}

/// Refuses one more of something that has reached its limit.
fn check_room(count: usize, limit: usize, what: &str) -> Result<(), Fault> {
    if count < limit { Ok(()) } else { Err(Fault::limit(format!("The limit is {limit} {what}."))) }
}

type SharedPolicy = Arc<crate::Policy>;
