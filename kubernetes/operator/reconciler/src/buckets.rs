//! An `IkaBucket`: an S3 user, a Secret with its key, and the bucket.
//!
//! The commands run in the operator's image, which may be newer than the cluster's. Like a gateway during an upgrade,
//! they write only formats that the cluster's release allows.

use serde_json::{Value, json};

use crate::{Action, Kind, Plan, SecretCopy, context::Context, object_stores};

const ACCESS_KEY: &str = "AWS_ACCESS_KEY_ID";
const SECRET_KEY: &str = "AWS_SECRET_ACCESS_KEY";
/// The annotation that names the namespace with the Secret's copy.
const COPIED_TO: &str = "ika.io/secret-copied-to";

/// The name depends only on the resource's name, so a recreated resource owns the retained bucket again.
fn user(plan: &Plan) -> String {
    format!("k8s.{}", plan.resource.name())
}

fn secret_name(plan: &Plan) -> String {
    format!("{}-bucket", plan.resource.name())
}

/// The command `s3 bucket WORDS`, as the bucket's owner. If the user or its Secret is missing, plans their creation.
fn command(context: &Context<'_>, plan: &mut Plan, words: &[&str]) -> Option<Action> {
    let Some(url) = object_stores::ready_url(context.observed) else {
        plan.wait("WaitingForGateway", format!("cluster {} has no S3 gateway that is ready", context.name()));
        return None;
    };
    let (name, resource) = (secret_name(plan), &plan.resource);
    let bucket = resource.0["spec"]["bucketName"].as_str().unwrap_or(resource.name()).to_owned();
    let Some(secret) = context.observed.get(Kind::Secret, &name) else {
        let secret = json!({
            "metadata": { "ownerReferences": resource.as_owner(plan.kind) },
            "stringData": { "AWS_ENDPOINT_URL": url, "BUCKET_NAME": bucket },
        });
        plan.add([Action::StoreOutput {
            command: vec!["s3".to_owned(), "env".to_owned(), "--user".to_owned(), user(plan)],
            fields: &[ACCESS_KEY, SECRET_KEY, "AWS_DEFAULT_REGION"],
            secret: context.object(Kind::Secret, &name, secret),
        }]);
        plan.wait("Creating", "creating the user");
        return None;
    };
    if secret.secret_text(ACCESS_KEY).and(secret.secret_text(SECRET_KEY)).is_none() {
        plan.wait("InvalidSecret", format!("Secret {name} has no key; delete it to have it recreated"));
        return None;
    }
    Some(Action::run(&[&["s3", "bucket"], words, &["--", &bucket, &user(plan)]].concat()))
}

pub(crate) fn plan(context: &Context<'_>, plan: &mut Plan) {
    plan.status["secretName"] = secret_name(plan).into();
    let secret = context.observed.get(Kind::Secret, &secret_name(plan));
    let copy = secret.map(|secret| copy(context, plan, Some(secret.0["data"].clone()))).unwrap_or_default();
    // Ready is set only after the bucket has been created.
    if plan.resource.is_ready() && secret.is_some() {
        plan.add(copy);
    } else if let Some(create) = command(context, plan, &["create"]) {
        plan.add([create].into_iter().chain(copy));
    }
}

/// Changes the Secret in the application's namespace, and removes it from a former one.
fn copy(context: &Context<'_>, plan: &Plan, data: Option<Value>) -> Vec<Action> {
    let change = |namespace: &str, data| {
        let (namespace, source) = (namespace.to_owned(), context.observed.namespace.clone());
        (!namespace.is_empty() && namespace != source)
            .then(|| Action::CopySecret(SecretCopy { namespace, name: secret_name(plan), source, data }))
    };
    let (wanted, former) = (plan.resource.text("/spec/secretNamespace"), plan.resource.annotation(COPIED_TO));
    let mut actions = Vec::from_iter(change(wanted, data));
    if former != wanted {
        let mut resource = plan.resource.0.clone();
        resource["metadata"]["annotations"][COPIED_TO] = wanted.into();
        actions.extend(change(former, None).into_iter().chain([Action::Replace(plan.kind, resource)]));
    }
    actions
}

/// Deletes the bucket, then the Secret and the user. Without the Secret, the next pass provides the user again, so the
/// deletion can resume after any of these actions.
pub(crate) fn deletion(context: &Context<'_>, plan: &mut Plan) -> Option<Vec<Action>> {
    let remove_bucket = command(context, plan, &["rm", "--if-exists"])?;
    let secret = context.observed.get(Kind::Secret, &secret_name(plan))?;
    let remove_user = Action::run(&["s3", "user", "rm", &user(plan)]);
    let first = [remove_bucket].into_iter().chain(copy(context, plan, None));
    Some(first.chain([Action::delete(Kind::Secret, secret), remove_user]).collect())
}
