//! One repair makes a volume with any mix of lost, garbled and misdirected records consistent, and keeps every file.

use mds_state::{
    FileKind, Inode, ROOT,
    format::{self, Entry, Key, RESIDENT_PREFIX},
    memory::Objects,
    protocol::{ClientMessage, Operation},
};
use types::{Seed, SeededRandom};

use crate::requests::{check, create, done, name, open};

fn pick<T: Clone>(random: &mut SeededRandom, items: &[T]) -> T {
    items[usize::try_from(random.below(items.len() as u64)).unwrap()].clone()
}

fn random_tree(random: &mut SeededRandom) -> Objects {
    let (mut volume, mut directories) = (open(Objects::default()), vec![ROOT]);
    volume.connect(1);
    for number in 0..12 {
        let (parent, kind) =
            (pick(random, &directories), pick(random, &[FileKind::Directory, FileKind::File, FileKind::Symlink]));
        let ino = done(&mut volume, 1, create(parent, &number.to_string(), kind, false));
        done(&mut volume, 1, Operation::SetXattr { ino, name: b"trusted.a".to_vec(), value: Some(vec![1]), flags: 0 });
        match kind {
            FileKind::Directory => directories.push(ino),
            _ => drop(done(
                &mut volume,
                1,
                Operation::Link { ino, name: name(pick(random, &directories), &format!("l{number}")) },
            )),
        }
    }
    assert_eq!(check(&mut volume, 1, false).problem_count, 0);
    volume.send(1, ClientMessage::Goodbye);
    volume.wait(3);
    volume.objects
}

fn damage(random: &mut SeededRandom, objects: &mut Objects) {
    let keys: Vec<_> = objects.index.keys().filter(|key| !key.starts_with(RESIDENT_PREFIX)).cloned().collect();
    let key = pick(random, &keys);
    let value = objects.index.get_mut(&key).unwrap();
    match (random.below(4), Key::decode(&key), format::decode::<Entry>(value), format::decode::<Inode>(value)) {
        (0 | 1, Some(Key::Entry(..)), Ok(entry), _) => {
            let (ino, kind) =
                (pick(random, &[1, 16, 17, 18, 19, 20, 99]), pick(random, &[entry.kind, FileKind::Directory]));
            *value = format::encode(&Entry { ino, kind, ..entry });
        }
        (0 | 1, Some(Key::Inode(_)), _, Ok(inode)) => {
            *value =
                format::encode(&Inode { nlink: pick(random, &[0, 1, 9]), size: random.below(3), parent: 17, ..inode });
        }
        (2, ..) => *value = b"garbage".to_vec(),
        _ => drop(objects.index.remove(&key)),
    }
}

#[test]
fn one_repair_fixes_any_damage() {
    tests_kit::for_each_seed(0..300, |Seed(seed)| {
        let mut random = SeededRandom::new(Seed(seed));
        let mut objects = random_tree(&mut random);
        (0..=random.below(5)).for_each(|_| damage(&mut random, &mut objects));
        let is_named = |(key, value): &(&Vec<u8>, &Vec<u8>)| {
            key[0] == b'i' && format::decode::<Inode>(value).is_ok_and(|inode| inode.nlink > 0)
        };
        let survivors: Vec<_> = objects.index.iter().filter(is_named).map(|(key, _)| key.clone()).collect();
        let mut volume = open(objects);
        volume.connect(2);
        let found = check(&mut volume, 2, true);
        assert_eq!(check(&mut volume, 2, false).problems, [""; 0], "seed {seed} after {found:#?}");
        volume.wait(3);
        assert!(survivors.iter().all(|key| volume.objects.index.contains_key(key)), "seed {seed}");
    });
}

#[test]
fn a_repair_probes_for_the_data_of_a_lost_inode_unless_a_salvage_has_listed_the_pool() {
    let mut volume = open(Objects::default());
    volume.connect(1);
    let ino = done(&mut volume, 1, create(ROOT, "empty", FileKind::File, false));
    volume.send(1, ClientMessage::Goodbye);
    volume.wait(3);
    volume.objects.index.remove(&Key::Inode(ino).encode());
    for is_salvaged in [false, true] {
        let mut volume = open(volume.objects.clone());
        if is_salvaged {
            volume.server.note_salvaged();
        }
        volume.connect(2);
        assert!(check(&mut volume, 2, true).is_repaired);
        volume.wait(3);
        // A probe ends like a write, with a new modification time.
        let inode: Inode = format::decode(&volume.objects.index[&Key::Inode(ino).encode()]).unwrap();
        assert_eq!(inode.mtime == inode.atime, is_salvaged);
    }
}

#[test]
fn a_file_named_like_the_directory_for_lost_files_does_not_stop_a_repair() {
    let mut volume = open(Objects::default());
    volume.connect(1);
    let [obstacle, lost] =
        ["lost+found", "f"].map(|text| done(&mut volume, 1, create(ROOT, text, FileKind::File, false)));
    volume.send(1, ClientMessage::Goodbye);
    volume.wait(3);
    volume.objects.index.remove(&Key::Entry(ROOT, format::position(7, b"f")).encode());
    let mut volume = open(volume.objects);
    volume.connect(2);
    assert!(check(&mut volume, 2, true).is_repaired);
    let mut lookup = |directory, text: &str| done(&mut volume, 2, Operation::Lookup(name(directory, text)));
    let directory = lookup(ROOT, "lost+found+");
    assert_eq!((lookup(ROOT, "lost+found"), lookup(directory, &format!("#{lost}"))), (obstacle, lost));
}
