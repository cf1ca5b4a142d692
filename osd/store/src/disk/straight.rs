//! New units of many transactions that lie in a row go straight to their places, as a long run of one transaction does.
//!
//! Small objects that are made at the same time get neighbouring places. Where a group has enough of them, one more write
//! beside its own costs less than carrying each of them through the journal and writing it back later, and the device writes
//! half the bytes. Only new units: what is overwritten in place must not change before the group counts.

use std::{ops::Range, sync::Arc};

use super::{
    few::Few,
    group::{DirectRun, JournaledUnit, Record},
    pieces::Piece,
};

/// Fewest new units in a row that go straight (docs/internals/tuning.md#direct-writes). For a single one the second
/// write of the group costs more time than writing it back.
const ROW_UNITS_MIN: usize = 3;
/// The minimum on a slow device: 1 MiB, which a hard disk writes a second time in less than the seeks to the row and
/// back. In a growing file, the first write to a block also makes the commit wait for the file system's journal.
const SLOW_ROW_UNITS_MIN: usize = 256;

/// Turns the new units of a group that lie in rows into runs beside the journal.
pub(crate) fn send_straight(records: &mut [Record], is_device_slow: bool) {
    let units_min = if is_device_slow { SLOW_ROW_UNITS_MIN } else { ROW_UNITS_MIN };
    // The last runs of a record whose changes are outside are those changes.
    let may_go = |record: &Record| record.outside.is_none();
    let units = records.iter().filter(|record| may_go(record)).flat_map(|record| &record.units);
    let mut places: Few<u64, 32> = units.filter(|unit| unit.is_new).map(|unit| unit.place).collect();
    places.sort_unstable();
    let rows = places.chunk_by(|one, next| one + 1 == *next).filter(|row| row.len() >= units_min);
    let rows: Few<Range<u64>> = rows.map(|row| row[0]..row[0] + row.len() as u64).collect();
    if rows.is_empty() {
        return;
    }
    let is_in_row = |place: u64| {
        let next = rows.partition_point(|row| row.end <= place);
        rows.get(next).is_some_and(|row| row.contains(&place))
    };
    for record in records.iter_mut().filter(|record| may_go(record)) {
        let units = std::mem::take(&mut record.units);
        let (mut straight, journaled): (Few<_>, Few<_>) =
            units.into_iter().partition(|unit| unit.is_new && is_in_row(unit.place));
        record.units = journaled;
        record.runs.extend(straight.chunk_by_mut(|one, next| one.place + 1 == next.place).map(run_of));
    }
}

fn run_of(units: &mut [JournaledUnit]) -> Arc<DirectRun> {
    Arc::new(DirectRun {
        place: units[0].place,
        crcs: units.iter().map(|unit| unit.crc).collect(),
        data: units.iter_mut().map(|unit| Piece { first: unit.place, bytes: std::mem::take(&mut unit.data) }).collect(),
    })
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use types::{Extent, ObjectId, ObjectName, PoolId, StoreOp, StoreRead, StoreReadResult, Transaction};

    use super::{
        super::{
            checkpoint::Scope,
            placement::DIRECT_UNITS_MIN,
            staging::UNIT_LENGTH,
            state::Change,
            tests::{formatted, open},
        },
        *,
    };
    use crate::object_store::UNIT_BYTES;

    fn committed(result: types::Result<()>) {
        result.expect("committed");
    }

    fn record(places: impl IntoIterator<Item = u64>, is_new: bool) -> Record {
        let data = Bytes::from_static(&[1; UNIT_LENGTH]);
        let unit = |place| JournaledUnit { place, crc: 1, data: data.clone(), is_new, version: 0 };
        Record { units: places.into_iter().map(unit).collect(), ..Record::default() }
    }

    /// The places of its units, and first place and length of its runs.
    fn places(record: &Record) -> (Vec<u64>, Vec<(u64, usize)>) {
        let runs = record.runs.iter().map(|run| (run.place, run.data.iter().count()));
        (record.units.iter().map(|unit| unit.place).collect(), runs.collect())
    }

    #[test]
    fn neighbours_of_several_transactions_go_together() {
        let mut records = vec![record([13, 14, 15], true), record([10], true), record([11, 12, 40], true)];
        records.push(record([16, 17], true));
        records.push(record([18, 41], false));
        send_straight(&mut records, false);
        let found: Vec<_> = records.iter().map(places).collect();
        assert_eq!(found[0], (vec![], vec![(13, 3)]));
        assert_eq!(found[1], (vec![], vec![(10, 1)]));
        assert_eq!(found[2], (vec![40], vec![(11, 2)]));
        assert_eq!(found[3], (vec![], vec![(16, 2)]));
        assert_eq!(found[4], (vec![18, 41], vec![]), "what is overwritten stays in the journal");
    }

    #[test]
    fn many_small_objects_made_together_are_written_once() {
        let (device, keys) = formatted(8 << 20);
        let (device, keys) = (Arc::new(device), Arc::new(keys));
        let engine = open(&device, &keys).expect("open");
        let before = engine.counts().device.written_bytes;
        let content = |number: u8| Bytes::from(vec![number; UNIT_LENGTH]);
        let object = |number: u8| ObjectId::head(PoolId(1), 0, ObjectName::new([number]));
        for number in 0..32 {
            let write = StoreOp::Write { object: object(number), offset: 0, data: content(number) };
            engine.submit(Change::Objects(Transaction::of(vec![write])), Box::new(committed));
        }
        assert!(engine.step_journal());
        engine.settle().expect("settle");
        let units = (engine.counts().device.written_bytes - before) / UNIT_BYTES;
        assert!((33..40).contains(&units), "{units} units: the data, the group, and a superblock");
        for number in 0..32 {
            let extent = Extent { offset: 0, length: UNIT_BYTES };
            let read = engine.read(&StoreRead::Data { object: object(number), extent });
            assert_eq!(read, Ok(StoreReadResult::Data(content(number))));
        }
    }

    #[test]
    fn a_slow_device_commits_small_objects_with_one_write() {
        const OBJECTS: u8 = 7;
        let (device, keys) = formatted(8 << 20);
        let (device, keys) = (Arc::new(device), Arc::new(keys));
        let engine = open(&device, &keys).expect("open");
        engine.state().pacing.set_slow(true);
        let content = |number: u8| Bytes::from(vec![number; 4 * UNIT_LENGTH]);
        let object = |number: u8| ObjectId::head(PoolId(1), 0, ObjectName::new([number]));
        for number in 0..OBJECTS {
            let write = StoreOp::Write { object: object(number), offset: 0, data: content(number) };
            engine.submit(Change::Objects(Transaction::of(vec![write])), Box::new(committed));
        }
        let before = engine.counts().device;
        assert!(engine.step_journal());
        let after = engine.counts().device;
        assert_eq!((after.writes - before.writes, after.flushes - before.flushes), (1, 1));

        // The journal has the only copy.
        drop(engine);
        let engine = open(&device, &keys).expect("open");
        for number in 0..OBJECTS {
            let extent = Extent { offset: 0, length: 4 * UNIT_BYTES };
            let read = engine.read(&StoreRead::Stored { object: object(number), extent });
            assert_eq!(read, Ok(StoreReadResult::Data(content(number))));
        }
    }

    #[test]
    fn only_a_long_row_goes_straight_on_a_slow_device() {
        for (units, runs) in [(SLOW_ROW_UNITS_MIN - 1, 0), (SLOW_ROW_UNITS_MIN, 1)] {
            let mut records = [record(0..units as u64, true)];
            send_straight(&mut records, true);
            assert_eq!(records[0].runs.len(), runs);
        }
    }

    /// The newer bytes were forgotten with the older ones that went straight to the same place: once the journal was trimmed, the
    /// unit was damaged.
    #[test]
    fn what_a_transaction_writes_twice_keeps_its_last_bytes() {
        let (device, keys) = formatted(8 << 20);
        let engine = open(&Arc::new(device), &Arc::new(keys)).expect("open");
        let object = |number: u8| ObjectId::head(PoolId(1), 0, ObjectName::new([number]));
        let write = |number: u8, units: usize, byte: u8| StoreOp::Write {
            object: object(number),
            offset: 0,
            data: Bytes::from(vec![byte; units * UNIT_LENGTH]),
        };
        let short = DIRECT_UNITS_MIN - 1;
        // A clone needs the places of what it shares, so they are given before the second write.
        let clone = StoreOp::Clone { source: object(2), target: object(3) };
        let twice = vec![write(2, short, 2), clone, StoreOp::Remove { object: object(3) }, write(2, 1, 3)];
        for ops in [vec![write(1, short, 1)], twice] {
            engine.submit(Change::Objects(Transaction::of(ops)), Box::new(committed));
        }
        assert!(engine.step_journal());
        engine.settle().expect("settle");
        let read =
            engine.read(&StoreRead::Data { object: object(2), extent: Extent { offset: 0, length: 2 * UNIT_BYTES } });
        assert_eq!(read, Ok(StoreReadResult::Data([[3; UNIT_LENGTH], [2; UNIT_LENGTH]].concat().into())));
    }

    /// Its last bytes stayed in the caller's memory when a later record had the unit too, and direct I/O does not take that.
    #[test]
    fn what_a_transaction_writes_twice_is_written_back_from_its_group() {
        let (device, keys) = formatted(8 << 20);
        let device = Arc::new(device);
        let engine = Arc::new(open(&device, &Arc::new(keys)).expect("open"));
        let object = |number: u8| ObjectId::head(PoolId(1), 0, ObjectName::new([number]));
        let data = |byte: u8| Bytes::from(vec![byte; 1 + UNIT_LENGTH]).slice(1..);
        let write = move |byte: u8| StoreOp::Write { object: object(1), offset: 0, data: data(byte) };
        let change = |ops| Change::Objects(Transaction::of(ops));
        let clone = StoreOp::Clone { source: object(1), target: object(2) };
        engine.submit(
            change(vec![write(1), clone, StoreOp::Remove { object: object(2) }, write(2)]),
            Box::new(committed),
        );
        let meanwhile = Arc::clone(&engine);
        device.set_hook(move || meanwhile.submit(change(vec![write(3)]), Box::new(committed)));
        assert!(engine.step_journal());
        device.set_hook(|| {});
        engine.step_checkpoint(Scope::WriteBack);
        engine.settle().expect("settle");
        let read = StoreRead::Stored { object: object(1), extent: Extent { offset: 0, length: UNIT_BYTES } };
        assert_eq!(engine.read(&read), Ok(StoreReadResult::Data(data(3))));
    }

    #[test]
    fn short_rows_stay_in_the_journal() {
        let mut records: Vec<Record> = (0..ROW_UNITS_MIN as u64 - 1).map(|place| record([place], true)).collect();
        records.push(record([ROW_UNITS_MIN as u64], true));
        send_straight(&mut records, false);
        assert!(records.iter().all(|record| record.runs.is_empty() && record.units.len() == 1));
    }
}
