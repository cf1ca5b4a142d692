//! Erasure code profiles: named templates for the code and the placement of new erasure-coded pools.
//!
//! The profiles are stored as one JSON object in the map extension `erasure_code_profiles.1`. A pool copies what it
//! needs at creation, so a later change of its profile never affects stored data. The profile `default` always exists.

use std::collections::BTreeMap;

use crush::{CrushMap, Mode, MsrVersion, RuleType, Step};
use map::{Change, ClusterMap, ERASURE_MATRIX, EXTENSION_VALUE_BYTES_MAX, ErasureLayout, STRIPE_UNIT_DEFAULT};
use serde::{Deserialize, Serialize};
use types::{Error, Release, Result, parse_size};

use super::failure_domain;
use crate::model::{
    availability,
    draft::Draft,
    hierarchy::{self, from_crush},
    suggest::nearest,
};

const EXTENSION: &str = "erasure_code_profiles.1";
pub(crate) const DEFAULT: &str = "default";

pub(crate) const FAILURE_DOMAIN: &str = "crush-failure-domain";
const DOMAINS: &str = "crush-num-failure-domains";
pub(crate) const OSDS_PER_DOMAIN: &str = "crush-osds-per-failure-domain";
const KEYS: [&str; 6] = ["k", "m", "stripe_unit", FAILURE_DOMAIN, "crush-device-class", "crush-root"];
/// Keys of Ceph's profiles that select an implementation of Reed-Solomon, with the values that are accepted. They are
/// recorded, but have no effect. An empty list accepts any value.
const INERT_KEYS: [(&str, &[&str]); 7] = [
    ("plugin", &["jerasure", "isa"]),
    (
        "technique",
        &[
            "reed_sol_van",
            "reed_sol_r6_op",
            "cauchy",
            "cauchy_orig",
            "cauchy_good",
            "liberation",
            "blaum_roth",
            "liber8tion",
        ],
    ),
    ("w", &[]),
    ("packetsize", &[]),
    ("directory", &[]),
    ("jerasure-per-chunk-alignment", &[]),
    ("matrix", &[ERASURE_MATRIX]),
];

/// A profile's settings as text, like Ceph's. Every key of [`KEYS`] is present.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Profile(pub BTreeMap<String, String>);

impl Profile {
    /// 2+2 across hosts, as in Ceph. A cluster with a single host can only spread shards across OSDs.
    pub fn defaults(map: &ClusterMap) -> Self {
        let domain = if failure_domain::is_single_host(map) { "osd" } else { "host" };
        let values = ["2", "2", &STRIPE_UNIT_DEFAULT.to_string(), domain, "", hierarchy::ROOT];
        let settings = KEYS.into_iter().zip(values).chain([("matrix", ERASURE_MATRIX)]);
        Self(settings.map(|(key, value)| (key.to_owned(), value.to_owned())).collect())
    }

    /// The profile for S3 data. Objects are written whole, so the smallest stripe unit only saves parity of small ones.
    pub fn of_code(map: &ClusterMap, [k, m]: [u32; 2], domain: &str) -> Result<Self> {
        let mut profile = Self::defaults(map);
        for setting in
            [format!("k={k}"), format!("m={m}"), format!("{FAILURE_DOMAIN}={domain}"), "stripe_unit=4K".into()]
        {
            profile.set(&setting)?;
        }
        Ok(profile)
    }

    pub fn by_name(map: &ClusterMap, name: &str) -> Result<Self> {
        let mut all = all(map)?;
        all.remove(name).ok_or_else(|| {
            let names: Vec<&str> = all.keys().map(String::as_str).collect();
            Error::not_found(format!(
                "erasure code profile `{name}` does not exist; the profiles are {}",
                names.join(", ")
            ))
        })
    }

    pub fn value(&self, key: &str) -> &str {
        self.0.get(key).map_or("", String::as_str)
    }

    pub fn set(&mut self, setting: &str) -> Result<()> {
        let (key, value) = setting.split_once('=').ok_or_else(|| {
            Error::invalid(format!("invalid profile setting `{setting}`: expected KEY=VALUE, such as k=4"))
        })?;
        let known = [&KEYS[..], &[DOMAINS, OSDS_PER_DOMAIN]].concat();
        let value = match INERT_KEYS.iter().find(|(inert, _)| *inert == key) {
            Some((_, accepted)) if !accepted.is_empty() && !accepted.contains(&value) => {
                return Err(Error::invalid(format!("unsupported {key} `{value}`: expected {}", accepted.join(" or "))));
            }
            None if key == "stripe_unit" => parse_size(value)?.to_string(),
            None if !known.contains(&key) => {
                return Err(Error::invalid(match nearest(key, known.iter().copied()) {
                    Some(other) => format!("unknown profile setting `{key}`; did you mean `{other}`?"),
                    None => format!("unknown profile setting `{key}`: expected one of {}", known.join(", ")),
                }));
            }
            _ => value.to_owned(),
        };
        self.0.insert(key.to_owned(), value);
        Ok(())
    }

    /// Warns of the settings that ask for something other than ika's code.
    pub fn describe_ignored(&self) -> Option<String> {
        let is_met =
            |key, value| matches!((key, value), ("plugin" | "matrix", _) | ("technique", "reed_sol_van") | ("w", "8"));
        let given = INERT_KEYS.iter().filter_map(|(key, _)| Some((*key, self.0.get(*key)?.as_str())));
        let ignored: Vec<&str> = given.filter(|&(key, value)| !is_met(key, value)).map(|(key, _)| key).collect();
        let cause = "the code is always Reed-Solomon over GF(2^8)";
        (!ignored.is_empty()).then(|| format!("; warning: ignoring {}, because {cause}", ignored.join(", ")))
    }

    pub fn layout(&self) -> Result<ErasureLayout> {
        let number = |key: &str| {
            let text = self.value(key);
            text.parse()
                .map_err(|_| Error::invalid(format!("invalid {key} `{text}`: expected a small positive integer")))
        };
        let layout = ErasureLayout {
            data_shards: number("k")?,
            parity_shards: number("m")?,
            stripe_unit: number("stripe_unit")?,
        };
        layout.check().map(|()| layout)
    }

    /// The number of failure domains and of shards in each; `None` if each shard has its own failure domain.
    pub fn grouping(&self) -> Result<Option<(u8, u8)>> {
        let number = |key: &str| {
            let text = self.0.get(key).map_or("0", String::as_str);
            text.parse::<u8>()
                .map_err(|_| Error::invalid(format!("invalid {key} `{text}`: expected an integer from 0 to 255")))
        };
        let (domains, each, layout) = (number(DOMAINS)?, number(OSDS_PER_DOMAIN)?, self.layout()?);
        let (shards, m) = (layout.data_shards + layout.parity_shards, layout.parity_shards);
        if u32::from(each) > m {
            return Err(Error::invalid(format!(
                "invalid {OSDS_PER_DOMAIN} `{each}`: expected at most m={m}, or the loss of one failure domain loses data"
            )));
        }
        let needed = shards.div_ceil(each.max(1).into());
        if u32::from(domains) != needed && (domains > 0 || each > 1) {
            return Err(Error::invalid(format!(
                "invalid {DOMAINS} `{domains}`: expected {needed} for {shards} shards with {OSDS_PER_DOMAIN}={}",
                each.max(1)
            )));
        }
        if each > 1 && self.value(FAILURE_DOMAIN) == "osd" {
            return Err(Error::invalid(format!("{OSDS_PER_DOMAIN} needs a {FAILURE_DOMAIN} above osd, such as host")));
        }
        Ok((each > 1).then_some((domains, each)))
    }

    /// Adds the rule that this profile describes.
    pub fn create_rule(&self, crush: &mut CrushMap, name: &str, version: MsrVersion) -> Result<u32> {
        let class = Some(self.value("crush-device-class")).filter(|class| !class.is_empty());
        let (root, domain) = (self.value("crush-root"), self.value(FAILURE_DOMAIN));
        let Some((domains, each)) = self.grouping()? else {
            return crush.create_simple_rule(name, root, domain, Mode::Indep, class).map_err(from_crush);
        };
        // Ceph: a multi-step retry (MSR) rule, which chooses another failure domain when the OSDs of one are out.
        let choices = [
            Step::ChooseMsr { count: domains.into(), type_id: hierarchy::type_by_name(crush, domain)? },
            Step::ChooseMsr { count: each.into(), type_id: 0 },
        ];
        let id = hierarchy::add_rule(crush, name, (root, class), RuleType::MSR_INDEP, choices)?;
        let mut rule = crush.rule(id).expect("the rule was just added").clone();
        rule.set_msr_version(version);
        crush.replace_rule(id, rule).map(|()| id).map_err(from_crush)
    }

    /// Why the cluster cannot place all shards of this profile today, if it cannot.
    pub fn defect(&self, map: &ClusterMap, name: &str, shards: u32) -> Option<String> {
        let mut crush = CrushMap::clone(&map.crush);
        if let Some(namesake) = crush.rule_by_name(name) {
            crush.remove_rule(namesake).ok()?;
        }
        match self.create_rule(&mut crush, name, hierarchy::new_msr_version(map)) {
            Ok(rule) => {
                availability::rule_defect(&ClusterMap { crush: crush.into(), ..map.clone() }, rule, shards as usize)
            }
            Err(error) => Some(error.message),
        }
    }
}

/// Refuses erasure coding while a daemon of an older release may take part.
pub(crate) fn check_gate(map: &ClusterMap) -> Result<()> {
    if map.daemons_support(Release::THIRD) {
        return Ok(());
    }
    Err(Error::invalid(format!(
        "erasure coding needs release 3 on all daemons, but require_osd_release is {}; upgrade them and run \
         `ika osd require-osd-release 3`",
        map.require_osd_release
    )))
}

pub(crate) fn stored(map: &ClusterMap) -> Result<BTreeMap<String, Profile>> {
    let Some(bytes) = map.extensions.get(EXTENSION) else { return Ok(BTreeMap::new()) };
    serde_json::from_slice(bytes)
        .map_err(|error| Error::damaged(format!("the erasure code profiles in the map are malformed: {error}")))
}

pub(crate) fn all(map: &ClusterMap) -> Result<BTreeMap<String, Profile>> {
    let mut profiles = stored(map)?;
    profiles.entry(DEFAULT.to_owned()).or_insert_with(|| Profile::defaults(map));
    Ok(profiles)
}

/// Stores or removes one profile.
pub(crate) fn store(draft: &mut Draft, name: &str, profile: Option<Profile>) -> Result<()> {
    let mut profiles = stored(draft.map())?;
    if profiles.get(name) == profile.as_ref() {
        return Ok(());
    }
    profiles.remove(name);
    profiles.extend(profile.map(|profile| (name.to_owned(), profile)));
    let bytes = serde_json::to_vec(&profiles).map_err(|error| Error::internal(error.to_string()))?;
    if bytes.len() > EXTENSION_VALUE_BYTES_MAX {
        return Err(Error::invalid(format!(
            "the erasure code profiles would have {} bytes; the limit is {EXTENSION_VALUE_BYTES_MAX}",
            bytes.len()
        )));
    }
    draft.change(Change::Extension { name: EXTENSION.to_owned(), value: (!profiles.is_empty()).then(|| bytes.into()) })
}
