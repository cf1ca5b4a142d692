//! The messages of CSI 1.12 that the driver uses, with the specification's names and field numbers.
//!
//! A `oneof` is declared as optional fields and an enumeration as `i32`, which have the same encoding. The `secrets`
//! fields are left out, so that they never reach a log. Every number of the specification is in this file.
//!
//! The messages are not generated: the crates with generated code (k8s-csi, bpfman-csi) have CSI 1.8 at most, and need
//! older versions of prost and tonic.

#![expect(missing_docs, reason = "the CSI specification documents the fields")]

use std::collections::BTreeMap;

/// A `map<string, string>`.
pub type Strings = BTreeMap<String, String>;

macro_rules! messages {
    ($($name:ident { $($field:ident: $type:ty = ($($encoding:tt)*),)* })*) => {$(
        #[derive(Clone, PartialEq, prost::Message)]
        pub struct $name {
            $(#[prost($($encoding)*)] pub $field: $type,)*
        }
    )*};
}

messages! {
    Empty {}
    Timestamp {
        seconds: i64 = (int64, tag = "1"),
        nanos: i32 = (int32, tag = "2"),
    }
    GetPluginInfoResponse {
        name: String = (string, tag = "1"),
        vendor_version: String = (string, tag = "2"),
    }
    CapabilityType {
        value: i32 = (int32, tag = "1"),
    }
    // PluginCapability, ControllerServiceCapability and NodeServiceCapability. Only the first has field 2.
    Capability {
        service_or_rpc: Option<CapabilityType> = (message, optional, tag = "1"),
        volume_expansion: Option<CapabilityType> = (message, optional, tag = "2"),
    }
    CapabilitiesResponse {
        capabilities: Vec<Capability> = (message, repeated, tag = "1"),
    }
    ProbeResponse {
        ready: Option<bool> = (message, optional, tag = "1"),
    }
    MountVolume {
        fs_type: String = (string, tag = "1"),
        mount_flags: Vec<String> = (string, repeated, tag = "2"),
    }
    AccessMode {
        mode: i32 = (int32, tag = "1"),
    }
    VolumeCapability {
        block: Option<Empty> = (message, optional, tag = "1"),
        mount: Option<MountVolume> = (message, optional, tag = "2"),
        access_mode: Option<AccessMode> = (message, optional, tag = "3"),
    }
    CapacityRange {
        required_bytes: i64 = (int64, tag = "1"),
        limit_bytes: i64 = (int64, tag = "2"),
    }
    SourceId {
        id: String = (string, tag = "1"),
    }
    VolumeContentSource {
        snapshot: Option<SourceId> = (message, optional, tag = "1"),
        volume: Option<SourceId> = (message, optional, tag = "2"),
    }
    Volume {
        capacity_bytes: i64 = (int64, tag = "1"),
        volume_id: String = (string, tag = "2"),
        content_source: Option<VolumeContentSource> = (message, optional, tag = "4"),
    }
    CreateVolumeRequest {
        name: String = (string, tag = "1"),
        capacity_range: Option<CapacityRange> = (message, optional, tag = "2"),
        volume_capabilities: Vec<VolumeCapability> = (message, repeated, tag = "3"),
        parameters: Strings = (btree_map = "string, string", tag = "4"),
        volume_content_source: Option<VolumeContentSource> = (message, optional, tag = "6"),
        mutable_parameters: Strings = (btree_map = "string, string", tag = "8"),
    }
    // CreateVolumeResponse, and an entry of ListVolumesResponse.
    VolumeResponse {
        volume: Option<Volume> = (message, optional, tag = "1"),
    }
    DeleteVolumeRequest {
        volume_id: String = (string, tag = "1"),
    }
    ControllerPublishVolumeRequest {
        volume_id: String = (string, tag = "1"),
        node_id: String = (string, tag = "2"),
        volume_capability: Option<VolumeCapability> = (message, optional, tag = "3"),
        readonly: bool = (bool, tag = "4"),
    }
    ControllerPublishVolumeResponse {
        publish_context: Strings = (btree_map = "string, string", tag = "1"),
    }
    ControllerUnpublishVolumeRequest {
        volume_id: String = (string, tag = "1"),
        node_id: String = (string, tag = "2"),
    }
    ValidateVolumeCapabilitiesRequest {
        volume_id: String = (string, tag = "1"),
        volume_capabilities: Vec<VolumeCapability> = (message, repeated, tag = "3"),
    }
    Confirmed {
        volume_capabilities: Vec<VolumeCapability> = (message, repeated, tag = "2"),
    }
    ValidateVolumeCapabilitiesResponse {
        confirmed: Option<Confirmed> = (message, optional, tag = "1"),
        message: String = (string, tag = "2"),
    }
    ListVolumesRequest {
        max_entries: i32 = (int32, tag = "1"),
        starting_token: String = (string, tag = "2"),
    }
    ListVolumesResponse {
        entries: Vec<VolumeResponse> = (message, repeated, tag = "1"),
        next_token: String = (string, tag = "2"),
    }
    Snapshot {
        size_bytes: i64 = (int64, tag = "1"),
        snapshot_id: String = (string, tag = "2"),
        source_volume_id: String = (string, tag = "3"),
        creation_time: Option<Timestamp> = (message, optional, tag = "4"),
        ready_to_use: bool = (bool, tag = "5"),
    }
    CreateSnapshotRequest {
        source_volume_id: String = (string, tag = "1"),
        name: String = (string, tag = "2"),
        parameters: Strings = (btree_map = "string, string", tag = "4"),
    }
    // CreateSnapshotResponse, and an entry of ListSnapshotsResponse.
    SnapshotResponse {
        snapshot: Option<Snapshot> = (message, optional, tag = "1"),
    }
    DeleteSnapshotRequest {
        snapshot_id: String = (string, tag = "1"),
    }
    ListSnapshotsRequest {
        max_entries: i32 = (int32, tag = "1"),
        starting_token: String = (string, tag = "2"),
        source_volume_id: String = (string, tag = "3"),
        snapshot_id: String = (string, tag = "4"),
    }
    ListSnapshotsResponse {
        entries: Vec<SnapshotResponse> = (message, repeated, tag = "1"),
        next_token: String = (string, tag = "2"),
    }
    ControllerExpandVolumeRequest {
        volume_id: String = (string, tag = "1"),
        capacity_range: Option<CapacityRange> = (message, optional, tag = "2"),
    }
    ControllerExpandVolumeResponse {
        capacity_bytes: i64 = (int64, tag = "1"),
        node_expansion_required: bool = (bool, tag = "2"),
    }
    NodeStageVolumeRequest {
        volume_id: String = (string, tag = "1"),
        publish_context: Strings = (btree_map = "string, string", tag = "2"),
        staging_target_path: String = (string, tag = "3"),
        volume_capability: Option<VolumeCapability> = (message, optional, tag = "4"),
    }
    // NodeUnstageVolumeRequest, NodeUnpublishVolumeRequest and NodeGetVolumeStatsRequest.
    VolumePathRequest {
        volume_id: String = (string, tag = "1"),
        path: String = (string, tag = "2"),
    }
    NodePublishVolumeRequest {
        volume_id: String = (string, tag = "1"),
        publish_context: Strings = (btree_map = "string, string", tag = "2"),
        staging_target_path: String = (string, tag = "3"),
        target_path: String = (string, tag = "4"),
        volume_capability: Option<VolumeCapability> = (message, optional, tag = "5"),
        readonly: bool = (bool, tag = "6"),
    }
    VolumeUsage {
        available: i64 = (int64, tag = "1"),
        total: i64 = (int64, tag = "2"),
        used: i64 = (int64, tag = "3"),
        unit: i32 = (int32, tag = "4"),
    }
    VolumeCondition {
        abnormal: bool = (bool, tag = "1"),
        message: String = (string, tag = "2"),
    }
    NodeGetVolumeStatsResponse {
        usage: Vec<VolumeUsage> = (message, repeated, tag = "1"),
        volume_condition: Option<VolumeCondition> = (message, optional, tag = "2"),
    }
    NodeGetInfoResponse {
        node_id: String = (string, tag = "1"),
    }
    NodeExpandVolumeRequest {
        volume_id: String = (string, tag = "1"),
        volume_path: String = (string, tag = "2"),
        capacity_range: Option<CapacityRange> = (message, optional, tag = "3"),
    }
    NodeExpandVolumeResponse {
        capacity_bytes: i64 = (int64, tag = "1"),
    }
}

impl AccessMode {
    pub const SINGLE_NODE_WRITER: i32 = 1;
    pub const SINGLE_NODE_READER_ONLY: i32 = 2;
    pub const MULTI_NODE_READER_ONLY: i32 = 3;
    pub const MULTI_NODE_SINGLE_WRITER: i32 = 4;
    pub const MULTI_NODE_MULTI_WRITER: i32 = 5;
    pub const SINGLE_NODE_SINGLE_WRITER: i32 = 6;
    pub const SINGLE_NODE_MULTI_WRITER: i32 = 7;
}

impl VolumeUsage {
    pub const BYTES: i32 = 1;
    pub const INODES: i32 = 2;
}

/// `ControllerServiceCapability.RPC.Type`
#[derive(Debug, Clone, Copy, PartialEq, Eq, prost::Enumeration)]
#[non_exhaustive]
pub enum ControllerRpc {
    CreateDeleteVolume = 1,
    PublishUnpublishVolume = 2,
    ListVolumes = 3,
    CreateDeleteSnapshot = 5,
    ListSnapshots = 6,
    CloneVolume = 7,
    PublishReadonly = 8,
    ExpandVolume = 9,
    SingleNodeMultiWriter = 13,
}

/// `NodeServiceCapability.RPC.Type`
#[derive(Debug, Clone, Copy, PartialEq, Eq, prost::Enumeration)]
#[non_exhaustive]
pub enum NodeRpc {
    StageUnstageVolume = 1,
    GetVolumeStats = 2,
    ExpandVolume = 3,
    VolumeCondition = 4,
    SingleNodeMultiWriter = 5,
    VolumeMountGroup = 6,
}

impl CapabilitiesResponse {
    /// The capabilities of a controller or a node.
    pub(crate) fn of(calls: impl IntoIterator<Item: Into<i32>>) -> Self {
        let capability = |value| Capability { service_or_rpc: Some(CapabilityType { value }), volume_expansion: None };
        Self { capabilities: calls.into_iter().map(|call| capability(call.into())).collect() }
    }

    /// The capabilities of the plugin: it has a controller, and expands volumes that are in use.
    pub(crate) fn of_plugin() -> Self {
        const CONTROLLER_SERVICE: i32 = 1;
        const ONLINE_EXPANSION: i32 = 1;
        let mut reply = Self::of([CONTROLLER_SERVICE]);
        let volume_expansion = Some(CapabilityType { value: ONLINE_EXPANSION });
        reply.capabilities.push(Capability { service_or_rpc: None, volume_expansion });
        reply
    }
}
