//! Damaged stores, a lost quorum, and the rebuild from a survivor.

use std::{fs, process::Command};

use super::*;
use crate::{RebuildSettings, Rebuilt, rebuild};

impl Monitors {
    /// Runs a monitor that must stop by itself. Returns its error, and whether it served before that.
    pub(super) fn refusal(&self, name: char) -> (String, bool) {
        let mut served = false;
        let backups = self.backup_directories.clone();
        let running = run_with_backups(self.settings(name), backups, |_| served = true, std::future::pending());
        let ended = runtime().block_on(async { timeout(COMMAND_DEADLINE, running).await });
        (format!("{:#}", ended.expect("the monitor stops").unwrap_err()), served)
    }

    pub(super) fn set_aside(&self, name: char) -> PathBuf {
        let aside = self.data(name).with_extension(format!("{name}.old"));
        fs::rename(self.data(name), &aside).unwrap();
        aside
    }

    pub(super) fn rebuild_from(&self, name: char, survivor: PathBuf) -> types::Result<Rebuilt> {
        runtime().block_on(rebuild(RebuildSettings {
            cluster: cluster(),
            key: ClusterKey::new([3; 32]),
            name: name.to_string(),
            data: self.data(name),
            monitors: members_in_order(&self.addresses[..self.first]),
            histories: Vec::new(),
            backup: None,
            survivors: vec![survivor],
            accept_unconfirmed_map: false,
        }))
    }
}

fn rank(status: &Value, name: char) -> Value {
    let mons = status["monmap"]["mons"].as_array().unwrap();
    mons.iter().find(|mon| mon["name"] == name.to_string()).unwrap()["rank"].clone()
}

#[test]
fn a_monitor_without_its_store_returns_only_as_a_new_member() {
    let mut monitors = Monitors::start(3, 5000);
    let (runtime, mut operator) = (runtime(), operator(&monitors));
    let before = runtime.block_on(operator.json("quorum_status"));
    // The monitor that bootstrapped the cluster must not do so again.
    monitors.kill('a');
    fs::remove_dir_all(monitors.data('a').join("store")).unwrap();
    let (refusal, served) = monitors.refusal('a');
    assert!(!served && refusal.contains("is missing") && refusal.contains("ika mon create --join"), "{refusal}");

    monitors.set_aside('a');
    monitors.begin('a');
    runtime.block_on(voting(&mut operator, &["a", "b", "c"]));
    assert_ne!(rank(&before, 'a'), rank(&runtime.block_on(operator.json("quorum_status")), 'a'));
}

#[test]
fn the_leader_stops_a_follower_that_was_restored_from_an_old_copy() {
    // Only the leader that received the acknowledgements can notice their loss, so it must stay the leader.
    let timing = Timing { election_min_ms: 60_000, election_max_ms: 61_000, ..Timing::default() };
    let mut monitors = Monitors::start_timed(3, 5000, timing);
    let (runtime, mut operator) = (runtime(), operator(&monitors));
    let leader = runtime.block_on(operator.leader());
    let followers: Vec<char> = monitors.names().into_iter().filter(|name| *name != leader).collect();
    let (restored, copy) = (followers[0], monitors.place.path().join("copy"));
    monitors.kill(restored);
    assert!(Command::new("cp").arg("-a").arg(monitors.data(restored)).arg(&copy).status().unwrap().success());
    monitors.begin(restored);
    runtime.block_on(operator.command("osd set noout"));
    // A follower applies an entry only after it has acknowledged it. The second entry proves that the leader saw that.
    runtime.block_on(operator.converged(&monitors.addresses[..3]));
    runtime.block_on(operator.command("osd set noup"));
    runtime.block_on(operator.converged(&monitors.addresses[..3]));

    monitors.kill(restored);
    monitors.set_aside(restored);
    fs::rename(copy, monitors.data(restored)).unwrap();
    let (refusal, _) = monitors.refusal(restored);
    assert!(refusal.contains("no longer has log entries that it acknowledged"), "{refusal}");
    assert_eq!(monitors.refusal(restored), (refusal, false), "the monitor stays retired");
    runtime.block_on(operator.command("osd unset noout"));
}

#[test]
fn one_survivor_keeps_the_keys_and_the_old_majority_cannot_return() {
    let mut monitors = Monitors::start(3, 5000);
    let (runtime, mut operator) = (runtime(), operator(&monitors));
    let key = runtime.block_on(async {
        operator.command("auth get-or-create client.app").await;
        operator.command("osd pool create demo 8").await;
        operator.converged(&monitors.addresses[..3]).await;
        operator.json("auth get-key client.app").await
    });
    monitors.kill('a');
    monitors.kill('c');
    runtime.block_on(async {
        let deadline = Instant::now() + COMMAND_DEADLINE;
        loop {
            let request = ControlRequest::Command(operator.request("status"));
            match operator.client.call(request, Duration::from_secs(2)).await {
                Err(error) if error.message.contains("no quorum: mon.b cannot reach mon.a, mon.c") => break,
                other => assert!(Instant::now() < deadline, "the lost quorum is not named: {other:?}"),
            }
        }
    });

    let survivor = monitors.set_aside('b');
    let running = monitors.rebuild_from('b', survivor.clone()).unwrap_err();
    assert!(running.message.contains("in use by a running monitor"), "{running}");
    monitors.kill('b');
    assert!(!monitors.rebuild_from('b', survivor).unwrap().survivor_was_behind);
    monitors.begin('b');
    assert_eq!(runtime.block_on(operator.json("auth get-key client.app")), key);
    assert_eq!(runtime.block_on(operator.json("osd pool ls")), serde_json::json!(["demo"]));

    for name in ['a', 'c'] {
        let (refusal, served) = monitors.refusal(name);
        assert!(!served && refusal.contains("the monitors were rebuilt without it"), "{refusal}");
        monitors.set_aside(name);
        monitors.begin(name);
    }
    runtime.block_on(voting(&mut operator, &["a", "b", "c"]));
}

#[test]
fn an_old_majority_that_is_already_running_retires_when_it_meets_the_new_generation() {
    let mut monitors = Monitors::start(3, 5000);
    let (runtime, mut operator) = (runtime(), operator(&monitors));
    runtime.block_on(operator.converged(&monitors.addresses[..3]));
    for name in monitors.names() {
        monitors.kill(name);
    }
    monitors.rebuild_from('a', monitors.set_aside('a')).unwrap();
    let old = ['b', 'c'].map(|name| runtime.spawn(run(monitors.settings(name), |_| {}, std::future::pending())));
    runtime.block_on(operator.command("osd set noout"));

    monitors.begin('a');
    for monitor in old {
        let ended = runtime.block_on(async { timeout(COMMAND_DEADLINE, monitor).await });
        let refusal = ended.expect("the monitor stops").unwrap().unwrap_err().to_string();
        assert!(refusal.contains("the monitors were rebuilt without it"), "{refusal}");
    }
    runtime.block_on(operator.command("osd set noup"));
}
