//! The two codecs against each other, and the plans against a plain byte vector.

use std::cell::RefCell;

use bytes::Bytes;
use types::{ErrorKind, Extent, Seed, SeededRandom, limits};

use crate::{
    DataOp, Layout, ParityUpdate, ShardData, ShardExtent, ShardMemory, ShardOp, ShardSet, Verdict,
    codec::Codec,
    data_runs,
    shards::{clip, index, span},
    xor,
};

const KIB: u64 = 1024;

fn random_bytes(random: &mut SeededRandom, length: u64) -> Vec<u8> {
    let mut bytes = vec![0; index(length)];
    for chunk in bytes.chunks_mut(8) {
        chunk.copy_from_slice(&random.below(u64::MAX).to_le_bytes()[..chunk.len()]);
    }
    bytes
}

fn encode(codec: &Codec, data: &[Option<&[u8]>], parity_shards: usize) -> Vec<Vec<u8>> {
    let mut parity = vec![vec![0; data.iter().flatten().next().unwrap().len()]; parity_shards];
    codec.encode(data, &mut parity.iter_mut().map(Vec::as_mut_slice).collect::<Vec<_>>());
    parity
}

/// Every kernel set that this CPU can run.
fn simd_codecs(k: usize, m: usize) -> Vec<Codec> {
    let kernels = ["scalar", "ssse3", "avx2", "gfni", "neon"].into_iter().filter_map(rusty_erasure::kernels_named);
    kernels.map(|kernels| Codec::simd(k, m, kernels)).collect()
}

fn all_codes() -> impl Iterator<Item = (usize, usize)> {
    limits::ERASURE_DATA_SHARDS.flat_map(|k| limits::ERASURE_PARITY_SHARDS.map(move |m| (k as usize, m as usize)))
}

/// Every set of one to `most` shards.
fn loss_patterns(shards: usize, most: usize) -> Vec<ShardSet> {
    let mut patterns = vec![ShardSet::EMPTY];
    for shard in 0..shards {
        let longer: Vec<_> = patterns.iter().filter(|lost| lost.len() < most).map(|lost| lost.with(shard)).collect();
        patterns.extend(longer);
    }
    patterns.split_off(1)
}

#[test]
fn all_codecs_compute_the_same_parity_at_every_length() {
    tests_kit::for_each_seed(1..2, |seed| {
        let mut random = SeededRandom::new(seed);
        for (k, m) in all_codes() {
            let (portable, others) = (Codec::portable(k, m), simd_codecs(k, m));
            for length in [1, 15, 16, 31, 32, 33, 63, 64, 65, 127, 129, 255, 1000, 4096 + random.below(200)] {
                let shards: Vec<Vec<u8>> = (0..k).map(|_| random_bytes(&mut random, length)).collect();
                let zeroes = vec![0; index(length)];
                let full: Vec<Option<&[u8]>> = shards.iter().map(|shard| Some(&shard[..])).collect();
                let mut sparse = full.clone();
                (1..k).for_each(|_| sparse[index(random.below(k as u64))] = None);
                for data in [full, sparse] {
                    let filled: Vec<_> = data.iter().map(|shard| shard.or(Some(&zeroes))).collect();
                    let expected = encode(&portable, &filled, m);
                    for codec in others.iter().chain([&portable]) {
                        assert!(encode(codec, &data, m) == expected, "{k}+{m}, {length} bytes");
                    }
                }
            }
        }
    });
}

#[test]
fn both_codecs_decode_every_loss_pattern_of_every_code() {
    tests_kit::for_each_seed(2..3, |seed| {
        let mut random = SeededRandom::new(seed);
        for (k, m) in all_codes() {
            let codecs = [Codec::portable(k, m), Codec::simd(k, m, rusty_erasure::best_kernels())];
            let mut shards: Vec<Vec<u8>> = (0..k).map(|_| random_bytes(&mut random, 70)).collect();
            shards.extend(encode(&codecs[0], &shards.iter().map(|shard| Some(&shard[..])).collect::<Vec<_>>(), m));
            for lost in loss_patterns(k + m, m) {
                let left: Vec<_> =
                    (0..k + m).map(|shard| (!lost.contains(shard)).then(|| &shards[shard][..])).collect();
                for (codec, wanted) in codecs.iter().flat_map(|codec| lost.iter().map(move |wanted| (codec, wanted))) {
                    assert!(codec.decode(&left, wanted) == shards[wanted], "{k}+{m}: shard {wanted} without {lost:?}");
                }
            }
        }
    });
}

/// Stored parity depends on these coefficients. They are the rows of V · T⁻¹ below the identity, where V[r][c] = r^c in
/// GF(2^8) modulo 0x11d and T is the top k rows of V.
#[test]
fn the_matrix_never_changes() {
    let rows = |k: usize, m| {
        let unit = |shard| (0..k).map(|column| u8::from(column == shard)).collect::<Vec<u8>>();
        let identity: Vec<Vec<u8>> = (0..k).map(unit).collect();
        encode(Codec::shared(k, m), &identity.iter().map(|row| Some(&row[..])).collect::<Vec<_>>(), m)
    };
    assert_eq!(rows(2, 1), [[3, 2]]);
    assert_eq!(rows(4, 2), [[27, 28, 18, 20], [28, 27, 20, 18]]);
    let all: Vec<u8> = all_codes().flat_map(|(k, m)| rows(k, m).concat()).collect();
    assert_eq!(crc32fast::hash(&all), 0xb458_2f5e);
}

/// An object as plain bytes and as stored shards.
struct Object {
    layout: Layout,
    bytes: Vec<u8>,
    shards: Vec<Vec<u8>>,
}

fn apply(bytes: &mut Vec<u8>, op: &ShardOp) {
    match op {
        ShardOp::Truncate(size) => bytes.resize(index(*size), 0),
        ShardOp::Write { offset, data } => {
            bytes.resize(bytes.len().max(index(*offset) + data.len()), 0);
            bytes[index(*offset)..][..data.len()].copy_from_slice(data);
        }
        ShardOp::Zero(extent) => {
            let extent = clip(*extent, bytes.len() as u64);
            bytes[index(extent.offset)..index(extent.end())].fill(0);
        }
        ShardOp::Xor { offset, data } => {
            let stored = &mut bytes[index(*offset)..][..data.len()];
            stored.copy_from_slice(&xor(stored, data));
        }
    }
}

fn slice(bytes: &[u8], extent: Extent) -> Bytes {
    Bytes::copy_from_slice(&bytes[index(extent.offset)..index(extent.end())])
}

impl Object {
    fn new(k: u32, m: u32, unit: u32) -> Self {
        let layout = Layout::new(k, m, unit).unwrap();
        Self { layout, bytes: Vec::new(), shards: vec![Vec::new(); layout.shards()] }
    }

    fn filled(k: u32, m: u32, size: u64) -> Self {
        let mut object = Self::new(k, m, 16 << 10);
        object.write(&[write_op(0, size)], ParityUpdate::Delta);
        object
    }

    fn size(&self) -> u64 {
        self.bytes.len() as u64
    }

    /// Applies the ops, and returns what was read for them and what each shard did.
    fn write(&mut self, ops: &[DataOp], parity: ParityUpdate) -> (Vec<Extent>, Vec<Vec<ShardOp>>) {
        let plan = self.layout.plan_write(self.size(), ops, parity);
        let (reads, parity_reads, new_size) = (plan.reads().to_vec(), plan.parity_reads(), plan.new_size());
        let old: Vec<Bytes> = reads.iter().map(|read| slice(&self.bytes, *read)).collect();
        let shard_ops = plan.finish(&old, ShardMemory::HEAP).unwrap();
        let mut deltas = Vec::new();
        for (shard, op) in shard_ops.iter().enumerate().flat_map(|(shard, ops)| ops.iter().map(move |op| (shard, op))) {
            apply(&mut self.shards[shard], op);
            if let ShardOp::Xor { offset, data } = op {
                deltas.push(ShardExtent { shard, extent: Extent { offset: *offset, length: data.len() as u64 } });
            }
        }
        assert_eq!(deltas, parity_reads);
        for op in ops.iter().cloned() {
            let op = match op {
                DataOp::Write { offset, data } => ShardOp::Write { offset, data },
                DataOp::Zero(extent) => ShardOp::Zero(extent),
                DataOp::Truncate(size) => ShardOp::Truncate(size),
            };
            apply(&mut self.bytes, &op);
        }
        assert_eq!(new_size, self.size());
        (reads, shard_ops)
    }

    /// The shards by the definition of the layout, computed without the code under test.
    fn expected_shards(&self) -> Vec<Vec<u8>> {
        let (k, m) = (self.layout.data_shards(), self.layout.parity_shards());
        let mut shards = vec![Vec::new(); k];
        for (number, chunk) in self.bytes.chunks(index(self.layout.stripe_unit())).enumerate() {
            shards[number % k].extend_from_slice(chunk);
        }
        let mut padded = shards.clone();
        padded.iter_mut().for_each(|shard| shard.resize(shards[0].len(), 0));
        padded.resize(k + m, vec![0; shards[0].len()]);
        if !self.bytes.is_empty() {
            reed_solomon_erasure::galois_8::ReedSolomon::new(k, m).unwrap().encode(&mut padded).unwrap();
        }
        shards.extend(padded.split_off(k));
        shards
    }

    fn fetch(&self, plan: &[ShardExtent], available: ShardSet) -> ShardData {
        let mut data = ShardData::default();
        for read in plan {
            assert!(available.contains(read.shard));
            data.insert(read.shard, read.extent.offset, slice(&self.shards[read.shard], read.extent));
        }
        data
    }

    fn digests(&self) -> Vec<Option<[u32; 4]>> {
        let digest = |(shard, bytes): (usize, &Vec<u8>)| {
            let mut digest = self.layout.parity_digest(shard);
            bytes.chunks(40_000 + shard).for_each(|chunk| digest.update(chunk));
            Some(digest.finish(self.size()))
        };
        self.shards.iter().enumerate().map(digest).collect()
    }

    fn verify(&self) -> Verdict {
        self.layout.verify(&self.shards.iter().map(|shard| Some(&shard[..])).collect::<Vec<_>>())
    }
}

fn write_op(offset: u64, length: u64) -> DataOp {
    DataOp::Write { offset, data: random_bytes(&mut SeededRandom::new(Seed(offset ^ length)), length).into() }
}

/// An offset up to three stripes, often at or next to a boundary.
fn random_offset(random: &mut SeededRandom, layout: Layout) -> u64 {
    let offset = random.below(3 * layout.stripe_width());
    match random.below(4) {
        0 => offset.next_multiple_of(layout.stripe_width()),
        1 => (offset.next_multiple_of(layout.stripe_unit()) + random.below(3)).saturating_sub(1),
        _ => offset,
    }
}

fn random_extent(random: &mut SeededRandom, layout: Layout) -> Extent {
    let (a, b) = (random_offset(random, layout), random_offset(random, layout));
    if random.chance(1, 2) { span(a.min(b), a.max(b) + 1) } else { span(a, a + 1 + random.below(5000)) }
}

#[test]
fn random_writes_keep_the_shards_equal_to_a_fresh_encoding_and_readable_after_losses() {
    tests_kit::for_each_seed(0..60, |Seed(seed)| {
        let mut random = SeededRandom::new(Seed(seed));
        let (k, m) = [(2, 1), (2, 2), (3, 2), (4, 2), (6, 3), (16, 4)][index(seed % 6)];
        let mut object = Object::new(k, m, if seed % 5 == 0 { 8192 } else { 4096 });
        let layout = object.layout;
        for step in 0..40 {
            let op = |random: &mut SeededRandom| match (random.below(6), random_extent(random, layout)) {
                (0, extent) => DataOp::Truncate(extent.offset),
                (1, extent) => DataOp::Zero(extent),
                (_, extent) => write_op(extent.offset, extent.length),
            };
            let ops: Vec<DataOp> = (0..=random.below(4)).map(|_| op(&mut random)).collect();
            let parity = if random.chance(2, 3) { ParityUpdate::Delta } else { ParityUpdate::Reencode };
            let (_, shard_ops) = object.write(&ops, parity);
            let has_delta = shard_ops.iter().flatten().any(|op| matches!(op, ShardOp::Xor { .. }));
            assert!(parity == ParityUpdate::Delta || !has_delta, "seed {seed}, step {step}");
            assert!(object.shards == object.expected_shards(), "seed {seed}, step {step}");

            let (size, shards) = (object.size(), layout.shards() as u64);
            let lose = |available: ShardSet, _| available.without(index(random.below(shards)));
            let available = (0..m).fold(ShardSet::all(layout.shards()), lose);
            let extents = [random_extent(&mut random, layout), random_extent(&mut random, layout)];
            let data = object.fetch(&layout.plan_read(size, &extents, available).unwrap(), available);
            for extent in extents {
                let read = layout.assemble(size, extent, &data).unwrap();
                assert!(read == slice(&object.bytes, clip(extent, size)), "seed {seed}, step {step}");
            }
            for shard in (0..layout.shards()).filter(|shard| !available.contains(*shard)) {
                let wanted = ShardExtent { shard, extent: span(0, u64::MAX) };
                let data = object.fetch(&layout.plan_rebuild(size, wanted, available).unwrap(), available);
                assert!(
                    layout.rebuild(size, wanted, &data).unwrap() == object.shards[shard],
                    "seed {seed}, step {step}"
                );
            }
        }
    });
}

#[test]
fn small_objects_are_not_padded_and_large_ones_store_the_code_rate() {
    let stored = |size| Object::filled(4, 2, size).shards.iter().map(|shard| shard.len() as u64).collect::<Vec<_>>();
    assert_eq!(stored(4 * KIB), [4 * KIB, 0, 0, 0, 4 * KIB, 4 * KIB]);
    assert_eq!(stored(1024 * KIB), [256 * KIB; 6]);
}

#[test]
fn a_small_read_fetches_one_shard_and_a_small_overwrite_changes_one_data_shard() {
    let mut object = Object::filled(4, 2, 256 * KIB);
    let block = span(84 * KIB, 88 * KIB);
    let plan = object.layout.plan_read(object.size(), &[block], ShardSet::all(6)).unwrap();
    assert_eq!(plan, [ShardExtent { shard: 1, extent: span(20 * KIB, 24 * KIB) }]);

    let (reads, ops) = object.write(&[write_op(block.offset, block.length)], ParityUpdate::Delta);
    assert_eq!(reads, [block]);
    assert_eq!(ops.iter().map(Vec::len).collect::<Vec<_>>(), [0, 1, 0, 0, 1, 1]);
    assert!(matches!(&ops[5][0], ShardOp::Xor { offset, data } if (*offset, data.len()) == (20 * KIB, 4096)));
}

#[test]
fn full_stripes_and_replacements_read_nothing() {
    let mut object = Object::filled(4, 2, 200_000);
    for ops in [
        vec![write_op(64 * KIB, 128 * KIB)],
        vec![DataOp::Truncate(0), write_op(0, 70_001)],
        vec![DataOp::Zero(span(0, u64::MAX))],
    ] {
        assert_eq!(object.write(&ops, ParityUpdate::Delta).0, []);
    }
}

#[test]
fn holes_stay_holes() {
    let mut object = Object::new(4, 2, 16 << 10);
    let (_, ops) = object.write(&[write_op(4096 * KIB, 4 * KIB), DataOp::Truncate(8192 * KIB)], ParityUpdate::Delta);
    let written = |op: &ShardOp| if let ShardOp::Write { data, .. } = op { data.len() } else { 0 };
    assert_eq!(ops.iter().flatten().map(written).sum::<usize>(), 12 << 10);
    let parity = Bytes::from(object.shards[4].clone());
    assert_eq!(data_runs(100, &parity.slice(100..)), [(1024 * KIB, slice(&parity, span(1024 * KIB, 1028 * KIB)))]);
}

#[test]
fn too_few_shards_and_short_replies_are_errors() {
    let object = Object::filled(4, 2, 128 * KIB);
    let (layout, size, all) = (object.layout, object.size(), span(0, 128 * KIB));
    assert_eq!(layout.plan_read(size, &[all], ShardSet::all(3)).unwrap_err().kind, ErrorKind::Damaged);
    let mut plan = layout.plan_read(size, &[all], ShardSet::all(5).without(0)).unwrap();
    plan[1].extent.length -= 1;
    assert_eq!(
        layout.assemble(size, all, &object.fetch(&plan, ShardSet::all(6))).unwrap_err().kind,
        ErrorKind::Damaged
    );
    let write = layout.plan_write(size, &[write_op(0, 10)], ParityUpdate::Delta);
    assert_eq!(write.finish(&[Bytes::new()], ShardMemory::HEAP).unwrap_err().kind, ErrorKind::Invalid);
    for (k, m, unit) in [(1, 1, 4096), (17, 1, 4096), (2, 0, 4096), (2, 5, 4096), (2, 1, 0), (2, 1, 5000)] {
        assert!(Layout::new(k, m, unit).is_err());
    }
}

#[test]
fn scrub_finds_a_changed_byte_in_any_shard_and_locates_it_with_two_parity_shards() {
    for (k, m) in [(2, 1), (4, 2), (5, 4)] {
        let mut object = Object::filled(k, m, 300_001);
        let layout = object.layout;
        assert_eq!(layout.mismatched_parity(&object.digests()), Some(ShardSet::EMPTY));
        assert_eq!(object.verify(), Verdict::Consistent);
        for shard in 0..layout.shards() {
            object.shards[shard][5000 * shard] ^= 0x40;
            let affected = (layout.data_shards()..layout.shards()).filter(|row| shard < k as usize || *row == shard);
            assert_eq!(layout.mismatched_parity(&object.digests()), Some(affected.collect()));
            assert_eq!(object.verify(), if m > 1 { Verdict::Damaged(shard) } else { Verdict::Ambiguous });
            object.shards[shard][5000 * shard] ^= 0x40;
        }
        let mut digests = object.digests();
        digests[1] = None;
        assert_eq!(layout.mismatched_parity(&digests), None);
    }
}

/// S3 stores the objects of up to 5,461 bytes in its index, with three replicas.
#[test]
fn with_the_smallest_stripe_unit_no_larger_object_takes_more_space_than_three_replicas() {
    let layout = Layout::new(4, 2, 4096).unwrap();
    let raw_bytes = |size| (0..6).map(|shard| layout.shard_size(size, shard).next_multiple_of(4096)).sum::<u64>();
    assert!((5462..1 << 17).all(|size| raw_bytes(size) <= 3 * size));
    assert_eq!(raw_bytes(16 << 10), 24 << 10);
}

#[test]
fn each_shard_of_a_large_write_is_one_buffer_of_the_given_memory() {
    thread_local!(static MADE: RefCell<Vec<Bytes>> = const { RefCell::new(Vec::new()) });
    fn note(buffer: Bytes) -> Bytes {
        MADE.with_borrow_mut(|made| made.push(buffer.clone()));
        buffer
    }
    let memory = ShardMemory {
        concatenate: |chunks| note(crate::concatenate(chunks)),
        build: |count, length, fill| (ShardMemory::HEAP.build)(count, length, fill).into_iter().map(note).collect(),
    };
    let plan = Layout::new(4, 2, 16 << 10).unwrap().plan_write(0, &[write_op(0, 4 << 20)], ParityUpdate::Delta);
    let shards = plan.finish(&[], memory).unwrap();
    let made = MADE.take();
    assert_eq!(made.len(), 6);
    for (ops, buffer) in shards.iter().zip(made) {
        assert!(matches!(&ops[..], [ShardOp::Write { data, .. }] if data.as_ptr_range() == buffer.as_ptr_range()));
    }
}
