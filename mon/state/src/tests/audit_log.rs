//! Only administrators read the audit channel of the cluster log.

use types::{EntityName, ErrorKind, OsdId};
use wire::{ControlReply, ControlRequest};

use super::rig::{Rig, boot};

fn ask(rig: &mut Rig, sender: &str, line: &str) -> Result<String, ErrorKind> {
    let request = ControlRequest::Command(rig.command_request(line));
    match rig.ask(sender.parse().unwrap(), request) {
        ControlReply::Answer(reply) => Ok(String::from_utf8(reply.output.to_vec()).unwrap()),
        ControlReply::Failed(error) => Err(error.kind),
        other => panic!("{other:?}"),
    }
}

#[test]
fn no_command_shows_an_audit_entry_to_a_key_without_x() {
    let mut rig = Rig::new();
    rig.ask(EntityName::osd(OsdId(0)), boot(0, "h0", 1, 0, 1 << 40));
    for (id, capabilities) in [
        ("jane", "allow r"),
        ("rw", "allow rw"),
        ("one", r#"allow command "log last""#),
        ("auditor", "allow service log rx"),
    ] {
        ask(&mut rig, "client.admin", &format!("auth get-or-create client.{id} mon '{capabilities}'")).unwrap();
    }
    ask(&mut rig, "client.admin", "config-key set of/jane 1").unwrap();
    ask(&mut rig, "mgr.x", "log audit: user ada: GET osd.0 for-jane.pdf").unwrap();
    ask(&mut rig, "client.rw", "log for everyone").unwrap();

    for sender in ["client.jane", "client.rw", "client.one"] {
        for line in ["log last 1000", "log last 1000 debug *", "log last 1000 info cluster"] {
            let log = ask(&mut rig, sender, line).unwrap();
            assert!(log.contains("for everyone") && !log.contains("jane"), "{sender}: {log}");
        }
        assert_eq!(ask(&mut rig, sender, "log last 9 info audit"), Err(ErrorKind::Denied));
    }
    for (sender, line) in
        [("client.rw", "why osd 0"), ("mgr.x", "why osd 0"), ("client.rw", "report"), ("client.admin", "report")]
    {
        assert!(!ask(&mut rig, sender, line).unwrap().contains("jane"), "{sender}: {line}");
    }
    for sender in ["client.admin", "client.auditor", "mgr.x"] {
        let log = ask(&mut rig, sender, "log last 9 info audit").unwrap();
        assert!(log.contains("for-jane.pdf") && log.contains("of/jane") && !log.contains("for everyone"), "{log}");
        assert!(ask(&mut rig, sender, "log last").unwrap().contains("for-jane.pdf"));
    }
    assert!(!ask(&mut rig, "client.admin", "log last 9 warn").unwrap().contains("[INF]"));
    for forged in ["audit: user admin: signed in", "client.admin: osd out: done"] {
        assert_eq!(ask(&mut rig, "client.rw", &format!("log {forged}")), Err(ErrorKind::Denied));
    }
}
