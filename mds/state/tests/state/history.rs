//! Whether a client's position in the journal belongs to the volume's history.

use mds_state::{
    FileKind, ROOT, format,
    memory::{MemoryVolume, Objects},
    protocol::{Claim, ClientMessage, Hello, Position, ServerMessage},
};

use crate::requests::{create, done, open};

fn start(objects: &Objects, random: u64) -> MemoryVolume {
    let mut volume = open(objects.clone());
    volume.server.keep_history(random);
    volume
}

#[derive(Clone, Default)]
struct Client {
    id: u64,
    attempt: u64,
    session: Option<u64>,
    position: Option<Position>,
}

impl Client {
    fn new(volume: &mut MemoryVolume, id: u64) -> Self {
        let mut client = Self { id, ..Self::default() };
        assert!(matches!(client.greet(volume), ServerMessage::Welcome { .. }));
        client
    }

    /// Returns the last message.
    fn receive(&mut self, volume: &mut MemoryVolume) -> ServerMessage {
        let messages = volume.sent.extract_if(.., |(to, _)| *to == self.id).map(|(_, message)| message);
        let mut messages = Vec::from_iter(messages);
        for message in &messages {
            match *message {
                ServerMessage::Position(position) => self.position = Some(position),
                ServerMessage::Welcome { session, .. } => self.session = Some(session),
                ServerMessage::Reverted => return ServerMessage::Reverted,
                _ => {}
            }
        }
        messages.pop().unwrap()
    }

    fn greet(&mut self, volume: &mut MemoryVolume) -> ServerMessage {
        self.attempt += 1;
        let claims = self.position.into_iter().flat_map(Position::to_claims).chain([Claim::POSITIONS]).collect();
        let hello = Hello { volume: 1, client: self.id, session: self.session, attempt: self.attempt, claims };
        volume.send(self.id, ClientMessage::Hello(hello));
        self.receive(volume)
    }

    fn create_files(&mut self, volume: &mut MemoryVolume, prefix: &str, count: u32) {
        for number in 0..count {
            done(volume, self.id, create(ROOT, &format!("{prefix}{number}"), FileKind::File, false));
            self.receive(volume);
        }
    }
}

#[test]
fn a_lost_position_is_refused_also_after_its_number_was_issued_again() {
    for (has_session, later_files) in [(true, 0), (true, 9), (false, 0), (false, 9)] {
        let mut volume = start(&Objects::default(), 1);
        let early = has_session.then(|| Client::new(&mut volume, 1));
        let (mut other, earlier) = (Client::new(&mut volume, 2), volume.objects.clone());
        let mut client = early.unwrap_or_else(|| Client::new(&mut volume, 1));
        client.create_files(&mut volume, "lost", 2);

        let mut volume = start(&earlier, 1000);
        assert!(matches!(other.greet(&mut volume), ServerMessage::Welcome { .. }));
        // The MDS gives up waiting for the first client.
        for _ in 0..later_files * 10 {
            volume.send(2, ClientMessage::Renew(0));
            volume.wait(1);
        }
        other.create_files(&mut volume, "later", later_files);
        assert_eq!(client.greet(&mut volume), ServerMessage::Reverted, "{has_session} {later_files}");
    }
}

#[test]
fn a_return_with_the_memory_is_noticed_although_another_client_continues_the_timeline() {
    let until_snapshot = |has_session: bool| {
        let mut volume = start(&Objects::default(), 1);
        let clients = (Client::new(&mut volume, 2), has_session.then(|| Client::new(&mut volume, 1)));
        (volume, clients)
    };
    for has_session in [true, false] {
        let (mut volume, (_, early)) = until_snapshot(has_session);
        let mut client = early.unwrap_or_else(|| Client::new(&mut volume, 1));
        client.create_files(&mut volume, "lost", 2);

        let (mut volume, (mut other, _)) = until_snapshot(has_session);
        other.create_files(&mut volume, "later", 9);
        assert_eq!(client.greet(&mut volume), ServerMessage::Reverted, "{has_session}");
    }
}

#[test]
fn restarts_lost_replies_and_evictions_are_no_return() {
    let mut volume = start(&Objects::default(), 0);
    let mut client = Client::new(&mut volume, 1);
    for restart in 1..100 {
        client.create_files(&mut volume, &format!("{restart}."), 1);
        client.clone().create_files(&mut volume, &format!("reply lost {restart}."), 1);
        assert!(matches!(client.greet(&mut volume), ServerMessage::Welcome { .. }));
        volume = start(&volume.objects, restart << 32);
        assert!(matches!(client.greet(&mut volume), ServerMessage::Welcome { .. }));
    }
    volume.wait(1000);
    // The client's timeline is still stored after the first sessions, and no longer after the last.
    for id in 2..100 {
        assert_eq!(client.greet(&mut volume), ServerMessage::Ended);
        volume.connect(id);
    }
}

#[test]
fn neither_an_older_client_nor_a_volume_below_the_gate_gets_positions() {
    let (mut older, mut current) = (open(Objects::default()), start(&Objects::default(), 1));
    assert_eq!(Client::new(&mut older, 1).position, None);
    older.wait(3);
    assert!(!older.objects.index.contains_key(&b"mh"[..]));
    current.connect(1);
    assert!(matches!(current.sent[..], [(1, ServerMessage::Welcome { .. })]));
}

#[test]
fn the_messages_keep_their_bytes() {
    let Ok(ServerMessage::Position(position)) = format::decode(&[1, 9, 2, 3]) else { panic!("no position") };
    assert_eq!((position.batch, position.token, format::encode(&ServerMessage::Reverted)), (2, 3, vec![1, 10]));
    let claims = position.to_claims().into_iter().chain([Claim::POSITIONS]);
    let numbers = Vec::from_iter(claims.map(|claim| (u64::MAX - claim.ino, claim.grant)));
    assert_eq!(numbers, [(2, Some(2)), (3, Some(3)), (1, None)]);
}
