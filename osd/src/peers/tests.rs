//! Two OSDs' sessions over the loopback, with lists in the place of their machines.

use auth::Service;
use net::{ClientAccess, ClusterKey, ServiceTickets, data::Listener};
use tokio::sync::mpsc;
use types::{ClusterId, Epoch, Seed, SeededRandom, Uuid};

use super::*;

const NONCE: BootNonce = BootNonce(7);
const NOW: Time = Time::from_milliseconds(1);

struct Node {
    osd: OsdId,
    address: SocketAddr,
    peers: Peers,
    inbox: mpsc::Receiver<WorkerEvent>,
    /// Whether it takes the other for a program that only speaks on its own sessions.
    meets_older: bool,
    /// The sessions that a machine would listen to.
    open: BTreeSet<SessionId>,
    said: u32,
    heard: Vec<u32>,
    resets: u32,
}

impl Node {
    fn new(number: u32, meets_older: bool) -> Self {
        let osd = OsdId(number);
        let (cluster, credential) = (ClusterId(Uuid([1; 16])), ClusterKey::new([2; 32]).into());
        let identity = Identity { cluster, entity: EntityName::osd(osd), nonce: NONCE, credential };
        let tickets = ServiceTickets::new(Service::Osd);
        let access = ClientAccess::Tickets(tickets.clone());
        let listener = Listener::bind(([127, 0, 0, 1], 0).into(), identity.clone(), access).expect("listen");
        let address = listener.local_address();
        let (events, inbox) = mpsc::channel(16);
        let sessions = Sessions::new(identity.credential.clone(), tickets, listener.encryption(), events);
        tokio::task::spawn_local(sessions.clone().accept(listener));
        let peers = Peers::new(Rc::new(identity), sessions);
        Self { osd, address, peers, inbox, meets_older, open: BTreeSet::new(), said: 0, heard: Vec::new(), resets: 0 }
    }

    /// Says the next number.
    fn say(&mut self, to: &Self) {
        self.said += 1;
        self.say_last(to);
    }

    fn say_last(&mut self, to: &Self) {
        let (message, mut heard) = (Message::MapRequest { have: Epoch(self.said) }, Heard::new());
        // Padding changes nothing for the receiver.
        let padding_bytes = if self.said.is_multiple_of(2) { osd_state::heartbeat_padding_bytes() } else { 0 };
        let encoded = wire::encode_padded_message(&message, padding_bytes);
        self.peers.send(NOW, (to.osd, NONCE), to.address, (message, encoded), &mut heard);
        self.follow(heard, to);
    }

    fn hear(&mut self, mut event: WorkerEvent, other: &Self) {
        if let WorkerEvent::Session(SessionEvent::Opened { opener: Opener::Other { hears_answers }, .. }) = &mut event {
            assert!(*hears_answers);
            *hears_answers = !self.meets_older;
        }
        let mut heard = Heard::new();
        match event {
            WorkerEvent::Machine(event) => heard.push_back(event),
            WorkerEvent::Session(event) => self.peers.hear(NOW, event, &mut heard),
            WorkerEvent::ListenerFailed(error) => panic!("{error}"),
            WorkerEvent::PlacementFailed(error) => panic!("{error}"),
        }
        self.follow(heard, other);
    }

    fn follow(&mut self, heard: Heard, other: &Self) {
        for event in heard {
            match event {
                Event::SessionOpened { session, .. } => assert!(self.open.insert(session)),
                Event::SessionClosed(session) => _ = self.open.remove(&session),
                Event::Message { session, message: Message::MapRequest { have } } => {
                    self.heard.extend(self.open.contains(&session).then_some(have.0));
                }
                Event::PeerReset(_) => {
                    self.resets += 1;
                    self.say_last(other);
                }
                other => panic!("{other:?}"),
            }
        }
    }
}

/// Lets one of them hear one event.
async fn step([low, high]: &mut [Node; 2]) {
    let next = async {
        tokio::select! {
            Some(event) = low.inbox.recv() => low.hear(event, high),
            Some(event) = high.inbox.recv() => high.hear(event, low),
        }
    };
    tokio::time::timeout(Duration::from_secs(20), next).await.expect("something happens");
}

/// Goes on until each has heard the other's last word, and has so many sessions.
async fn settle(nodes: &mut [Node; 2], sessions: usize) {
    let has_all = |node: &Node, other: &Node| node.heard.last() == Some(&other.said) && node.open.len() == sessions;
    while !has_all(&nodes[0], &nodes[1]) || !has_all(&nodes[1], &nodes[0]) {
        step(nodes).await;
    }
}

fn say_both([low, high]: &mut [Node; 2]) {
    low.say(high);
    high.say(low);
}

#[test]
fn whoever_begins_two_osds_end_with_one_session_and_nothing_overtakes() {
    tests_kit::for_each_seed(0..40, |Seed(seed)| {
        tokio::runtime::LocalRuntime::new().unwrap().block_on(async {
            let mut random = SeededRandom::new(Seed(seed));
            let mut nodes = [0, 1].map(|number| Node::new(number, false));
            for _ in 0..3 {
                for _ in 0..200 {
                    let [low, high] = &mut nodes;
                    let (one, other) = if random.chance(seed % 8 + 1, 9) { (high, low) } else { (low, high) };
                    match random.below(3) {
                        0 => one.say(other),
                        1 => one.inbox.try_recv().into_iter().for_each(|event| one.hear(event, other)),
                        _ => tokio::task::yield_now().await,
                    }
                }
                say_both(&mut nodes);
                settle(&mut nodes, 1).await;
                assert!(nodes.iter().all(|node| node.heard.is_sorted()), "seed {seed}");
                nodes[usize::from(random.chance(1, 2))].peers.peers.clear();
            }
        });
    });
}

#[tokio::test(flavor = "local")]
async fn both_hear_that_their_session_has_ended() {
    let mut nodes = [0, 1].map(|number| Node::new(number, false));
    say_both(&mut nodes);
    settle(&mut nodes, 1).await;
    nodes.iter_mut().for_each(|node| node.resets = 0);
    nodes[0].peers.senders.values().for_each(|sender| sender.close("a test"));
    while nodes.iter().any(|node| node.resets == 0) {
        step(&mut nodes).await;
    }
}

#[tokio::test(flavor = "local")]
async fn an_older_osd_is_not_answered_on_its_own_session() {
    let mut nodes = [0, 1].map(|number| Node::new(number, true));
    for _ in 0..3 {
        say_both(&mut nodes);
        settle(&mut nodes, 2).await;
    }
    assert!(nodes.iter().all(|node| node.heard == [1, 2, 3] && node.resets == 0));
}

/// Such a session once stayed open while the machine took it for closed: its peer waited for ever, and never came again.
#[tokio::test(flavor = "local")]
async fn a_session_that_takes_no_answer_is_closed_for_both() {
    let mut nodes = [0, 1].map(|number| Node::new(number, false));
    say_both(&mut nodes);
    settle(&mut nodes, 1).await;
    let [low, high] = &mut nodes;
    let session = *low.open.first().expect("one is open");
    let sender = low.peers.senders[&session].clone();
    // As that of a client, which no link closes.
    let link = low.peers.peers.remove(&high.osd);
    let full = Some((Epoch(1), vec![0; 1 << 20].into()));
    let answer = Message::MapShare(wire::MapShare { newest: Epoch(1), full, increments: Vec::new() });
    let mut heard = Heard::new();
    // Nothing is written meanwhile, so its queue fills.
    while heard.is_empty() {
        low.peers.reply(session, &answer, &mut heard);
    }
    assert!(matches!(heard.make_contiguous(), [Event::SessionClosed(closed)] if *closed == session));
    assert!(!sender.is_open());
    drop(link);
}

/// Replacing the ticket keys causes refused handshakes. Without a reset, a dropped write waits for `replicate_retry`.
#[tokio::test(flavor = "local")]
async fn a_message_dropped_after_a_failure_is_resent_on_the_next_session() {
    let mut nodes = [0, 1].map(|number| Node::new(number, false));
    let [low, high] = &mut nodes;
    low.peers.peers.insert(high.osd, Peer { address: high.address, nonce: NONCE, state: State::FailedAt(NOW) });
    low.say(high);
    assert_eq!(low.resets, 0, "a reset during the pause would cause a loop");
    // As the next heartbeat does.
    low.peers.open((high.osd, NONCE), high.address, 0, VecDeque::new());
    while nodes[1].heard.is_empty() {
        step(&mut nodes).await;
    }
    assert_eq!(nodes[1].heard, [1]);
    assert_eq!(nodes[0].resets, 1);
}
