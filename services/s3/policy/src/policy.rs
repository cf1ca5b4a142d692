//! Policy documents: their grammar, their limits, and what their statements say about one request.
//!
//! A policy counts as public if it allows `*` without a condition that fixes the account, the ARN or a narrow network.

mod mistakes;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::{
    Caller, CallerKind, Context,
    caller::{Named, Principal},
    condition::Condition,
    pattern::Pattern,
};

/// Bytes of a policy, as for a bucket policy on AWS.
const BYTES_MAX: usize = 20 << 10;
/// Levels of a policy's JSON. The deepest valid value is in the list of a condition's key.
const DEPTH_MAX: usize = 6;
/// Variables in a policy. They multiply the cost of an evaluation.
const VARIABLES_MAX: usize = 100;

/// What a policy is attached to, which decides the elements that it must have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PolicyKind {
    /// A user, group, role or session: resources and no principals.
    Identity,
    /// A bucket: principals, and actions and resources of S3.
    Bucket,
    /// A notification topic: principals and resources.
    Topic,
    /// The trust policy of a role: principals and no resources.
    Trust,
}

/// A list of which any item may match, or under `NotAction` and the like, none.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Selection<T> {
    items: Vec<T>,
    is_negated: bool,
}

impl<T> Selection<T> {
    fn selects(&self, is_match: impl Fn(&T) -> bool) -> bool {
        self.items.iter().any(is_match) != self.is_negated
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Statement {
    /// The `Sid` as JSON.
    id: Option<String>,
    allows: bool,
    principals: Option<Selection<Principal>>,
    /// In lower case.
    actions: Selection<Pattern>,
    resources: Option<Selection<Pattern>>,
    conditions: Vec<Condition>,
}

/// A valid policy. It is stored and shown as the text that it was parsed from.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Policy {
    text: String,
    statements: Vec<Statement>,
    /// Stored beside the text, by the holder of the policy.
    ids: PrincipalIds,
}

/// The unique id of each of [`Policy::principals`] (decision 0310).
pub type PrincipalIds = BTreeMap<String, String>;

/// What is asked of a policy.
pub(crate) struct Query<'a> {
    pub caller: &'a Caller,
    /// In lower case.
    pub action: String,
    pub resource: &'a str,
    pub context: &'a Context,
}

/// What the matching statements of some policies say.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Verdict {
    pub denies: bool,
    /// How closely the allowing statements name the caller. `None` when no statement allows.
    pub allows: Option<Named>,
}

impl Query<'_> {
    pub fn ask<'a>(&self, policies: impl IntoIterator<Item = &'a Policy>) -> Verdict {
        let mut verdict = Verdict::default();
        let statements = |policy: &'a Policy| policy.statements.iter().map(move |statement| (statement, &policy.ids));
        for (statement, ids) in policies.into_iter().flat_map(statements) {
            match self.applies(statement, ids) {
                Some(named) if statement.allows => verdict.allows = verdict.allows.max(Some(named)),
                Some(_) => verdict.denies = true,
                None => {}
            }
        }
        verdict
    }

    /// Names the first statement that denies the request, by its number from 1 and its `Sid`.
    pub fn denying_statement(&self, policy: &Policy) -> Option<String> {
        let denies = |statement: &Statement| !statement.allows && self.applies(statement, &policy.ids).is_some();
        let index = policy.statements.iter().position(denies)?;
        let id = policy.statements[index].id.as_ref().map(|id| format!(" (Sid {id})")).unwrap_or_default();
        Some(format!("statement {}{id}", index + 1))
    }

    fn applies(&self, statement: &Statement, ids: &PrincipalIds) -> Option<Named> {
        let named = match &statement.principals {
            None => Named::Directly,
            Some(Selection { items, is_negated }) => {
                let restricts = !statement.allows && !is_negated;
                let named = items
                    .iter()
                    .filter_map(|principal| self.caller.selected_by(principal, ids, restricts, self.context))
                    .max();
                // Naming an account in NotPrincipal exempts its root user only.
                if *is_negated { (named < Some(Named::ByRole)).then_some(Named::Directly)? } else { named? }
            }
        };
        let by_number = self.context.by_number(self.resource);
        let is_resource = |resource: &Pattern| {
            by_number.as_deref().into_iter().chain([self.resource]).any(|arn| resource.matches_arn(arn, self.context))
        };
        let applies = statement.actions.selects(|action| action.matches(&self.action, self.context))
            && statement.resources.as_ref().is_none_or(|resources| resources.selects(is_resource))
            && statement.conditions.iter().all(|condition| condition.holds(self.context, statement.allows));
        applies.then_some(named)
    }
}

impl Policy {
    /// Parses a new policy. The error says what is wrong with it.
    pub fn parse(text: &str, kind: PolicyKind) -> Result<Self, String> {
        let policy = Self::try_from(text.to_owned())?;
        policy.statements.iter().try_for_each(|statement| statement.check(kind))?;
        Ok(policy)
    }

    /// The accounts, and the ARNs of the users, roles and sessions, that the policy names as principals.
    pub fn principals(&self) -> BTreeSet<&str> {
        let selections = self.statements.iter().flat_map(|statement| &statement.principals);
        selections.flat_map(|selection| &selection.items).filter_map(Principal::name).collect()
    }

    /// Binds the principals to the identities that had their names when the policy was set.
    #[must_use]
    pub fn bound_to(self, ids: PrincipalIds) -> Self {
        Self { ids, ..self }
    }

    /// The document as it was given.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Whether the policy allows something to everyone without limiting the callers to fixed accounts or networks.
    pub fn is_public(&self) -> bool {
        self.statements.iter().any(|statement| {
            let is_open = |principals: &Selection<Principal>| principals.items.contains(&Principal::Everyone);
            statement.allows
                && statement.principals.as_ref().is_some_and(is_open)
                && !statement.conditions.iter().any(Condition::restricts_callers)
        })
    }
}

impl From<Policy> for String {
    fn from(policy: Policy) -> Self {
        policy.text
    }
}

/// Parses a stored policy, whose kind was checked when it was set.
impl TryFrom<String> for Policy {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let mut document = into_object(parse_json(&text)?, "a policy")?;
        let has_variables = match document.remove("Version") {
            Some(version) if version == "2012-10-17" => true,
            Some(version) if version != "2008-10-17" => {
                return Err(format!("invalid Version {version}: expected 2012-10-17"));
            }
            _ => false,
        };
        let statements = into_list(document.remove("Statement").ok_or("the policy has no Statement")?, "Statement")?;
        document.remove("Id");
        refuse_rest(&document)?;
        let mut ids = BTreeSet::new();
        let mut parsed = Vec::new();
        for statement in statements {
            let mut statement = into_object(statement, "a statement")?;
            let id = statement.remove("Sid").filter(|id| id != "").map(|id| id.to_string());
            if let Some(id) = id.as_ref().filter(|id| !ids.insert((*id).clone())) {
                return Err(format!("the Sid {id} appears more than once"));
            }
            parsed.push(Statement { id, ..Statement::parse(statement, has_variables)? });
        }
        Ok(Self { text, statements: parsed, ids: PrincipalIds::new() })
    }
}

impl Statement {
    fn parse(mut fields: Map<String, Value>, has_variables: bool) -> Result<Self, String> {
        let pattern = |text: &String| if has_variables { Pattern::parse(text) } else { Ok(Pattern::plain(text)) };
        let allows = match fields.remove("Effect").ok_or("a statement has no Effect")? {
            effect if effect == "Allow" => true,
            effect if effect == "Deny" => false,
            effect => return Err(format!("invalid Effect {effect}: expected Allow or Deny")),
        };
        let principals = take_selection(&mut fields, "Principal", parse_principals)?;
        if allows && principals.as_ref().is_some_and(|principals| principals.is_negated) {
            return Err("NotPrincipal is valid only with the Effect Deny".to_owned());
        }
        let actions = take_selection(&mut fields, "Action", |value| {
            let action = |text: &String| match text.split_once(':') {
                None if text != "*" => Err(format!("invalid action `{text}`: expected SERVICE:ACTION")),
                _ => Ok(Pattern::plain(&text.to_ascii_lowercase())),
            };
            into_strings(value, "Action")?.iter().map(action).collect()
        })?;
        let resources = take_selection(&mut fields, "Resource", |value| {
            let resource = |text: &String| match text.starts_with("arn:") || text == "*" {
                true => pattern(text),
                false => Err(format!("invalid resource `{text}`: expected an ARN or *")),
            };
            into_strings(value, "Resource")?.iter().map(resource).collect()
        })?;
        let mut conditions = Vec::new();
        let operators = fields.remove("Condition").map(|value| into_object(value, "Condition")).transpose()?;
        for (operator, keys) in operators.unwrap_or_default() {
            for (key, values) in into_object(keys, &operator)? {
                let values = into_strings(values, &key)?.iter().map(pattern).collect::<Result<_, _>>()?;
                conditions.push(Condition::parse(&operator, &key, values)?);
            }
        }
        refuse_rest(&fields)?;
        let actions = actions.ok_or("a statement has no Action")?;
        Ok(Self { id: None, allows, principals, actions, resources, conditions })
    }

    fn check(&self, kind: PolicyKind) -> Result<(), String> {
        let everyone = Selection { items: vec![Principal::Everyone], is_negated: false };
        match (kind, &self.principals) {
            // radosgw accepts `*` here, and it does not change the meaning.
            (PolicyKind::Identity, Some(principals)) if *principals != everyone => {
                return Err("an identity policy must not have a Principal".to_owned());
            }
            (PolicyKind::Identity, _) | (_, Some(_)) => {}
            (_, None) => return Err("a statement has no Principal".to_owned()),
        }
        match (kind, &self.resources) {
            (PolicyKind::Trust, Some(_)) => return Err("a trust policy must not have a Resource".to_owned()),
            (PolicyKind::Trust, None) | (_, Some(_)) => {}
            (_, None) => return Err("a statement has no Resource".to_owned()),
        }
        self.check_spelling(kind)
    }
}

/// Parses JSON within the limits. A repeated name is refused, because keeping one value would drop a restriction.
fn parse_json(text: &str) -> Result<Value, String> {
    if text.starts_with('\u{feff}') {
        return Err("the policy begins with a byte order mark; save it as UTF-8 without one".to_owned());
    }
    if text.len() > BYTES_MAX {
        return Err(format!("the policy has {} bytes; the limit is {BYTES_MAX}", text.len()));
    }
    if text.matches("${").count() > VARIABLES_MAX {
        return Err(format!("the policy has more than {VARIABLES_MAX} variables"));
    }
    let (mut depth, mut names, mut in_string, mut is_escaped) = (0_usize, 0, false, false);
    for byte in text.bytes() {
        match (in_string, byte) {
            (true, _) if is_escaped => is_escaped = false,
            (true, b'\\') => is_escaped = true,
            (_, b'"') => in_string = !in_string,
            (false, b'{' | b'[') => depth += 1,
            (false, b'}' | b']') => depth = depth.saturating_sub(1),
            (false, b':') => names += 1,
            _ => {}
        }
        if depth > DEPTH_MAX {
            return Err(format!("the policy is nested more than {DEPTH_MAX} levels deep"));
        }
    }
    let value = serde_json::from_str(text).map_err(|error| format!("the policy is not valid JSON: {error}"))?;
    if count_names(&value) != names {
        return Err("a JSON object of the policy has the same name twice".to_owned());
    }
    Ok(value)
}

fn count_names(value: &Value) -> usize {
    match value {
        Value::Object(fields) => fields.len() + fields.values().map(count_names).sum::<usize>(),
        Value::Array(items) => items.iter().map(count_names).sum(),
        _ => 0,
    }
}

fn into_object(value: Value, what: &str) -> Result<Map<String, Value>, String> {
    match value {
        Value::Object(fields) => Ok(fields),
        _ => Err(format!("{what} must be a JSON object")),
    }
}

/// A single value stands for a list of one.
fn into_list(value: Value, what: &str) -> Result<Vec<Value>, String> {
    match value {
        Value::Array(items) if items.is_empty() => Err(format!("{what} must not be an empty list")),
        Value::Array(items) => Ok(items),
        single => Ok(vec![single]),
    }
}

fn into_strings(value: Value, what: &str) -> Result<Vec<String>, String> {
    let text = |item| match item {
        Value::String(text) => Ok(text),
        Value::Bool(_) | Value::Number(_) => Ok(item.to_string()),
        _ => Err(format!("{what} must be a string or a list of strings")),
    };
    into_list(value, what)?.into_iter().map(text).collect()
}

fn refuse_rest(fields: &Map<String, Value>) -> Result<(), String> {
    fields.keys().next().map_or(Ok(()), |name| Err(format!("unknown element `{name}`")))
}

/// Takes the element `name` or `Not{name}`.
fn take_selection<T>(
    fields: &mut Map<String, Value>,
    name: &str,
    parse: impl Fn(Value) -> Result<Vec<T>, String>,
) -> Result<Option<Selection<T>>, String> {
    match (fields.remove(name), fields.remove(&format!("Not{name}"))) {
        (None, None) => Ok(None),
        (Some(value), None) => Ok(Some(Selection { items: parse(value)?, is_negated: false })),
        (None, Some(value)) => Ok(Some(Selection { items: parse(value)?, is_negated: true })),
        (Some(_), Some(_)) => Err(format!("a statement has both {name} and Not{name}")),
    }
}

fn parse_principals(value: Value) -> Result<Vec<Principal>, String> {
    if value == "*" {
        return Ok(vec![Principal::Everyone]);
    }
    let mut principals = Vec::new();
    for (kind, names) in into_object(value, "a Principal other than \"*\"")? {
        for name in into_strings(names, &kind)? {
            let invalid = || format!("invalid principal `{name}`: expected an account, an ARN without wildcards, or *");
            principals.push(match (kind.as_str(), crate::parse_arn(&name)) {
                ("AWS", _) if name == "*" => Principal::Everyone,
                _ if name.is_empty() || name.contains(['*', '?']) => return Err(invalid()),
                ("AWS", Some(("iam", account, "root"))) => Principal::Account(account.to_owned()),
                ("AWS", Some(("iam" | "sts", ..))) => Principal::Arn(name),
                ("AWS" | "CanonicalUser", _) if !name.contains(':') => Principal::Account(name),
                ("Service", _) => Principal::External(CallerKind::Service, name),
                ("Federated", _) => Principal::External(CallerKind::Federated, name),
                ("AWS" | "CanonicalUser", _) => return Err(invalid()),
                _ => return Err(format!("unknown principal type `{kind}`")),
            });
        }
    }
    if principals.is_empty() { Err("a Principal must not be empty".to_owned()) } else { Ok(principals) }
}
