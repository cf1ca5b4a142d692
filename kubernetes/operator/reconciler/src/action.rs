//! What the reconciler asks the operator to do.

use serde_json::{Value, json};

use crate::{Kind, Object};

/// One request to Kubernetes or to the storage cluster.
#[derive(Debug, Clone, PartialEq)]
pub enum Action {
    /// Create the object. This fails if the name is taken.
    Create(Kind, Value),
    /// Replace the object. This fails if its `resourceVersion` is out of date.
    Replace(Kind, Value),
    /// Delete the object, unless another object has taken its name.
    Delete {
        /// The object's kind.
        kind: Kind,
        /// The object's name.
        name: String,
        /// The object's UID.
        uid: String,
    },
    /// Run `ika` with these arguments.
    Run(Vec<String>),
    /// Run `ika` with these arguments and this line on its standard input.
    RunWithInput(Vec<String>, String),
    /// Run a yes/no command of `ika`. The step continues only after a yes.
    Require(Vec<String>),
    /// Run a listing of `ika`. The step continues only if it is empty. `image ls POOL` also covers the pool's
    /// namespaces and trash, and the images that have it as their data pool.
    RequireNoVolumes(Vec<String>),
    /// Run `ika`, and create a Secret with fields of its output.
    StoreOutput {
        /// The arguments of `ika`.
        command: Vec<String>,
        /// The fields that are added to `stringData`.
        fields: &'static [&'static str],
        /// The Secret.
        secret: Value,
    },
    /// Bring a Secret of another namespace up to date.
    CopySecret(SecretCopy),
}

/// The annotation that names the original of a copied Secret.
const SOURCE: &str = "ika.io/source";

/// A Secret in another namespace, which the operator does not observe.
#[derive(Debug, Clone, PartialEq)]
pub struct SecretCopy {
    /// The namespace of the copy.
    pub namespace: String,
    /// The name of both Secrets.
    pub name: String,
    /// The namespace of the original.
    pub(crate) source: String,
    /// `None` deletes the copy.
    pub(crate) data: Option<Value>,
}

impl SecretCopy {
    /// The action in the copy's namespace, given the Secret that has its name. Another Secret is never changed.
    pub fn plan(&self, found: Option<Object>) -> Result<Option<Action>, String> {
        let is_own = |found: &Object| found.annotation(SOURCE) == self.source;
        let secret = |metadata: &Value| Kind::Secret.typed(json!({ "metadata": metadata, "data": self.data }));
        Ok(match (found, &self.data) {
            (found, None) => found.filter(is_own).map(|found| Action::delete(Kind::Secret, &found)),
            (None, _) => {
                let metadata = json!({ "name": self.name, "annotations": { SOURCE: self.source } });
                Some(Action::Create(Kind::Secret, secret(&metadata)))
            }
            (Some(found), _) if !is_own(&found) => {
                return Err(format!("namespace {} already has another Secret {}", self.namespace, self.name));
            }
            (Some(Object(found)), Some(data)) => {
                (found["data"] != *data).then(|| Action::Replace(Kind::Secret, secret(&found["metadata"])))
            }
        })
    }
}

impl Action {
    pub(crate) fn run(words: &[&str]) -> Self {
        Self::Run(words.iter().map(|word| (*word).to_owned()).collect())
    }

    pub(crate) fn require(command: &str, arguments: impl IntoIterator<Item = impl ToString>) -> Self {
        let arguments = arguments.into_iter().map(|argument| argument.to_string());
        Self::Require(command.split(' ').map(str::to_owned).chain(arguments).collect())
    }

    pub(crate) fn require_no_volumes(words: &[&str]) -> Self {
        Self::RequireNoVolumes(words.iter().map(|word| (*word).to_owned()).collect())
    }

    /// The checks that must pass before these daemons stop.
    pub(crate) fn may_stop(monitor: Option<&str>, osds: &[u32]) -> Vec<Self> {
        lifecycle::stop::plan_checks(monitor, osds).into_iter().map(Self::Require).collect()
    }

    pub(crate) fn delete(kind: Kind, object: &Object) -> Self {
        Self::Delete { kind, name: object.name().to_owned(), uid: object.uid().to_owned() }
    }
}

/// Actions that run in order until one fails. A failed step does not stop other steps.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Step {
    /// The actions.
    pub actions: Vec<Action>,
    /// Runs instead of the remaining actions when an [`Action::Require`] says no.
    pub otherwise: Vec<Action>,
    /// The reason and the message of the event that reports the step's success.
    pub event: Option<(&'static str, String)>,
}

/// The steps for one custom resource, and its state if they succeed.
#[derive(Debug, Clone, PartialEq)]
pub struct Plan {
    /// The resource's kind.
    pub kind: Kind,
    /// The resource.
    pub resource: Object,
    /// The steps.
    pub steps: Vec<Step>,
    /// The reason and the message of each cause that keeps the resource from being ready.
    pub(crate) waits: Vec<(&'static str, String)>,
    /// The fields of the status that change, except for the conditions.
    pub(crate) status: Value,
}

impl Plan {
    pub(crate) fn new(kind: Kind, resource: &Object) -> Self {
        Self { kind, resource: resource.clone(), steps: Vec::new(), waits: Vec::new(), status: json!({}) }
    }

    /// Adds a step without an event.
    pub(crate) fn add(&mut self, actions: impl IntoIterator<Item = Action>) {
        let actions: Vec<Action> = actions.into_iter().collect();
        if !actions.is_empty() {
            self.steps.push(Step { actions, ..Step::default() });
        }
    }

    /// Adds a step that is reported as an event.
    pub(crate) fn announce(&mut self, reason: &'static str, message: String, actions: Vec<Action>) {
        self.steps.push(Step { actions, otherwise: Vec::new(), event: Some((reason, message)) });
    }

    pub(crate) fn wait(&mut self, reason: &'static str, message: impl Into<String>) {
        self.waits.push((reason, message.into()));
    }
}
