//! One pass over one cluster: observe, call the reconciler, perform its actions and report the result.

use std::{collections::BTreeMap, fs, path::Path};

use anyhow::{Context, Result, anyhow};
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use reconciler::{
    Action, CLUSTER_LABEL, CONFIG_FILE, Kind, LOST_SECONDS, Object, Observed, Outcome, Plan, SETTLE_SECONDS, Step,
    Storage,
};
use ring::rand::{SecureRandom, SystemRandom};
use serde_json::json;

use crate::{
    api::{Api, describe, is_outdated},
    controller::log,
    ika::{self, Failure},
    volumes,
};

/// OSDs that one pass may add.
const RANDOM_VALUES: usize = 64;

/// Whether the next pass is likely to have work.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Progress {
    Changed,
    Idle,
}

fn timestamp(time: Timestamp) -> String {
    time.strftime("%Y-%m-%dT%H:%M:%SZ").to_string()
}

pub async fn run(api: &Api, cluster: &str, image: &str) -> Result<Progress> {
    let directory = tempfile::tempdir().context("create a temporary directory")?;
    let config = directory.path().join(CONFIG_FILE);
    let observed = observe(api, cluster, image, &config).await?;
    let mut progress = Progress::Idle;
    for plan in reconciler::reconcile(&observed) {
        if execute(api, &config, &plan).await == Progress::Changed {
            progress = Progress::Changed;
        }
    }
    Ok(progress)
}

async fn list_labelled(api: &Api, kind: Kind, cluster: &str) -> Result<BTreeMap<String, Object>> {
    api.list(kind, Some(format!("{CLUSTER_LABEL}={cluster}"))).await
}

/// Observes the cluster, and writes its configuration file to `config`.
async fn observe(api: &Api, cluster: &str, image: &str, config: &Path) -> Result<Observed> {
    // Taken first: a pod counts as settled only if it was so before the storage cluster was queried.
    let settled_before = timestamp(Timestamp::now() - SignedDuration::from_secs(SETTLE_SECONDS));
    let lost_before = timestamp(Timestamp::now() - SignedDuration::from_secs(LOST_SECONDS));
    // The query may take long. The objects are listed after it, so that the actions follow the current specs.
    let secrets = list_labelled(api, Kind::Secret, cluster).await?;
    let storage =
        match secrets.get(&reconciler::secret_name(cluster)).and_then(|secret| secret.secret_text(CONFIG_FILE)) {
            Some(text) => {
                fs::write(config, text).with_context(|| format!("write {}", config.display()))?;
                query(config).await.map_err(|error| format!("{error:#}"))
            }
            None => Err("the cluster has no configuration file".to_owned()),
        };
    let mut objects = BTreeMap::from([(Kind::Secret, secrets), (Kind::Node, api.list(Kind::Node, None).await?)]);
    for kind in Kind::LABELLED.into_iter().filter(|kind| *kind != Kind::Secret) {
        objects.insert(kind, list_labelled(api, kind, cluster).await?);
    }
    for kind in Kind::RESOURCES {
        let mut resources = api.list(kind, None).await?;
        resources.retain(|_, resource| reconciler::cluster_name(kind, resource) == cluster);
        objects.insert(kind, resources);
    }
    let mut random = vec![[0; 16]; RANDOM_VALUES];
    SystemRandom::new().fill(random.as_flattened_mut()).map_err(|_| anyhow!("the kernel gave no random bytes"))?;
    let (cluster, namespace, default_image) = (cluster.to_owned(), api.namespace().to_owned(), image.to_owned());
    Ok(Observed { cluster, namespace, default_image, settled_before, lost_before, random, objects, storage })
}

async fn query(config: &Path) -> Result<Storage> {
    let mut outputs = json!({});
    for (field, command) in Storage::COMMANDS {
        outputs[field] = ika::command(config, &command.split(' ').collect::<Vec<_>>()).await?;
    }
    serde_json::from_value(outputs).context("unexpected output of ika")
}

async fn execute(api: &Api, config: &Path, plan: &Plan) -> Progress {
    let subject = format!("{:?} {}", plan.kind, plan.resource.name());
    let (mut outcomes, mut progress) = (Vec::new(), Progress::Idle);
    for (index, step) in plan.steps.iter().enumerate() {
        let outcome = perform_step(api, config, step).await;
        let has_effect =
            step.actions.iter().any(|action| !matches!(action, Action::Require(_) | Action::CopySecret(_)));
        if has_effect && matches!(outcome, Outcome::Done | Outcome::Outdated) {
            progress = Progress::Changed;
        }
        if let Some(event) = reconciler::event(plan, index, &outcome, &timestamp(Timestamp::now())) {
            log(&subject, event["message"].as_str().unwrap_or_default());
            if let Err(error) = api.create(Kind::Event, &event).await {
                log(&subject, &describe(&error));
            }
        }
        outcomes.push(outcome);
    }
    if let Some(resource) = reconciler::changed_status(plan, &outcomes, &timestamp(Timestamp::now()))
        && let Err(error) = api.replace_status(plan.kind, &resource).await
        && !is_outdated(&error)
    {
        log(&subject, &describe(&error));
    }
    progress
}

async fn perform_step(api: &Api, config: &Path, step: &Step) -> Outcome {
    match perform_all(api, config, &step.actions).await {
        Outcome::Refused(cause) => match perform_all(api, config, &step.otherwise).await {
            Outcome::Done => Outcome::Refused(cause),
            other => other,
        },
        other => other,
    }
}

async fn perform_all(api: &Api, config: &Path, actions: &[Action]) -> Outcome {
    for action in actions {
        let Err(error) = perform(api, config, action).await else { continue };
        let is_no = Failure::code_of(&error).is_some_and(|code| Failure::NO.contains(&code));
        return match action {
            Action::Require(_) if is_no => Outcome::Refused(describe(&error)),
            Action::Replace(..) | Action::Delete { .. } if is_outdated(&error) => Outcome::Outdated,
            _ => Outcome::Failed(describe(&error)),
        };
    }
    Outcome::Done
}

async fn perform(api: &Api, config: &Path, action: &Action) -> Result<()> {
    match action {
        Action::Create(kind, object) => api.create(*kind, object).await,
        Action::Replace(kind, object) => api.replace(*kind, object).await,
        Action::Delete { kind, name, uid } => api.delete(*kind, name, uid).await,
        Action::Run(words) | Action::Require(words) => ika::command(config, words).await.map(drop),
        Action::RequireNoVolumes(listing) => volumes::require_none(config, listing).await,
        Action::StoreOutput { command, fields, secret } => {
            let (output, mut secret) = (ika::command(config, command).await?, secret.clone());
            for field in *fields {
                let text = output[field].as_str().with_context(|| format!("the output of ika has no {field}"))?;
                secret["stringData"][field] = text.into();
            }
            api.create(Kind::Secret, &secret).await
        }
        Action::RunWithInput(words, input) => ika::command_with_input(config, words, input).await.map(drop),
        Action::CopySecret(copy) => {
            let api = api.in_namespace(&copy.namespace);
            let found = api.get(Kind::Secret, &copy.name).await;
            let found =
                found.context("read the copy of the Secret, whose namespace must be in operator.secretNamespaces")?;
            match copy.plan(found).map_err(anyhow::Error::msg)? {
                Some(action) => Box::pin(perform(&api, config, &action)).await,
                None => Ok(()),
            }
        }
    }
}
