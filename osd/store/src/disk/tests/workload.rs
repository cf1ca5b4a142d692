//! Random transactions, an order of steps, and the comparison with the model.

use std::collections::BTreeMap;

use bytes::Bytes;
use types::{
    Compression, CompressionAlgorithm, Cursor, Extent, ObjectId, ObjectName, PoolId, Result, SeededRandom, SnapshotId,
    StoreOp, StoreRead, StoreReadResult, Transaction,
};

use super::super::{checkpoint::Scope, engine::Engine};
use crate::{device::AlignedBuffer, memory::MemoryStore, object_store::ObjectStore};

/// Objects that a workload uses; few, so that they meet all kinds of changes.
const OBJECTS: u64 = 8;
/// Largest object.
const OBJECT_BYTES: u64 = 600 << 10;

pub fn object(number: u64) -> ObjectId {
    let hash = (number as u32).wrapping_mul(0x9e37_79b1);
    ObjectId::head(PoolId(1 + number % 2), hash, ObjectName::new(format!("object-{number}")))
}

fn any_object(random: &mut SeededRandom) -> ObjectId {
    object(random.below(OBJECTS))
}

fn offset(random: &mut SeededRandom) -> u64 {
    let offset = random.below(OBJECT_BYTES);
    match random.below(3) {
        0 => offset / 4096 * 4096,
        1 => random.below(3) * 4096,
        _ => offset,
    }
}

fn length(random: &mut SeededRandom) -> u64 {
    match random.below(8) {
        0 => random.below(100),
        1 | 2 => 4096,
        3 => random.below(20_000),
        4 => 4096 * (1 + random.below(6)),
        5 => 4096 * (8 + random.below(8)),
        6 => 40_000 + random.below(30_000),
        _ => 1 + random.below(9000),
    }
}

/// Bytes as a session has them: half of them with the checksums of their units, and not always from a unit's edge on.
fn received(bytes: &[u8], seed: u64) -> Bytes {
    if seed.is_multiple_of(2) {
        return Bytes::copy_from_slice(bytes);
    }
    let from = [0, 0, 100][(seed / 2 % 3) as usize];
    let mut buffer = AlignedBuffer::zeroed(from + bytes.len());
    buffer[from..from + bytes.len()].copy_from_slice(bytes);
    let checksums = buffer.chunks_exact(4096).map(crc32fast::hash).collect();
    buffer.freeze_with(checksums).slice(from..from + bytes.len())
}

fn bytes(random: &mut SeededRandom, length: u64) -> Bytes {
    let seed = random.draw();
    if length >= 4096 && random.chance(2, 3) {
        // Small where it is compressed, and no two places of it alike.
        let words = (0..length.div_ceil(8)).map(|word| seed.rotate_left((word / 64 % 64) as u32) ^ (word / 100));
        let bytes: Vec<u8> = words.flat_map(u64::to_le_bytes).collect();
        return received(&bytes[..length as usize], seed);
    }
    let mut bytes = Vec::with_capacity(length as usize);
    let mut draws = SeededRandom::new(types::Seed(seed));
    while (bytes.len() as u64) < length {
        bytes.extend_from_slice(&draws.draw().to_le_bytes());
    }
    bytes.truncate(length as usize);
    bytes.into()
}

fn key(random: &mut SeededRandom) -> Vec<u8> {
    format!("key-{}", random.below(40)).into_bytes()
}

fn op(random: &mut SeededRandom) -> StoreOp {
    let object = any_object(random);
    match random.below(26) {
        0 => StoreOp::Touch { object },
        1..=8 => {
            let (offset, length) = (offset(random), length(random));
            StoreOp::Write { object, offset, data: bytes(random, length) }
        }
        9 | 10 => StoreOp::Zero { object, extent: Extent { offset: offset(random), length: length(random) * 2 } },
        11 | 12 => StoreOp::Truncate { object, size: offset(random) },
        13 => StoreOp::Remove { object },
        14 | 15 => StoreOp::Clone { source: any_object(random), target: object },
        16 => StoreOp::SetXattrs { object, xattrs: BTreeMap::from([(key(random), bytes(random, 30))]) },
        17 => StoreOp::RemoveXattr { object, name: key(random) },
        // More than a record of the smallest ring holds.
        18 if random.chance(1, 4) => {
            let entries = (0..40).map(|_| (key(random), bytes(random, 4000))).collect();
            StoreOp::OmapSet { object, entries }
        }
        18 | 19 => {
            let entries = (0..random.below(8)).map(|_| (key(random), bytes(random, 20))).collect();
            StoreOp::OmapSet { object, entries }
        }
        20 => StoreOp::OmapRemove { object, keys: (0..random.below(5)).map(|_| key(random)).collect() },
        21 => StoreOp::OmapRemoveRange { object, begin: key(random), end: key(random) },
        22 => StoreOp::OmapSetHeader { object, header: bytes(random, 10) },
        23 | 24 => {
            let length = if random.chance(1, 4) { random.below(OBJECT_BYTES) } else { length(random) };
            let extent = Extent { offset: offset(random) / 4096 * 4096, length: length.next_multiple_of(4096) };
            StoreOp::CloneRange { source: any_object(random), target: object, extent }
        }
        _ if random.chance(1, 4) => StoreOp::OmapClear { object },
        _ => StoreOp::Touch { object },
    }
}

/// A transaction of one to five changes, some with their data compressed.
pub fn transaction(random: &mut SeededRandom) -> Transaction {
    let compression = match random.below(4) {
        0 => Some(Compression { algorithm: CompressionAlgorithm::Lz4, required_permille: 1000 }),
        1 => Some(Compression { algorithm: CompressionAlgorithm::Zstd, required_permille: 500 }),
        _ => None,
    };
    let mut transaction = Transaction { ops: Vec::new(), compression };
    for _ in 0..=random.below(5) {
        if random.chance(1, 20) {
            transaction.rename(any_object(random), any_object(random));
        } else {
            transaction.push(op(random));
        }
    }
    transaction
}

/// A change of a block image or of its snapshot. Once the snapshot is removed, the image has fragmented unshared ranges.
pub fn image_transaction(random: &mut SeededRandom) -> Transaction {
    const IMAGE_UNITS: u64 = 100;
    let (image, snapshot) = (object(0), object(1));
    let offset = random.below(IMAGE_UNITS) * 4096;
    Transaction::of(vec![match random.below(16) {
        0 | 1 => StoreOp::Write { object: image, offset: 0, data: bytes(random, IMAGE_UNITS * 4096 + 100) },
        2 | 3 => StoreOp::Clone { source: image, target: snapshot },
        4..=6 => StoreOp::Remove { object: snapshot },
        7 => StoreOp::Zero { object: image, extent: Extent { offset, length: 4096 } },
        _ => {
            let length = length(random);
            StoreOp::Write { object: image, offset, data: bytes(random, length) }
        }
    }])
}

/// The clones and the head of object 0, oldest first.
pub fn family() -> [ObjectId; 5] {
    [SnapshotId(1), SnapshotId(2), SnapshotId(3), SnapshotId(4), SnapshotId::HEAD].map(|id| object(0).at_snapshot(id))
}

/// Snapshots, trims, rollbacks, overwrites and recovery of an object with three segments.
pub fn family_transaction(random: &mut SeededRandom) -> Transaction {
    const UNITS: u64 = 150;
    let compression = Compression { algorithm: CompressionAlgorithm::Lz4, required_permille: 1000 };
    let mut transaction = Transaction { ops: Vec::new(), compression: random.chance(1, 8).then_some(compression) };
    for _ in 0..=random.below(4) {
        let (head, clone) = (object(0), family()[random.below(4) as usize].clone());
        // An object of another name, such as a stash, pins its blocks.
        let any = if random.chance(1, 8) { object(1) } else { family()[random.below(5) as usize].clone() };
        let offset = random.below(UNITS) * 4096;
        let extent = Extent { offset: offset >> 18 << 18, length: random.below(UNITS) * 4096 };
        match random.below(32) {
            0 => transaction.push(StoreOp::Write { object: head, offset: 0, data: bytes(random, UNITS * 4096 + 100) }),
            1..=6 => transaction.push(StoreOp::Clone { source: head, target: clone }),
            7 => transaction.push(StoreOp::Clone { source: clone, target: any }),
            8 | 9 => transaction.push(StoreOp::CloneRange { source: clone, target: any, extent }),
            10 | 11 => transaction.push(StoreOp::Remove { object: clone }),
            12 => transaction.push(StoreOp::Remove { object: any }),
            13 => transaction.push(StoreOp::Truncate { object: any, size: offset + random.below(2) * 100 }),
            14 => transaction.push(StoreOp::Zero { object: any, extent }),
            15 => transaction.rename(clone, any),
            draw => {
                let (object, length) = (if draw == 16 { any } else { head }, length(random));
                transaction.push(StoreOp::Write { object, offset, data: bytes(random, length) });
            }
        }
    }
    transaction
}

/// Reads an object as a deep scrub does.
pub fn scrub_read(number: u64) -> StoreRead {
    StoreRead::Stored { object: object(number), extent: Extent { offset: 0, length: 4 << 20 } }
}

/// Moves the engine on by a random piece.
pub fn random_step(engine: &Engine, random: &mut SeededRandom) {
    match random.below(12) {
        0..=2 => _ = engine.step_prepare(),
        3..=5 => _ = engine.step_journal(),
        6 | 7 => _ = engine.step_apply(),
        8 => _ = engine.step_certain(),
        9 => engine.step_checkpoint(Scope::WriteBack),
        10 if random.chance(1, 3) => engine.step_checkpoint(Scope::Trim),
        10 => engine.step_checkpoint(Scope::Slice),
        11 => _ = engine.step_prefetch(),
        _ => {}
    }
}

/// Brings everything submitted to its end.
pub fn settle(engine: &Engine) {
    while engine.step_prepare() {}
    while engine.step_journal() {}
    while engine.step_apply() {}
}

/// A random read.
pub fn read(random: &mut SeededRandom) -> StoreRead {
    let object = any_object(random);
    match random.below(8) {
        0 => StoreRead::Meta { object },
        1..=3 => StoreRead::Data { object, extent: Extent { offset: offset(random), length: length(random) * 3 } },
        4 => StoreRead::Extents { object, extent: Extent { offset: offset(random), length: length(random) * 3 } },
        5 => {
            let after = if random.chance(1, 2) { key(random) } else { Vec::new() };
            let prefix = if random.chance(1, 3) { b"key-1".to_vec() } else { Vec::new() };
            StoreRead::Omap { object, after, prefix, keys_max: random.below(12) as usize }
        }
        6 => StoreRead::OmapKeys { object, keys: (0..random.below(6)).map(|_| key(random)).collect() },
        _ => {
            let cursor = |random: &mut SeededRandom| match random.below(3) {
                0 => Cursor::Start,
                1 => Cursor::Before(any_object(random)),
                _ => Cursor::End,
            };
            StoreRead::List { begin: cursor(random), end: cursor(random), objects_max: random.below(5) as usize }
        }
    }
}

/// The first difference between a store and the model, if there is one. Reads of data that say `Damaged` are counted
/// in `damaged`, if it is given, and otherwise are a difference.
pub fn difference(
    store: &dyn Fn(&StoreRead) -> Result<StoreReadResult>,
    model: &MemoryStore,
    mut damaged: Option<&mut u64>,
) -> Option<String> {
    let all = StoreRead::List { begin: Cursor::Start, end: Cursor::End, objects_max: 1000 };
    let expected = model.read(&all);
    let found = store(&all);
    if found != expected {
        return Some(format!("lists {found:?} and not {expected:?}"));
    }
    let Ok(StoreReadResult::List { objects, .. }) = expected else { panic!("the model lists") };
    for object in objects {
        let whole = Extent { offset: 0, length: 1 << 40 };
        for read in [
            StoreRead::Meta { object: object.clone() },
            StoreRead::Extents { object: object.clone(), extent: whole },
            StoreRead::Omap { object: object.clone(), after: Vec::new(), prefix: Vec::new(), keys_max: 1000 },
            StoreRead::Data { object: object.clone(), extent: whole },
        ] {
            let (found, expected) = (store(&read), model.read(&read));
            if let (Some(damaged), StoreRead::Data { .. }, Err(error)) = (&mut damaged, &read, &found)
                && error.kind == types::ErrorKind::Damaged
            {
                **damaged += 1;
                continue;
            }
            if found != expected {
                return Some(format!("{object} differs in {}", detail(&read, &found, &expected)));
            }
        }
    }
    None
}

/// Compares everything there is.
pub fn compare(store: &dyn Fn(&StoreRead) -> Result<StoreReadResult>, model: &MemoryStore, context: &str) {
    if let Some(difference) = difference(store, model, None) {
        panic!("{context}: {difference}");
    }
}

fn detail(read: &StoreRead, found: &Result<StoreReadResult>, expected: &Result<StoreReadResult>) -> String {
    match (found, expected) {
        (Ok(StoreReadResult::Data(found)), Ok(StoreReadResult::Data(expected))) => {
            let at = found.iter().zip(expected).position(|(found, expected)| found != expected);
            format!("data: lengths {} and {}, first difference at {at:?}", found.len(), expected.len())
        }
        (Ok(StoreReadResult::Data(_)), Err(error)) | (Err(error), Ok(StoreReadResult::Data(_))) => {
            format!("data: {error}")
        }
        _ => format!("{read:?}: {found:?} and not {expected:?}"),
    }
}
