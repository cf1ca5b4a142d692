//! Removed snapshots are pruned from the pool's record without being forgotten.

use types::SnapshotId;
use wire::{ControlReply, ControlRequest};

use super::rig::{Rig, admin, boot};

/// Runs the commands in as few entries as possible.
fn run(rig: &mut Rig, lines: &[String]) {
    for batch in lines.chunks(60) {
        rig.held = true;
        let mut send = |line: &String| {
            let request = rig.command_request(line);
            rig.send(admin(), ControlRequest::Command(request))
        };
        let tokens: Vec<_> = batch.iter().map(&mut send).collect();
        rig.held = false;
        rig.agree();
        for (token, line) in tokens.into_iter().zip(batch) {
            let reply = rig.answer(token);
            assert!(matches!(reply, Some(ControlReply::Answer(_))), "{line}: {reply:?}");
        }
    }
}

#[test]
fn ranges_move_to_the_archive_and_leave_with_the_pool() {
    const REMOVED: u64 = 1030;
    let mut rig = Rig::new();
    for osd in 0..3 {
        rig.ask(types::EntityName::osd(types::OsdId(osd)), boot(osd, "a", 1, u64::from(osd), 1 << 40));
    }
    run(&mut rig, &["osd pool create images 8".to_owned()]);
    run(&mut rig, &(0..2 * REMOVED).map(|_| "osd pool self-managed-snap create images".to_owned()).collect::<Vec<_>>());
    // The last one repeats a removal that is archived by then.
    let ids = (1..=REMOVED).chain([1]).map(|number| format!("osd pool self-managed-snap rm images {}", 2 * number));
    run(&mut rig, &ids.collect::<Vec<_>>());

    let map = rig.states[0].map().unwrap().clone();
    let pool = map.pools.values().next().unwrap();
    assert_eq!(pool.removed_snapshots.len(), 5);
    let removed = map.removed_snapshots(pool.id);
    assert_eq!(removed.count(), REMOVED);
    assert!((1..=2 * REMOVED).all(|id| removed.contains(SnapshotId(id)) == (id % 2 == 0)));

    run(&mut rig, &["config set mon mon_allow_pool_delete true".to_owned()]);
    run(&mut rig, &["osd pool rm images images --yes-i-really-really-mean-it".to_owned()]);
    assert!(rig.map().extensions.is_empty());
}
