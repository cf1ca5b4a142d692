//! Client ids and command ids belong to one entity, also after a change of leader.

use auth::{Service, ServiceKeys, Ticket};
use types::{ClientId, EntityName, ErrorKind, OsdId};
use wire::{ClientClaim, CommandId, CommandRequest, ControlReply, ControlRequest};

use super::rig::{Rig, admin};

fn rig_with_second_client() -> (Rig, EntityName) {
    let mut rig = Rig::new();
    let mut request = rig.command_request("auth add client.other");
    request.arguments.insert("caps".to_owned(), "mon 'allow rw'".to_owned());
    let reply = rig.ask(admin(), ControlRequest::Command(request));
    assert!(matches!(reply, ControlReply::Answer(_)), "{reply:?}");
    (rig, "client.other".parse().unwrap())
}

fn new_client(rig: &mut Rig, entity: &EntityName) -> ClientClaim {
    match rig.ask(entity.clone(), ControlRequest::NewClient(CommandId { asker: 3, sequence: 1 })) {
        ControlReply::Client(client, Some(proof)) => ClientClaim { client, proof },
        other => panic!("{other:?} is not a client id with a proof"),
    }
}

/// The client id that an OSD finds in the ticket.
fn bound_id(rig: &mut Rig, entity: &EntityName, claim: Option<ClientClaim>) -> Result<Option<ClientId>, ErrorKind> {
    let ticket = match rig.ask(entity.clone(), ControlRequest::GetTicket(claim)) {
        ControlReply::Ticket { ticket, .. } => ticket,
        ControlReply::Failed(error) => return Err(error.kind),
        other => panic!("{other:?} is not a ticket"),
    };
    let ControlReply::TicketKeys { keys, .. } = rig.ask(EntityName::osd(OsdId(0)), ControlRequest::GetTicketKeys)
    else {
        panic!("an OSD gets the keys")
    };
    Ok(Ticket::open(Service::Osd, &ServiceKeys::decode(&keys.bytes).unwrap(), &ticket).unwrap().0.client)
}

#[test]
fn a_ticket_is_bound_only_to_an_id_that_the_client_proves() {
    let (mut rig, other) = rig_with_second_client();
    let (first, second) = (new_client(&mut rig, &admin()), new_client(&mut rig, &admin()));
    rig.elect();
    assert_eq!(bound_id(&mut rig, &admin(), Some(first.clone())), Ok(Some(first.client)));
    assert_eq!(bound_id(&mut rig, &other, Some(first.clone())), Err(ErrorKind::Denied));
    let swapped = ClientClaim { client: second.client, ..first };
    assert_eq!(bound_id(&mut rig, &admin(), Some(swapped)), Err(ErrorKind::Denied));
    let empty = ClientClaim { proof: wire::Secret::default(), ..second };
    assert_eq!(bound_id(&mut rig, &admin(), Some(empty)), Err(ErrorKind::Denied));
    assert_eq!(bound_id(&mut rig, &admin(), None), Ok(None), "a client of the first release");
}

#[test]
fn entities_do_not_share_command_ids() {
    let (mut rig, other) = rig_with_second_client();
    let first = rig.command_request("config-key set first 1");
    let reply = rig.ask(admin(), ControlRequest::Command(first.clone()));
    let same_id = CommandRequest { id: first.id, ..rig.command_request("osd set noout") };
    assert_ne!(rig.ask(other, ControlRequest::Command(same_id)), reply);
    assert!(rig.map().flags.contains(map::ClusterFlags::NOOUT), "not mistaken for a duplicate");

    rig.elect();
    let entries = rig.states[0].sequence();
    assert_eq!(rig.ask(admin(), ControlRequest::Command(first)), reply);
    assert_eq!(rig.states[0].sequence(), entries, "a true duplicate does not run again");
}
