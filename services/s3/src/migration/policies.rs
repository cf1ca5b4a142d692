//! Translates the policies of another server into AWS's language, as the gateway evaluates it (decision 0740).
//!
//! For MinIO, `aws:userid` becomes `aws:username`, `s3:GetObject` gains `s3:GetObjectVersion`, and a user's `BUCKET/*`
//! gains `BUCKET`. Variables other than MinIO's user name are not translated, and neither are external identities,
//! radosgw's subusers, roles and tenants, or any principal but `*` of another S3 server.
//!
//! Invariants
//! 1. Only what is known to have the same meaning is kept. Everything else is reported as a loss.
//! 2. After a loss, an Allow applies to fewer requests than on the source, and a Deny to more.

mod actions;
mod conditions;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use s3_policy::{Policy, PolicyKind, parse_arn};
use serde_json::{Map, Value, json};

use self::conditions::Condition;

const S3_ARN: &str = "arn:aws:s3:::";
const EVERY_ACTION: &str = "s3:*";

type Texts = BTreeSet<String>;

/// The accounts that a policy of radosgw can name.
#[derive(Debug, Default)]
pub(super) struct Accounts {
    /// Those that this pass has found on the source. Only they get a grant.
    pub migrated: Texts,
    /// Those of the cluster, which an earlier pass may have created.
    pub existing: Texts,
}

/// The server that has evaluated a policy so far. The text is the name of the policy's bucket.
#[derive(Debug, Clone, Copy)]
pub(super) enum Dialect<'a> {
    MinioIdentity,
    /// MinIO applies it only to unsigned requests.
    MinioBucket(&'a str),
    Radosgw(&'a str, &'a Accounts),
    /// A server that follows AWS. The cluster has none of its principals.
    Aws(&'a str),
}

impl Dialect<'_> {
    fn is_minio(self) -> bool {
        matches!(self, Self::MinioIdentity | Self::MinioBucket(_))
    }

    /// Checks a document as the gateway does when a client sets it.
    fn check(self, text: &str) -> Result<(), String> {
        match self {
            Self::MinioIdentity => Policy::parse(text, PolicyKind::Identity).map(drop),
            Self::MinioBucket(bucket) | Self::Radosgw(bucket, _) | Self::Aws(bucket) => {
                Policy::parse(text, PolicyKind::Bucket)?.check_for_bucket(bucket)
            }
        }
    }

    fn accepts(self, statement: &Statement) -> bool {
        self.check(&document(std::slice::from_ref(statement))).is_ok()
    }

    /// The text with the gateway's variables. `None` if it has one without a counterpart.
    fn variables(self, text: &str) -> Option<String> {
        const USER: &str = "${aws:username}";
        if !matches!(self, Self::MinioIdentity) {
            return (!text.contains("${")).then(|| text.to_owned());
        }
        // MinIO's id of a user is the name.
        let text = text.replace("${aws:userid}", USER);
        (!text.replace(USER, "").contains("${")).then_some(text)
    }
}

#[derive(Debug)]
pub(super) struct Translation {
    /// `None` if no statement remains.
    pub text: Option<String>,
    /// What has not been translated, and the consequence.
    pub losses: Vec<String>,
}

/// The items of an element such as `Action`, or of its negation such as `NotAction`.
#[derive(Debug, Clone, PartialEq)]
struct Selection {
    items: Texts,
    is_negated: bool,
}

impl Selection {
    fn of(item: &str) -> Self {
        Self { items: [item.to_owned()].into(), is_negated: false }
    }

    fn take(fields: &mut Map<String, Value>, name: &str, read: fn(&Value) -> Texts) -> Result<Option<Self>, String> {
        let mut take = |name: &str| fields.remove(name).map(|value| read(&value)).filter(|items| !items.is_empty());
        match (take(name), take(&format!("Not{name}"))) {
            (Some(_), Some(_)) => Err(format!("a statement has both {name} and Not{name}")),
            (Some(items), None) => Ok(Some(Self { items, is_negated: false })),
            (None, items) => Ok(items.map(|items| Self { items, is_negated: true })),
        }
    }

    fn name(&self, name: &str) -> String {
        if self.is_negated { format!("Not{name}") } else { name.to_owned() }
    }

    /// The same kind of selection with other items. `None` if it selects nothing.
    fn with(&self, items: Texts, everything: &str) -> Option<Self> {
        match items.is_empty() {
            true => self.is_negated.then(|| Self::of(everything)),
            false => Some(Self { items, is_negated: self.is_negated }),
        }
    }
}

#[derive(Debug, Clone, PartialEq)]
struct Statement {
    allows: bool,
    /// A principal of another type than `AWS` has its type and a space in front.
    principals: Option<Selection>,
    actions: Selection,
    /// MinIO's administration actions need none.
    resources: Option<Selection>,
    conditions: BTreeSet<Condition>,
}

fn texts(value: &Value) -> Texts {
    let text = |item: &Value| item.as_str().map_or_else(|| item.to_string(), str::to_owned);
    match value {
        Value::Null => Texts::new(),
        Value::Array(items) => items.iter().map(text).collect(),
        single => [text(single)].into(),
    }
}

fn principal_texts(value: &Value) -> Texts {
    let Some(kinds) = value.as_object() else { return texts(value) };
    let typed = |kind: &str, name| if kind == "AWS" { name } else { format!("{kind} {name}") };
    kinds.iter().flat_map(|(kind, names)| texts(names).into_iter().map(move |name| typed(kind, name))).collect()
}

impl Statement {
    fn parse(value: &Value) -> Result<Self, String> {
        let mut fields = value.as_object().ok_or("a statement is not a JSON object")?.clone();
        fields.remove("Sid");
        let allows = match fields.remove("Effect").unwrap_or_default() {
            effect if effect == "Allow" || effect == "Deny" => effect == "Allow",
            effect => return Err(format!("invalid Effect {effect}: expected Allow or Deny")),
        };
        let statement = Self {
            allows,
            principals: Selection::take(&mut fields, "Principal", principal_texts)?,
            actions: Selection::take(&mut fields, "Action", texts)?.ok_or("a statement has no Action")?,
            resources: Selection::take(&mut fields, "Resource", texts)?,
            conditions: Condition::parse_all(&fields.remove("Condition").unwrap_or_default())?,
        };
        fields.keys().next().map_or(Ok(statement), |name| Err(format!("unknown element `{name}`")))
    }

    fn to_json(&self) -> Value {
        let mut value = json!({ "Effect": if self.allows { "Allow" } else { "Deny" } });
        if let Some(principals) = &self.principals {
            value[principals.name("Principal")] = json!({ "AWS": principals.items });
        }
        value[self.actions.name("Action")] = json!(self.actions.items);
        if let Some(resources) = &self.resources {
            value[resources.name("Resource")] = json!(resources.items);
        }
        for Condition { operator, key, values } in &self.conditions {
            value["Condition"][operator][key] = json!(values);
        }
        value
    }
}

fn document(statements: &[Statement]) -> String {
    let statements: Value = statements.iter().map(Statement::to_json).collect();
    json!({ "Version": "2012-10-17", "Statement": statements }).to_string()
}

/// The policy of a bucket whose own policy cannot be read. Its owner can still replace it.
pub(super) fn deny_everything(bucket: &str) -> String {
    let items = [format!("{S3_ARN}{bucket}"), format!("{S3_ARN}{bucket}/*")].into();
    document(&[Statement {
        allows: false,
        principals: Some(Selection::of("*")),
        actions: Selection::of(EVERY_ACTION),
        resources: Some(Selection { items, is_negated: false }),
        conditions: BTreeSet::new(),
    }])
}

/// The translation of one statement.
struct Translator<'a> {
    dialect: Dialect<'a>,
    source: &'a Statement,
    /// Such as "the action `s3:ListenNotification`".
    losses: Texts,
}

impl Translator<'_> {
    /// Whether further items of the selection make the policy grant less.
    fn may_widen(&self, selection: &Selection) -> bool {
        self.source.allows == selection.is_negated
    }

    /// The exact counterparts of a principal, or else principals that include it.
    fn principal(&self, name: &str, may_widen: bool) -> Result<Texts, Texts> {
        let Dialect::Radosgw(_, Accounts { migrated, existing }) = self.dialect else {
            // To MinIO, no other principal ever matches.
            return Err(if self.dialect.is_minio() { Texts::new() } else { ["*".to_owned()].into() });
        };
        let known = || migrated.iter().chain(existing.iter().filter(|_| may_widen));
        let select = |is_meant: &dyn Fn(&str, &str) -> bool| -> Texts {
            let is_meant = |account: &&String| {
                let (tenant, user) = account.split_once('$').unwrap_or(("", account));
                is_meant(tenant, user)
            };
            known().filter(is_meant).map(|account| format!("arn:aws:iam:::user/{account}")).collect()
        };
        let (tenant, resource) = match parse_arn(name) {
            Some(("iam" | "sts", tenant, resource)) => (tenant, resource),
            _ if !name.contains([':', '/', ' ']) => (name, "root"),
            _ => return Err(["*".to_owned()].into()),
        };
        let named = |wanted: &str| select(&|other, user| other == tenant && user == wanted);
        match resource.split_once('/') {
            _ if name.contains(['*', '?']) => Err(["*".to_owned()].into()),
            None => Some(select(&|other, _| other == tenant)).filter(|all| !all.is_empty()).ok_or_else(Texts::new),
            // The keys of a subuser have become those of its user.
            Some(("user", user)) => match user.split_once(':') {
                Some((user, _)) => Err(named(user)),
                None => Some(named(user)).filter(|found| !found.is_empty()).ok_or_else(Texts::new),
            },
            // Roles are not migrated.
            Some(_) => Err(Texts::new()),
        }
    }

    fn principals(&mut self, selection: &Selection) -> Option<Selection> {
        if self.source.allows && selection.is_negated {
            self.losses.insert("NotPrincipal".to_owned());
            return None;
        }
        let (mut items, may_widen) = (Texts::new(), self.may_widen(selection));
        for name in &selection.items {
            match if name == "*" { Ok([name.clone()].into()) } else { self.principal(name, may_widen) } {
                Ok(exact) => items.extend(exact),
                Err(wider) => {
                    self.losses.insert(format!("the principal `{name}`"));
                    items.extend(wider.into_iter().filter(|_| may_widen));
                }
            }
        }
        selection.with(items, "*")
    }

    fn resources(&mut self, selection: &Selection, principals: Option<&Selection>) -> Option<Selection> {
        let mut items = Texts::new();
        for resource in &selection.items {
            let exact = self.dialect.variables(resource).filter(|arn| arn.starts_with(S3_ARN) || arn == "*");
            if exact.is_none() {
                self.losses.insert(format!("the resource `{resource}`"));
            }
            let Some(mut arn) = exact.or_else(|| self.may_widen(selection).then(|| widened(resource))) else {
                continue;
            };
            if self.dialect.is_minio() && arn == "*" {
                arn.insert_str(0, S3_ARN);
            }
            // For a user, MinIO matches a request to a bucket as `BUCKET/`.
            let of_bucket = arn.split_once('/').filter(|(_, key)| key.chars().all(|letter| letter == '*'));
            let of_bucket = of_bucket.filter(|_| matches!(self.dialect, Dialect::MinioIdentity));
            items.extend(of_bucket.map(|(bucket, _)| bucket.to_owned()));
            items.insert(arn);
        }
        if !self.source.allows && !selection.is_negated {
            // The gateway refuses a Deny of another bucket, which has no effect.
            items.retain(|arn| {
                let (principals, resources) = (principals.cloned(), Some(Selection::of(arn)));
                let (actions, conditions) = (Selection::of(EVERY_ACTION), BTreeSet::new());
                self.dialect.accepts(&Statement { allows: false, principals, actions, resources, conditions })
            });
        }
        selection.with(items, &format!("{S3_ARN}*"))
    }

    /// The conditions under which `base` applies to its one action. `None` if it never does.
    fn conditions(&mut self, base: &Statement, action: &str) -> Option<BTreeSet<Condition>> {
        let (mut kept, mut is_exact) = (base.clone(), true);
        for condition in &self.source.conditions {
            let mut extended = kept.clone();
            let translated = condition.translate(self.dialect, self.source.allows, action);
            if translated.is_some_and(|parts| parts.into_iter().all(|part| part.add_to(&mut extended.conditions)))
                && self.dialect.accepts(&extended)
            {
                kept = extended;
            } else {
                self.losses.insert(format!("the condition `{}` on `{}`", condition.operator, condition.key));
                is_exact = false;
            }
        }
        if !is_exact && matches!(self.dialect, Dialect::MinioBucket(_)) {
            kept.conditions.insert(Condition::new("StringEquals", "aws:PrincipalType", "Anonymous"));
        }
        (is_exact || !self.source.allows).then_some(kept.conditions)
    }

    /// The conditions of different actions may differ, so there can be several statements.
    fn statements(&mut self) -> Option<Vec<Statement>> {
        let Statement { allows, principals, actions, resources, .. } = self.source;
        let (actions, unknown) = actions::translate(actions, self.dialect, *allows);
        self.losses.extend(unknown.iter().map(|action| format!("the action `{action}`")));
        actions.first()?;
        let principals = match self.dialect {
            Dialect::MinioIdentity => None,
            _ => Some(self.principals(principals.as_ref()?)?),
        };
        let resources = Some(self.resources(resources.as_ref().unwrap_or(&Selection::of("*")), principals.as_ref())?);
        let statement = |items, conditions| {
            let (principals, resources) = (principals.clone(), resources.clone());
            Statement {
                allows: *allows,
                principals,
                actions: Selection { items, is_negated: false },
                resources,
                conditions,
            }
        };
        let mut groups = BTreeMap::<_, Texts>::new();
        for action in actions {
            let base = statement([action.clone()].into(), BTreeSet::new());
            // The gateway refuses a Deny of an action on objects for a bucket, and the reverse. It has no effect.
            let is_void = !allows
                && !self.dialect.accepts(&base)
                && self.dialect.accepts(&statement([EVERY_ACTION.to_owned()].into(), BTreeSet::new()));
            if !is_void && let Some(conditions) = self.conditions(&base, &action) {
                groups.entry(conditions).or_default().insert(action);
            }
        }
        Some(groups.into_iter().map(|(conditions, actions)| statement(actions, conditions)).collect())
    }
}

/// An ARN of the gateway that matches whatever the resource may mean: without its region, its tenant and its variables.
fn widened(resource: &str) -> String {
    let path = resource.strip_prefix("arn:").and_then(|rest| rest.splitn(5, ':').nth(4)).unwrap_or("*");
    let mut parts = path.split("${");
    let start = format!("{S3_ARN}{}", parts.next().unwrap_or_default());
    parts.fold(start, |arn, part| arn + "*" + part.split_once('}').map_or("", |(_, rest)| rest))
}

/// Fails if the document as a whole cannot be read, or its translation cannot be stored.
pub(super) fn translate(text: &str, dialect: Dialect<'_>) -> Result<Translation, String> {
    let policy: Value = serde_json::from_str(text).map_err(|error| format!("the policy is not valid JSON: {error}"))?;
    let sources = match &policy["Statement"] {
        Value::Null if dialect.is_minio() => Vec::new(),
        Value::Array(all) => all.iter().map(Statement::parse).collect::<Result<_, _>>()?,
        single => vec![Statement::parse(single)?],
    };
    let (mut statements, mut losses) = (Vec::new(), Vec::new());
    for (source, number) in sources.iter().zip(1..) {
        let mut translator = Translator { dialect, source, losses: Texts::new() };
        statements.extend(translator.statements().into_iter().flatten());
        if !translator.losses.is_empty() {
            let effect = if source.allows { "allows less, or nothing" } else { "may deny more" };
            let parts = Vec::from_iter(translator.losses).join(", ");
            losses.push(format!("cannot translate {parts} in statement {number}, which now {effect}"));
        }
    }
    if statements.is_empty() {
        return Ok(Translation { text: None, losses });
    }
    // MinIO replaces variables under every Version.
    let is_unchanged = !dialect.is_minio() && statements == sources && dialect.check(text).is_ok();
    let text = if is_unchanged { text.to_owned() } else { document(&statements) };
    dialect.check(&text).map(|()| Translation { text: Some(text), losses })
}
