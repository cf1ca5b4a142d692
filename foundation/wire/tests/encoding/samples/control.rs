//! Samples of the control plane and its reports.

use std::{collections::BTreeMap, time::Duration};

use types::{
    BootNonce, CacheCounts, ClientId, DeviceCounts, EntityName, Epoch, Error, KeyValueCounts, OsdId, OsdUuid, PoolId,
    StoreCounts, StoreUsage, Uuid,
};
use wire::{
    ClusterDigest, CommandAnswer, CommandId, CommandRequest, ControlReply, ControlRequest, CopyProgress,
    FailureEvidence, IoCounters, OsdBoot, OsdFailure, OsdStatistics, PgStateFlags, PgStatistics, Secret, SlowOsd,
    StatisticsReport,
};

use super::{bulk, map_share, pg, small, version};

fn io() -> IoCounters {
    IoCounters { read_ops: 1, read_bytes: 2, write_ops: 3, write_bytes: 4, recovered_objects: 5, recovered_bytes: 6 }
}

fn usage() -> StoreUsage {
    StoreUsage { total_bytes: 1 << 40, used_bytes: 1 << 30, metadata_bytes: 1 << 20, ..StoreUsage::default() }
}

fn store_counts() -> StoreCounts {
    let lookups = |hits| CacheCounts { hits, misses: hits + 1 };
    StoreCounts {
        device: DeviceCounts { reads: 1, read_bytes: 2, writes: 3, written_bytes: 4, flushes: 5 },
        key_value: KeyValueCounts { written_bytes: 6, cache: lookups(7), memory_bytes: 9 },
        headers: lookups(10),
        segments: lookups(12),
        data: lookups(14),
        groups: 16,
        records: 17,
    }
}

fn osd_statistics() -> OsdStatistics {
    OsdStatistics {
        osd: OsdId(2),
        usage: usage(),
        pgs: 128,
        commit_latency_microseconds: 350,
        device_cost_microseconds: 35,
        slow_ops: 1,
        recovered_bytes: 0,
        refused_connections: 0,
    }
}

fn pg_statistics() -> PgStatistics {
    PgStatistics {
        pg: pg(),
        state: PgStateFlags::ACTIVE.with(PgStateFlags::LAGGY),
        epoch: Epoch(17),
        last_update: version(10),
        up: vec![OsdId(0), OsdId(1)],
        acting: vec![OsdId(1)],
        objects: 1,
        bytes: 2,
        degraded_copies: 3,
        misplaced_copies: 4,
        unfound_objects: 5,
        last_epoch_clean: Epoch(6),
        io: io(),
        left_bytes: 7,
        scrub: None,
    }
}

pub fn command(prefix: String, value: String) -> ControlRequest {
    ControlRequest::Command(CommandRequest {
        id: CommandId { asker: 0xdead_beef, sequence: 2 },
        prefix,
        arguments: BTreeMap::from([("pool".to_owned(), value)]),
        input: small("input"),
    })
}

/// Every request of the control plane.
pub fn control_requests() -> Vec<(&'static str, ControlRequest)> {
    let (osd, nonce) = (OsdId(2), BootNonce(77));
    let evidence = |evidence| OsdFailure { reporter: OsdId(1), target: osd, nonce, evidence };
    let boot = OsdBoot {
        osd,
        uuid: OsdUuid(Uuid([5; 16])),
        nonce,
        address: "127.0.0.1:6800".parse().expect("an address"),
        host: "host-a".into(),
        total_bytes: 1 << 40,
        newest_map: Epoch(17),
    };
    let digest = ClusterDigest {
        osds: vec![osd_statistics()],
        pools: vec![(PoolId(1), 2, 3)],
        pg_states: vec![(PgStateFlags::ACTIVE, 128)],
        pgs_not_clean: vec![pg_statistics()],
        rates: io(),
        degraded_copies: 1,
        misplaced_copies: 2,
        copies: 3,
        unfound_objects: 4,
        scrub_errors: 0,
        copying: Some(CopyProgress { left_bytes: 1, copied_bytes: 2, seconds: 3 }),
        slow_osds: vec![SlowOsd { osd: OsdId(2), cost_microseconds: 70_000, usual_microseconds: 900 }],
        ..ClusterDigest::default()
    };
    vec![
        ("command", command("osd pool create".into(), "demo".into())),
        ("new_client", ControlRequest::NewClient(CommandId { asker: 1, sequence: 2 })),
        ("get_maps", ControlRequest::GetMaps { have: Epoch(4) }),
        ("boot", ControlRequest::Boot(boot)),
        ("beacon", ControlRequest::Beacon { osd, nonce, epoch: Epoch(17), lowest_needed: Epoch(3), usage: usage() }),
        ("failure silent", ControlRequest::Failure(evidence(FailureEvidence::Silent(Duration::from_secs(5))))),
        ("failure refused", ControlRequest::Failure(evidence(FailureEvidence::Refused))),
        ("failure closed", ControlRequest::Failure(evidence(FailureEvidence::Closed))),
        ("failure recovered", ControlRequest::Failure(evidence(FailureEvidence::Recovered))),
        ("farewell", ControlRequest::Farewell { osd, nonce }),
        ("died", ControlRequest::Died { osd, nonce }),
        ("up_thru", ControlRequest::UpThru { osd, nonce, epoch: Epoch(17) }),
        ("pg_temp", ControlRequest::PgTemp { osd, epoch: Epoch(17), sets: vec![(pg(), vec![OsdId(1), OsdId(0)])] }),
        ("pg_created", ControlRequest::PgCreated { pgs: vec![pg()] }),
        ("merge_ready", ControlRequest::MergeReady { osd, pgs: vec![(pg(), Epoch(17), version(10))] }),
        (
            "manager_beacon",
            ControlRequest::ManagerBeacon {
                name: "x".into(),
                address: "[::1]:7000".parse().expect("an address"),
                nonce,
                digest: Some(Box::new(digest)),
            },
        ),
        (
            "statistics",
            ControlRequest::Statistics(Box::new(StatisticsReport {
                osd: osd_statistics(),
                pgs: vec![pg_statistics()],
                store: None,
            })),
        ),
        (
            "statistics of the store",
            ControlRequest::Statistics(Box::new(StatisticsReport {
                osd: osd_statistics(),
                pgs: Vec::new(),
                store: Some(store_counts()),
            })),
        ),
        ("consensus", ControlRequest::Consensus { method: "append".into(), body: bulk(9) }),
        (
            "forwarded",
            ControlRequest::Forwarded {
                release: None,
                asker: EntityName::osd(osd),
                request: Box::new(ControlRequest::Farewell { osd, nonce }),
            },
        ),
        ("get_ticket", ControlRequest::GetTicket(None)),
        (
            "get_bound_ticket",
            ControlRequest::GetTicket(Some(wire::ClientClaim {
                client: ClientId(4711),
                proof: Secret { bytes: small("proof") },
            })),
        ),
        ("get_ticket_keys", ControlRequest::GetTicketKeys),
        ("get_cluster_key", ControlRequest::GetClusterKey),
        ("get_manager_ticket", ControlRequest::GetManagerTicket),
        (
            "cluster_listener",
            ControlRequest::ClusterListener(wire::ClusterListener {
                osd,
                nonce,
                address: Some(([10, 1, 0, 2], 7000).into()),
                is_connected: true,
            }),
        ),
        (
            "mds_beacon",
            ControlRequest::MdsBeacon(wire::MdsBeacon {
                name: "a".into(),
                address: "[::1]:7000".parse().expect("an address"),
                client: ClientId(4711),
                is_stopping: true,
                volumes: vec![wire::VolumeReport {
                    volume: types::VolumeId(2),
                    state: wire::VolumeState::Damaged,
                    clients: 3,
                    inodes: 4,
                    used_bytes: 5,
                    snapshots: 6,
                    requests: 7,
                    message: "why".into(),
                }],
            }),
        ),
        (
            "get_mds_ticket",
            ControlRequest::GetMdsTicket(wire::ClientClaim {
                client: ClientId(4711),
                proof: Secret { bytes: small("proof") },
            }),
        ),
    ]
}

/// Every reply of the control plane.
pub fn control_replies() -> Vec<(&'static str, ControlReply)> {
    vec![
        ("done", ControlReply::Done),
        ("answer", ControlReply::Answer(CommandAnswer { status: "pool created".into(), output: small("{}") })),
        ("client", ControlReply::Client(ClientId(4711), None)),
        ("client_with_proof", ControlReply::Client(ClientId(4711), Some(Secret { bytes: small("proof") }))),
        ("maps", ControlReply::Maps(map_share())),
        ("consensus", ControlReply::Consensus(small("vote"))),
        ("failed", ControlReply::Failed(Error::denied("it may not"))),
        (
            "ticket",
            ControlReply::Ticket {
                ticket: small("ticket"),
                secret: Secret { bytes: small("secret") },
                renew_after: Duration::from_secs(1800),
            },
        ),
        (
            "ticket_keys",
            ControlReply::TicketKeys { keys: Secret { bytes: small("keys") }, renew_after: Duration::from_secs(60) },
        ),
        ("cluster_key", ControlReply::ClusterKey(Secret { bytes: small("key") })),
    ]
}
