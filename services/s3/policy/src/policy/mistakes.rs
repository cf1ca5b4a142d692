//! Finds mistakes that would silently disable a statement. A new policy with one is refused; a stored one still loads.
//!
//! Such mistakes include an unknown S3 action or condition key, a `Deny` that names another bucket or whose action fits
//! none of its resources, and an `Allow` of which no action fits. A restore or a migration keeps such an `Allow`.

use super::{Policy, PolicyKind, Selection, Statement};
use crate::{
    Context,
    condition::{Condition, is_known_key},
    operations::{is_object_action, s3_actions},
    pattern::Pattern,
};

fn text(pattern: &Pattern) -> String {
    pattern.expand(&Context::default()).unwrap_or_else(|| "with a variable".to_owned())
}

/// The actions of S3 that a pattern matches.
fn matching(pattern: &Pattern) -> impl Iterator<Item = &'static str> {
    s3_actions().filter(|action| pattern.matches(&format!("s3:{}", action.to_ascii_lowercase()), &Context::default()))
}

/// Whether requests with this action can have the condition key, which is in lower case.
fn can_have(action: &str, key: &str) -> bool {
    match key.split_once('/').map_or(key, |(family, _)| family) {
        "s3:prefix" | "s3:delimiter" | "s3:max-keys" => action.starts_with("List"),
        "s3:requestobjecttag" | "s3:requestobjecttagkeys" => action.starts_with("PutObject"),
        "s3:existingobjecttag" => {
            let names_key = matches!(action, "PutObject" | "DeleteObject" | "DeleteObjectVersion");
            is_object_action(action) && !names_key && !action.contains("Multipart")
        }
        _ => true,
    }
}

fn covers_objects(resource: &Pattern, bucket_arn: &str) -> bool {
    resource.can_extend(&format!("{bucket_arn}/"))
}

fn covers_bucket(resource: &Pattern, bucket_arn: &str) -> bool {
    resource.matches_arn(bucket_arn, &Context::default())
        || (resource.variables().next().is_some() && covers_objects(resource, bucket_arn))
}

impl Policy {
    /// Refuses a bucket policy with an Allow of which no action applies to any of its resources in this bucket.
    #[doc(hidden)]
    pub fn check_allows_for_bucket(&self, bucket: &str) -> Result<(), String> {
        let arn = format!("arn:aws:s3:::{bucket}");
        for (number, Statement { allows, actions, resources, .. }) in (1..).zip(&self.statements) {
            let is_plain = |resources: &&Selection<Pattern>| *allows && !actions.is_negated && !resources.is_negated;
            let Some(resources) = resources.as_ref().filter(is_plain) else { continue };
            let reaches = |action| {
                let covers = if is_object_action(action) { covers_objects } else { covers_bucket };
                resources.items.iter().any(|resource| covers(resource, &arn))
            };
            let named = || actions.items.iter().flat_map(matching);
            if !named().any(reaches) {
                let keys = if named().any(is_object_action) { "/*" } else { "" };
                return Err(format!("statement {number} allows nothing: expected a resource such as {arn}{keys}"));
            }
        }
        Ok(())
    }

    /// Refuses a bucket policy with a misspelling, or with a Deny that cannot apply to this bucket.
    pub fn check_for_bucket(&self, bucket: &str) -> Result<(), String> {
        let arn = format!("arn:aws:s3:::{bucket}");
        let covers_objects = |resource: &Pattern| covers_objects(resource, &arn);
        let covers_bucket = |resource: &Pattern| covers_bucket(resource, &arn);
        for statement in &self.statements {
            statement.check_spelling(PolicyKind::Bucket)?;
            let Some(resources) = statement.denied_resources() else { continue };
            if let Some(other) = resources.iter().find(|resource| !covers_bucket(resource) && !covers_objects(resource))
            {
                return Err(format!("invalid resource `{}`: expected {arn} or {arn}/KEY", text(other)));
            }
            statement.check_reach(resources.iter().any(covers_bucket), resources.iter().any(covers_objects))?;
        }
        Ok(())
    }
}

impl Statement {
    fn denied_resources(&self) -> Option<&[Pattern]> {
        self.resources
            .as_ref()
            .filter(|resources| !self.allows && !resources.is_negated)
            .map(|resources| &resources.items[..])
    }

    /// Each denied action of S3 needs a resource of its type.
    fn check_reach(&self, has_bucket: bool, has_object: bool) -> Result<(), String> {
        let reaches = |action| if is_object_action(action) { has_object } else { has_bucket };
        let is_void = |pattern: &&Pattern| text(pattern).starts_with("s3:") && !matching(pattern).any(reaches);
        match self.actions.items.iter().filter(|_| !self.actions.is_negated).find(is_void) {
            Some(action) => Err(format!(
                "the action `{}` does not apply to any resource of its Deny: expected arn:aws:s3:::BUCKET{}",
                text(action),
                if has_object { "" } else { "/*" }
            )),
            None => Ok(()),
        }
    }

    /// Each denied action of S3 needs the keys without which a condition is false.
    fn check_conditions(&self) -> Result<(), String> {
        let needed = self.conditions.iter().filter(|condition| !condition.holds(&Context::default(), false));
        let actions = self.actions.items.iter().filter(|action| text(action).starts_with("s3:"));
        for key in needed.filter_map(|condition| condition.keys().next()) {
            if let Some(action) = actions.clone().find(|pattern| !matching(pattern).any(|name| can_have(name, key))) {
                return Err(format!(
                    "the Deny never applies to `{}`, which has no condition key `{key}`",
                    text(action)
                ));
            }
        }
        Ok(())
    }

    pub(super) fn check_spelling(&self, kind: PolicyKind) -> Result<(), String> {
        // An identity policy from AWS may also mention services and actions that the gateway lacks.
        let is_strict =
            |action: &Pattern| kind == PolicyKind::Bucket || (!self.allows && text(action).starts_with("s3:"));
        if let Some(action) =
            self.actions.items.iter().find(|action| is_strict(action) && matching(action).next().is_none())
        {
            return Err(format!("`{}` is not an action of S3", text(action)));
        }
        let allows_others = !self.actions.items.iter().all(is_strict) && (self.allows || kind == PolicyKind::Identity);
        let variables = self.resources.iter().flat_map(|resources| &resources.items).flat_map(Pattern::variables);
        let mut keys = self.conditions.iter().flat_map(Condition::keys).chain(variables);
        if let Some(key) = keys.find(|key| !is_known_key(key).unwrap_or(allows_others)) {
            return Err(format!("unsupported condition key `{key}`"));
        }
        if !self.allows && !self.actions.is_negated {
            self.check_conditions()?;
        }
        let is_void = |arn: &&Pattern| {
            text(arn).starts_with("arn:aws:s3:")
                && !arn.can_extend("arn:aws:s3:::")
                && !text(arn).contains(":accesspoint/")
        };
        if let Some(arn) = self.denied_resources().into_iter().flatten().find(is_void) {
            return Err(format!(
                "invalid resource `{}`: expected arn:aws:s3:::BUCKET or arn:aws:s3:::BUCKET/KEY",
                text(arn)
            ));
        }
        let may_be_object = |resource: &Pattern| !resource.is_fixed() || text(resource).contains('/');
        self.denied_resources().map_or(Ok(()), |resources| self.check_reach(true, resources.iter().any(may_be_object)))
    }
}
