//! The destinations in a private file of the manager, for a start without a quorum.

use std::{
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
    time::Duration,
};

use client::{Error, Result};
use platform::{durable::Replacement, hangs::Operation};

use crate::Destination;

/// The disk that hangs may be the subject of the next alert.
const DISK_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) type Destinations = BTreeMap<String, Destination>;

pub(crate) struct LocalCopy {
    path: PathBuf,
    /// `None` if the file's content is unknown.
    stored: Option<Destinations>,
}

impl LocalCopy {
    /// The file has the cluster's id in its name, so a new cluster in the same directory does not take it.
    pub fn new(directory: &Path, cluster: &str) -> Self {
        Self { path: directory.join(format!("alerts-{cluster}.json")), stored: None }
    }

    async fn access<T: Send + 'static>(&self, work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static) -> Result<T> {
        let (path, failed) =
            (self.path.clone(), |cause: String| Error::retry(format!("{}: {cause}", self.path.display())));
        let operation = Operation::begin(&self.path, DISK_TIMEOUT, move || work(&path));
        let mut operation = operation.map_err(|error| failed(error.to_string()))?;
        tokio::time::timeout(DISK_TIMEOUT, operation.ended()).await.map_err(|error| failed(error.to_string()))?;
        operation.finish().map_err(|error| failed(error.to_string()))?.map_err(|error| failed(error.to_string()))
    }

    pub async fn load(&mut self) -> Result<Destinations> {
        let read = |path: &Path| match fs::read(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Destinations::new()),
            // The parser's message could quote a secret.
            bytes => serde_json::from_slice(&bytes?).map_err(|_| io::Error::other("the file is invalid")),
        };
        let destinations = self.access(read).await?;
        Ok(self.stored.insert(destinations).clone())
    }

    /// Writes only after a change.
    pub async fn store(&mut self, destinations: Destinations) -> Result<()> {
        if self.stored.as_ref() != Some(&destinations) {
            let text = serde_json::json!(destinations).to_string();
            self.stored = None;
            self.access(|path| {
                path.parent().map_or(Ok(()), fs::create_dir_all)?;
                Replacement::of(path).private().write(text)
            })
            .await?;
            self.stored = Some(destinations);
        }
        Ok(())
    }
}
