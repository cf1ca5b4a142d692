//! The two versions of multi-step retry (MSR) rules, and how files name them.

use crush::tool::{Files as _, crush_tool};
use crush::{CompiledMap, CrushMap, ITEM_NONE, MsrVersion, Rule, Step, WEIGHT_ONE, Workspace};
use serde_json::Value;

use crate::golden::{MemoryFiles, list, text, vectors};

/// What `crushtool --test` maps with the arguments of a recorded test.
fn rows_of_tool(map: &str, test: &Value) -> Vec<Value> {
    let mut files = MemoryFiles::default();
    files.write("text", map.as_bytes()).unwrap();
    let mut run = |words: Vec<&str>| {
        let output = crush_tool(&words.into_iter().map(str::to_owned).collect::<Vec<_>>(), &mut files);
        assert_eq!(output.code, 0, "{}", output.stderr);
        output.stdout
    };
    run(vec!["-c", "text", "-o", "map"]);
    let arguments = list(&test["arguments"]).iter().map(text);
    let output = run(["-i", "map", "--test", "--show-mappings"].into_iter().chain(arguments).collect());
    output.lines().map(|line| serde_json::from_str(line.rsplit(' ').next().unwrap()).unwrap()).collect()
}

/// Three hosts of three OSDs, and rule 0 with these steps.
fn three_hosts(steps: &str) -> String {
    let devices = (0..9).map(|osd| format!("device {osd} osd.{osd}\n"));
    let hosts = (0..3).map(|host| {
        let [a, b, c] = [0, 1, 2].map(|index| 3 * host + index);
        format!("host h{host} {{ alg straw2 item osd.{a} item osd.{b} item osd.{c} }}\n")
    });
    format!(
        "{}type 0 osd\ntype 1 host\ntype 2 root\n{}root default {{ alg straw2 item h0 item h1 item h2 }}\n\
         rule wide {{ id 0 type msr_indep {steps} }}\n",
        devices.collect::<Vec<_>>().concat(),
        hosts.collect::<Vec<_>>().concat()
    )
}

const TWO_ON_EACH_HOST: &str = "step take default step choosemsr 3 type host step choosemsr 2 type osd step emit";

fn from_file(steps: &str) -> CrushMap {
    crush::text::compile(&three_hosts(steps)).unwrap().imported(|_, _| MsrVersion::Ceph)
}

/// Six positions for each of 1,000 inputs, while osd.0 is out.
fn mappings(map: &CrushMap) -> Vec<Vec<i32>> {
    let (compiled, mut workspace, mut weights) = (CompiledMap::new(map).unwrap(), Workspace::new(), [WEIGHT_ONE; 9]);
    weights[0] = 0;
    let mapping = |x| {
        let mut result = Vec::new();
        compiled.map_rule(0, x, 6, &weights, None, &mut workspace, &mut result);
        result
    };
    (0..1000).map(mapping).collect()
}

#[test]
fn a_file_that_names_no_version_maps_as_in_ceph() {
    let mut seen = 0;
    for map in vectors("msr.jsonl.gz") {
        for test in list(&map["tests"]) {
            assert_eq!(
                rows_of_tool(text(&map["text"]), test),
                list(&test["rows"]),
                "{}, {}",
                map["name"],
                test["name"]
            );
            seen += 1;
        }
    }
    assert_eq!(seen, 14);
}

#[test]
fn the_mappings_of_version_1_never_change() {
    let mut all = Vec::new();
    for map in vectors("msr.jsonl.gz") {
        let legacy = text(&map["text"]).replacen("step ", "step set_msr_version 1\nstep ", 1);
        all.extend(list(&map["tests"]).iter().flat_map(|test| rows_of_tool(&legacy, test)));
    }
    assert_eq!(crush::hash::string_hash_rjenkins(Value::Array(all).to_string().as_bytes()), 3_210_489_895);
}

#[test]
fn one_osd_that_is_out_leaves_no_hole_in_version_2() {
    let short = |map: &CrushMap| mappings(map).iter().filter(|row| row.len() < 6 || row.contains(&ITEM_NONE)).count();
    assert_eq!(short(&from_file(TWO_ON_EACH_HOST)), 0);
    assert!(short(&from_file(&format!("step set_msr_version 1 {TWO_ON_EACH_HOST}"))) > 100);
}

#[test]
fn a_stored_rule_keeps_its_version_through_export_and_import() {
    let stored = crush::text::compile(&three_hosts(TWO_ON_EACH_HOST)).unwrap();
    assert_eq!(stored.rule(0).and_then(Rule::msr_version), Some(MsrVersion::Legacy));
    for (map, is_named) in [(stored.clone(), true), (from_file(TWO_ON_EACH_HOST), false)] {
        let file = crush::text::decompile(&map.clone().exported());
        assert_eq!((file.contains("set_msr_version"), file.contains("step set_msr_version 1\n")), (is_named, is_named));
        let back = crush::text::compile(&file).unwrap().imported(|_, _| MsrVersion::Ceph);
        assert_eq!(back.rule(0), map.rule(0));
        assert_eq!(mappings(&CrushMap::decode(&back.encode()).unwrap()), mappings(&map));
    }
    let replace = |steps: &str| {
        let file = crush::text::compile(&three_hosts(steps)).unwrap();
        let map = file.imported(|id, rule| stored.msr_version_of_replacement(id, rule, MsrVersion::Ceph));
        map.rule(0).and_then(Rule::msr_version)
    };
    assert_eq!(replace(TWO_ON_EACH_HOST), Some(MsrVersion::Legacy));
    assert_eq!(replace(&TWO_ON_EACH_HOST.replace("msr 2", "msr 3")), Some(MsrVersion::Ceph));
    assert_eq!(replace(&format!("step set_msr_version 2 {TWO_ON_EACH_HOST}")), Some(MsrVersion::Ceph));
}

#[test]
fn the_version_is_stored_as_a_step_that_older_readers_ignore() {
    let first = from_file(TWO_ON_EACH_HOST).rule(0).unwrap().steps[0];
    assert_eq!(first.to_stored(), (0x0069_6b61, 2, 0));
    assert!(matches!(first, Step::Unknown { .. }));
}

#[test]
fn an_invalid_version_is_refused() {
    let error = |map: &str| crush::text::compile(map).unwrap_err().message;
    assert_eq!(error(&three_hosts("step set_msr_version 3")), "invalid set_msr_version 3: expected 1 or 2");
    let twice = three_hosts("step set_msr_version 1 step set_msr_version 2");
    let misplaced = three_hosts("step set_msr_version 1").replace("msr_indep", "erasure");
    for map in [twice, misplaced] {
        assert!(error(&map).starts_with("set_msr_version may occur once"), "{map}");
    }
}

#[test]
fn a_malformed_rule_maps_no_device() {
    for steps in [
        "step take default step choosemsr 3 type host step choosemsr 2 type osd",
        "step take default step chooseleaf indep 0 type host step emit",
        "step take default step choosemsr 3 type host step emit",
        "step take default step choosemsr 3 type osd step choosemsr 2 type osd step emit",
        "step take default step choosemsr 3 type root step choosemsr 2 type osd step emit",
        "step take default step choosemsr -9 type osd step emit",
        "step take default step emit",
        "step take osd.1 step choosemsr 1 type osd step emit",
        "step set_msr_descents 0 step take default step choosemsr 0 type osd step emit",
    ] {
        let map = from_file(&format!("step set_msr_descents 2 {steps}"));
        assert!(mappings(&map).concat().iter().all(|device| *device == ITEM_NONE), "{steps}");
    }
}
