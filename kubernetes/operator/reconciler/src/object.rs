//! Kubernetes objects as JSON, and the kinds that the operator uses.
//!
//! The reconciler does not use the types of k8s-openapi. The digest of a pod is that of its JSON text, including the
//! fields that it copies from the user's spec, and any other text would restart every monitor and OSD.

use base64::{Engine, engine::general_purpose::STANDARD};
use serde_json::{Value, json};

/// The label that names the cluster of every object that the operator creates.
pub const CLUSTER_LABEL: &str = "ika.io/cluster";
/// The annotation that holds the digest of what the operator last wrote to an object.
pub(crate) const DIGEST: &str = "ika.io/digest";

/// A kind of Kubernetes object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[expect(missing_docs, reason = "the variants are the names of the kinds")]
pub enum Kind {
    IkaCluster,
    IkaPool,
    IkaFileSystem,
    IkaObjectStore,
    IkaBucket,
    Deployment,
    Event,
    Node,
    PersistentVolumeClaim,
    Pod,
    PodDisruptionBudget,
    Secret,
    Service,
    StatefulSet,
}

impl Kind {
    /// The custom resources.
    pub const RESOURCES: [Self; 5] =
        [Self::IkaCluster, Self::IkaPool, Self::IkaFileSystem, Self::IkaObjectStore, Self::IkaBucket];
    /// The kinds that are observed by [`CLUSTER_LABEL`].
    pub const LABELLED: [Self; 7] = [
        Self::Secret,
        Self::Service,
        Self::PersistentVolumeClaim,
        Self::PodDisruptionBudget,
        Self::Deployment,
        Self::StatefulSet,
        Self::Pod,
    ];

    fn api_version(self) -> &'static str {
        match self {
            Self::Deployment | Self::StatefulSet => "apps/v1",
            Self::PodDisruptionBudget => "policy/v1",
            _ if Self::RESOURCES.contains(&self) => "ika.io/v1alpha1",
            _ => "v1",
        }
    }

    /// The URL path of the collection.
    pub fn path(self, namespace: &str) -> String {
        let plural = format!("{self:?}s").to_lowercase();
        match (self, self.api_version()) {
            (Self::Node, _) => "/api/v1/nodes".to_owned(),
            (_, "v1") => format!("/api/v1/namespaces/{namespace}/{plural}"),
            (_, version) => format!("/apis/{version}/namespaces/{namespace}/{plural}"),
        }
    }

    /// Adds `apiVersion` and `kind` to an object or to a reference.
    pub(crate) fn typed(self, mut value: Value) -> Value {
        value["apiVersion"] = self.api_version().into();
        value["kind"] = format!("{self:?}").into();
        value
    }
}

/// An object as the API server returned it. A missing text field reads as the empty string.
#[derive(Debug, Clone, PartialEq)]
pub struct Object(pub Value);

impl Object {
    /// `metadata.name`
    pub fn name(&self) -> &str {
        self.text("/metadata/name")
    }

    pub(crate) fn uid(&self) -> &str {
        self.text("/metadata/uid")
    }

    pub(crate) fn text(&self, pointer: &str) -> &str {
        self.0.pointer(pointer).and_then(Value::as_str).unwrap_or_default()
    }

    pub(crate) fn list(&self, pointer: &str) -> &[Value] {
        self.0.pointer(pointer).and_then(Value::as_array).map_or(&[], Vec::as_slice)
    }

    pub(crate) fn label(&self, key: &str) -> &str {
        self.0["metadata"]["labels"][key].as_str().unwrap_or_default()
    }

    pub(crate) fn annotation(&self, key: &str) -> &str {
        self.0["metadata"]["annotations"][key].as_str().unwrap_or_default()
    }

    pub(crate) fn is_deleting(&self) -> bool {
        !self.text("/metadata/deletionTimestamp").is_empty()
    }

    pub(crate) fn condition(&self, name: &str) -> Option<&Value> {
        self.list("/status/conditions").iter().find(|condition| condition["type"] == name)
    }

    pub(crate) fn is_ready(&self) -> bool {
        !self.is_deleting() && self.condition("Ready").is_some_and(|ready| ready["status"] == "True")
    }

    /// Whether the object's controller has processed its current spec.
    pub(crate) fn is_observed(&self) -> bool {
        self.0["status"]["observedGeneration"] == self.0["metadata"]["generation"]
    }

    /// An entry of a Secret.
    pub fn secret_text(&self, key: &str) -> Option<String> {
        String::from_utf8(STANDARD.decode(self.0["data"][key].as_str()?).ok()?).ok()
    }

    /// The `ownerReferences` that make Kubernetes delete another object together with this one.
    pub(crate) fn as_owner(&self, kind: Kind) -> Value {
        json!([kind.typed(json!({ "name": self.name(), "uid": self.uid(), "controller": true }))])
    }
}

/// The `data` of a Secret.
pub(crate) fn secret_data<'a>(entries: impl IntoIterator<Item = (&'a str, String)>) -> Value {
    entries.into_iter().map(|(key, text)| (key, STANDARD.encode(text))).collect()
}

/// FNV-1a of the JSON text. A change of this function restarts every monitor and OSD.
pub(crate) fn digest(value: &Value) -> String {
    let mix = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    format!("{:016x}", value.to_string().bytes().fold(0xcbf2_9ce4_8422_2325, mix))
}
