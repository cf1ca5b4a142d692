//! Room on hosts; whole clusters are in `tests/text/failure_domain.txt`.

use super::*;

#[test]
fn hosts_hold_the_data_when_each_has_one_copy_at_most() {
    let gib = |sizes: &[u64]| sizes.iter().map(|size| size << 30).collect::<Vec<_>>();
    assert!(!can_hold(&gib(&[100, 100]), 3, 0), "two hosts are no three");
    assert!(can_hold(&gib(&[100, 100, 100]), 3, 100 << 30), "just inside");
    assert!(!can_hold(&gib(&[100, 100, 100]), 3, (100 << 30) + 1), "just outside");
    assert!(!can_hold(&gib(&[1000, 1000, 10]), 3, 100 << 30), "the small host would need a whole copy");
    assert!(can_hold(&gib(&[1000, 1000, 60, 60]), 3, 100 << 30), "two small ones share it");
    assert!(can_hold(&gib(&[1, 1, 1]), 3, 0));
}

#[test]
fn wishes_are_read_as_they_are_written() {
    for text in ["auto", "osd", "host"] {
        let wish = Wish::of(&[(OPTION.to_owned(), text.to_owned())].into());
        assert_eq!(wish.map(Wish::name), Some(text));
    }
    assert!(Wish::parse("rack").is_err());
    assert_eq!(Wish::of(&PoolOptions::new()), None);
}
