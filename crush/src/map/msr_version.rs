//! Which of two algorithms a multi-step retry (MSR) rule uses (decision 0810).
//!
//! Every daemon and client computes placement, so a stored rule keeps its algorithm. A step that older readers keep and
//! ignore, `set_msr_version`, names the algorithm. A rule without that step has different meanings:
//!
//! | The rule is in | Without the step | Why |
//! | --- | --- | --- |
//! | A [`CrushMap`] that places, such as a cluster's | Version 1 | Stored rules keep their mapping. |
//! | A file | Version 2 | Ceph's files map as in Ceph. |
//!
//! [`CrushMap::imported`] and [`CrushMap::exported`] convert between the two.

use super::{CrushMap, Rule, Step};

/// The operation of `set_msr_version`: "ika" in ASCII, far above Ceph's numbers.
const SET_MSR_VERSION: u32 = 0x69_6b61;

/// The algorithm of a multi-step retry rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum MsrVersion {
    /// Version 1, which releases 1 to 6 compute. It can leave holes where few failure domains are spare.
    Legacy = 1,
    /// Version 2, which maps as Ceph does.
    Ceph = 2,
}

impl MsrVersion {
    pub(crate) fn by_number(number: i32) -> Option<Self> {
        [Self::Legacy, Self::Ceph].into_iter().find(|version| *version as i32 == number)
    }

    pub(crate) fn step(self) -> Step {
        Step::Unknown { operation: SET_MSR_VERSION, first: self as i32, second: 0 }
    }
}

impl Step {
    /// The version that a `set_msr_version` step names; `None` for any other step.
    #[must_use]
    pub fn msr_version(&self) -> Option<MsrVersion> {
        match *self {
            Self::Unknown { operation: SET_MSR_VERSION, first, second: 0 } => MsrVersion::by_number(first),
            _ => None,
        }
    }
}

impl Rule {
    /// The algorithm with which this rule places; `None` if it is not a multi-step retry rule.
    #[must_use]
    pub fn msr_version(&self) -> Option<MsrVersion> {
        self.rule_type.is_msr().then(|| self.named_msr_version().unwrap_or(MsrVersion::Legacy))
    }

    /// Chooses the algorithm. Rules of other types stay as they are.
    pub fn set_msr_version(&mut self, version: MsrVersion) {
        self.name_msr_version(version, MsrVersion::Legacy);
    }

    fn named_msr_version(&self) -> Option<MsrVersion> {
        self.steps.iter().find_map(Step::msr_version)
    }

    fn name_msr_version(&mut self, version: MsrVersion, implied: MsrVersion) {
        if self.rule_type.is_msr() {
            self.steps.retain(|step| step.msr_version().is_none());
            self.steps.splice(..0, (version != implied).then(|| version.step()));
        }
    }
}

impl CrushMap {
    /// The map that places as this map from a file describes. `unnamed` gives the version of a multi-step retry rule
    /// that names none, from the rule's id and the rule.
    #[must_use]
    pub fn imported(mut self, unnamed: impl Fn(u32, &Rule) -> MsrVersion) -> Self {
        for (id, rule) in (0..).zip(&mut self.rules) {
            let Some(rule) = rule.as_mut().filter(|rule| rule.rule_type.is_msr()) else { continue };
            rule.set_msr_version(rule.named_msr_version().unwrap_or_else(|| unnamed(id, rule)));
        }
        self
    }

    /// The map as a file holds it: only the rules that do not map as in Ceph name their version.
    #[must_use]
    pub fn exported(mut self) -> Self {
        for rule in self.rules.iter_mut().flatten() {
            if let Some(version) = rule.msr_version() {
                rule.name_msr_version(version, MsrVersion::Ceph);
            }
        }
        self
    }

    /// The version for a rule of a file that replaces this map: an unchanged rule keeps its version, and any other
    /// rule gets `new`.
    #[must_use]
    pub fn msr_version_of_replacement(&self, id: u32, rule: &Rule, new: MsrVersion) -> MsrVersion {
        let is_unchanged = |old: &&Rule| {
            let steps = old.steps.iter().filter(|step| step.msr_version().is_none());
            old.rule_type == rule.rule_type && steps.eq(&rule.steps)
        };
        self.rule(id).filter(is_unchanged).and_then(Rule::msr_version).unwrap_or(new)
    }
}
