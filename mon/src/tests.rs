//! Three monitors on loopback, each in a runtime of its own that can be killed like a process.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{SocketAddr, TcpListener},
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
        mpsc,
    },
    time::Duration,
};

use bytes::Bytes;
use net::{ClusterKey, Credential, Identity, control::ControlClient};
use serde_json::Value;
use tokio::{
    runtime::{Builder, Runtime},
    time::{Instant, interval, timeout},
};
use types::{BootNonce, ClusterId, EntityKind, EntityName, Epoch, ErrorKind, Uuid};
use wire::{CommandAnswer, CommandId, CommandRequest, ControlReply, ControlRequest};

use crate::{
    Beginning, CreateSettings, MonSettings, Timing, create, is_created, members_in_order, run, run::run_on,
    run_with_backups,
};

mod backups;
mod old_clients;
mod recovery;
mod relocation;
mod watch;

/// For one command, elections and restarts included, on a busy machine.
const COMMAND_DEADLINE: Duration = Duration::from_secs(60);

fn cluster() -> ClusterId {
    ClusterId(Uuid::from_random([9; 16]))
}

fn free_addresses(count: usize) -> Vec<SocketAddr> {
    let listeners: Vec<TcpListener> = (0..count).map(|_| TcpListener::bind("127.0.0.1:0").unwrap()).collect();
    listeners.iter().map(|listener| listener.local_addr().unwrap()).collect()
}

struct Monitors {
    place: tempfile::TempDir,
    addresses: Vec<SocketAddr>,
    /// How many of the addresses the cluster's file lists.
    first: usize,
    entries_per_snapshot: u64,
    timing: Timing,
    backup_directories: Vec<PathBuf>,
    running: BTreeMap<char, Runtime>,
}

impl Monitors {
    fn start(count: usize, entries_per_snapshot: u64) -> Self {
        Self::start_timed(count, entries_per_snapshot, Timing::default())
    }

    fn start_timed(count: usize, entries_per_snapshot: u64, timing: Timing) -> Self {
        let place = tempfile::tempdir().unwrap();
        // Some more than there are at first, for those that join later.
        let addresses = free_addresses(count + 4);
        let (backup_directories, running) = Default::default();
        let mut monitors =
            Self { place, addresses, first: count, entries_per_snapshot, timing, backup_directories, running };
        for name in monitors.names() {
            monitors.begin(name);
        }
        // Only who votes counts when others die.
        let names: Vec<String> = monitors.names().iter().map(char::to_string).collect();
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        let mut operator = Operator { client: monitors.client(), asker: 4, sequence: 0 };
        runtime().block_on(voting(&mut operator, &names));
        monitors
    }

    fn names(&self) -> Vec<char> {
        ('a'..='z').take(self.first).collect()
    }

    fn address(&self, name: char) -> SocketAddr {
        self.addresses[usize::try_from(u32::from(name) - u32::from('a')).unwrap()]
    }

    fn data(&self, name: char) -> PathBuf {
        self.place.path().join(format!("mon.{name}"))
    }

    /// Makes a monitor's folder unless it is there, and gives its settings.
    fn settings(&self, name: char) -> MonSettings {
        let (data, first) = (self.data(name), self.addresses[..self.first].to_vec());
        if !is_created(&data) {
            let founds = Beginning::Founds(members_in_order(&first));
            create(&CreateSettings {
                cluster: cluster(),
                name: name.to_string(),
                data: data.clone(),
                address: self.address(name),
                beginning: if name == 'a' && self.running.is_empty() { founds } else { Beginning::Joins },
            })
            .unwrap();
        }
        let mut settings = MonSettings::new(cluster(), ClusterKey::new([3; 32]), name.to_string(), data, first);
        settings.entries_per_snapshot = self.entries_per_snapshot;
        settings.timing = self.timing;
        settings
    }

    /// Starts a monitor and waits until it serves.
    fn begin(&mut self, name: char) {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let (told, serving) = mpsc::sync_channel(1);
        let settings = self.settings(name);
        let backups = self.backup_directories.clone();
        runtime.spawn(async move {
            let serves = move |address| told.send(address).unwrap();
            if let Err(error) = run_with_backups(settings, backups, serves, std::future::pending()).await {
                assert!(error.to_string().contains("was removed from the quorum"), "{error:#}");
            }
        });
        serving.recv_timeout(Duration::from_secs(30)).unwrap();
        self.running.insert(name, runtime);
    }

    /// Drops everything that a monitor does, in the middle of whatever it does.
    fn kill(&mut self, name: char) {
        let runtime = self.running.remove(&name).unwrap();
        runtime.shutdown_timeout(Duration::from_secs(30));
    }

    fn client(&self) -> ControlClient {
        let identity = Identity {
            cluster: cluster(),
            entity: EntityName::new(EntityKind::Client, "admin"),
            nonce: BootNonce(77),
            credential: Credential::Entity(ClusterKey::new([3; 32]).admin_key()),
        };
        ControlClient::new(identity, self.addresses[..self.first].to_vec())
    }
}

struct Operator {
    client: ControlClient,
    asker: u64,
    sequence: u64,
}

impl Operator {
    fn request(&mut self, line: &str) -> CommandRequest {
        self.sequence += 1;
        CommandRequest {
            id: CommandId { asker: self.asker, sequence: self.sequence },
            prefix: line.to_owned(),
            arguments: BTreeMap::new(),
            input: Bytes::new(),
        }
    }

    /// Asks until there is an answer, as every client does.
    async fn ask(&self, request: CommandRequest) -> CommandAnswer {
        let deadline = Instant::now() + COMMAND_DEADLINE;
        let mut pace = interval(Duration::from_millis(100));
        loop {
            pace.tick().await;
            let reply = self.client.call(ControlRequest::Command(request.clone()), Duration::from_secs(20)).await;
            let error = match reply {
                Ok(ControlReply::Answer(answer)) => return answer,
                Ok(ControlReply::Failed(error)) | Err(error) => error,
                Ok(other) => panic!("{}: {other:?}", request.prefix),
            };
            assert!(matches!(error.kind, ErrorKind::Retry | ErrorKind::Closed), "{}: {error}", request.prefix);
            assert!(Instant::now() < deadline, "{}: {error}", request.prefix);
        }
    }

    /// Learns where monitors are now, as every daemon and client does from each map.
    async fn follow(&self) {
        let request = ControlRequest::GetMaps { have: Epoch::ZERO };
        if let Ok(ControlReply::Maps(share)) = self.client.call(request, COMMAND_DEADLINE).await
            && let Some((_, map)) = share.full
        {
            self.client.follow(map::decode_map(&map).unwrap().monitor_addresses());
        }
    }

    async fn command(&mut self, line: &str) -> CommandAnswer {
        let request = self.request(line);
        self.ask(request).await
    }

    async fn json(&mut self, line: &str) -> Value {
        serde_json::from_slice(&self.command(line).await.output).unwrap()
    }

    /// The keys that begin like this; others are the monitors' own.
    async fn keys(&mut self, begin: &str) -> BTreeSet<String> {
        let keys = self.json("config-key ls").await;
        let keys = keys.as_array().unwrap().iter().map(|key| key.as_str().unwrap());
        keys.filter(|key| key.starts_with(begin)).map(str::to_owned).collect()
    }

    async fn leader(&mut self) -> char {
        self.json("quorum_status").await["quorum_leader_name"].as_str().unwrap().chars().next().unwrap()
    }

    /// Waits until all these monitors have the same map; gives its epoch.
    async fn converged(&self, addresses: &[SocketAddr]) -> Epoch {
        let deadline = Instant::now() + COMMAND_DEADLINE;
        let mut pace = interval(Duration::from_millis(100));
        loop {
            pace.tick().await;
            let mut maps = BTreeSet::new();
            for address in addresses {
                let request = ControlRequest::GetMaps { have: Epoch::ZERO };
                if let Ok(ControlReply::Maps(share)) =
                    self.client.call_at(*address, request, Duration::from_secs(5)).await
                {
                    maps.insert(share.full);
                } else {
                    maps.insert(None);
                }
            }
            if let (1, Some(Some((epoch, _)))) = (maps.len(), maps.first()) {
                return *epoch;
            }
            assert!(Instant::now() < deadline, "the monitors hold different maps");
        }
    }
}

fn operator(monitors: &Monitors) -> Operator {
    Operator { client: monitors.client(), asker: 5, sequence: 0 }
}

fn runtime() -> Runtime {
    Builder::new_current_thread().enable_all().build().unwrap()
}

#[test]
fn no_acknowledged_command_is_lost_when_leaders_die() {
    let mut monitors = Monitors::start(3, 5000);
    let runtime = runtime();
    let mut operator = operator(&monitors);
    let created = runtime.block_on(async {
        let request = operator.request("osd pool create demo 8");
        let first = operator.ask(request.clone()).await;
        assert_eq!(first.status, "pool 'demo' created");
        assert_eq!(operator.ask(request).await, first, "a repeat gets the first answer");
        operator.json("osd pool get demo all").await
    });
    let mut acknowledged = BTreeSet::new();
    for round in 0..60 {
        let key = format!("key{round:03}");
        runtime.block_on(operator.command(&format!("config-key set {key} value{round}")));
        acknowledged.insert(key);
        if round % 20 == 5 {
            let leader = runtime.block_on(operator.leader());
            monitors.kill(leader);
        }
        if round % 20 == 15 {
            let names = monitors.names();
            for name in names.into_iter().filter(|name| !monitors.running.contains_key(name)).collect::<Vec<_>>() {
                monitors.begin(name);
            }
        }
    }
    runtime.block_on(async {
        let kept = operator.keys("key").await;
        assert_eq!(kept, acknowledged);
        assert_eq!(operator.json("osd pool get demo all").await, created);
        operator.converged(&monitors.addresses[..3]).await;
        let client = operator
            .client
            .call(ControlRequest::NewClient(CommandId { asker: 5, sequence: 1 }), Duration::from_secs(20));
        assert!(matches!(client.await.unwrap(), ControlReply::Client(..)));
    });
}

#[test]
fn everything_is_there_after_all_were_killed_at_once_and_a_late_one_takes_a_snapshot() {
    let mut monitors = Monitors::start(3, 20);
    let runtime = runtime();
    let mut operator = operator(&monitors);
    runtime.block_on(operator.command("osd pool create demo 8"));
    let late = runtime.block_on(async {
        let leader = operator.leader().await;
        monitors.names().into_iter().find(|name| *name != leader).unwrap()
    });
    monitors.kill(late);
    runtime.block_on(async {
        for round in 0..100 {
            let flag = if round % 2 == 0 { "set" } else { "unset" };
            operator.command(&format!("osd {flag} noout")).await;
        }
        let status = operator.json("status").await;
        assert_eq!(status["osdmap"]["num_osds"], 0);
    });
    for name in monitors.running.keys().copied().collect::<Vec<_>>() {
        monitors.kill(name);
    }
    for name in monitors.names() {
        monitors.begin(name);
    }
    runtime.block_on(async {
        let pools = operator.json("osd pool ls").await;
        assert_eq!(pools, serde_json::json!(["demo"]));
        let epoch = operator.converged(&monitors.addresses[..3]).await;
        assert_eq!(epoch, Epoch(102), "epoch 1, the pool, a hundred flags, and nothing else");
    });
}

#[test]
fn a_follower_serves_no_map_older_than_an_acknowledged_change() {
    let monitors = Monitors::start(3, 5000);
    let mut operator = operator(&monitors);
    runtime().block_on(async {
        let first = operator.converged(&monitors.addresses[..3]).await;
        for round in 1..=30 {
            operator.command(if round % 2 == 1 { "osd set noout" } else { "osd unset noout" }).await;
            let address = monitors.addresses[usize::try_from(round % 3).unwrap()];
            let request = ControlRequest::GetMaps { have: first };
            match operator.client.call_at(address, request, COMMAND_DEADLINE).await.unwrap() {
                ControlReply::Maps(share) => assert!(share.newest.0 >= first.0 + round, "round {round}"),
                ControlReply::Failed(error) => assert_eq!(error.kind, ErrorKind::Closed, "{error}"),
                other => panic!("{other:?}"),
            }
        }
    });
}

#[test]
fn subscribers_see_every_epoch_in_order_across_a_change_of_leader() {
    let mut monitors = Monitors::start(3, 5000);
    let runtime = runtime();
    let mut operator = operator(&monitors);
    runtime.block_on(operator.command("osd set noout"));
    let subscriber = monitors.client();
    let watching = runtime.spawn(async move {
        let mut have = Epoch::ZERO;
        while have < Epoch(22) {
            let Ok(mut stream) = subscriber.subscribe(have).await else { continue };
            while let Some(share) = stream.next().await {
                if let Some((epoch, bytes)) = share.full {
                    assert_eq!(have, Epoch::ZERO, "a full map comes first only");
                    assert_eq!(map::decode_map(&bytes).unwrap().epoch, epoch);
                    have = epoch;
                }
                for (epoch, bytes) in share.increments {
                    assert_eq!(epoch, have.next(), "no epoch is skipped");
                    assert_eq!(map::decode_increment(&bytes).unwrap().epoch, epoch);
                    have = epoch;
                }
                if have >= Epoch(22) {
                    break;
                }
            }
        }
        have
    });
    runtime.block_on(async {
        for round in 0..10 {
            operator.command(if round % 2 == 0 { "osd unset noout" } else { "osd set noout" }).await;
        }
    });
    let leader = runtime.block_on(operator.leader());
    monitors.kill(leader);
    runtime.block_on(async {
        for round in 0..10 {
            operator.command(if round % 2 == 0 { "osd unset noout" } else { "osd set noout" }).await;
        }
        let seen = timeout(COMMAND_DEADLINE, watching).await.unwrap().unwrap();
        assert_eq!(seen, Epoch(22));
    });
}

#[test]
fn one_monitor_alone_leads_and_stops_cleanly() {
    let place = tempfile::tempdir().unwrap();
    let addresses = free_addresses(1);
    create(&CreateSettings {
        cluster: cluster(),
        name: "a".to_owned(),
        data: place.path().to_owned(),
        address: addresses[0],
        beginning: Beginning::Founds(members_in_order(&addresses)),
    })
    .unwrap();
    let settings = |data: &Path| {
        let key = ClusterKey::new([3; 32]);
        MonSettings::new(cluster(), key, "a".to_owned(), data.to_owned(), addresses.clone())
    };
    let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    for round in 0..2 {
        let settings = settings(place.path());
        let (stop, stopping) = tokio::sync::oneshot::channel::<()>();
        let shutdown = async move {
            stopping.await.unwrap();
        };
        let monitor = runtime.spawn(run(settings, |_| {}, shutdown));
        let identity = Identity {
            cluster: cluster(),
            entity: EntityName::new(EntityKind::Client, "admin"),
            nonce: BootNonce(78),
            credential: Credential::Entity(ClusterKey::new([3; 32]).admin_key()),
        };
        let mut operator =
            Operator { client: ControlClient::new(identity, addresses.clone()), asker: 6 + round, sequence: 0 };
        runtime.block_on(async {
            let pools = operator.json("osd pool ls").await;
            assert_eq!(pools.as_array().unwrap().len(), usize::try_from(round).unwrap());
            operator.command(&format!("osd pool create pool{round} 8")).await;
            stop.send(()).unwrap();
            timeout(COMMAND_DEADLINE, monitor).await.unwrap().unwrap().unwrap();
        });
    }
}

/// Waits until exactly these monitors vote and answer.
async fn voting(operator: &mut Operator, names: &[&str]) {
    let deadline = Instant::now() + COMMAND_DEADLINE;
    let mut pace = interval(Duration::from_millis(100));
    loop {
        pace.tick().await;
        let status = operator.json("quorum_status").await;
        let voters: BTreeSet<&str> =
            status["quorum_names"].as_array().unwrap().iter().filter_map(Value::as_str).collect();
        if voters.iter().eq(names) && status["monmap"]["mons"].as_array().unwrap().len() == names.len() {
            return;
        }
        assert!(Instant::now() < deadline, "{names:?} were to agree: {status}");
    }
}

/// Commands one after the other, until told to stop; gives those that were acknowledged.
async fn load(mut operator: Operator, stop: Arc<AtomicBool>) -> BTreeSet<String> {
    let mut acknowledged = BTreeSet::new();
    // Monitors keep ten thousand keys; a fast disk takes those within half a minute.
    let mut pace = interval(Duration::from_millis(10));
    while !stop.load(Ordering::Relaxed) {
        pace.tick().await;
        let key = format!("load{:06}", acknowledged.len());
        operator.command(&format!("config-key set {key} x")).await;
        if acknowledged.len() % 20 == 0 {
            operator.follow().await;
        }
        acknowledged.insert(key);
    }
    acknowledged
}

#[test]
fn monitors_come_and_go_under_load_and_a_lost_folder_comes_back_as_another_member() {
    let mut monitors = Monitors::start(1, 50);
    let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let mut operator = operator(&monitors);
    let stop = Arc::new(AtomicBool::new(false));
    // The load's client knows only the first monitor, which is removed later: it must learn of the others.
    let loading = runtime.spawn(load(Operator { client: monitors.client(), asker: 9, sequence: 0 }, stop.clone()));
    let grow = |monitors: &mut Monitors, operator: &mut Operator, names: &str| {
        for name in names.chars() {
            runtime.block_on(operator.command(&format!("mon add {name} {}", monitors.address(name))));
            monitors.begin(name);
        }
    };
    grow(&mut monitors, &mut operator, "bc");
    runtime.block_on(voting(&mut operator, &["a", "b", "c"]));
    grow(&mut monitors, &mut operator, "de");
    runtime.block_on(voting(&mut operator, &["a", "b", "c", "d", "e"]));

    // A monitor loses its disk: it must not come back under the number whose votes it forgot.
    let number = |status: &Value, name: &str| {
        let mons = status["monmap"]["mons"].as_array().unwrap();
        mons.iter().find(|mon| mon["name"] == name).unwrap()["rank"].as_u64().unwrap()
    };
    let before = runtime.block_on(operator.json("quorum_status"));
    monitors.kill('e');
    std::fs::remove_dir_all(monitors.data('e')).unwrap();
    monitors.begin('e');
    runtime.block_on(voting(&mut operator, &["a", "b", "c", "d", "e"]));
    let after = runtime.block_on(operator.json("quorum_status"));
    assert_ne!(number(&before, "e"), number(&after, "e"));

    // The first one and the present leader go, as long as enough are left.
    let leader = runtime.block_on(operator.leader());
    let second = if leader == 'a' { 'b' } else { 'a' };
    runtime.block_on(operator.follow());
    for name in [leader, second] {
        runtime.block_on(operator.command(&format!("mon rm {name}")));
    }
    let left: Vec<String> =
        ['a', 'b', 'c', 'd', 'e'].iter().filter(|name| ![leader, second].contains(name)).map(char::to_string).collect();
    let left: Vec<&str> = left.iter().map(String::as_str).collect();
    runtime.block_on(voting(&mut operator, &left));
    stop.store(true, Ordering::Relaxed);
    let acknowledged = runtime.block_on(loading).unwrap();
    runtime.block_on(async {
        let kept = operator.keys("load").await;
        assert_eq!(kept, acknowledged);
        let addresses: Vec<SocketAddr> =
            left.iter().map(|name| monitors.address(name.chars().next().unwrap())).collect();
        operator.converged(&addresses).await;
    });
}

#[test]
fn a_full_disk_is_told_to_whoever_asks_and_the_monitor_comes_back_when_there_is_room() {
    let place = tempfile::tempdir().unwrap();
    let addresses = free_addresses(1);
    let beginning = Beginning::Founds(members_in_order(&addresses));
    let (name, data, address) = ("a".to_owned(), place.path().to_owned(), addresses[0]);
    create(&CreateSettings { cluster: cluster(), name: name.clone(), data: data.clone(), address, beginning }).unwrap();
    let key = ClusterKey::new([3; 32]);
    let identity = Identity {
        cluster: cluster(),
        entity: EntityName::new(EntityKind::Client, "admin"),
        nonce: BootNonce(79),
        credential: Credential::Entity(key.admin_key()),
    };
    let free = Arc::new(AtomicU64::new(1 << 30));
    let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let settings = MonSettings::new(cluster(), key, name, data, addresses.clone());
    let told = Arc::clone(&free);
    let tell = Arc::new(move |_: &Path| Ok(told.load(Ordering::Relaxed)));
    runtime.spawn(async move { run_on(settings, Vec::new(), |_| {}, std::future::pending(), tell).await.unwrap() });
    let client = ControlClient::new(identity, addresses);
    let mut operator = Operator { client: client.clone(), asker: 11, sequence: 0 };
    runtime.block_on(async {
        operator.command("config-key set key1 before").await;
        free.store(100 << 20, Ordering::Relaxed);
        let deadline = Instant::now() + COMMAND_DEADLINE;
        loop {
            let request = ControlRequest::Command(operator.request("config-key ls"));
            match client.call(request, Duration::from_secs(1)).await {
                Err(error) if error.message.contains("is full; it resumes when 192 MiB are free") => break,
                _ => assert!(Instant::now() < deadline, "the monitor steps aside"),
            }
        }
        free.store(1 << 30, Ordering::Relaxed);
        operator.command("config-key set key2 after").await;
        assert_eq!(operator.keys("key").await, ["key1", "key2"].map(str::to_owned).into());
    });
}
