//! Counters, outboxes, seals, searches and attachments, with a crash at every call.

use std::{cell::Cell, collections::BTreeMap, rc::Rc};

use bytes::Bytes;
use client::classes::index::{
    AttachedRead, AttachedWrite, Attachment, ExtendedRead, ExtendedWrite, Extras, GuessedWrite, Header, State, decode,
    encode,
};
use index::{
    ATTACHMENT_BYTES_MAX, Batch, Expectation, ExtendedIndex, Filter, Grouping, Index, Request, Settings, Transport,
    Update, Updated,
};
use types::{Error, ErrorCode, ErrorKind, Result};

use crate::memory::{Direct, now};

const LIVE: u8 = 1;
const HIDING: u8 = 2;

fn create(store: &Direct) -> ExtendedIndex<Direct> {
    ExtendedIndex::new(store.create(Settings {
        leaf_keys: 4,
        grouping: Grouping::Terminator(0),
        ..Settings::default()
    }))
}

fn put(key: &str, marks: u8) -> Update {
    Update { batch: Batch::default().put(key, [marks, 7]), ..Update::default() }
}

fn applied(index: &ExtendedIndex<Direct>, update: Update) {
    assert!(matches!(now(index.update(update)), Ok(Updated::Applied(_))));
}

/// Fails every call after a number of them.
struct Crashing(Direct, Rc<Cell<usize>>);

impl Transport for Crashing {
    async fn call(&self, request: Request) -> Result<Bytes> {
        self.1.set(self.1.get().checked_sub(1).ok_or_else(|| Error::closed("crashed"))?);
        self.0.call(request).await
    }
}

async fn drain<T: Transport>(index: &ExtendedIndex<T>, seen: &mut Vec<Vec<u8>>) -> Result<()> {
    for leaf in index.leaves().await? {
        let messages = index.messages(leaf).await?;
        seen.extend(messages.iter().map(|(_, message)| message.clone()));
        if let Some((last, _)) = messages.last() {
            index.trim(leaf, *last).await?;
        }
    }
    Ok(())
}

#[test]
fn counters_and_messages_survive_splits_removals_and_a_crash_at_every_call() {
    let key = |number: i64| format!("{:02}\0", number * 7 % 20);
    for calls in 1.. {
        let store = Direct::default();
        let survivor = create(&store);
        let (mut seen, mut deleted) = (Vec::new(), Vec::new());
        let run = now(async {
            let index = Index::open(Crashing(store.clone(), Rc::new(Cell::new(calls))), "i").await?;
            let index = ExtendedIndex::new(index);
            for number in 0..20 {
                let _applied = index.update(Update { deltas: [1, 2], ..put(&key(number), LIVE) }).await?;
            }
            for key in (0..20).map(key).filter(|key| key.as_str() < "16") {
                let (batch, messages) = (Batch::default().delete(key.clone()), vec![key.clone().into_bytes()]);
                let _applied = index.update(Update { batch, deltas: [-1, -2], messages, ..Update::default() }).await?;
                deleted.push(key.into_bytes());
            }
            drain(&index, &mut seen).await
        });
        let count = i64::try_from(now(survivor.scan(b"", b"", 100)).unwrap().entries.len()).unwrap();
        assert_eq!(now(survivor.counters()), Ok([count, 2 * count]), "crash after {calls} calls");
        now(survivor.maintain()).unwrap();
        now(drain(&survivor, &mut seen)).unwrap();
        assert_eq!(now(survivor.counters()), Ok([count, 2 * count]), "crash after {calls} calls");
        assert!(deleted.iter().all(|key| seen.contains(key)), "crash after {calls} calls");
        if run.is_ok() {
            assert!(now(survivor.leaves()).unwrap().len() <= 3, "empty leaves remain");
            return;
        }
    }
}

#[test]
fn an_expectation_names_the_first_entry_of_a_range() {
    let index = create(&Direct::default());
    // More than twice the limit of a leaf, which a plain batch would refuse.
    (10..30).for_each(|number| applied(&index, put(&format!("k\0{number}"), LIVE)));
    let outcome = |from: &str, first: Option<(&str, &[u8])>| {
        let first = first.map(|(key, value)| (key.into(), value.to_vec()));
        let expectations = vec![Expectation { from: from.into(), to: "k\0a".into(), first }];
        now(index.update(Update { expectations, ..put("k\0z", LIVE) })).map(|outcome| outcome != Updated::Conflict)
    };
    assert_eq!(outcome("k\0", Some(("k\x0010", &[LIVE]))), Ok(true));
    assert_eq!(outcome("k\0", Some(("k\x0010", &[LIVE, 8]))), Ok(false));
    assert_eq!(outcome("k\0", Some(("k\x0011", &[]))), Ok(false));
    assert_eq!(outcome("k\0", None), Ok(false));
    assert_eq!(outcome("k\x003", None), Ok(true));
    assert!(outcome("j\0", None).is_err());
}

fn guess_absent(key: &str) -> Update {
    let expectations = vec![Expectation { from: key.into(), to: format!("{key}z").into(), first: None }];
    Update { expectations, ..put(key, LIVE) }
}

#[test]
fn a_wrong_guess_returns_the_entry_if_that_fits_the_output_of_a_write() {
    let index = create(&Direct::default());
    for (bytes, is_returned) in [(1000, true), (1024, false)] {
        applied(&index, Update { batch: Batch::default().put("k\0a", vec![7; bytes]), ..Update::default() });
        let guessed = now(index.submit_guess(guess_absent("k\0"), None)).unwrap();
        let correction = is_returned.then(|| Some((b"k\0a".to_vec(), vec![7; bytes])));
        assert_eq!((guessed.updated, guessed.correction), (Updated::Conflict, correction));
    }
    assert_eq!(now(index.submit_guess(put("k\0", LIVE), None)).unwrap_err().kind, ErrorKind::Invalid);
    let write = GuessedWrite::Update(Update::default(), Some((vec![1], Attachment(vec![2, 3].into()))));
    assert_eq!(hex::encode(encode(&write)), "01 00 00000000 00 0000 00 01 0101 020203".replace(' ', ""));
}

#[test]
fn a_guess_is_an_ordinary_update_for_an_osd_without_the_method() {
    struct Older(Direct);
    impl Transport for Older {
        async fn call(&self, request: Request) -> Result<Bytes> {
            let method = if request.method == "guessed_write" { "unknown_write" } else { request.method };
            self.0.call(Request { method, ..request }).await
        }
    }
    let store = Direct::default();
    create(&store);
    let index = ExtendedIndex::new(now(Index::open(Older(store), "i")).unwrap());
    let outcomes = [(); 2].map(|()| now(index.submit_guess(guess_absent("k\0"), None)).unwrap().updated);
    assert_eq!(outcomes, [Updated::Applied(1), Updated::Conflict]);
}

#[test]
fn a_seal_needs_an_index_without_marks_and_stops_all_writes() {
    let index = create(&Direct::default());
    (10..30).for_each(|number| applied(&index, put(&format!("{number}\0"), u8::from(number == 25))));
    assert_eq!(now(index.seal(1, LIVE)), Ok(false));
    applied(&index, Update { batch: Batch::default().delete("25\0"), ..Update::default() });
    assert_eq!(now(index.seal(3, LIVE)), Ok(true));
    assert_eq!(now(index.seal(2, LIVE)), Ok(false), "a late attempt must not replace a newer seal");
    for key in ["0\0", "17\0", "25\0", "9\0"] {
        let Ok(Updated::Sealed(leaf, 3)) = now(index.update(put(key, LIVE))) else { panic!("{key} was stored") };
        now(index.unseal(leaf, 2)).unwrap();
        assert_eq!(now(index.update(put(key, LIVE))), Ok(Updated::Sealed(leaf, 3)));
    }
    let Ok(Updated::Sealed(leaf, seal)) = now(index.update(put("17\0", LIVE))) else { panic!("the key was stored") };
    now(index.unseal(leaf, seal)).unwrap();
    applied(&index, put("17\0", LIVE));
}

#[test]
fn a_search_equals_its_model_for_every_page_size() {
    let index = create(&Direct::default());
    let mut model = BTreeMap::new();
    for number in 0..300_usize {
        let name: String = [1, 3, 9, 27].map(|unit| ['a', '/', 'b'][number * 31 / unit % 3]).iter().collect();
        let (key, marks) =
            (format!("{name}\0{}", number % 7), [LIVE, LIVE | HIDING, 0, LIVE, LIVE | HIDING][number % 5]);
        applied(&index, put(&key, marks));
        model.insert(key, marks);
    }
    for (prefix, delimiter, first_unless) in
        [("", "", None), ("", "/", None), ("", "", Some(HIDING)), ("a", "/", Some(HIDING)), ("/", "b/", Some(HIDING))]
    {
        let (mut expected, mut groups, mut commons) = (Vec::new(), Vec::new(), Vec::new());
        for (key, marks) in model.iter().filter(|(key, marks)| key.starts_with(prefix) && **marks != 0) {
            let is_first = !groups.contains(&&key[..4]);
            groups.push(&key[..4]);
            let common = index::common_prefix(key.as_bytes(), prefix.len(), delimiter.as_bytes());
            if first_unless.is_none_or(|hiding| is_first && marks & hiding == 0) && !commons.contains(&common) {
                expected.push((key.clone().into_bytes(), vec![*marks]));
                commons.extend(common.map(Some));
            }
        }
        let filter = Filter { marks: LIVE, first_unless, delimiter: delimiter.into(), value_bytes: 1 };
        for limit in [1, 2, 5, 1000] {
            let (mut found, mut next) = (Vec::new(), Some(Vec::new()));
            while let Some(from) = next {
                let page = now(index.search(prefix.as_bytes(), &from, limit, &filter)).unwrap();
                found.extend(page.entries);
                next = page.next;
            }
            assert_eq!(found, expected, "{prefix} {filter:?} {limit}");
        }
    }
}

fn attach(index: &ExtendedIndex<Direct>, key: &str, bytes: usize) -> Result<()> {
    let (updated, full) = now(index.submit(put(key, LIVE), Some((key.into(), vec![9; bytes].into()))))?;
    assert!(matches!(updated, Updated::Applied(_)));
    full.iter().for_each(|full| now(index.split(full)));
    Ok(())
}

fn with_leaf_bytes(store: &Direct, leaf_bytes: u64) -> ExtendedIndex<Direct> {
    ExtendedIndex::new(store.create(Settings { leaf_bytes, grouping: Grouping::Terminator(0), ..Settings::default() }))
}

#[test]
fn attachments_fill_leaves_and_searches_do_not_read_them() {
    let read_by_search = |bytes| {
        let store = Direct::default();
        let index = with_leaf_bytes(&store, 2 << 20);
        let keys = || (0..1500).map(|number| format!("{:04}\0", number * 7 % 1500));
        keys().for_each(|key| attach(&index, &key, bytes).unwrap());
        store.0.borrow().check_settled().unwrap();
        assert!(store.0.borrow().leaves().iter().all(|leaf| leaf.usage.bytes < 2 << 20));
        assert!(keys().all(|key| now(index.first(key.as_bytes())).unwrap().unwrap().attachment.len() == bytes));
        let filter = Filter { marks: LIVE, value_bytes: u32::MAX, ..Filter::default() };
        store.0.borrow().read_bytes.set(0);
        assert_eq!(now(index.search(b"", b"", 1000, &filter)).unwrap().entries.len(), 1000);
        store.0.borrow().read_bytes.get()
    };
    let read = [0, 4096].map(read_by_search);
    assert!(read.iter().all(|bytes| (2000..2010).contains(bytes)), "1,000 values have 2,000 bytes: {read:?}");
}

#[test]
fn attachments_have_limits_and_need_space() {
    let store = Direct::default();
    let index = with_leaf_bytes(&store, ATTACHMENT_BYTES_MAX as u64);
    let too_large = |result: Result<()>| assert_eq!(result.unwrap_err().code(), Some(ErrorCode::TooLarge));
    too_large(attach(&index, "k\0a", ATTACHMENT_BYTES_MAX + 1));
    for key in ["k\0a", "k\0b"] {
        attach(&index, key, ATTACHMENT_BYTES_MAX).unwrap();
    }
    too_large(attach(&index, "k\0c", 1));
    applied(&index, put("k\0c", LIVE));
    let stray = now(index.submit(put("a\0", LIVE), Some(("b\0".into(), "bytes".into()))));
    assert_eq!([stray.unwrap_err().kind, now(index.first(b"k")).unwrap_err().kind], [ErrorKind::Invalid; 2]);

    store.0.borrow_mut().full = true;
    let on_reserve = |bytes: &'static str| {
        let batch = Batch { use_reserve: true, ..Batch::default().put("k\0a", [LIVE]) };
        now(index.submit(Update { batch, ..Update::default() }, Some(("k\0a".into(), bytes.into())))).map(drop)
    };
    assert_eq!((on_reserve("bytes").unwrap_err().kind, on_reserve("")), (ErrorKind::Full, Ok(())));
    applied(&index, Update { batch: Batch::default().delete("k\0b"), ..Update::default() });
    assert_eq!(store.0.borrow().leaves()[0].usage.bytes, 9);
}

#[test]
fn a_late_split_leaves_the_full_leaf_of_ascending_writes_alone() {
    let store = Direct::default();
    let index = ExtendedIndex::new(store.create(Settings { leaf_keys: 64, ..Settings::default() }));
    let submit = |number| now(index.submit(put(&format!("{number:02}"), LIVE), None)).unwrap().1;
    let full: Vec<_> = (0..66).filter_map(submit).collect();
    assert_eq!(full.len(), 3);
    full.iter().for_each(|full| now(index.split(full)));
    assert_eq!(store.0.borrow().leaves().iter().map(|leaf| leaf.usage.keys).collect::<Vec<_>>(), [64, 2]);
}

#[test]
fn a_split_that_ascending_writes_have_overtaken_moves_only_those_writes() {
    for settings in
        [Settings { leaf_keys: 64, ..Settings::default() }, Settings { leaf_bytes: 1000, ..Settings::default() }]
    {
        let store = Direct::default();
        let index = ExtendedIndex::new(store.create(settings));
        let submit = |number| now(index.submit(put(&format!("{number:03}"), LIVE), None)).unwrap().1;
        let full: Vec<_> = (0..1000).filter_map(submit).take(21).collect();
        now(index.split(&full[0]));
        assert_eq!(store.0.borrow().leaves()[1].usage.keys, 20);
    }
}

#[test]
fn writers_that_outrun_a_copy_wait_for_it() {
    let store = Direct::default();
    let index = ExtendedIndex::new(store.create(Settings { leaf_keys: 500, ..Settings::default() }));
    let submit = |number| now(index.submit(put(&format!("{number:03}"), LIVE), None)).unwrap().1;
    let full = (0..500).find_map(submit).unwrap();
    // The calls up to the beginning of the copy.
    let crashing = now(Index::open(Crashing(store.clone(), Rc::new(Cell::new(5))), "i")).unwrap();
    now(ExtendedIndex::new(crashing).split(&full));
    for (numbers, expected) in [(500..628, [628, 0]), (628..629, [500, 129])] {
        assert_eq!(numbers.filter_map(submit).count(), 0);
        assert_eq!(store.0.borrow().leaves().iter().map(|leaf| leaf.usage.keys).collect::<Vec<_>>(), expected);
    }
}

#[test]
fn a_blocked_writer_finishes_a_split_and_does_not_begin_another() {
    let store = Direct::default();
    let index = ExtendedIndex::new(store.create(Settings { leaf_keys: 64, ..Settings::default() }));
    let submit = |number| now(index.submit(put(&format!("{number:02}"), LIVE), None)).unwrap().1;
    let full: Vec<_> = (0..65).filter_map(submit).collect();
    // The calls up to the beginning of the copy.
    let crashing = now(Index::open(Crashing(store.clone(), Rc::new(Cell::new(5))), "i")).unwrap();
    now(ExtendedIndex::new(crashing).split(&full[0]));
    let mut leaf = store.0.borrow().leaves().remove(0);
    let State::Copying(split) = &mut leaf.state else { panic!("the split has not begun") };
    split.rounds = 2;
    store.0.borrow_mut().objects.get_mut("i.0000000000000007.1").unwrap().header = encode(&Header::Leaf(leaf));
    assert_eq!(submit(65), None);
    assert_eq!(store.0.borrow().leaves().iter().map(|leaf| leaf.usage.keys).collect::<Vec<_>>(), [64, 2]);
}

#[test]
fn golden_bytes_of_attachments() {
    let write = AttachedWrite::Update(Update::default(), vec![1], Attachment(vec![2, 3].into()));
    assert_eq!(hex::encode(encode(&write)), "01 00 00000000 00 0000 00 0101 020203".replace(' ', ""));
    assert_eq!(hex::encode(encode(&AttachedRead::First(vec![1]))), "01000101");
    let store = Direct::default();
    attach(&create(&store), "k\0", 3).unwrap();
    let leaf = &store.0.borrow().objects["i.0000000000000007.1"];
    assert_eq!(hex::encode(&leaf.header), "02 01 04808080080200e0a712 00 0109 01 00 00 01".replace(' ', ""));
    assert_eq!(format!("{:?}", leaf.omap), r#"{[101, 107, 0]: b"\x01\x07", [118, 107, 0]: b"\t\t\t"}"#);
    // An older class decodes headers this way.
    assert_eq!(decode::<Header>(&leaf.header).unwrap_err().code(), Some(ErrorCode::Unsupported));
}

#[test]
fn golden_bytes() {
    let expectations = vec![Expectation { from: vec![1], to: vec![2], first: Some((vec![3], vec![4])) }];
    let update = Update { expectations, deltas: [1, -1], messages: vec![vec![9]], ..Update::default() };
    let filter = Filter { marks: 1, first_unless: Some(2), delimiter: vec![3], value_bytes: 4 };
    for (encoded, expected) in [
        (encode(&Extras { counters: [1, -1], seal: Some(5), next_message: 6 }), "01 0201 0105 06"),
        (encode(&ExtendedWrite::Update(update)), "01 00 00000000 01 0101 0102 0101030104 0201 010109"),
        (encode(&[ExtendedWrite::Trim(7), ExtendedWrite::Unseal(8)]), "01 0107 0308"),
        (encode(&ExtendedWrite::Seal { key: vec![1], seal: 2, marks: 3 }), "01 02 0101 02 03"),
        (
            encode(&ExtendedWrite::Retire { instance: 1, leaf: 2, high: vec![3], counters: [0, 2] }),
            "01 04 01 02 0103 0004",
        ),
        (encode(&[ExtendedRead::Extras, ExtendedRead::Outbox]), "01 00 01"),
        (
            encode(&ExtendedRead::Search { from: vec![], prefix: vec![5], limit: 6, filter }),
            "01 02 00 0105 06 01 0102 0103 04",
        ),
    ] {
        assert_eq!(hex::encode(encoded), expected.replace(' ', ""));
    }
}

#[test]
fn the_counters_of_an_index_without_a_leaf_fail_at_once() {
    let store = Direct::default();
    let index = create(&store);
    applied(&index, put("key", LIVE));
    store.0.borrow_mut().objects.retain(|_, object| object.leaf().is_none());
    let calls = store.count(|| assert_eq!(now(index.counters()).unwrap_err().kind, ErrorKind::Damaged));
    assert!(calls <= 6, "{calls} calls");
}
