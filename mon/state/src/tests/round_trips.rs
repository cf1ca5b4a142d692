//! What a command prints can be given back to the monitors, and changes nothing then.

use auth::Service;
use types::{EntityName, OsdId};
use wire::{ControlReply, ControlRequest};

use super::rig::{Rig, admin, boot};

#[test]
fn a_keyring_without_capabilities_sets_only_the_key() {
    const CEPH_KEY: &str = "AQAA8VNlAAAAABAAMDEyMzQ1Njc4OWFiY2RlZg==";
    let mut rig = Rig::new();
    rig.command("auth get-or-create client.app mon 'allow r'");
    for (capabilities, expected) in [("", "allow r"), ("caps mon = \"allow rw\"", "allow rw")] {
        let mut request = rig.command_request("auth import");
        request.input = format!("[client.app]\nkey = {CEPH_KEY}\n{capabilities}").into();
        assert!(matches!(rig.ask(admin(), ControlRequest::Command(request)), ControlReply::Answer(_)));
        let entry = rig.states[0].entity(&"client.app".parse().unwrap()).unwrap().unwrap();
        assert_eq!((entry.key.to_base64().as_str(), entry.capabilities.text(Service::Mon)), (CEPH_KEY, expected));
    }
}

#[test]
fn a_printed_weight_is_parsed_to_the_same_value() {
    let mut rig = Rig::new();
    rig.ask(EntityName::osd(OsdId(0)), boot(0, "a", 1, 0, 1 << 40));
    let mut set_and_print = |weight: &str| {
        let reply = rig.command(&format!("osd crush reweight osd.0 {weight}"));
        assert!(matches!(reply, ControlReply::Answer(_)), "{weight}: {reply:?}");
        let ControlReply::Answer(answer) = rig.command("osd df") else { panic!("`osd df` failed") };
        serde_json::from_slice::<serde_json::Value>(&answer.output).unwrap()["nodes"][0]["crush_weight"].to_string()
    };
    for weight in ["3.63869", "0.00002", "0.1", "21.82909"] {
        let printed = set_and_print(weight);
        assert_eq!(set_and_print(&printed), printed);
    }
}
