//! What keeps a pool's type and layout.

use types::{
    ErrorKind::{Denied, Invalid},
    Release,
};

use super::{
    host_roles::{allowed, cluster, refused},
    rig::admin,
};

#[test]
fn a_flag_refuses_its_changes_until_it_is_unset() {
    let (mut rig, mut older) = (cluster(Release::SEVENTH), cluster(Release::SIXTH));
    for rig in [&mut rig, &mut older] {
        allowed(rig, &admin(), "osd pool create a 8");
    }
    for (flag, changes) in [("nopgchange", ["pg_num 4", "pgp_num 2"]), ("nosizechange", ["size 2", "min_size 1"])] {
        let set = |setting: &str| format!("osd pool set a {setting}");
        assert!(
            refused(&mut older, &admin(), &set(&format!("{flag} true")), Invalid).contains("require_osd_release 7")
        );
        allowed(&mut rig, &admin(), &set(&format!("{flag} true")));
        let shown = allowed(&mut rig, &admin(), &format!("osd pool get a {flag}")).output;
        assert_eq!(serde_json::from_slice::<serde_json::Value>(&shown).unwrap()[flag], true);
        for change in changes {
            assert!(refused(&mut rig, &admin(), &set(change), Denied).contains(flag), "{change}");
        }
        allowed(&mut rig, &admin(), &set(&format!("{flag} false")));
        for change in changes {
            allowed(&mut rig, &admin(), &set(change));
        }
    }
}

#[test]
fn a_pool_is_not_created_again_with_another_type() {
    let mut rig = cluster(Release::SEVENTH);
    for line in ["osd pool create a 8", "osd pool create a 8 8 replicated"] {
        allowed(&mut rig, &admin(), line);
    }
    assert!(refused(&mut rig, &admin(), "osd pool create a 8 8 erasure", Invalid).contains("has the type replicated"));
}
