//! Mirrors on clusters in memory. The jobs and commands are tested with real processes, in `tests/compat`.

mod pools;
mod reverts;
mod volumes;

use serde_json::json;

use crate::{MirrorSpec, Resource};

fn small_cluster() -> testing::Settings {
    testing::Settings { osds: 1, pg_num: 2, ..Default::default() }
}

#[test]
fn the_stored_names_are_fixed() {
    for text in ["pool:a", "image:a/b", "image:a/b/c", "fs:a", "volume:a", "volume:a/b"] {
        assert_eq!(text.parse::<Resource>().unwrap().to_string(), text);
    }
    for text in ["", "a", "pool:", "pool:a/b", "image:a/b@c", "volume:a/", "volume:a/b/c", "bucket:a"] {
        text.parse::<Resource>().unwrap_err();
    }
    let stored = json!({ "source": "pool:a", "remote": "west", "destination": "pool:a", "data_pool": null });
    assert_eq!(json!(MirrorSpec::new("pool:a".parse().unwrap(), "west")), stored);
}
