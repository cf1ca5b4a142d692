//! `cluster apply` and `cluster export`.

use types::{ErrorKind, Release};

use super::{
    racks::{assert_one_replica_in_each_rack, hosts, members, racks_of},
    *,
};
use crate::tests::host_roles::{cluster, refused};

/// Describes the hosts h0 and up, so many in each of the racks r0 and up.
fn racks(count: usize, hosts_each: usize) -> Value {
    let host = |host: usize| (format!("h{host}"), json!({ "location": format!("rack=r{}", host / hosts_each) }));
    let locations: Vec<String> = (0..count).map(|rack| format!("rack=r{rack}")).collect();
    json!({ "locations": locations, "hosts": (0..count * hosts_each).map(host).collect::<serde_json::Map<_, _>>() })
}

fn with(mut file: Value, key: &str, value: Value) -> Value {
    file[key] = value;
    file
}

impl Fleet {
    fn send_file(&mut self, file: &Value, flags: &str) -> Result<Value, String> {
        let mut request = self.rig.command_request(&format!("cluster apply file {flags}"));
        request.input = file.to_string().into();
        match self.rig.ask(admin(), ControlRequest::Command(request)) {
            ControlReply::Answer(answer) => Ok(serde_json::from_slice(&answer.output).unwrap()),
            ControlReply::Failed(error) => Err(error.message),
            reply => panic!("{reply:?}"),
        }
    }

    fn stored(&self) -> impl PartialEq + use<> {
        let mut keys = self.rig.states[0].keys().clone();
        keys.retain(|key, _| key.starts_with("hosts/") || key == "monitors/protection");
        (self.rig.map().epoch, keys)
    }

    /// Checks that the preview is the later report, and that neither the file nor an export changes anything more.
    #[track_caller]
    fn apply(&mut self, file: &Value) -> Value {
        let before = self.stored();
        let preview = self.send_file(file, "--dry-run").unwrap();
        assert!(self.stored() == before);
        self.rig.maps = Some(Vec::new());
        let report = self.send_file(file, "").unwrap();
        assert_eq!(with(preview, "dry_run", json!(false)), report);
        // Later epochs may drop needless upmaps and change the number of PGs, but they move nothing.
        let maps = self.rig.maps.take().unwrap();
        if let Some((first, last)) = maps.first().zip(maps.last()) {
            let counts = |map: &PublishedMap, pg: &PgId| (map.pools[&pg.pool].pg_num, map.pools[&pg.pool].pgp_num);
            let has_same_pgs = |pg: &PgId| counts(first, pg) == counts(last, pg);
            assert!(first.crush == last.crush && first.pools.keys().eq(last.pools.keys()));
            first.pgs().filter(has_same_pgs).for_each(|pg| assert_eq!(first.place(pg).up, last.place(pg).up, "{pg}"));
        }
        let after = self.stored();
        assert_eq!(self.send_file(file, "").unwrap()["changes"], json!([]));
        assert!(self.stored() == after);
        let exported = self.json("cluster export");
        let again = self.send_file(&exported, "--dry-run").unwrap();
        assert_eq!([&again["changes"], &again["refused"], &again["effect"]], [&json!([]), &json!([]), &Value::Null]);
        report
    }

    #[track_caller]
    fn assert_refuses(&mut self, file: &Value, cause: &str) {
        let before = self.stored();
        let error = self.send_file(file, "").unwrap_err();
        assert!(error.contains(cause), "{error}");
        assert!(self.stored() == before);
    }

    fn join(&mut self, hosts: std::ops::Range<usize>) {
        for host in hosts {
            self.add_host(&format!("h{host}"), &[1, 1], 100 * GIB);
            self.settle();
        }
    }

    fn place_monitor(&mut self, monitor: &str, host: &str) {
        let key = format!("host/{host}/status");
        let status: Value = serde_json::from_slice(&self.rig.states[0].keys()[&key]).unwrap();
        let mut request = self.rig.command_request(&format!("config-key set {key}"));
        request.input = with(status, "monitor", json!(monitor)).to_string().into();
        assert!(matches!(self.rig.ask(admin(), ControlRequest::Command(request)), ControlReply::Answer(_)));
    }

    fn pools(&mut self) -> Value {
        self.json("osd pool ls")
    }
}

fn moved(before: &[std::collections::BTreeSet<OsdId>], fleet: &Fleet) -> usize {
    members(fleet, "p").iter().zip(before).map(|(new, old)| new.difference(old).count()).sum()
}

#[test]
fn naming_racks_and_putting_them_into_a_room_moves_nothing() {
    let mut fleet = hosts(9);
    let before = members(&fleet, "p");
    assert_eq!(fleet.apply(&racks(3, 3))["effect"]["moved"]["bytes"], 0);
    let report = fleet.apply(&json!({ "locations": ["room=east,rack=r0", "room=east,rack=r1"] }));
    assert_eq!(
        report["changes"],
        json!(["move rack=r0 to room=east", "move rack=r1 to room=east", "create room=east"])
    );
    assert!(report["kept"].to_string().contains("rack=r2"));
    assert_eq!(members(&fleet, "p"), before);
    assert_eq!(fleet.json("cluster export")["locations"], json!(["rack=r2", "room=east,rack=r0", "room=east,rack=r1"]));
}

#[test]
fn racks_and_their_goal_are_one_epoch_that_moves_the_minimum_as_previewed() {
    let mut fleet = hosts(12);
    [("a", "h0"), ("b", "h4"), ("c", "h8")].into_iter().for_each(|(monitor, host)| fleet.place_monitor(monitor, host));
    fleet.reports_use = true;
    fleet.settle();
    let before = members(&fleet, "p");
    let file = with(with(racks(3, 4), "goal", json!("rack")), "pools", json!({ "p": {}, "new": {} }));
    let effect = fleet.apply(&file)["effect"].take();
    let least: usize = before.iter().map(|osds| 3 - racks_of(&fleet, osds)).sum();
    assert!(least > 0);
    assert_eq!(moved(&before, &fleet), least);
    assert_eq!(effect["moved"], json!({ "copies": least, "bytes": least as u64 * 2 * GIB / 128 }));
    assert_eq!((&effect["minimum"], &effect["fits"]), (&effect["moved"], &json!(true)));
    ["p", "new"].into_iter().for_each(|pool| assert_one_replica_in_each_rack(&fleet, pool));
    assert_ne!(effect["survives_meanwhile"], effect["survives_afterwards"]);
    fleet.settle();
    assert_eq!(effect["survives_afterwards"], fleet.survives());
    let (previewed, usable) = (&effect["usable"]["p"]["after"], &fleet.json("df")["pools"][0]["stats"]["max_avail"]);
    assert!(previewed.as_u64().unwrap().abs_diff(usable.as_u64().unwrap()) < GIB, "{previewed} {usable}");
}

#[test]
fn a_file_for_absent_hosts_takes_effect_as_they_join() {
    let mut fleet = Fleet::new(&[1, 2, 3]);
    fleet.add_host("h0", &[1], 100 * GIB);
    fleet.run("config set global osd_pool_default_size 1");
    fleet.run("config-key set host-planner/reduced_pool_size 1");
    fleet.run("osd pool create p 8");
    let pools =
        json!({ "p": {}, "two": { "size": 2 }, "coded": { "erasure": "2+1" }, "fast": { "device_class": "ssd" } });
    let mut file = with(with(racks(3, 2), "goal", json!("rack")), "pools", pools);
    for host in ["h0", "h2", "h5"] {
        file["hosts"][host]["entry"] = json!({ "device_class": "ssd" });
    }
    let waiting = fleet.apply(&file)["waiting"].to_string();
    assert!(waiting.contains("`ika join` on h1, h2, h3, h4, h5") && waiting.contains("pool 'coded'"), "{waiting}");

    fleet.join(1..4);
    fleet.apply(&file);
    assert_eq!((fleet.layout("p"), fleet.pools()), ("3 2 replicated_rule".to_owned(), json!(["p"])));
    fleet.join(4..6);
    fleet.settle();
    let layouts = ["p", "two", "coded", "fast"].map(|pool| fleet.layout(pool));
    assert_eq!(layouts, ["3 2 replicated_rack", "2 1 replicated_rack", "3 3 erasure_rack", "3 2 replicated_rack_ssd"]);
    assert_eq!(fleet.json("osd crush class ls-osd ssd"), json!([0, 3, 4, 9, 10]));
    let report = fleet.apply(&file);
    assert_eq!([&report["changes"], &report["waiting"]], [&json!([]); 2]);

    fleet.run("config set mon mon_allow_pool_delete true");
    fleet.run("osd pool rm two two --yes-i-really-really-mean-it");
    fleet.settle();
    assert!(!fleet.pools().to_string().contains("two"), "the leader has created a pool twice");
}

#[test]
fn two_racks_get_their_layout_once_all_hosts_have_joined() {
    let mut fleet = hosts(3);
    fleet.apply(&with(racks(2, 3), "goal", json!("rack")));
    fleet.join(3..5);
    assert_eq!(fleet.layout("p"), "3 2 replicated_rule");
    fleet.join(5..6);
    assert_eq!(fleet.layout("p"), "4 2 replicated_two_racks");
}

#[test]
fn a_rack_that_is_out_does_not_change_the_layout() {
    let (mut fleet, file) = (hosts(6), with(racks(3, 2), "goal", json!("rack")));
    fleet.apply(&file);
    fleet.run("osd out 8 9 10 11");
    fleet.settle();
    assert_eq!(fleet.apply(&file)["changes"], json!([]));
    assert_eq!(fleet.layout("p"), "3 2 replicated_rack");
}

#[test]
fn what_a_file_omits_is_named_and_kept() {
    let mut fleet = hosts(3);
    fleet.apply(&racks(2, 2));
    let report = fleet.apply(&with(racks(1, 2), "pools", json!({ "other": {} })));
    assert_eq!(report["changes"], json!(["remove the entry of h2, h3", "create pool 'other'"]));
    let kept = report["kept"].to_string();
    assert!(["hosts h2;", "rack=r1;", "pools p;"].iter().all(|name| kept.contains(name)), "{kept}");
    assert_eq!(["h2", "h3"].map(|host| fleet.rig.map().crush.item_by_name(host).is_some()), [true, false]);
    assert_eq!(fleet.pools(), json!(["p", "other"]));
}

#[test]
fn the_settings_of_a_pool_change_once_and_are_exported() {
    let mut fleet = hosts(4);
    let settings = json!({ "compression_mode": "aggressive", "nosizechange": true, "min_size": 3, "pg_num_min": 8 });
    let pool = json!({ "size": 4, "pg_num": 64, "max_bytes": "1G", "failure_domain": "host", "settings": settings });
    fleet.apply(&json!({ "pools": { "p": pool, "new": with(pool.clone(), "application", json!("rbd")) } }));
    let exported = fleet.json("cluster export")["pools"].take();
    assert_eq!((&exported["p"]["max_bytes"], &exported["p"]["pg_num"]), (&json!(GIB), &json!(64)));
    assert_eq!(with(exported["p"].clone(), "application", json!("rbd")), exported["new"]);
    assert_eq!(fleet.layout("p"), "4 3 replicated_rule");
}

#[test]
fn a_file_with_a_mistake_or_a_loss_changes_nothing() {
    let mut fleet = hosts(6);
    fleet.apply(&with(racks(3, 2), "goal", json!("rack")));
    let host = |host: Value| json!({ "hosts": { "h0": host } });
    let pool = |name: &str, pool: Value| json!({ "locations": ["rack=new"], "pools": { "a": {}, name: pool } });
    let many: serde_json::Map<_, _> = (0..=2000).map(|host| (format!("h{host}"), json!({}))).collect();
    for (file, cause) in [
        (json!({ "gaol": "rack" }), "unknown field `gaol`"),
        (json!({ "goal": "shelf" }), "invalid goal `shelf`"),
        (json!({ "hosts": many }), "2001 hosts; the limit is 2000"),
        (json!({ "hosts": { "r1": {} } }), "is not a host"),
        (json!({ "locations": ["room=a,rack=r0", "room=b,rack=r0"] }), "also declared elsewhere"),
        (json!({ "locations": ["room=r0"] }), "`r0` has the type rack"),
        (host(json!({ "location": "rack=r11" })), "rack `r11` does not exist, and `locations`"),
        (host(json!({ "location": "root=default" })), "pool 'p' is placed by rack"),
        (host(json!({ "entry": { "devices": ["sdb"] } })), "expected an absolute path"),
        (host(json!({ "entry": { "devices": ["/dev/sdb"] } })), "need a cluster that `ika init` created"),
        (pool("p", json!({ "erasure": "2+1" })), "pool 'p': it is replicated"),
        (pool("p", json!({ "size": 2 })), "only 2 of its 3 replicas; --yes-i-really-mean-it"),
        (pool("p", json!({ "device_class": "tape" })), "client I/O would block"),
        (pool("p", json!({ "settings": { "compresion_mode": "force" } })), "did you mean `compression_mode`"),
        (pool("new", json!({ "erasure": "4+2" })), "needs 6 failure domain(s) of type `rack`"),
        (pool("new", json!({ "erasure": "4" })), "expected K+M"),
        (pool(".s3.data", json!({})), "belong to ika's services"),
        (with(racks(4, 2), "pools", json!({ "later": { "size": 3, "failure_domain": "shelf" } })), "type `shelf`"),
    ] {
        fleet.assert_refuses(&file, cause);
    }
    fleet.send_file(&pool("p", json!({ "size": 2 })), "--yes-i-really-mean-it").unwrap();
    assert_eq!(fleet.layout("p"), "2 1 replicated_rack");
    refused(&mut cluster(Release::SIXTH), &admin(), "cluster apply file", ErrorKind::Invalid);
}

#[test]
fn data_that_would_not_fit_is_previewed_and_refused() {
    let mut fleet = hosts(3);
    fleet.add_host("h3", &[1], GIB);
    fleet.reports_use = true;
    fleet.settle();
    let file = json!({ "pools": { "p": { "size": 4 } } });
    let preview = fleet.send_file(&file, "--dry-run").unwrap();
    assert_eq!((&preview["effect"]["fits"], &preview["effect"]["fullest"]["osd"]), (&json!(false), &json!(6)));
    fleet.assert_refuses(&file, "the data does not fit: osd.6");
}

#[test]
fn the_report_on_a_thousand_new_hosts_fits_into_a_reply() {
    let mut fleet = hosts(3);
    let report = fleet.send_file(&racks(250, 4), "").unwrap();
    assert!(report["changes"].as_array().unwrap().last().unwrap().as_str().unwrap().ends_with(" more"));
    assert_eq!(fleet.json("cluster export")["hosts"].as_object().unwrap().len(), 1000);
}
