//! `osd in` restores the weight that `osd out` has replaced.

use map::Weight;
use serde_json::Value;
use types::{EntityName, OsdId};
use wire::ControlReply;

use super::rig::{Rig, boot};

const KEY: &str = "monitors/weight-before-out/0";
const HALF: Weight = Weight(Weight::ONE.0 / 2);

fn run(rig: &mut Rig, lines: &[&str]) -> Weight {
    for line in lines {
        let reply = rig.command(line);
        assert!(matches!(reply, ControlReply::Answer(_)), "{line}: {reply:?}");
    }
    rig.map().osds.get(&OsdId(0)).map_or(Weight::ZERO, |state| state.weight)
}

fn with_an_osd_out(mut rig: Rig) -> Rig {
    rig.ask(EntityName::osd(OsdId(0)), boot(0, "a", 1, 1, 1 << 40));
    run(&mut rig, &["osd reweight 0 0.5", "osd out 0"]);
    rig
}

#[test]
fn the_weight_outlasts_an_election_a_restart_and_a_second_out() {
    let mut rig = with_an_osd_out(Rig::new());
    let uuid = rig.map().osds[&OsdId(0)].uuid;
    assert_eq!(rig.states[0].keys()[KEY], format!(r#"{{"uuid":"{uuid}","weight":32768}}"#));
    rig.elect();
    run(&mut rig, &["osd down 0"]);
    rig.ask(EntityName::osd(OsdId(0)), boot(0, "a", 2, 1, 1 << 40));
    assert!(rig.map().osds[&OsdId(0)].up);
    assert_eq!(run(&mut rig, &["osd out 0"]), Weight::ZERO);
    let ControlReply::Answer(answer) = rig.command("osd dump") else { panic!("`osd dump` failed") };
    let dump: Value = serde_json::from_slice(&answer.output).unwrap();
    assert_eq!(dump["osd_xinfo"][0]["old_weight"], 0.5);
    assert_eq!(run(&mut rig, &["osd in 0"]), HALF);
    assert!(!rig.states[0].keys().contains_key(KEY));
}

#[test]
fn a_later_weight_and_a_purge_remove_the_record() {
    let mut rig = with_an_osd_out(Rig::new());
    assert_eq!(run(&mut rig, &["osd reweight 0 1", "osd out 0", "osd in 0"]), Weight::ONE);
    let mut rig = with_an_osd_out(Rig::new());
    run(&mut rig, &["osd down 0", "osd purge 0 --yes-i-really-mean-it"]);
    assert!(!rig.states[0].keys().contains_key(KEY));
}

#[test]
fn nothing_is_stored_before_release_6() {
    let mut rig = with_an_osd_out(Rig::of_first_release());
    assert!(!rig.states[0].keys().contains_key(KEY));
    assert_eq!(run(&mut rig, &["osd in 0"]), Weight::ONE);
}
