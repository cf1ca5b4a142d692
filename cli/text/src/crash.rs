//! `crash ls`, in the shape of Ceph's.

use replies::cluster::Crash;

use crate::figures::{Side::Left, table};

pub(super) fn list(crashes: Vec<Crash>) -> String {
    let row = |crash: Crash| {
        let is_new = if crash.archived.is_none() { "*" } else { "" };
        vec![crash.crash_id, crash.entity_name, is_new.to_owned()]
    };
    table(&[("ID", Left), ("ENTITY", Left), ("NEW", Left)], crashes.into_iter().map(row))
}
