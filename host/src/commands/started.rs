//! Starts that succeed only if every daemon runs, for programs that go on to use the cluster.

use anyhow::Result;
use client::Cluster;

use super::up::{UpOptions, launch};
use crate::{
    daemons::{
        keys::connect_as_host,
        launch::{Launched, READY_TIMEOUT},
        stop::stop_selected,
    },
    directory::folder::Folder,
    startup::join::JoinPlan,
};

/// A host on which every daemon runs. Dropping it stops nothing.
#[derive(Debug)]
pub struct Started {
    /// The cluster directory.
    pub folder: Folder,
    /// The daemons that this call started.
    pub started: Vec<String>,
    /// The daemons that were already running.
    pub running: Vec<String>,
    /// A connection to the cluster.
    pub cluster: Cluster,
}

impl Started {
    async fn new(Launched { folder, report, .. }: Launched) -> Result<Self> {
        report.check()?;
        // A host that joined has no administrator's key.
        let cluster = match folder.joined_as() {
            Some(_) => connect_as_host(&folder, READY_TIMEOUT).await?,
            None => Cluster::connect(&folder.config()).await?,
        };
        Ok(Self { folder, started: report.started, running: report.running, cluster })
    }

    /// Stops every daemon, and returns how many were running.
    pub async fn stop(&self) -> Result<usize> {
        stop_selected(&self.folder, |_| true).await
    }
}

/// Like [`launch`], but fails if any daemon cannot start. The other daemons keep running.
pub async fn up(options: &UpOptions, progress: impl FnMut(&str) + Send) -> Result<Started> {
    Started::new(launch(options, progress).await?).await
}

impl JoinPlan {
    /// Like [`launch`](Self::launch), but fails if any OSD cannot start. The other OSDs keep running.
    pub async fn carry_out(self, progress: impl FnMut(&str) + Send) -> Result<Started> {
        Started::new(self.launch(progress).await?).await
    }
}
