//! The exports that the monitors list, and the configuration files that serve them.

use std::{net::SocketAddr, path::PathBuf, time::Duration};

use client::{Cluster, CommandArguments, Error, Result};
use replies::{
    auth::Key,
    fs::{NfsBackend, NfsClients, NfsExport},
};
use serde_json::json;
use tokio::time::timeout;

use crate::lease::POOL;

/// The service whose beacons monitors up to release 6 take as reports of failed exports.
const FAILURE_SERVICE: &str = "nfs-export-failure";
/// The monitors' limit for the name in a beacon.
const BEACON_NAME_BYTES_MAX: usize = 256;
/// A report ends before the next attempt to mount its export.
const REPORT_TIMEOUT: Duration = Duration::from_secs(10);

/// The settings of one NFS server.
#[derive(Debug, Clone)]
pub struct Settings {
    /// Selects the exports.
    pub cluster_id: String,
    /// An absolute path. Holds the configuration, and the list of NFS 4 clients that may reclaim state after a restart.
    pub data: PathBuf,
    /// The directory of our `libcephfs.so.2`.
    pub libraries: PathBuf,
    /// The TCP port of NFS.
    pub port: u16,
    /// The TCP port of the mount protocol of NFS 3. `None` serves only NFS 4.
    pub mount_port: Option<u16>,
}

/// An export with the key of its entity.
#[derive(Debug, Clone)]
pub(crate) struct Export {
    export: NfsExport,
    key: String,
}

/// The entity with which Ganesha keeps its client records in the cluster.
pub(crate) struct RecordsUser {
    /// The entity's name without `client.`.
    pub id: String,
    pub key: String,
}

pub(crate) async fn fetch_key(cluster: &Cluster, user_id: &str) -> Result<String> {
    let entity = CommandArguments::from([("entity".to_owned(), format!("client.{user_id}"))]);
    cluster.command_as("auth get-key", entity).await.map(|Key { key }| key)
}

/// The exports of a cluster id, with their keys.
pub(crate) async fn fetch_exports(cluster: &Cluster, cluster_id: &str) -> Result<Vec<Export>> {
    let arguments = [("cluster_id", cluster_id), ("detailed", "true")].map(|(name, value)| (name.into(), value.into()));
    let listed: Vec<NfsExport> = cluster.command_as("nfs export ls", arguments.into()).await?;
    let mut exports = Vec::new();
    for export in listed {
        match fetch_key(cluster, &export.fsal.user_id).await {
            Ok(key) => exports.push(Export { export, key }),
            Err(Error { kind: client::ErrorKind::NotFound, .. }) => {
                tracing::debug!(pseudo = export.pseudo, "the export has no key and is not served");
            }
            Err(error) => return Err(error),
        }
    }
    Ok(exports)
}

/// Raises the health check `NFS_EXPORT_DOWN` for 25 seconds.
pub(crate) async fn report_failure(cluster: Cluster, cluster_id: String, pseudo: String) {
    let report = async {
        match cluster.report_condition("NFS_EXPORT_DOWN", &format!("{cluster_id}{pseudo}"), "cannot mount").await {
            Err(error) if client::is_unknown_message(&error) => {}
            outcome => return outcome,
        }
        let name = format!("{}:{pseudo}", cluster.client_id().0);
        let name = &name[..name.floor_char_boundary(BEACON_NAME_BYTES_MAX)];
        let status = json!({ "cluster_id": cluster_id, "pseudo": pseudo }).to_string();
        let arguments = [("service", FAILURE_SERVICE), ("daemon", name), ("status", &status)];
        cluster.run_command("service beacon", &arguments).await.map(drop)
    };
    match timeout(REPORT_TIMEOUT, report).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => tracing::warn!(%error, "cannot report the export to the monitors"),
        Err(_) => tracing::warn!("cannot report the export, because the monitors do not reply"),
    }
}

/// The `ceph.conf` that the library reads inside Ganesha. A mount must not hold up Ganesha's start for long. After a
/// failover it may have to wait for that of a metadata server.
pub(crate) fn ceph_conf(
    cluster: impl std::fmt::Display,
    monitors: impl Iterator<Item = SocketAddr>,
    records: Option<&RecordsUser>,
) -> String {
    let monitors = monitors.map(|address| address.to_string()).collect::<Vec<_>>().join(", ");
    let seconds = if records.is_some() { 60 } else { 30 };
    let user = records.map(|RecordsUser { id, key }| format!("[client.{id}]\nkey = {key}\n")).unwrap_or_default();
    format!("[global]\nfsid = {cluster}\nmon_host = {monitors}\nclient_mount_timeout = {seconds}\n{user}")
}

impl Settings {
    /// Ganesha's caches are off: the library's cache is coherent with other mounts, and Ganesha's is not. Ganesha also
    /// closes the files of NFS 3 clients every few seconds. By default it keeps them open until descriptors run short,
    /// and an open file keeps its space after another client has removed it.
    ///
    /// Without `CAP_SYS_RESOURCE`, Ganesha 6 starts only with `Allow_Set_Io_Flusher_Fail`. Ganesha 4 logs that parameter
    /// as unknown, and continues.
    pub(crate) fn ganesha_conf(
        &self,
        cluster: impl std::fmt::Display,
        exports: &[Export],
        records: Option<&RecordsUser>,
    ) -> String {
        let (data, port, cluster_id) = (self.data.display(), self.port, &self.cluster_id);
        // Clients reclaim their state only from a server with the same owner and scope.
        let recovery = match records {
            None => format!("RecoveryRoot = \"{data}/recovery\"; }}"),
            Some(RecordsUser { id, .. }) => format!(
                "RecoveryBackend = rados_kv;\n  \
                 Server_Owner = \"{cluster_id}.{cluster}\"; Server_Scope = \"{cluster_id}.{cluster}\";\n}}\n\
                 RADOS_KV {{\n  ceph_conf = \"{data}/ceph.conf\"; userid = \"{id}\";\n  \
                 pool = \"{POOL}\"; namespace = \"{cluster_id}\"; nodeid = \"{cluster_id}\";\n}}"
            ),
        };
        let protocols = if self.mount_port.is_some() { "3, 4" } else { "4" };
        let mount_port = self.mount_port.map(|port| format!(" MNT_Port = {port};")).unwrap_or_default();
        let mut text = format!(
            "# Generated by `ika nfs run`. Change exports with `ika nfs export`.\n\
             NFS_CORE_PARAM {{\n  Protocols = {protocols}; NFS_Port = {port};{mount_port} mount_path_pseudo = true;\n  \
             Enable_UDP = false; Enable_NLM = false; Enable_RQUOTA = false; Allow_Set_Io_Flusher_Fail = true;\n}}\n\
             NFSV4 {{ Only_Numeric_Owners = true; {recovery}\n\
             NFS_KRB5 {{ Active_krb5 = false; }}\n\
             MDCACHE {{ Dir_Chunk = 0; FD_LWMark_Percent = 0; LRU_Run_Interval = 5; }}\n\
             CEPH {{ ceph_conf = \"{data}/ceph.conf\"; }}\n"
        );
        for Export { export, key } in exports {
            let NfsExport { export_id, pseudo, path, fsal: NfsBackend { user_id, fs_name, .. }, clients, .. } = export;
            text += &format!(
                "EXPORT {{\n  Export_Id = {export_id}; Path = \"{path}\"; Pseudo = \"{pseudo}\";\n  \
                 Protocols = {protocols}; Transports = TCP; SecType = sys; Access_Type = None; Attr_Expiration_Time = 0;\n  \
                 FSAL {{ Name = CEPH; Filesystem = \"{fs_name}\"; User_Id = \"{user_id}\"; Secret_Access_Key = \"{key}\"; }}\n"
            );
            for NfsClients { addresses, access_type, squash, .. } in clients {
                let addresses = addresses.join(", ");
                text +=
                    &format!("  CLIENT {{ Clients = {addresses}; Access_Type = {access_type}; Squash = {squash}; }}\n");
            }
            text += "}\n";
        }
        text
    }
}
