//! The backups that a lone monitor keeps in other directories.

use std::{fs, process::Command};

use mon_state::State;

use super::*;

fn has_key(file: &Path, key: &str) -> bool {
    State::from_backup(&fs::read(file).unwrap()).unwrap().keys().contains_key(key)
}

/// A lone monitor that backs up to the directories `missing` and `backups`, and a copy of it from before its first key.
fn start() -> (Monitors, PathBuf) {
    let mut monitors = Monitors::start(1, 5000);
    let [missing, backups, copy] = ["missing", "backups", "copy"].map(|name| monitors.place.path().join(name));
    monitors.kill('a');
    assert!(Command::new("cp").arg("-a").arg(monitors.data('a')).arg(copy).status().unwrap().success());
    fs::create_dir(&backups).unwrap();
    monitors.backup_directories = vec![missing, backups.clone()];
    monitors.begin('a');
    (monitors, backups.join("monitors"))
}

#[test]
fn a_key_is_in_every_working_backup_before_it_is_acknowledged() {
    let (monitors, file) = start();
    let (runtime, mut operator) = (runtime(), operator(&monitors));
    for (line, key) in [
        ("config-key set s3/master-key/1 secret", "s3/master-key/1"),
        ("config-key set host/a/dm-crypt/1 secret", "host/a/dm-crypt/1"),
        ("auth get-or-create client.app", "auth/entity/client.app"),
    ] {
        runtime.block_on(operator.command(line));
        assert!(has_key(&file, key), "{key}");
    }
    runtime.block_on(operator.command("osd pool create last 1"));
    let backup = State::from_backup(&fs::read(&file).unwrap()).unwrap();
    assert!(backup.map().unwrap().pools.values().any(|pool| pool.name == "last"));
    assert!(!monitors.backup_directories[0].exists(), "an unmounted directory gets no keys");
}

#[test]
fn an_older_copy_does_not_start_and_a_rebuild_from_it_keeps_the_lost_keys() {
    let (mut monitors, file) = start();
    let (runtime, mut operator) = (runtime(), operator(&monitors));
    runtime.block_on(operator.command("config-key set s3/master-key/1 secret"));
    monitors.kill('a');
    fs::remove_dir_all(monitors.data('a')).unwrap();
    fs::rename(monitors.place.path().join("copy"), monitors.data('a')).unwrap();
    let (refusal, served) = monitors.refusal('a');
    assert!(!served && refusal.contains(&format!("--from-backup {}", file.display())), "{refusal}");

    monitors.rebuild_from('a', monitors.set_aside('a')).unwrap();
    monitors.begin('a');
    runtime.block_on(operator.command("config-key set other value"));
    assert!(has_key(&file, "other"));
    let mut files = fs::read_dir(&monitors.backup_directories[1]).unwrap().map(|entry| entry.unwrap().path());
    assert!(files.any(|kept| kept.to_string_lossy().contains("before-epoch") && has_key(&kept, "s3/master-key/1")));
}

#[test]
fn a_rebuild_from_an_older_copy_keeps_the_newer_value_of_a_key() {
    let (mut monitors, file) = start();
    let (runtime, mut operator) = (runtime(), operator(&monitors));
    runtime.block_on(operator.command("config-key set remote/a old"));
    monitors.kill('a');
    let older = monitors.place.path().join("older");
    assert!(Command::new("cp").arg("-a").arg(monitors.data('a')).arg(&older).status().unwrap().success());
    monitors.begin('a');
    runtime.block_on(operator.command("config-key set remote/a new"));
    monitors.kill('a');
    let newest = fs::read(&file).unwrap();
    monitors.set_aside('a');
    monitors.rebuild_from('a', older).unwrap();
    monitors.begin('a');
    runtime.block_on(operator.command("config-key set other value"));
    let mut files = fs::read_dir(&monitors.backup_directories[1]).unwrap().map(|entry| entry.unwrap().path());
    assert!(files.any(|kept| kept != file && fs::read(kept).is_ok_and(|bytes| bytes == newest)));
}
