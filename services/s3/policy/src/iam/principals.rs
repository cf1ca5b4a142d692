//! Binds the principals of resource policies to unique ids (decision 0310).

use super::{Account, Call, Fault, Kind, parse_arn};
use crate::{Policy, PrincipalIds};

impl Call {
    /// The trust policy or topic policy that the call sets, if it is well-formed.
    pub fn resource_policy(&self) -> Option<Policy> {
        let text = match self.action.as_str() {
            "CreateRole" => self.optional("AssumeRolePolicyDocument")?,
            "UpdateAssumeRolePolicy" => self.optional("PolicyDocument")?,
            "CreateTopic" | "SetTopicAttributes" => {
                self.topic_attributes().into_iter().rfind(|(name, _)| *name == "Policy")?.1
            }
            _ => return None,
        };
        Policy::try_from(text.to_owned()).ok()
    }
}

impl Account {
    /// The unique id of the user, role or role session of this account that has this ARN.
    pub fn principal_id(&self, arn: &str) -> Option<String> {
        let (service, _, resource) = parse_arn(arn)?;
        if let Some(rest) = resource.strip_prefix("assumed-role/").filter(|_| service == "sts") {
            let (role, session) = rest.split_once('/')?;
            return Some(format!("{}:{session}", self.find(Kind::Role, role).ok()?.id));
        }
        [Kind::User, Kind::Role].into_iter().find_map(|kind| {
            let found = self.find(kind, resource.rsplit('/').next()?).ok()?;
            (self.arn_of(kind, found) == arn).then(|| found.id.clone())
        })
    }

    /// Stores the ids for [`Call::resource_policy`], after the call has been executed.
    pub fn bind_principals(&mut self, call: &Call, ids: PrincipalIds) -> Result<(), Fault> {
        let stored = if call.is_for_topics() {
            let name = call.topic_arn().and_then(|arn| arn.rsplit(':').next()).or(call.optional("Name"));
            self.topics.get_mut(name.unwrap_or_default()).map(|topic| &mut topic.policy_ids)
        } else {
            self.find_mut(Kind::Role, call.required("RoleName")?)?.role.as_mut().map(|role| &mut role.trust_ids)
        };
        let stored = stored.ok_or_else(|| Fault::missing("holder of the policy"))?;
        // Repeating CreateTopic must not change the topic.
        if call.action != "CreateTopic" || stored.is_empty() {
            *stored = ids;
        }
        Ok(())
    }
}
