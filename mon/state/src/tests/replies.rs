//! The readers' types understand the replies that the monitors write from other types, or with untagged variants.

use replies::{
    osd::{CrushRule, DestroyReport, OsdDump, OsdTree, RuleStep, StopReport},
    pool::PoolDetail,
};
use serde::de::DeserializeOwned;
use types::{EntityName, OsdId};
use wire::ControlReply;

use super::rig::{Rig, boot};

fn read<T: DeserializeOwned>(rig: &mut Rig, line: &str) -> T {
    let ControlReply::Answer(reply) = rig.command(line) else { panic!("`{line}` failed") };
    serde_json::from_slice(&reply.output).unwrap()
}

#[test]
fn readers_understand_the_views_of_the_map() {
    let mut rig = Rig::new();
    for osd in 0..3 {
        rig.ask(EntityName::osd(OsdId(osd)), boot(osd, &format!("h{osd}"), 1, osd.into(), 1 << 40));
    }
    rig.command("osd pool create demo 8");

    let tree: OsdTree = read(&mut rig, "osd tree");
    let osd = tree.nodes.iter().find(|node| node.id == 0).unwrap();
    assert_eq!((osd.status.as_deref(), osd.reweight, osd.crush_weight), (Some("up"), Some(1.0), Some(1.0)));
    assert_eq!(tree.nodes[0].children.as_ref().map(Vec::len), Some(3));
    let OsdDump { osds, pools, .. } = read(&mut rig, "osd dump");
    assert!(osds.len() == 3 && osds.iter().all(|osd| osd.is_up() && osd.is_in() && osd.has_run()), "{osds:?}");
    assert_eq!((pools[0].pool_name.as_str(), pools[0].pg_num, pools[0].ec_data_shard_count), ("demo", 8, None));
    let pools: Vec<PoolDetail> = read(&mut rig, "osd pool ls detail");
    assert_eq!((pools[0].pool_name.as_str(), pools[0].pg_num), ("demo", 8));
    assert_eq!(read::<StopReport>(&mut rig, "osd ok-to-stop 0").unknown.len(), 8);
    assert!(read::<StopReport>(&mut rig, "osd ok-to-stop 0 1").has_inactive_pgs());
    assert_eq!(read::<DestroyReport>(&mut rig, "osd safe-to-destroy 0").active, [0]);

    rig.command("osd crush rule create-erasure coded");
    let CrushRule { steps, .. } = read(&mut rig, "osd crush rule dump coded");
    assert!(matches!(steps[0], RuleStep::Set { .. }), "{steps:?}");
    assert!(
        matches!(
            steps[..],
            [.., RuleStep::Take { .. }, RuleStep::Choose { kind: Some(_), .. }, RuleStep::Plain { .. }]
        ),
        "{steps:?}"
    );
}
