//! Managed policies: those of an account, which have versions, and the built-in ones with AWS's names.

use std::{collections::BTreeMap, sync::Arc};

use serde::{Deserialize, Serialize};

use super::{
    Account, CLUSTER_ACCOUNT, Call, ENTITIES_MAX, Execution, Fault, Kind, SharedPolicy,
    call::policy_element,
    check_room, element, format_time,
    identities::Identity,
    tags::{self, Tags},
    text_element,
};
use crate::{Policy, PolicyKind};

pub(super) const ACTIONS: [&str; 13] = [
    "TagPolicy",
    "UntagPolicy",
    "ListPolicyTags",
    "CreatePolicy",
    "GetPolicy",
    "DeletePolicy",
    "ListPolicies",
    "ListEntitiesForPolicy",
    "CreatePolicyVersion",
    "GetPolicyVersion",
    "DeletePolicyVersion",
    "ListPolicyVersions",
    "SetDefaultPolicyVersion",
];
/// Versions of a policy, as on AWS.
const VERSIONS_MAX: usize = 5;
const BUILT_IN_PREFIX: &str = "arn:aws:iam::aws:policy/";
/// Names, with the actions that they allow on all resources.
const BUILT_IN: [(&str, &str); 7] = [
    ("AdministratorAccess", r#""*""#),
    ("AmazonS3FullAccess", r#""s3:*""#),
    ("AmazonS3ReadOnlyAccess", r#""s3:Get*","s3:List*""#),
    ("AmazonSNSFullAccess", r#""sns:*""#),
    ("AmazonSNSReadOnlyAccess", r#""sns:GetTopicAttributes","sns:List*""#),
    ("IAMFullAccess", r#""iam:*""#),
    ("IAMReadOnlyAccess", r#""iam:Get*","iam:List*""#),
];

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ManagedPolicy {
    arn: String,
    id: String,
    description: Option<String>,
    created_ms: u64,
    /// By number, with the time of creation.
    versions: BTreeMap<u32, (SharedPolicy, u64)>,
    default_version: u32,
    last_version: u32,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    tags: Tags,
}

impl ManagedPolicy {
    pub fn new(arn: String, id: String, document: SharedPolicy, created_ms: u64) -> Self {
        let versions = BTreeMap::from([(1, (document, created_ms))]);
        Self {
            arn,
            id,
            description: None,
            created_ms,
            versions,
            default_version: 1,
            last_version: 1,
            tags: Tags::new(),
        }
    }

    fn built_in(arn: &str) -> Option<Self> {
        let (name, actions) = BUILT_IN.iter().find(|(name, _)| arn.strip_prefix(BUILT_IN_PREFIX) == Some(name))?;
        let statement = format!(r#"{{"Effect":"Allow","Action":[{actions}],"Resource":"*"}}"#);
        let document = Policy::try_from(format!(r#"{{"Version":"2012-10-17","Statement":[{statement}]}}"#)).ok()?;
        Some(Self::new(arn.to_owned(), format!("ANPA{}", name.to_ascii_uppercase()), Arc::new(document), 0))
    }

    pub fn arn(&self) -> &str {
        &self.arn
    }

    pub fn path(&self) -> &str {
        let start = self.arn.find('/').unwrap_or(0);
        &self.arn[start..self.arn.len() - name_in(&self.arn).len()]
    }

    fn version(&self, call: &Call) -> Result<u32, Fault> {
        let id = call.required("VersionId")?;
        let number = id.strip_prefix('v').and_then(|number| number.parse().ok());
        number
            .filter(|number| self.versions.contains_key(number))
            .ok_or_else(|| Fault::missing(format!("version `{id}`")))
    }

    fn describe_version(&self, number: u32) -> String {
        text_element("VersionId", format!("v{number}"))
            + &text_element("IsDefaultVersion", number == self.default_version)
            + &text_element("CreateDate", format_time(self.versions[&number].1))
    }

    fn change(&mut self, call: &Call) -> Result<String, Fault> {
        match call.action.as_str() {
            "CreatePolicyVersion" => {
                check_room(self.versions.len(), VERSIONS_MAX, "versions per policy")?;
                self.last_version =
                    self.last_version.checked_add(1).ok_or_else(|| Fault::limit("Too many versions."))?;
                let document = call.policy("PolicyDocument", PolicyKind::Identity)?;
                self.versions.insert(self.last_version, (document, call.now_ms));
                if call.optional("SetAsDefault") == Some("true") {
                    self.default_version = self.last_version;
                }
                return Ok(element("PolicyVersion", self.describe_version(self.last_version)));
            }
            "TagPolicy" | "UntagPolicy" => return tags::execute(&mut self.tags, call),
            "SetDefaultPolicyVersion" => self.default_version = self.version(call)?,
            _ if self.version(call)? == self.default_version => {
                return Err(Fault::conflict("The default version of a policy cannot be deleted."));
            }
            _ => drop(self.versions.remove(&self.version(call)?)),
        }
        Ok(String::new())
    }
}

fn name_in(arn: &str) -> &str {
    arn.rsplit('/').next().unwrap_or(arn)
}

impl Account {
    fn managed(&self, arn: &str) -> Result<ManagedPolicy, Fault> {
        // `execute_beside` keeps the policies of another account under their ARNs.
        let own = self.policies.get(arn).or_else(|| self.policies.get(&name_in(arn).to_ascii_lowercase()));
        let own = own.filter(|policy| policy.arn == arn).cloned();
        own.or_else(|| ManagedPolicy::built_in(arn)).ok_or_else(|| Fault::missing(format!("policy `{arn}`")))
    }

    /// The default version of a managed policy.
    pub(super) fn document(&self, arn: &str) -> Option<SharedPolicy> {
        let mut policy = self.managed(arn).ok()?;
        policy.versions.remove(&policy.default_version).map(|(document, _)| document)
    }

    /// The ARN in `parameter`, if such a policy exists.
    pub(super) fn existing_policy(&self, call: &Call, parameter: &str) -> Result<String, Fault> {
        let arn = self.managed(call.required(parameter)?)?.arn;
        if self.name == CLUSTER_ACCOUNT && self.policies.contains_key(&arn) {
            return Err(Fault::invalid(format!(
                "Invalid {parameter} `{arn}`: expected a cluster-wide or built-in policy."
            )));
        }
        Ok(arn)
    }

    fn holders<'a>(&'a self, kind: Kind, arn: &'a str) -> impl Iterator<Item = &'a Identity> {
        let holds =
            move |identity: &&Identity| identity.attached.contains(arn) || identity.boundary.as_deref() == Some(arn);
        self.all(kind).values().filter(holds)
    }

    fn attachments(&self, arn: &str) -> usize {
        Kind::ALL.into_iter().map(|kind| self.holders(kind, arn).count()).sum()
    }

    fn describe_policy(&self, policy: &ManagedPolicy) -> String {
        let updated_ms = policy.versions.values().map(|(_, created_ms)| *created_ms).max().unwrap_or(0);
        text_element("PolicyName", name_in(&policy.arn))
            + &text_element("PolicyId", &policy.id)
            + &text_element("Arn", &policy.arn)
            + &text_element("Path", policy.path())
            + &text_element("DefaultVersionId", format!("v{}", policy.default_version))
            + &text_element("AttachmentCount", self.attachments(&policy.arn))
            + &text_element("IsAttachable", true)
            + &tags::to_xml(&policy.tags)
            + &text_element("CreateDate", format_time(policy.created_ms))
            + &text_element("UpdateDate", format_time(updated_ms))
            + &policy.description.as_ref().map(|text| text_element("Description", text)).unwrap_or_default()
    }

    pub(super) fn execute_on_policies(&mut self, execution: &Execution<'_>) -> Result<String, Fault> {
        let call = execution.call;
        let arn = match call.action.as_str() {
            "ListPolicies" => self.arn("policy", "/", ""),
            "CreatePolicy" => self.arn("policy", call.path("Path")?.unwrap_or("/"), call.name("PolicyName", 128)?),
            _ => call.required("PolicyArn")?.to_owned(),
        };
        self.permit(execution, &arn)?;
        let key = name_in(&arn).to_ascii_lowercase();
        match call.action.as_str() {
            "ListPolicies" => return self.list_policies(call),
            "CreatePolicy" => return self.create_policy(key, arn, call),
            _ => {}
        }
        let mut policy = self.managed(&arn)?;
        match call.action.as_str() {
            "GetPolicy" => Ok(element("Policy", self.describe_policy(&policy))),
            "ListPolicyTags" => tags::execute(&mut policy.tags, call),
            "GetPolicyVersion" => {
                let number = policy.version(call)?;
                let document = policy_element("Document", &policy.versions[&number].0);
                Ok(element("PolicyVersion", policy.describe_version(number) + &document))
            }
            "ListPolicyVersions" => {
                let versions = policy.versions.keys();
                call.page(
                    "Versions",
                    versions.map(|number| (format!("{number:010}"), policy.describe_version(*number))),
                )
            }
            "ListEntitiesForPolicy" => {
                let list = |kind: Kind| {
                    let title = kind.title();
                    let is_wanted = call.optional("EntityFilter").is_none_or(|wanted| wanted == title);
                    let members = self.holders(kind, &arn).filter(|_| is_wanted).map(|holder| {
                        let name = text_element(&format!("{title}Name"), &holder.name);
                        element("member", name + &text_element(&format!("{title}Id"), &holder.id))
                    });
                    element(&format!("Policy{title}s"), members.collect::<String>())
                };
                Ok(Kind::ALL.map(list).concat() + &text_element("IsTruncated", false))
            }
            _ if arn.starts_with(BUILT_IN_PREFIX) => Err(Fault::denied("A built-in policy cannot be changed.")),
            "DeletePolicy" if self.attachments(&arn) > 0 || policy.versions.len() > 1 => {
                Err(Fault::conflict("Detach the policy and delete its other versions first."))
            }
            "DeletePolicy" => {
                self.policies.remove(&key);
                Ok(String::new())
            }
            _ => {
                let xml = policy.change(call)?;
                self.policies.insert(key, policy);
                Ok(xml)
            }
        }
    }

    fn create_policy(&mut self, key: String, arn: String, call: &Call) -> Result<String, Fault> {
        if self.policies.contains_key(&key) {
            return Err(Fault::exists(format!("policy `{}`", name_in(&arn))));
        }

        check_room(self.policies.len(), ENTITIES_MAX, "policies per account")?;
        let document = call.policy("PolicyDocument", PolicyKind::Identity)?;
        let mut policy = ManagedPolicy::new(arn, call.new_id("ANPA"), document, call.now_ms);
        policy.tags.extend(call.tags("Tags")?);
        policy.description = call.text("Description", 1000)?.map(str::to_owned);
        let xml = element("Policy", self.describe_policy(&policy));
        self.policies.insert(key, policy);
        Ok(xml)
    }

    fn list_policies(&self, call: &Call) -> Result<String, Fault> {
        let (scope, prefix) = (call.optional("Scope"), call.optional("PathPrefix").unwrap_or_default());
        let built_in =
            BUILT_IN.iter().filter_map(|(name, _)| ManagedPolicy::built_in(&format!("{BUILT_IN_PREFIX}{name}")));
        let mut policies: Vec<ManagedPolicy> = built_in.filter(|_| scope != Some("Local")).collect();
        policies.extend(self.policies.values().filter(|_| scope != Some("AWS")).cloned());
        let only_attached = call.optional("OnlyAttached") == Some("true");
        policies.retain(|policy| {
            policy.path().starts_with(prefix) && (!only_attached || self.attachments(&policy.arn) > 0)
        });
        policies.sort_by(|one, other| one.arn.cmp(&other.arn));
        call.page("Policies", policies.iter().map(|policy| (&policy.arn, self.describe_policy(policy))))
    }
}
