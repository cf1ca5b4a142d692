//! A seeded model test: random operations on a family of images and clones, compared with plain byte vectors.

use std::ops::Range;

use block::{CreateOptions, Image};
use bytes::Bytes;
use tokio::runtime;
use types::SeededRandom;

use crate::rig::{OBJECT, QUIET, Rig, assert_same, content, extents, filled, index};

const STEPS: u64 = 120;
const SIZE_MAX: u64 = 6 * OBJECT;
const IMAGES_MAX: usize = 5;

struct Model {
    image: Image,
    bytes: Vec<u8>,
    /// Oldest first.
    snapshots: Vec<(String, Vec<u8>)>,
    has_parent: bool,
}

struct Run<'a> {
    rig: &'a Rig,
    random: SeededRandom,
    models: Vec<Model>,
}

/// Applies a diff to an older content, as an importer does.
fn apply(mut old: Vec<u8>, extents: &[(u64, u64, bool)], new: &[u8]) -> Vec<u8> {
    old.resize(new.len(), 0);
    assert!(extents.is_sorted_by(|one, next| one.0 + one.1 <= next.0), "{extents:?}");
    for &(offset, length, exists) in extents {
        let range = index(offset)..index(offset + length);
        if exists { old[range.clone()].copy_from_slice(&new[range]) } else { old[range].fill(0) }
    }
    old
}

/// Checks a view's content, its allocation, and its diffs from the given older snapshots.
async fn check(view: &Image, expected: &[u8], older: &[(String, Vec<u8>)]) {
    assert_same(&content(view).await, expected, &view.spec().to_string());
    let bases = older.iter().map(|(name, bytes)| (Some(name.as_str()), bytes.clone())).chain([(None, Vec::new())]);
    for (from, base) in bases {
        for whole_object in [false, true] {
            let extents = extents(view, from, whole_object).await;
            let what = format!("diff of {} from {from:?}, whole objects {whole_object}: {extents:?}", view.spec());
            assert_same(&apply(base.clone(), &extents, expected), expected, &what);
        }
    }
}

impl Model {
    async fn check_all(&self) {
        check(&self.image, &self.bytes, &self.snapshots).await;
        for (position, (name, bytes)) in self.snapshots.iter().enumerate() {
            check(&self.image.at_snapshot(name).await.unwrap(), bytes, &self.snapshots[..position]).await;
        }
    }
}

impl Run<'_> {
    /// An offset up to `limit` that is often aligned to a block or an object.
    fn offset(&mut self, limit: u64) -> u64 {
        let alignment = [1, 4096, OBJECT][index(self.random.below(3))];
        (self.random.below(limit + alignment) / alignment * alignment).min(limit)
    }

    fn create_options(&mut self) -> CreateOptions {
        let object_size = Some([OBJECT / 2, OBJECT, OBJECT, 2 * OBJECT][index(self.random.below(4))]);
        CreateOptions { object_size, data_pool: self.random.chance(1, 3).then(|| "data".into()) }
    }

    async fn step(&mut self, step: u64) {
        // The newest image is chosen most often, so that chains of clones grow.
        let count = self.models.len();
        let chosen = index(self.random.below(2 * count as u64)).min(count - 1);
        let size = self.models[chosen].bytes.len() as u64;
        let (one, other, new_size) = (self.offset(size), self.offset(size), self.offset(SIZE_MAX));
        let (offset, length) = (one.min(other), one.abs_diff(other));
        let (byte, choice, options) = (step.to_le_bytes()[0] | 0x80, self.random.below(100), self.create_options());
        let model = &mut self.models[chosen];
        let snapshot = index(self.random.below(model.snapshots.len().max(1) as u64));
        let (image, range) = (model.image.clone(), index(offset)..index(offset + length));
        let has_snapshots = !model.snapshots.is_empty();
        println!("step {step}: {} choice {choice} range {range:?} size {new_size} snapshot {snapshot}", image.spec());
        match choice {
            0..10 => {
                image.discard(offset, length).await.unwrap();
                model.bytes[range].fill(0);
            }
            10..14 => {
                image.write_zeroes(offset, length, false).await.unwrap();
                model.bytes[range].fill(0);
            }
            14..26 => {
                image.resize(new_size, true, QUIET).await.unwrap();
                model.bytes.resize(index(new_size), 0);
            }
            26..40 if model.snapshots.len() < 4 => {
                image.snapshot_create(&format!("s{step}")).await.unwrap();
                model.snapshots.push((format!("s{step}"), model.bytes.clone()));
            }
            40..46 if has_snapshots => image.snapshot_remove(&model.snapshots.remove(snapshot).0).await.unwrap(),
            46..53 if has_snapshots => {
                image.snapshot_rollback(&model.snapshots[snapshot].0, QUIET).await.unwrap();
                model.bytes.clone_from(&model.snapshots[snapshot].1);
            }
            53..61 if has_snapshots && count < IMAGES_MAX => {
                let (parent, bytes) = model.snapshots[snapshot].clone();
                let (parent, name) = (format!("{}@{parent}", image.spec()).parse().unwrap(), format!("i{step}"));
                self.rig.images.create_clone(&parent, &name, &options).await.unwrap();
                let image = self.rig.open(&name).await;
                self.models.push(Model { image, bytes, snapshots: Vec::new(), has_parent: true });
            }
            61..64 if model.has_parent => {
                image.flatten(QUIET).await.unwrap();
                model.has_parent = false;
            }
            64..67 => image.sparsify(4096, QUIET).await.unwrap(),
            67..70 => {
                image.close().await.unwrap();
                model.image = self.rig.open(&image.spec().image).await;
            }
            70..73 if offset < size => {
                let expected = filled(model.bytes[range.start], 1);
                assert_eq!(image.compare_and_write(offset, expected, filled(byte, 1)).await.unwrap(), None);
                model.bytes[range.start] = byte;
            }
            73..78 => model.check_all().await,
            _ => {
                let length = if self.random.chance(1, 2) { length.min(100) } else { length };
                image.write(offset, filled(byte, length)).await.unwrap();
                model.bytes[range.start..index(offset + length)].fill(byte);
            }
        }
        let model = &self.models[chosen];
        assert_same(&content(&model.image).await, &model.bytes, "the image");
    }

    async fn run(mut self) {
        let options = self.create_options();
        self.rig.images.create("root", SIZE_MAX, &options).await.unwrap();
        let image = self.rig.open("root").await;
        if self.random.chance(1, 3) {
            crate::rig::share(&image).await;
        }
        self.models.push(Model { image, bytes: vec![0; index(SIZE_MAX)], snapshots: Vec::new(), has_parent: false });
        for step in 0..STEPS {
            self.step(step).await;
        }
        for model in &self.models {
            model.check_all().await;
            for (name, _) in &model.snapshots {
                model.image.snapshot_remove(name).await.unwrap();
            }
        }
        // An object that the object map does not list would be left behind.
        for model in self.models.into_iter().rev() {
            self.rig.remove(model.image).await;
        }
        assert_eq!((self.rig.objects("rbd").await, self.rig.objects("data").await), (vec![], vec![]));
    }
}

#[test]
fn images_behave_like_byte_vectors() {
    let runtime = runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let rig = runtime.block_on(Rig::start());
    tests_kit::for_each_seed(0..tests_kit::count(8, 500), |seed| {
        runtime.block_on(Run { rig: &rig, random: SeededRandom::new(seed), models: Vec::new() }.run());
    });
}

/// Changes one range at random and checks it after each change. Returns the range's final content.
async fn churn(image: &Image, range: Range<u64>, mut random: SeededRandom) -> Bytes {
    let length = range.end - range.start;
    let mut expected = filled(1, length);
    for step in 2..20 {
        assert_same(&image.read(range.start, index(length)).await.unwrap(), &expected, &format!("range {range:?}"));
        let byte = if random.chance(1, 2) { step } else { 0 };
        expected = filled(byte, length);
        match byte {
            0 => image.write_zeroes(range.start, length, random.chance(2, 3)).await.unwrap(),
            _ => image.write(range.start, expected.clone()).await.unwrap(),
        }
    }
    expected
}

#[test]
fn concurrent_changes_and_maintenance_lose_nothing() {
    let runtime = runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    let rig = runtime.block_on(Rig::start());
    // Some ranges share an object, some are a whole object, and some span two.
    let bounds = [0, 1, 2, 4, 8, 12, 14, 18, 20, 24].map(|block| block * 4096);
    tests_kit::for_each_seed(0..tests_kit::count(6, 200), |seed| {
        runtime.block_on(async {
            let mut random = SeededRandom::new(seed);
            let parent = rig.filled("parent", 6, 1).await;
            parent.snapshot_create("s").await.unwrap();
            let handles = [rig.clone_of("parent@s", "a").await, rig.open("a").await];
            parent.snapshot_remove("s").await.unwrap();
            if seed.0 % 2 == 1 {
                crate::rig::share(&handles[0]).await;
            }
            let writers = bounds.windows(2).map(|pair| {
                let (image, range, random) =
                    (handles[usize::from(random.chance(1, 4))].clone(), pair[0]..pair[1], random.fork());
                tokio::spawn(async move { churn(&image, range, random).await })
            });
            let writers: Vec<_> = writers.collect();
            let mut snapshots = Vec::new();
            for round in 0..3 {
                let (image, name) = (&handles[round % 2], round.to_string());
                image.snapshot_create(&name).await.unwrap();
                snapshots.push((name.clone(), content(&image.at_snapshot(&name).await.unwrap()).await.to_vec()));
                image.sparsify(4096, QUIET).await.unwrap();
                if round == 1 {
                    image.flatten(QUIET).await.unwrap();
                }
            }
            let bytes = futures::future::try_join_all(writers).await.unwrap().concat();
            let [image, other] = handles;
            other.close().await.unwrap();
            let model = Model { image, bytes, snapshots, has_parent: false };
            model.check_all().await;
            for (name, _) in &model.snapshots {
                model.image.snapshot_remove(name).await.unwrap();
            }
            rig.remove(model.image).await;
            rig.remove(parent).await;
            assert_eq!(rig.objects("rbd").await, [""; 0]);
        });
    });
}
