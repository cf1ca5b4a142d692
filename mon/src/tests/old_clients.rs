//! A client of the first release at a monitor's service.

use auth::{EntityKey, SecretSource};
use mon_state::Secrets;
use net::control::{ControlHandler, ControlPeer};
use types::{MonGroup, MonId, MonUuid, Release};

use super::*;
use crate::{
    consensus::{Alone, Consensus},
    data_folder::Seat,
    desk::{Desk, INQUIRIES_MAX},
    host::ThisHost,
    run::founding,
    service::Service,
    space::free_bytes,
};

fn admin(release: Release) -> ControlPeer {
    ControlPeer { entity: EntityName::new(EntityKind::Client, "admin"), release }
}

/// The service of a single in-memory monitor, once it has bootstrapped its cluster.
async fn service() -> Service {
    let seat = Seat { id: MonId(1), group: MonGroup(Uuid([8; 16])) };
    let (consensus, shared) = Alone::start(seat.id);
    let consensus: Arc<dyn Consensus> = Arc::new(consensus);
    let members = members_in_order(&[SocketAddr::from(([127, 0, 0, 1], 1))]);
    let first = founding(cluster(), seat, MonUuid(Uuid([1; 16])), &members, 0).unwrap();
    let key = EntityKey::new([8; 32]);
    let secrets = Secrets { cluster: key.clone(), admin: key, source: SecretSource::new([9; 32]) };
    let host = Arc::new(ThisHost { store: PathBuf::from("/"), free: Arc::new(free_bytes) });
    let (inquiries, received) = tokio::sync::mpsc::channel(INQUIRIES_MAX);
    tokio::spawn(Desk::new(seat.id, first, secrets, host, Arc::clone(&consensus), Arc::clone(&shared), received).run());
    shared.epoch().wait_for(|epoch| *epoch > Epoch::ZERO).await.unwrap();
    // A single monitor calls no others.
    let credential = ClusterKey::new([3; 32]).into();
    let identity =
        Identity { cluster: cluster(), entity: admin(Release::CURRENT).entity, nonce: BootNonce(1), credential };
    Service::new(seat.id, consensus, shared, inquiries, Arc::new(ControlClient::new(identity, Vec::new())))
}

#[tokio::test]
async fn an_old_client_is_counted_until_the_operator_locks_it_out() {
    let service = service().await;
    let mut sequence = 0;
    let mut command = async |line: &str| {
        sequence += 1;
        let (id, prefix) = (CommandId { asker: 1, sequence }, line.to_owned());
        let request = CommandRequest { id, prefix, arguments: BTreeMap::new(), input: Bytes::new() };
        match service.handle(admin(Release::CURRENT), ControlRequest::Command(request)).await {
            ControlReply::Answer(answer) => Ok(serde_json::from_slice(&answer.output).unwrap_or(Value::Null)),
            other => Err(format!("{other:?}")),
        }
    };
    let mut maps = service.subscribe(admin(Release::FIRST), Epoch::ZERO).await;
    assert!(maps.recv().await.unwrap().full.is_some());
    assert_eq!(command("features").await.unwrap()["client"], serde_json::json!([{ "release": 1, "num": 1 }]));
    let refusal = command("osd set-require-min-compat-client 2").await.unwrap_err();
    assert!(refusal.contains("1 connected client(s)"), "{refusal}");

    command("osd set-require-min-compat-client 2 --yes-i-really-mean-it").await.unwrap();
    assert_eq!(timeout(COMMAND_DEADLINE, maps.recv()).await.unwrap(), None, "the subscription ends");
    assert_eq!(command("features").await.unwrap()["client"], serde_json::json!([]));
    for request in [ControlRequest::GetMaps { have: Epoch::ZERO }, ControlRequest::GetTicket(None)] {
        let reply = service.handle(admin(Release::FIRST), request).await;
        assert!(matches!(&reply, ControlReply::Failed(error) if error.kind == ErrorKind::Denied), "{reply:?}");
    }
}
