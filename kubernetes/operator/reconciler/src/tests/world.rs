//! A model of Kubernetes and of the storage cluster, on which the tests perform the reconciler's actions.

use std::collections::BTreeMap;

use replies::status::{PgSummary, StateCount};
use serde_json::{Value, json};

use crate::{Action, Kind, Object, Observed, Outcome, Plan, changed_status, reconcile};

pub const PAST: &str = "2030-01-01T00:00:00Z";
pub const NOW: &str = "2030-01-01T00:01:00Z";

#[derive(Clone)]
pub struct World {
    pub objects: BTreeMap<Kind, BTreeMap<String, Object>>,
    /// The UUIDs of the OSDs in the map, by ID.
    pub osds: BTreeMap<usize, String>,
    pub out: Vec<usize>,
    pub pools: Vec<Value>,
    pub is_clean: bool,
    /// The reply to every yes/no command.
    pub is_safe: bool,
    /// The commands and deletions so far, except those of keys.
    pub log: Vec<String>,
    /// The operator is killed after this many actions of each pass.
    pub actions_per_pass: usize,
    pub added_monitors: Vec<String>,
    pub removed_monitors: Vec<String>,
    pub hosts: BTreeMap<usize, String>,
    pub buckets: Vec<String>,
    /// Further CRUSH buckets.
    pub tree: Vec<Value>,
    /// Capabilities, by entity.
    pub entities: BTreeMap<String, Value>,
    pub noout: Vec<String>,
    /// Of each OSD's 1,000,000 KiB.
    pub used_kib: u64,
    pub dashboard_password: Option<String>,
    /// The pods that never become ready.
    pub failing: Vec<&'static str>,
    pub counter: u64,
}

impl World {
    /// Four nodes, and an `IkaCluster` with two devices on each of the last three.
    pub fn new() -> Self {
        let mut world = Self {
            objects: BTreeMap::new(),
            osds: BTreeMap::new(),
            out: Vec::new(),
            pools: Vec::new(),
            is_clean: true,
            is_safe: true,
            log: Vec::new(),
            actions_per_pass: usize::MAX,
            added_monitors: Vec::new(),
            removed_monitors: Vec::new(),
            hosts: BTreeMap::new(),
            buckets: Vec::new(),
            tree: Vec::new(),
            entities: [("client.admin".to_owned(), json!({}))].into(),
            noout: Vec::new(),
            used_kib: 0,
            dashboard_password: None,
            failing: Vec::new(),
            counter: 0,
        };
        for (number, zone) in ["x", "x", "y", "z"].into_iter().enumerate() {
            let metadata = json!({ "name": format!("n{number}"), "labels": { "topology.kubernetes.io/zone": zone } });
            let status = json!({
                "addresses": [{ "type": "InternalIP", "address": format!("192.0.2.{number}") }],
                "conditions": [{ "type": "Ready", "status": "True" }],
            });
            world.put(Kind::Node, json!({ "metadata": metadata, "status": status }));
        }
        let nodes = ["n1", "n2", "n3"].map(|name| json!({ "name": name, "devices": ["/dev/a", "/dev/b"] }));
        let spec = json!({
            "dataDirHostPath": "/var/lib/ika",
            "hostNetwork": false,
            "failureDomain": "host",
            "allowDowntime": false,
            "monitors": { "count": 3, "port": 3300 },
            "managers": { "count": 2 },
            "osds": { "memory": "1Gi", "nodes": nodes },
        });
        world.put(Kind::IkaCluster, json!({ "metadata": { "name": "c" }, "spec": spec }));
        world
    }

    /// The same cluster, running, with an empty log.
    pub fn running() -> Self {
        let mut world = Self::new();
        world.settle();
        assert_eq!(world.reason(Kind::IkaCluster, "c"), "Reconciled");
        world.log.clear();
        world
    }

    pub fn put(&mut self, kind: Kind, mut value: Value) {
        self.counter += 1;
        value["metadata"]["resourceVersion"] = self.counter.into();
        let object = Object(value);
        self.objects.entry(kind).or_default().insert(object.name().to_owned(), object);
    }

    pub fn remove(&mut self, kind: Kind, name: &str) {
        self.objects.entry(kind).or_default().remove(name);
    }

    pub fn get(&self, kind: Kind, name: &str) -> Option<&Object> {
        self.objects.get(&kind)?.get(name)
    }

    pub fn edit(&mut self, kind: Kind, name: &str) -> &mut Value {
        &mut self.objects.get_mut(&kind).unwrap().get_mut(name).unwrap().0
    }

    pub fn spec(&mut self) -> &mut Value {
        &mut self.edit(Kind::IkaCluster, "c")["spec"]
    }

    pub fn reason(&self, kind: Kind, name: &str) -> &str {
        self.get(kind, name).unwrap().text("/status/conditions/0/reason")
    }

    pub fn all(&self, kind: Kind) -> Vec<Object> {
        self.objects.get(&kind).into_iter().flat_map(BTreeMap::values).cloned().collect()
    }

    fn ready_pod(&self, role: &str, id: impl std::fmt::Display) -> Option<&Object> {
        self.get(Kind::Pod, &format!("c-{role}-{id}-0")).filter(|pod| pod.is_ready())
    }

    fn storage(&self) -> Option<Value> {
        let sets = self.all(Kind::StatefulSet);
        let monitors = sets.iter().filter(|set| set.name().starts_with("c-mon-")).map(|set| &set.name()[6..]);
        let monitors: Vec<&str> =
            monitors.filter(|name| !self.removed_monitors.iter().any(|gone| gone == name)).collect();
        let quorum: Vec<&&str> = monitors.iter().filter(|name| self.ready_pod("mon", name).is_some()).collect();
        if quorum.len() <= monitors.len() / 2 {
            return None;
        }
        let members = monitors.iter().copied().chain(self.added_monitors.iter().map(String::as_str));
        let osds = self.osds.iter().map(|(id, uuid)| {
            let flags = [self.ready_pod("osd", id).is_some(), !self.out.contains(id), self.hosts.contains_key(id)];
            let [up, inside, up_from] = flags.map(u8::from);
            let state = Vec::from_iter(self.noout.contains(&format!("osd.{id}")).then_some("noout"));
            json!({ "state": state, "osd": id, "uuid": uuid, "up": up, "in": inside, "up_from": up_from })
        });
        let tree = self.buckets.iter().zip(1_i64..).map(|(name, number)| {
            let children: Vec<&usize> = self.hosts.iter().filter(|(_, host)| *host == name).map(|(id, _)| id).collect();
            json!({ "id": -number, "name": name, "type": "host", "children": children })
        });
        let entities = self.entities.iter().map(|(name, caps)| json!({ "entity": name, "key": "a2V5", "caps": caps }));
        let usage = self.osds.keys().map(|id| {
            json!({
                "id": id, "kb": 1_000_000, "kb_used": self.used_kib, "device_class": "", "name": "", "type": "osd",
                "type_id": 0, "crush_weight": 1, "depth": 0, "pool_weights": {}, "reweight": 1, "kb_used_meta": 0,
                "compress_bytes_used": 0, "compress_under_bytes": 0, "kb_avail": 0, "utilization": 0, "var": 0,
                "pgs": 0, "recovered_bytes": 0, "status": "up",
            })
        });
        let state = if self.is_clean { "active+clean+scrubbing" } else { "active+recovering" };
        let pgs_by_state = vec![StateCount { state_name: state.to_owned(), count: 1 }];
        let members: Vec<Value> = members.map(|name| json!({ "name": name })).collect();
        let total = json!({ "total_kb": 0, "total_kb_used": 0, "total_kb_avail": 0, "average_utilization": 0 });
        let step = json!({ "op": "chooseleaf_firstn", "num": 0, "type": "host" });
        Some(json!({
            "status": {
                "fsid": "",
                "osdmap": { "num_osds": 0, "num_up_osds": 0, "num_in_osds": 0, "num_remapped_pgs": 0 },
                "health": { "status": "HEALTH_OK", "checks": {} },
                "quorum_names": quorum,
                "monmap": { "num_mons": members.len(), "mons": members },
                "mgrmap": { "available": true, "active_name": "c-mgr-1" },
                "pgmap": PgSummary { num_pgs: 1, pgs_by_state, ..PgSummary::default() },
            },
            "map": { "osds": osds.collect::<Value>(), "pools": self.pools, "backfillfull_ratio": 0.9 },
            "usage": { "nodes": usage.collect::<Value>(), "stray": [], "summary": total },
            "tree": { "nodes": tree.chain(self.tree.clone()).collect::<Value>(), "stray": [] },
            "metadata": self.hosts.iter().map(|(id, host)| json!({ "id": id, "hostname": host })).collect::<Value>(),
            "rules": [{ "rule_id": 1, "rule_name": "ika-host", "type": 1, "steps": [step] }],
            "file_systems": [],
            "auth": { "auth_dump": entities.collect::<Value>() },
            "dashboard_users": self.dashboard_password.iter().map(|_| json!({ "name": "admin" })).collect::<Value>(),
        }))
    }

    pub fn plans(&mut self) -> Vec<Plan> {
        self.counter += 64;
        let storage = self.storage().map(|storage| serde_json::from_value(storage).unwrap());
        reconcile(&Observed {
            cluster: "c".to_owned(),
            namespace: "ika".to_owned(),
            default_image: "old".to_owned(),
            settled_before: PAST.to_owned(),
            lost_before: PAST.to_owned(),
            random: (self.counter - 64..self.counter).map(|number| u128::from(number).to_le_bytes()).collect(),
            objects: self.objects.clone(),
            storage: storage.ok_or_else(|| "timed out".to_owned()),
        })
    }

    fn run(&mut self, words: &[String]) {
        if words[0] != "auth" || words.len() == 2 {
            self.log.push(words.join(" "));
        }
        match words.iter().map(String::as_str).collect::<Vec<_>>()[..] {
            ["osd", "new", uuid] => {
                let id = (0..).find(|id| !self.osds.contains_key(id)).unwrap();
                self.osds.insert(id, uuid.to_owned());
            }
            ["osd", "out", id] => self.out.push(id.parse().unwrap()),
            ["osd", "in", id] => self.out.retain(|other| other.to_string() != id),
            ["osd", "purge", id, _] => {
                let id = id.parse().unwrap();
                self.osds.remove(&id);
                self.hosts.remove(&id);
                self.out.retain(|other| *other != id);
            }
            ["auth", "enroll" | "get-or-create" | "caps", name, ref caps @ ..] => {
                let caps = caps.as_chunks().0.iter().map(|&[service, cap]| (service, cap));
                self.entities.insert(name.to_owned(), caps.collect());
            }
            ["auth", "rm", name] => drop(self.entities.remove(name)),
            ["osd", "set-group", ..] => self.noout.extend_from_slice(&words[3..]),
            ["osd", "unset-group", ..] => self.noout.retain(|name| !words.contains(name)),
            ["osd", "crush", "add-bucket", name, ..] => self.buckets.push(name.to_owned()),
            ["mon", "add", name, _] => self.added_monitors.push(name.to_owned()),
            ["mon", "rm", name] => self.removed_monitors.push(name.to_owned()),
            _ => {}
        }
    }

    fn perform(&mut self, action: &Action) -> Outcome {
        match action {
            Action::Create(kind, value) => {
                assert!(self.get(*kind, Object(value.clone()).name()).is_none());
                self.put(*kind, value.clone());
            }
            Action::Replace(kind, value) => {
                let old = self.get(*kind, Object(value.clone()).name()).unwrap();
                if old.0["metadata"]["resourceVersion"] != value["metadata"]["resourceVersion"] {
                    return Outcome::Outdated;
                }
                self.put(*kind, value.clone());
            }
            Action::Delete { kind, name, .. } => {
                self.log.extend((*kind != Kind::Secret).then(|| format!("delete {name}")));
                self.remove(*kind, name);
                if *kind == Kind::StatefulSet {
                    self.remove(Kind::Pod, &format!("{name}-0"));
                }
            }
            Action::Require(_) | Action::RequireNoVolumes(_) if !self.is_safe => {
                return Outcome::Refused("not safe".to_owned());
            }
            Action::Require(words) if words[1] == "ok-to-stop" => self.log.push(words.join(" ")),
            Action::Require(_) | Action::RequireNoVolumes(_) => {}
            Action::Run(words) => self.run(words),
            Action::RunWithInput(_, password) => self.dashboard_password = Some(password.clone()),
            other => self.log.push(format!("{other:?}")),
        }
        Outcome::Done
    }

    pub fn fail(&mut self, pod: &'static str) {
        self.failing.push(pod);
        self.edit(Kind::Pod, pod)["status"]["conditions"][0]["status"] = "False".into();
    }

    /// One pass of the operator.
    pub fn pass(&mut self) {
        let mut budget = self.actions_per_pass;
        for plan in self.plans() {
            let mut outcomes = Vec::new();
            for step in &plan.steps {
                let mut outcome = Outcome::Done;
                for action in &step.actions {
                    if budget == 0 {
                        return;
                    }
                    // Repeating one of these commands changes nothing, so the step must be able to get past it.
                    let is_repeated = matches!(action, Action::Run(words) if self.log.contains(&words.join(" ")) || (words[1] == "enroll" && self.entities.contains_key(&words[2])));
                    budget -= usize::from(!is_repeated && !matches!(action, Action::Require(_)));
                    outcome = self.perform(action);
                    if outcome != Outcome::Done {
                        break;
                    }
                }
                for action in step.otherwise.iter().filter(|_| matches!(outcome, Outcome::Refused(_))) {
                    self.perform(action);
                }
                outcomes.push(outcome);
            }
            if let Some(resource) = changed_status(&plan, &outcomes, NOW) {
                self.perform(&Action::Replace(plan.kind, resource));
            }
        }
    }

    /// What the controllers and the kubelets do. A new pod is ready at once, unless its image is `broken`, and has
    /// settled by the next call.
    pub fn start_pods(&mut self) {
        for pod in self.all(Kind::Pod) {
            self.edit(Kind::Pod, pod.name())["status"]["conditions"][0]["lastTransitionTime"] = PAST.into();
        }
        for set in self.all(Kind::StatefulSet) {
            let (name, mut pod) = (format!("{}-0", set.name()), Object(set.0["spec"]["template"].clone()));
            if self.get(Kind::Pod, &name).is_some() {
                continue;
            }
            let terms = "/spec/affinity/nodeAffinity/requiredDuringSchedulingIgnoredDuringExecution/nodeSelectorTerms";
            let pinned = pod.text(&format!("{terms}/0/matchFields/0/values/0")).to_owned();
            let node = if pinned.is_empty() { self.all(Kind::Node)[0].name().to_owned() } else { pinned };
            let is_ready = pod.text("/spec/containers/0/image") != "broken"
                && !self.failing.contains(&name.as_str())
                && self.get(Kind::Node, &node).is_some();
            if let Some(id) = pod.label("ika.io/id").parse().ok().filter(|_| is_ready) {
                self.hosts.insert(id, node.clone());
            }
            let status = if is_ready { "True" } else { "False" };
            pod.0["metadata"]["name"] = name.into();
            pod.0["spec"]["nodeName"] = node.into();
            pod.0["status"]["conditions"] = json!([{ "type": "Ready", "status": status, "lastTransitionTime": NOW }]);
            self.put(Kind::Pod, pod.0);
        }
        for deployment in self.all(Kind::Deployment) {
            let count = &deployment.0["spec"]["replicas"];
            let status = json!({ "replicas": count, "updatedReplicas": count, "availableReplicas": count });
            self.edit(Kind::Deployment, deployment.name())["status"] = status;
        }
    }

    /// Runs passes until nothing changes. Pods start only after every second pass, so the operator also sees them gone.
    pub fn settle(&mut self) {
        for _ in 0..100 {
            let state = |world: &Self| {
                (
                    world.objects.clone(),
                    json!([world.osds, world.out, world.buckets, world.added_monitors, world.entities]),
                )
            };
            let (before, logged) = (state(self), self.log.len());
            self.pass();
            self.pass();
            self.start_pods();
            if before == state(self) && (logged == self.log.len() || self.actions_per_pass > 1) {
                return;
            }
        }
        panic!("the operator does not converge: {:#?}", self.log);
    }
}
