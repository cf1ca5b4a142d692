//! The cache never hides what the remote has lost.

use std::fs;

use super::{back_up, chunks, create, failures::flip_a_bit, restore, verify};
use crate::{Id, Routine, repository::guard};

#[tokio::test]
async fn a_verification_finds_damage_in_a_file_that_the_cache_has_intact() {
    let (memory, repository) = create().await;
    repository.enable_cache().await.unwrap();
    back_up(&repository, &chunks(0..3)).await.unwrap();
    let backups = repository.manifests().await.unwrap().readable;
    for path in [memory.paths("index/"), memory.paths("snapshots/")].concat() {
        let id: Id = path.rsplit('/').next().unwrap().parse().unwrap();
        let share = u16::from_be_bytes([id.0[0], id.0[1]]);
        for is_routine in [false, true] {
            let baseline = repository.verify(&backups, false, &|_, _| {}).await.unwrap().baseline;
            flip_a_bit(&memory, &path);
            assert_eq!(repository.manifests().await.unwrap().readable, backups);
            let routine = Routine { shares: Some(share..=share), baseline, ..Routine::default() };
            let report = match is_routine {
                true => repository.verify_routinely(&backups, &routine).await,
                false => repository.verify(&backups, false, &|_, _| {}).await,
            };
            assert_eq!(report.unwrap().damaged_backups.len(), 1, "{path}");
            assert!(!guard(&repository.cache).as_ref().unwrap().join(&path).exists());
            flip_a_bit(&memory, &path);
        }
    }
}

#[tokio::test]
async fn lost_files_are_stored_again_and_a_spoiled_cache_costs_nothing() {
    let (memory, repository) = create().await;
    repository.enable_cache().await.unwrap();
    let (cache, data) = (guard(&repository.cache).clone().unwrap(), chunks(0..3));
    let id = back_up(&repository, &data).await.unwrap();
    for directory in ["index/", "data/"] {
        repository.load_index().await.unwrap();
        memory.paths(directory).iter().for_each(|path| memory.change(path, None).unwrap());
        back_up(&repository, &data).await.unwrap();
        assert_eq!(verify(&*memory.open().await).await.0, []);
    }
    restore(&repository, id).await.unwrap();
    assert_eq!(fs::read_dir(cache.join("index")).unwrap().count(), memory.paths("index/").len());
    for path in memory.paths("index/").iter().map(|path| cache.join(path)) {
        fs::write(&path, vec![0; fs::read(&path).unwrap().len()]).unwrap();
    }
    assert_eq!(super::prune(&repository).await.unwrap().retired_bytes, 0);
    fs::remove_dir_all(cache).unwrap();
    assert_eq!(restore(&repository, id).await.unwrap(), data.concat());
}
