//! Notification topics and their webhooks: the part of SNS that bucket notifications need.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{
    Account, Call, ENTITIES_MAX, Execution, Fault, SharedPolicy, check_room, element, parse_arn,
    tags::{self, Tags},
    text_element,
};
use crate::{Caller, Context, Policy, PolicyKind, PrincipalIds, Resource, authorize};

/// Subscriptions of a topic.
const SUBSCRIPTIONS_MAX: usize = 10;
const URL_BYTES_MAX: usize = 2048;
/// radosgw's attribute for the webhook of a topic. It is kept as a subscription with this id.
const PUSH_ENDPOINT: &str = "push-endpoint";

/// A named set of webhooks.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Topic {
    arn: String,
    policy: Option<SharedPolicy>,
    /// URLs by subscription id.
    pub subscriptions: BTreeMap<String, String>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) policy_ids: PrincipalIds,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    tags: Tags,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    display_name: String,
}

fn invalid(message: String) -> Fault {
    Fault::new(400, "InvalidParameter", message)
}

fn entry(key: &str, value: &str) -> String {
    element("entry", text_element("key", key) + &text_element("value", value))
}

/// On AWS every topic has a policy. This one allows what the owner may do without any.
fn default_policy(arn: &str, owner: &str) -> String {
    let (principal, arn) = (json!({ "AWS": Caller::root(owner).arn }), crate::with_account(arn, owner));
    let statement = json!({ "Effect": "Allow", "Principal": principal, "Action": "sns:*", "Resource": arn });
    json!({ "Version": "2012-10-17", "Statement": [statement] }).to_string()
}

impl Topic {
    fn subscribe(&mut self, id: &str, url: &str) -> Result<(), Fault> {
        if url.len() > URL_BYTES_MAX {
            return Err(invalid(format!("An endpoint has at most {URL_BYTES_MAX} bytes.")));
        }
        self.subscriptions.remove(id);
        check_room(self.subscriptions.len(), SUBSCRIPTIONS_MAX, "subscriptions per topic")?;
        self.subscriptions.insert(id.to_owned(), url.to_owned());
        Ok(())
    }

    fn set(&mut self, name: &str, value: &str) -> Result<(), Fault> {
        match (name, value) {
            ("Policy", "") => self.policy = None,
            ("Policy", _) => {
                let policy = Policy::parse(value, PolicyKind::Topic);
                self.policy = Some(policy.map_err(|error| invalid(format!("Invalid Policy: {error}.")))?.into());
            }
            (PUSH_ENDPOINT, "") => drop(self.subscriptions.remove(PUSH_ENDPOINT)),
            (PUSH_ENDPOINT, _) => self.subscribe(PUSH_ENDPOINT, value)?,
            ("DisplayName", _) if value.chars().count() > 100 => {
                return Err(invalid("A DisplayName has at most 100 characters.".to_owned()));
            }
            ("DisplayName", _) => value.clone_into(&mut self.display_name),
            // These values turn off features that do not exist.
            ("FifoTopic" | "ContentBasedDeduplication", "false") => {}
            (_, "0") if name.ends_with("SuccessFeedbackSampleRate") => {}
            // Delivery is always durable.
            ("persistent", _) => {}
            _ => {
                return Err(invalid(format!(
                    "The attribute `{name}` is not supported: expected DisplayName, Policy or push-endpoint."
                )));
            }
        }
        Ok(())
    }

    fn describe_subscription(&self, arn: &str, owner: &str) -> Result<String, Fault> {
        let url = self.subscriptions.get(arn.rsplit(':').next().unwrap_or_default());
        let url =
            url.ok_or_else(|| Fault::new(404, "NotFound", format!("The subscription `{arn}` does not exist.")))?;
        let attributes = [
            ("SubscriptionArn", arn),
            ("TopicArn", &self.arn),
            ("Owner", owner),
            ("Protocol", url.split(':').next().unwrap_or_default()),
            ("Endpoint", url),
            ("PendingConfirmation", "false"),
            ("RawMessageDelivery", "true"),
        ];
        Ok(element("Attributes", attributes.map(|(key, value)| entry(key, value)).concat()))
    }

    fn listed_subscriptions(&self, owner: &str) -> String {
        let member = |(id, url): (&String, &String)| {
            let fields = text_element("SubscriptionArn", format!("{}:{id}", self.arn))
                + &text_element("Owner", owner)
                + &text_element("Protocol", url.split(':').next().unwrap_or_default())
                + &text_element("Endpoint", url)
                + &text_element("TopicArn", &self.arn);
            element("member", fields)
        };
        self.subscriptions.iter().map(member).collect()
    }
}

impl Call {
    /// The ARN of the topic that an SNS call names, if any.
    pub fn topic_arn(&self) -> Option<&str> {
        match self.action.as_str() {
            "CreateTopic" | "ListTopics" | "ListSubscriptions" => None,
            "TagResource" | "UntagResource" | "ListTagsForResource" => self.optional("ResourceArn"),
            "GetSubscriptionAttributes" | "Unsubscribe" => {
                self.optional("SubscriptionArn")?.rsplit_once(':').map(|(topic, _)| topic)
            }
            _ => self.optional("TopicArn"),
        }
    }

    pub(super) fn topic_attributes(&self) -> Vec<(&str, &str)> {
        if self.action == "SetTopicAttributes" {
            let value = self.optional("AttributeValue").unwrap_or_default();
            return vec![(self.optional("AttributeName").unwrap_or_default(), value)];
        }
        self.list("Attributes.entry", ".key").into_iter().zip(self.list("Attributes.entry", ".value")).collect()
    }

    /// The URLs that an SNS call would add to a topic.
    pub fn webhooks(&self) -> Vec<&str> {
        let attributes = self.topic_attributes().into_iter();
        let pushed = attributes.filter(|(name, url)| *name == PUSH_ENDPOINT && !url.is_empty()).map(|(_, url)| url);
        pushed.chain(self.optional("Endpoint")).collect()
    }
}

impl Account {
    /// A topic of this account. The region in `arn` does not matter.
    pub fn topic(&self, arn: &str) -> Option<&Topic> {
        let (_, _, name) = parse_arn(arn).filter(|(service, account, _)| *service == "sns" && *account == self.name)?;
        self.topics.get(name)
    }

    /// Whether `caller` may perform an action such as `sns:Publish` on a topic of this account.
    pub fn permits_on_topic(&self, caller: &Caller, action: &str, arn: &str, context: &Context) -> bool {
        let topic = self.topic(arn);
        let bound =
            topic.and_then(|topic| Some(Policy::clone(topic.policy.as_ref()?).bound_to(topic.policy_ids.clone())));
        let (arn, policy) = (topic.map_or(arn, |topic| &topic.arn), bound.as_ref());
        let mut context = context.clone();
        self.add_number_to(&mut context);
        authorize(caller, action, Resource::Other { arn, owner: &self.name, policy }, &context).is_allowed()
    }

    pub(super) fn execute_on_topics(&mut self, execution: &Execution<'_>) -> Result<String, Fault> {
        let (call, owner) = (execution.call, self.name.clone());
        let arn = match call.action.as_str() {
            "CreateTopic" => format!("arn:aws:sns:{}:{owner}:{}", call.region, call.name("Name", 256)?),
            "ListTopics" | "ListSubscriptions" => format!("arn:aws:sns:{}:{owner}:*", call.region),
            _ => call.topic_arn().unwrap_or_default().to_owned(),
        };
        let Some(("sns", _, name)) = parse_arn(&arn).filter(|(_, account, _)| *account == owner) else {
            return Err(invalid(format!("Invalid topic `{arn}`: expected arn:aws:sns:REGION:ACCOUNT:NAME.")));
        };
        let action = format!("sns:{}", call.action);
        if !self.permits_on_topic(execution.caller, &action, &arn, &execution.context) {
            return Err(Fault { code: "AuthorizationError", ..Fault::not_authorized(execution.caller, &action, &arn) });
        }
        match (call.action.as_str(), self.topics.get_mut(name)) {
            ("ListTopics", _) => {
                let member = |topic: &Topic| element("member", text_element("TopicArn", &topic.arn));
                return Ok(element("Topics", self.topics.values().map(member).collect::<String>()));
            }
            ("ListSubscriptions", _) => {
                let members = self.topics.values().map(|topic| topic.listed_subscriptions(&owner));
                return Ok(element("Subscriptions", members.collect::<String>()));
            }
            ("CreateTopic", _) => return self.create_topic(name, &arn, call),
            ("DeleteTopic", _) => drop(self.topics.remove(name)),
            (_, None) => return Err(Fault::new(404, "NotFound", format!("The topic `{arn}` does not exist."))),
            ("GetTopicAttributes", Some(topic)) => {
                let mut entries = entry("TopicArn", &topic.arn) + &entry("Owner", &owner);
                entries += &entry("SubscriptionsConfirmed", &topic.subscriptions.len().to_string());
                entries += &entry("DisplayName", &topic.display_name);
                let default = default_policy(&topic.arn, self.number.as_ref().unwrap_or(&owner));
                entries += &entry("Policy", topic.policy.as_deref().map_or(&default, Policy::text));
                return Ok(element("Attributes", entries));
            }
            ("TagResource" | "UntagResource" | "ListTagsForResource", Some(topic)) => {
                return tags::execute(&mut topic.tags, call);
            }
            ("GetSubscriptionAttributes", Some(topic)) => {
                return topic.describe_subscription(call.required("SubscriptionArn")?, &owner);
            }
            ("SetTopicAttributes", Some(topic)) => {
                call.topic_attributes().into_iter().try_for_each(|(name, value)| topic.set(name, value))?;
            }
            ("ListSubscriptionsByTopic", Some(topic)) => {
                return Ok(element("Subscriptions", topic.listed_subscriptions(&owner)));
            }
            ("Subscribe", Some(topic)) => {
                let (protocol, url) = (call.required("Protocol")?, call.required("Endpoint")?);
                if !["http", "https"].contains(&protocol) || !url.starts_with(&format!("{protocol}://")) {
                    return Err(invalid(format!(
                        "Invalid Protocol `{protocol}`: expected the endpoint's, http or https."
                    )));
                }
                // Events are always delivered raw.
                if let Some((name, _)) =
                    call.topic_attributes().iter().find(|pair| **pair != ("RawMessageDelivery", "true"))
                {
                    return Err(invalid(format!("The subscription attribute `{name}` is not supported.")));
                }
                let existing = topic.subscriptions.iter().find(|(_, other)| *other == url).map(|(id, _)| id.clone());
                let id = existing.unwrap_or_else(|| call.new_id("SUBS"));
                topic.subscribe(&id, url)?;
                return Ok(text_element("SubscriptionArn", format!("{}:{id}", topic.arn)));
            }
            ("Unsubscribe", Some(topic)) => {
                topic.subscriptions.remove(call.required("SubscriptionArn")?.rsplit(':').next().unwrap_or_default());
            }
            _ => return Err(call.unknown_action()),
        }
        Ok(String::new())
    }

    /// Repeating the call is harmless, but cannot change a topic: that needs `sns:SetTopicAttributes`.
    fn create_topic(&mut self, name: &str, arn: &str, call: &Call) -> Result<String, Fault> {
        let existing = self.topics.get(name);
        let new = || Topic { arn: arn.to_owned(), ..Topic::default() };
        let mut topic = existing.cloned().unwrap_or_else(new);
        call.topic_attributes().into_iter().try_for_each(|(name, value)| topic.set(name, value))?;
        topic.tags.extend(call.tags("Tags")?);
        match existing {
            Some(existing) if *existing != topic => {
                return Err(invalid(format!("The topic `{name}` already exists with different attributes.")));
            }
            Some(_) => {}
            None => check_room(self.topics.len(), ENTITIES_MAX, "topics per account")?,
        }
        let xml = text_element("TopicArn", &topic.arn);
        self.topics.insert(name.to_owned(), topic);
        Ok(xml)
    }
}
