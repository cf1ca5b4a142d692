//! How a container reaches the store of an OSD: its device, and the volume with its metadata.

use serde_json::{Value, json};

use crate::{
    context::Context,
    pods,
    record::{OsdRecord, Source},
};

/// Where the pod finds the OSD's device. A privileged container's `/dev` is the runtime's, so the path is outside it.
pub(crate) const DEVICE_PATH: &str = "/mnt/block";

/// The id of an entity has up to 64 bytes, and that of a host begins with `host.`.
const HOST_BYTES_MAX: usize = 59;

/// Begins the names of an OSD's claims.
pub(crate) fn name(cluster: &str, entry: &OsdRecord) -> String {
    format!("{cluster}-osd-{}", entry.uuid)
}

/// The host name of an OSD's keys, which also begins the name of their Secret.
pub(crate) fn key_host(cluster: &str, entry: &OsdRecord) -> String {
    Some(name(cluster, entry)).filter(|name| name.len() <= HOST_BYTES_MAX).unwrap_or(format!("osd-{}", entry.uuid))
}

/// Gives the pod's first container the device. Returns the volume of the data directory.
pub(crate) fn attach(context: &Context<'_>, entry: &OsdRecord, pod: &mut Value) -> Value {
    let Source::Device { path, .. } = &entry.source else {
        let claim = |part| json!({ "claimName": format!("{}-{part}", name(context.name(), entry)) });
        pod["containers"][0]["volumeDevices"] = json!([{ "name": "device", "devicePath": DEVICE_PATH }]);
        pods::push(&mut pod["volumes"], json!({ "name": "device", "persistentVolumeClaim": claim("data") }));
        return json!({ "persistentVolumeClaim": claim("metadata") });
    };
    // Only a privileged container may open a device of the host.
    pod["containers"][0]["securityContext"] = json!({ "privileged": true, "readOnlyRootFilesystem": true });
    pods::mount(pod, "device", json!({ "hostPath": { "path": path, "type": "BlockDevice" } }), DEVICE_PATH);
    if !entry.is_encrypted {
        return pods::host_directory(context, &format!("osd.{}", entry.uuid));
    }
    // The partitions and the decrypted devices appear while the pod runs. It cannot wait for the node's udev.
    pods::mount(pod, "devices", json!({ "hostPath": { "path": "/dev", "type": "Directory" } }), "/dev");
    pods::set_variable(&mut pod["containers"][0], "DM_DISABLE_UDEV", "1");
    json!({ "emptyDir": {} })
}

/// The shell command that mounts the metadata of an encrypted OSD, which `ika osd prepare` has unlocked.
pub(crate) fn mount_command(entry: &OsdRecord, directory: &str) -> Option<String> {
    let mount = "mount -t ext4 -o noatime,nodev,nosuid,noexec,errors=remount-ro";
    entry.is_encrypted.then(|| format!("{mount} /dev/mapper/ika-{}-metadata {directory}", entry.uuid))
}
