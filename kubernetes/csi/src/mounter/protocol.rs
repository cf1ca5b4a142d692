//! The calls of the node service to the mounter. The two are upgraded separately, so fields may only be added.

use crate::{fault::Fault, ids::VolumeId};

/// The mounter's socket, within its state directory.
pub(crate) const SOCKET: &str = "mounter.sock";
/// Takes a [`Staging`] and returns a [`Report`].
pub(crate) const START: &str = "/ika.csi.v1.Mounter/Start";
/// Takes a volume id and returns a [`Report`].
pub(crate) const INSPECT: &str = "/ika.csi.v1.Mounter/Inspect";
/// Takes a volume id.
pub(crate) const STOP: &str = "/ika.csi.v1.Mounter/Stop";

/// A volume that the mounter serves. It is also the content of the volume's file in the state directory.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Staging {
    #[prost(string, tag = "1")]
    pub volume: String,
    #[prost(string, tag = "2")]
    pub path: String,
    #[prost(bool, tag = "3")]
    pub is_block: bool,
    /// What an empty block volume is formatted with. Empty for a raw device.
    #[prost(string, tag = "4")]
    pub file_system: String,
    #[prost(string, repeated, tag = "5")]
    pub options: Vec<String>,
    /// The node and the token of the attachment. A file volume has none under `attachRequired: false`.
    #[prost(string, tag = "6")]
    pub node: String,
    #[prost(string, tag = "7")]
    pub token: String,
    /// Maps a read-only attachment writable, so that its file system can replay the journal.
    #[prost(bool, tag = "8")]
    pub is_recovery: bool,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Report {
    #[prost(message, required, tag = "1")]
    pub staging: Staging,
    /// The device of a block volume.
    #[prost(string, tag = "2")]
    pub device: String,
    /// Whether the device refuses writes.
    #[prost(bool, tag = "3")]
    pub is_read_only: bool,
    /// Why the volume is not served. Empty while it is.
    #[prost(string, tag = "4")]
    pub failure: String,
}

/// How the mount table names a file volume.
pub(crate) fn share_source(volume: &VolumeId) -> String {
    format!("{}:/volumes/{}", volume.location, volume.name)
}

pub(crate) fn stale_attachment(volume: &str) -> Fault {
    Fault::precondition(format!(
        "volume `{volume}` is still staged from an earlier attachment; stop its workloads on this node first"
    ))
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::*;

    #[test]
    fn the_state_file_format_is_stable() {
        let [volume, path, file_system, node, token] = ["v", "/p", "xfs", "n", "t"].map(str::to_owned);
        let staging = Staging {
            volume,
            path,
            is_block: true,
            file_system,
            options: vec!["ro".into()],
            node,
            token,
            ..Staging::default()
        };
        assert_eq!(staging.encode_to_vec(), b"\x0a\x01v\x12\x02/p\x18\x01\x22\x03xfs\x2a\x02ro\x32\x01n\x3a\x01t");
        let flags = Staging { is_recovery: true, ..Staging::default() };
        assert_eq!(flags.encode_to_vec(), b"\x40\x01");
    }
}
