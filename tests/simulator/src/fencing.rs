//! The fencing workload: a series of clients write one object. Each begins once its predecessor is blocklisted. The
//! predecessor does not notice, and keeps sending with its old map.
//!
//! The check: in the order of the PG log, no write follows one of a later client.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use map::PublishedMap;
use types::{ClientId, LogVersion, ObjectName, RequestId, SnapshotId};
use wire::{ClientOp, Message, OpFlags, OpTarget, SnapshotContext, StepSet, SubOp};

use crate::world::{Happening, Letter, Node, World};

/// The node number and client id of the first writer, above those of ordinary clients.
pub(crate) const FIRST_WRITER: u32 = 100;
const WRITE_INTERVAL: Duration = Duration::from_millis(300);
/// A writer gives up on a request after this many later ones.
const OPEN_REQUESTS_MAX: u64 = 30;

#[derive(Default)]
pub(crate) struct Fencing {
    /// The current writer, with its map.
    current: Option<(u32, Arc<PublishedMap>)>,
    fenced: Option<(u32, Arc<PublishedMap>)>,
    sequence: u64,
    acknowledged: BTreeMap<LogVersion, ClientId>,
}

impl Fencing {
    pub fn receive(&mut self, letter: Letter) -> Result<(), String> {
        let Letter::Data { message: Message::ClientReply(reply), .. } = letter else { return Ok(()) };
        let Ok(success) = reply.outcome else { return Ok(()) };
        self.acknowledged.insert(success.version, reply.request.client);
        if self.acknowledged.values().is_sorted() {
            return Ok(());
        }
        Err(format!("a fenced client wrote after its successor, at or after version {}", success.version))
    }
}

impl World {
    /// Blocklists the current writer, or starts the first.
    pub(crate) fn fence(&mut self) {
        match &self.fencing.current {
            Some((writer, _)) => self.operator.require(&mut self.stage, &format!("osd blocklist add {writer} 3600")),
            None => {
                self.fencing.current = self.monitors.newest_map().map(|map| (FIRST_WRITER, map));
                self.send_fenced_writes();
            }
        }
    }

    pub(crate) fn send_fenced_writes(&mut self) {
        let newest = self.monitors.newest_map().filter(|_| self.faults_go_on());
        let (Some(newest), Some((mut writer, known))) = (newest, self.fencing.current.take()) else { return };
        if newest.is_blocklisted(ClientId(writer.into())) {
            self.fencing.fenced = Some((writer, known));
            writer += 1;
        }
        self.fencing.current = Some((writer, newest));
        self.fencing.sequence += 1;
        for (writer, map) in self.fencing.current.iter().chain(&self.fencing.fenced) {
            let (name, sequence) = (ObjectName::new("fenced"), self.fencing.sequence);
            let pool = *map.pools.keys().next().expect("faults begin after the pool exists");
            let (pg, hash) = map.object_pg(pool, &name).expect("the pool exists");
            let Some(primary) = map.place(pg).acting_primary else { continue };
            let op = ClientOp {
                request: RequestId { client: ClientId((*writer).into()), sequence },
                lowest_open: sequence.saturating_sub(OPEN_REQUESTS_MAX),
                epoch: map.epoch(),
                pg,
                target: OpTarget::Object { name: name.into(), hash },
                snapshot: SnapshotId::HEAD,
                snapshot_context: SnapshotContext::default(),
                flags: OpFlags::default(),
                may_fail: StepSet::default(),
                modified_ms: self.stage.wall_ms(),
                ops: vec![SubOp::WriteFull(writer.to_string().into())],
            };
            let letter = Letter::Data { nonce: None, message: Message::ClientOp(Box::new(op)) };
            self.stage.send(Node::Client(*writer), Node::Osd(primary), letter);
        }
        self.stage.queue.schedule_after(WRITE_INTERVAL, Happening::FencedWrites);
    }
}
