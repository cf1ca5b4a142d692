//! Requests to the Kubernetes API server, with objects as JSON.

use std::{collections::BTreeMap, time::Duration};

use anyhow::{Context, Result};
use kube::{
    Client,
    api::{DeleteParams, GetParams, ListParams, PostParams, Preconditions},
    core::Request,
};
use reconciler::{Kind, Object};
use serde_json::Value;

const TIMEOUT: Duration = Duration::from_secs(30);
/// Objects in one reply to a list request.
const PAGE_OBJECTS: u32 = 500;

/// The API server, as seen from one namespace.
#[derive(Clone)]
pub struct Api {
    client: Client,
    namespace: String,
}

/// Whether a request failed because its object was changed or deleted after it was observed.
pub fn is_outdated(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(kube::Error::Api(status)) if status.reason == "Conflict" || status.code == 404)
}

/// The error as one line. The `Display` of an API error includes its `Debug` output.
pub fn describe(error: &anyhow::Error) -> String {
    match error.downcast_ref() {
        Some(kube::Error::Api(status)) => format!("{error}: {}", status.message),
        _ => format!("{error:#}"),
    }
}

fn name_of(object: &Value) -> &str {
    object["metadata"]["name"].as_str().unwrap_or_default()
}

impl Api {
    /// Connects with the pod's service account, or with the kubeconfig outside a pod.
    pub async fn connect() -> Result<Self> {
        let client = Client::try_default().await.context("configure the Kubernetes client")?;
        Ok(Self { namespace: client.default_namespace().to_owned(), client })
    }

    pub fn in_namespace(&self, namespace: &str) -> Self {
        Self { client: self.client.clone(), namespace: namespace.to_owned() }
    }

    pub fn namespace(&self) -> &str {
        &self.namespace
    }

    fn collection(&self, kind: Kind) -> Request {
        Request::new(kind.path(self.namespace()))
    }

    async fn send(&self, request: http::Request<Vec<u8>>) -> Result<Value> {
        let reply = tokio::time::timeout(TIMEOUT, self.client.request::<Value>(request)).await;
        Ok(reply.context("the API server did not reply")??)
    }

    /// Lists the current objects by name. The reply never comes from an outdated cache.
    pub async fn list(&self, kind: Kind, labels: Option<String>) -> Result<BTreeMap<String, Object>> {
        let mut parameters = ListParams { label_selector: labels, limit: Some(PAGE_OBJECTS), ..ListParams::default() };
        let mut objects = BTreeMap::new();
        loop {
            let request = self.collection(kind).list(&parameters)?;
            let mut page = self.send(request).await.with_context(|| format!("list {kind:?}"))?;
            if let Value::Array(items) = page["items"].take() {
                objects.extend(items.into_iter().map(|item| (name_of(&item).to_owned(), Object(item))));
            }
            match page["metadata"]["continue"].as_str() {
                None | Some("") => return Ok(objects),
                Some(token) => parameters.continue_token = Some(token.to_owned()),
            }
        }
    }

    pub async fn get(&self, kind: Kind, name: &str) -> Result<Option<Object>> {
        match self.send(self.collection(kind).get(name, &GetParams::default())?).await {
            Err(error) if is_outdated(&error) => Ok(None),
            found => found.map(|found| Some(Object(found))).with_context(|| format!("get {kind:?} {name}")),
        }
    }

    pub async fn create(&self, kind: Kind, object: &Value) -> Result<()> {
        let request = self.collection(kind).create(&PostParams::default(), object.to_string().into_bytes())?;
        self.send(request).await.map(drop).with_context(|| format!("create {kind:?} {}", name_of(object)))
    }

    pub async fn replace(&self, kind: Kind, object: &Value) -> Result<()> {
        let (name, body) = (name_of(object), object.to_string().into_bytes());
        let request = self.collection(kind).replace(name, &PostParams::default(), body)?;
        self.send(request).await.map(drop).with_context(|| format!("update {kind:?} {name}"))
    }

    pub async fn replace_status(&self, kind: Kind, object: &Value) -> Result<()> {
        let (name, body) = (name_of(object), object.to_string().into_bytes());
        let request = self.collection(kind).replace_subresource("status", name, &PostParams::default(), body)?;
        self.send(request).await.map(drop).with_context(|| format!("update the status of {kind:?} {name}"))
    }

    pub async fn delete(&self, kind: Kind, name: &str, uid: &str) -> Result<()> {
        let preconditions = Some(Preconditions { uid: Some(uid.to_owned()), resource_version: None });
        let request = self.collection(kind).delete(name, &DeleteParams { preconditions, ..DeleteParams::default() })?;
        self.send(request).await.map(drop).with_context(|| format!("delete {kind:?} {name}"))
    }
}
