//! How long the store holds the memory of what it is given.

use std::sync::Arc;

use bytes::Bytes;
use types::{StoreOp, Transaction};

use super::{super::state::Change, formatted, open, workload::object};

struct Payload(Arc<Vec<u8>>);

impl AsRef<[u8]> for Payload {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

/// It was held until the record was carried out in the database: up to a second later, in which hundreds of MiB may come.
#[test]
fn a_large_payload_is_let_go_when_it_is_durable() {
    let (device, keys) = formatted(24 << 20);
    let engine = open(&Arc::new(device), &Arc::new(keys)).expect("open");
    let memory = Arc::new(vec![7; 1 << 20]);
    let data = Bytes::from_owner(Payload(Arc::clone(&memory)));
    let write = Transaction::of(vec![StoreOp::Write { object: object(1), offset: 0, data }]);
    engine.submit(Change::Objects(write), Box::new(|result| assert_eq!(result, Ok(()))));
    engine.step_prepare();
    assert_eq!(Arc::strong_count(&memory), 2, "it is on its way to the device");
    assert!(engine.step_journal());
    assert_eq!(Arc::strong_count(&memory), 1, "it is there");
}
