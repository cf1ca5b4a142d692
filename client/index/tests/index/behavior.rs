//! Costs, limits, a full cluster and destruction, with one client at a time.

use index::{BATCH_ITEMS_MAX, Batch, Grouping, Index, KEY_BYTES_MAX, Settings, VALUE_BYTES_MAX};
use types::{ErrorCode, ErrorKind};

use crate::memory::{Direct, apply, now, scan_all};

fn key(number: usize) -> Vec<u8> {
    format!("{number:08}").into_bytes()
}

/// An index of the even numbers below `2 * keys`, written in ascending order into leaves of 16 keys.
fn filled(keys: usize, value: &[u8]) -> (Direct, Index<Direct>) {
    let store = Direct::default();
    let index = store.create(Settings { leaf_keys: 16, ..Settings::default() });
    (0..keys).for_each(|number| apply(&index, Batch::default().put(key(2 * number), value)));
    (store, index)
}

#[test]
fn operations_cost_the_same_in_few_and_many_leaves() {
    for leaves in [4, 40, 400] {
        let (store, _) = filled(16 * leaves, b"v");
        assert_eq!(store.0.borrow().leaves().len(), leaves + 1);
        let first = 16 * leaves;
        let get = |index: &Index<Direct>| assert!(now(index.get(&key(first))).unwrap().is_some());
        let put = |index: &Index<Direct>| apply(index, Batch::default().put(key(first), "w"));
        let scan = |index: &Index<Direct>| assert_eq!(now(index.scan(b"", &key(first), 20)).unwrap().entries.len(), 20);
        let costs = [&get as &dyn Fn(&Index<Direct>), &put, &scan].map(|operation| {
            let index = store.open();
            [store.count(|| operation(&index)), store.count(|| operation(&index))]
        });
        assert_eq!(costs, [[2, 1], [2, 1], [3, 2]], "cold and warm calls with {leaves} leaves");
    }
}

#[test]
fn a_stale_route_costs_two_more_calls_once() {
    let (store, writer) = filled(1, b"v");
    let reader = store.open();
    now(reader.get(&key(0))).unwrap();
    (1..500).for_each(|number| apply(&writer, Batch::default().put(key(number), "v")));
    let get = || assert!(now(reader.get(&key(499))).unwrap().is_some());
    assert_eq!([store.count(get), store.count(get)], [3, 1]);
}

#[test]
fn ascending_keys_split_without_copying() {
    let (store, _) = filled(160, &[0; 10_000]);
    let store = store.0.borrow();
    assert_eq!(store.leaves().iter().filter(|leaf| leaf.usage.keys == 16).count(), 10);
    assert!(store.input_bytes < 175 * 10_000, "{} bytes were sent", store.input_bytes);
}

#[test]
fn a_full_cluster_deletes_keys_and_leaves() {
    let (store, index) = filled(100, b"v");
    store.0.borrow_mut().full = true;
    assert_eq!(now(index.apply(&Batch::default().put("a", "v"))).unwrap_err().kind, ErrorKind::Full);
    apply(&index, Batch { use_reserve: true, ..Batch::default().put(key(1), "garbage") });
    (0..200).for_each(|number| apply(&index, Batch::default().delete(key(number))));
    assert_eq!(store.0.borrow().leaves().len(), 1);
    now(index.destroy()).unwrap();
    assert!(store.0.borrow().objects.is_empty());
}

#[test]
fn tokens_expire_and_then_release_their_leaf() {
    let (store, index) = filled(20, b"v");
    for number in 0..16 {
        apply(&index, Batch { token: Some([number; 16]), ..Batch::default().delete(key(2 * usize::from(number))) });
    }
    now(index.maintain()).unwrap();
    assert_eq!(store.0.borrow().leaves().len(), 2);
    store.0.borrow_mut().now_ms = Settings::default().token_lifetime_ms + 1;
    now(index.maintain()).unwrap();
    assert_eq!(store.0.borrow().leaves().len(), 1);

    for number in 0..200 {
        store.0.borrow_mut().now_ms += Settings::default().token_lifetime_ms / 4;
        apply(&index, Batch { token: Some([number; 16]), ..Batch::default().put("hot", "v") });
    }
    let records: usize = store.0.borrow().objects.values().map(|object| object.omap.len()).sum();
    assert!(records < 30, "{records} records");
}

#[test]
fn the_largest_keys_and_values_survive_splits_and_larger_ones_are_refused() {
    let store = Direct::default();
    let index = store.create(Settings { leaf_bytes: 3 << 20, ..Settings::default() });
    let long = |last: u8| [vec![0; KEY_BYTES_MAX - 1], vec![last]].concat();
    for last in (0..40).rev() {
        apply(
            &index,
            Batch { token: Some([last; 16]), ..Batch::default().put(long(last), vec![last; VALUE_BYTES_MAX]) },
        );
    }
    apply(&index, Batch::default().put("", ""));
    assert!(store.0.borrow().leaves().len() > 2);
    let mut expected = vec![(Vec::new(), Vec::new())];
    expected.extend((0..40).map(|last| (long(last), vec![last; VALUE_BYTES_MAX])));
    assert!(now(scan_all(&index, b"", 1000)).unwrap() == expected);

    for batch in [
        Batch::default().delete(vec![0; KEY_BYTES_MAX + 1]),
        Batch::default().put("a", vec![0; VALUE_BYTES_MAX + 1]),
        Batch::default().put("a", vec![0; VALUE_BYTES_MAX]).put("b", vec![0; VALUE_BYTES_MAX]),
        (0..=BATCH_ITEMS_MAX).fold(Batch::default(), |batch, number| batch.delete(key(number))),
    ] {
        assert_eq!(now(index.apply(&batch)).unwrap_err().code(), Some(ErrorCode::TooLarge));
    }
    assert_eq!(now(index.apply(&Batch::default())).unwrap_err().kind, ErrorKind::Invalid);
    assert_eq!(now(index.scan(b"", b"", 0)).unwrap_err().kind, ErrorKind::Invalid);
}

#[test]
fn a_full_group_is_refused_and_does_not_block_other_keys() {
    let store = Direct::default();
    let index = store.create(Settings { leaf_keys: 4, grouping: Grouping::Prefix(1), ..Settings::default() });
    (0..8).for_each(|number| apply(&index, Batch::default().put([b'm', number], "v")));
    assert_eq!(now(index.apply(&Batch::default().put("mz", "v"))).unwrap_err().code(), Some(ErrorCode::TooLarge));
    apply(&index, Batch::default().put("a", "v"));
    apply(&index, Batch::default().put("z", "v"));
    assert_eq!(now(scan_all(&index, b"", 3)).unwrap().len(), 10);
}

#[test]
fn a_lost_leaf_is_reported_as_damage() {
    let (store, index) = filled(20, b"v");
    store.0.borrow_mut().objects.remove("i.0000000000000007.1").unwrap();
    assert_eq!(now(index.get(&key(0))).unwrap_err().kind, ErrorKind::Damaged);
}

#[test]
fn an_old_handle_cannot_reach_a_new_index_of_the_same_name() {
    let (store, old) = filled(40, b"v");
    let create = || now(Index::create_instance(store.clone(), "i", Settings::default(), 8));
    assert_eq!(create().unwrap_err().kind, ErrorKind::Exists);
    now(old.destroy()).unwrap();
    assert!(store.0.borrow().objects.is_empty());
    let new = create().unwrap();
    assert_eq!(now(old.apply(&Batch::default().put("a", "v"))).unwrap_err().kind, ErrorKind::NotFound);
    now(old.destroy()).unwrap();
    assert_eq!(now(new.get(b"a")), Ok(None));
}
