//! The status of a resource after its plan has run, and its events.

use serde_json::{Value, json};

use crate::{Kind, Plan};

/// Characters of the message of a condition or an event. The API server allows 1,024 bytes in an event.
const MESSAGE_CHARACTERS_MAX: usize = 1000;

/// How a step ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// All actions succeeded.
    Done,
    /// A yes/no command said no, for this reason.
    Refused(String),
    /// An object has changed since it was observed. The next pass decides again.
    Outdated,
    /// An action failed.
    Failed(String),
}

fn shortened(message: &str) -> String {
    message.chars().take(MESSAGE_CHARACTERS_MAX).collect()
}

/// The resource with its new status, or `None` if the status is up to date. `outcomes` has one entry for each step.
pub fn changed_status(plan: &Plan, outcomes: &[Outcome], now: &str) -> Option<Value> {
    let failures = outcomes.iter().filter_map(|outcome| match outcome {
        Outcome::Failed(message) => Some(("Failed", message.as_str())),
        _ => None,
    });
    let refusals = outcomes.iter().filter_map(|outcome| match outcome {
        Outcome::Refused(message) => Some(("Blocked", message.as_str())),
        _ => None,
    });
    let waits = plan.waits.iter().map(|(reason, message)| (*reason, message.as_str()));
    let mut causes: Vec<(&str, &str)> = failures.chain(waits).chain(refusals).collect();
    causes.dedup();
    if causes.is_empty() && outcomes.contains(&Outcome::Outdated) {
        return None;
    }
    let messages: Vec<&str> = causes.iter().map(|(_, message)| *message).collect();
    let reason = causes.first().map_or("Reconciled", |(reason, _)| reason);
    let mut conditions = vec![("Ready", causes.is_empty(), reason, messages.join("; "))];
    let mut resource = plan.resource.0.clone();
    for (field, value) in plan.status.as_object().into_iter().flatten() {
        resource["status"][field] = value.clone();
    }
    if let Some(health) = plan.status["health"].as_str() {
        let checks = plan.status["healthChecks"].as_array().into_iter().flatten().filter_map(Value::as_str);
        conditions.push(("Healthy", health == "HEALTH_OK", health, checks.collect::<Vec<_>>().join(", ")));
    }
    let describe = |(name, is_true, reason, message): (&str, bool, &str, String)| {
        let status = if is_true { "True" } else { "False" };
        let unchanged = plan.resource.condition(name).filter(|old| old["status"] == status);
        json!({
            "type": name,
            "status": status,
            "reason": reason,
            "message": shortened(&message),
            "observedGeneration": plan.resource.0["metadata"]["generation"],
            "lastTransitionTime": unchanged.and_then(|old| old["lastTransitionTime"].as_str()).unwrap_or(now),
        })
    };
    // `helm --wait` reads this field, and not that of the conditions.
    resource["status"]["observedGeneration"] = plan.resource.0["metadata"]["generation"].clone();
    resource["status"]["conditions"] = conditions.into_iter().map(describe).collect();
    (resource != plan.resource.0).then_some(resource)
}

/// The event for a step's outcome, if it has one. A failure that the status already shows is not reported again.
pub fn event(plan: &Plan, step: usize, outcome: &Outcome, now: &str) -> Option<Value> {
    let resource = &plan.resource;
    let shown = resource.condition("Ready").and_then(|ready| ready["message"].as_str()).unwrap_or_default();
    let is_full = shown.chars().count() >= MESSAGE_CHARACTERS_MAX;
    let (severity, reason, message) = match (outcome, &plan.steps[step].event) {
        (Outcome::Done, Some((reason, message))) => ("Normal", *reason, message),
        (Outcome::Failed(message), _) if !is_full && !shown.contains(message) => ("Warning", "Failed", message),
        _ => return None,
    };
    let namespace = resource.text("/metadata/namespace");
    let subject = json!({ "name": resource.name(), "namespace": namespace, "uid": resource.uid() });
    Some(Kind::Event.typed(json!({
        "metadata": { "generateName": format!("{}-", resource.name()) },
        "involvedObject": plan.kind.typed(subject),
        "type": severity,
        "reason": reason,
        "message": shortened(message),
        "source": { "component": "ika-operator" },
        "firstTimestamp": now,
        "lastTimestamp": now,
        "count": 1,
    })))
}
