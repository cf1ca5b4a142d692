//! Golden bytes of format 1, and input that is not of that format.

use bytes::Bytes;
use client::classes::index::{
    Header, Leaf, LeafWrite, RootWrite, Spare, Split, State, Transfer, Usage, decode, encode,
};
use index::{Batch, Condition, Grouping, Request, Settings};
use types::{ErrorCode, ErrorKind, SeededRandom};

use crate::memory::{Direct, Object, apply, now, scan_all};

const SETTINGS: Settings =
    Settings { leaf_keys: 2, leaf_bytes: 64, grouping: Grouping::Terminator(b'/'), token_lifetime_ms: 1000 };

/// Object, then omap key (empty for the header) and value in hex, of an index with two keys, one token and one split.
const SAMPLE: [(&str, &str, &str); 8] = [
    ("i.0000000000000007.1", "", "01 01 0240022fe807 01026200 0204 02 01 00 01"),
    ("i.0000000000000007.1", "6561", "31"),
    ("i.0000000000000007.1", "6562", "32"),
    ("i.0000000000000007.1", "74 62 0000 09090909090909090909090909090909", "01 e807"),
    ("i.0000000000000007.2", "", "01 01 0240022fe807 00 0000 02 00 00 01"),
    ("i.root", "", "01 00 07 0240022fe807 03 00"),
    ("i.root", "72 00 6200", "01 00 01026200 01"),
    ("i.root", "72 01", "01 026200 00 02"),
];

fn bytes(text: &str) -> Vec<u8> {
    hex::decode(text.replace(' ', "")).unwrap()
}

fn sample() -> Direct {
    let store = Direct::default();
    for (name, record, value) in SAMPLE {
        let mut store = store.0.borrow_mut();
        let object: &mut Object = store.objects.entry(name.to_owned()).or_default();
        match record {
            "" => object.header = bytes(value).into(),
            _ => drop(object.omap.insert(bytes(record), bytes(value).into())),
        }
    }
    store
}

#[test]
fn a_new_index_has_the_bytes_of_the_sample() {
    let store = Direct::default();
    let index = store.create(SETTINGS);
    apply(&index, Batch::default().put("a", "1"));
    apply(&index, Batch { token: Some([9; 16]), ..Batch::default().put("b", "2") });
    assert_eq!(format!("{:?}", store.0.borrow().objects), format!("{:?}", sample().0.borrow().objects));
}

#[test]
fn the_sample_opens_with_its_entries_and_its_token() {
    let index = sample().open();
    apply(&index, Batch { token: Some([9; 16]), ..Batch::default().put("b", "retried") });
    assert_eq!(now(scan_all(&index, b"", 10)).unwrap(), [(b"a".into(), b"1".into()), (b"b".into(), b"2".into())]);
}

#[test]
fn transient_states_and_requests_have_fixed_bytes() {
    let split = Split { target: 5, at: b"m".into(), upper: Usage { keys: 1, bytes: 2 }, cursor: None, rounds: 3 };
    assert_eq!(encode(&State::Hidden(4)), bytes("01 00 04"));
    assert_eq!(encode(&State::Copying(split)), bytes("01 02 05 016d 0102 00 03"));
    assert_eq!(encode(&State::Linked { right: 5, right_high: None }), bytes("01 03 05 00"));
    assert_eq!(encode(&State::Frozen), bytes("01 04"));
    assert_eq!(encode(&Spare { leaf: 5, source: 4, epoch: 3 }), bytes("01 05 04 03"));
    let batch = Batch::default().require("a", Condition::Present).put("a", "1");
    assert_eq!(encode(&LeafWrite::Apply(batch)), bytes("01 00 01016101 010161010131 00 00"));
    assert_eq!(encode(&LeafWrite::Remove), bytes("01 0a"));
    assert_eq!(encode(&(7_u64, RootWrite::Remove)), bytes("01 07 07"));
}

#[test]
fn a_newer_format_is_unsupported_and_a_cut_header_is_damage() {
    let store = sample();
    let index = store.open();
    let error = |header: &str| {
        store.0.borrow_mut().objects.get_mut("i.0000000000000007.1").unwrap().header = bytes(header).into();
        now(index.get(b"a")).unwrap_err()
    };
    assert_eq!(error("03 01").code(), Some(ErrorCode::Unsupported));
    assert_eq!(error("01 01 02").kind, ErrorKind::Damaged);
}

#[test]
fn arbitrary_input_never_panics_or_leaves_an_unreadable_header() {
    tests_kit::for_each_seed(0..tests_kit::count(100, 10_000), |seed| {
        let mut random = SeededRandom::new(seed);
        let store = sample();
        let mut store = store.0.borrow_mut();
        for _ in 0..100 {
            let (object, method) = match random.below(4) {
                0 => ("i.root", "root_read"),
                1 => ("i.root", "root_write"),
                2 => ("i.0000000000000007.1", "leaf_read"),
                _ => ("i.0000000000000007.1", "leaf_write"),
            };
            let body = (0..random.below(8)).map(|_| u8::try_from(random.below(11) >> random.below(4)).unwrap());
            let input: Bytes = [1].into_iter().chain(body).collect();
            if let Err(error) = store.run(&Request { object: object.to_owned(), method, input, use_reserve: false }) {
                assert_ne!(error.kind, ErrorKind::Internal, "{error}");
            }
        }
        for object in store.objects.values() {
            assert!(matches!(decode(&object.header), Ok(Header::Root(_) | Header::Leaf(Leaf { .. }))));
        }
    });
}

/// A client can write any header, and any version in a transfer.
#[test]
fn no_request_panics_on_a_forged_header() {
    let split =
        Split { target: 5, at: b"b".into(), upper: Usage { keys: 9, bytes: 9 }, cursor: None, rounds: u32::MAX };
    let linked = State::Linked { right: 5, right_high: Some(b"b".into()) };
    for state in [State::Hidden(4), State::Live, State::Copying(split), linked, State::Frozen] {
        for (number, high) in [0, 2, u64::MAX]
            .into_iter()
            .flat_map(|number| [None, Some("a"), Some("z")].map(|high| (number, high.map(Vec::from))))
        {
            let usage = Usage { keys: number, bytes: number };
            let leaf = Leaf {
                settings: SETTINGS,
                high,
                usage,
                version: number,
                epoch: number,
                expiry_cursor: Vec::new(),
                state: state.clone(),
            };
            for request in [
                LeafWrite::Apply(Batch::default().put("a", "2").put("c", "3")),
                LeafWrite::Begin { target: 6, epoch: number, hint: None },
                LeafWrite::Fence(number),
                LeafWrite::Import(Transfer { version: 1, high: None, usage, records: Vec::new(), cursor: None }),
                LeafWrite::Acknowledge { target: 5, version: number, records: Vec::new(), cursor: None },
                LeafWrite::Activate,
                LeafWrite::Finish(5),
                LeafWrite::Freeze,
            ] {
                let (store, object) = (sample(), SAMPLE[0].0.to_owned());
                let mut store = store.0.borrow_mut();
                store.objects.get_mut(&object).unwrap().header = encode(&Header::Leaf(leaf.clone()));
                let outcome =
                    store.run(&Request { object, method: "leaf_write", input: encode(&request), use_reserve: false });
                assert!(outcome.err().is_none_or(|error| error.kind == ErrorKind::Damaged), "{request:?} on {leaf:?}");
            }
        }
    }
}
