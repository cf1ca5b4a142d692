//! The options of `ika-bench ladder`.

use std::path::PathBuf;

use clap::{Args, ValueEnum, builder::PossibleValue};

use super::load::{Load, Rung};
use crate::{ceph_cluster, fio::FIO, options, own_cluster::Transport, program::Packaged};

#[derive(Debug, Clone, Args)]
pub(crate) struct Options {
    #[command(flatten)]
    pub common: options::Options,
    /// Compare with Ceph, and fail if a performance target in tests/bench/contract.toml is missed
    #[arg(long = "targets", visible_alias = "contract")]
    pub contract: bool,
    /// Measure only these layers
    #[arg(long = "layers", visible_alias = "rungs", value_name = "LAYERS", value_enum, value_delimiter = ',')]
    #[arg(default_values_t = Rung::ALL, hide_default_value = true)]
    pub rungs: Vec<Rung>,
    /// Use Unix domain sockets, as within one host, instead of TCP
    #[arg(long)]
    local_sockets: bool,
    /// Write the results of every round to this file
    #[arg(long, value_name = "FILE")]
    pub json: Option<PathBuf>,
}

impl Options {
    /// Applies the options that imply others.
    pub fn resolved(mut self) -> Self {
        self.common.compare |= self.contract;
        self
    }

    pub fn transport(&self) -> Transport {
        if self.local_sockets { Transport::LocalSockets } else { Transport::Tcp }
    }

    /// The writes that are asked for on these rungs, themselves or for the sake of their reads.
    pub fn writes_at(&self, rungs: &[Rung]) -> Vec<Load> {
        let all = Load::SHAPES.into_iter().flat_map(|shape| rungs.iter().map(move |rung| Load::write(shape, *rung)));
        let is_named = |load: &Load| load.to_string().contains(&self.common.only);
        all.filter(|write| self.rungs.contains(&write.rung) && write.and_read().iter().any(is_named)).collect()
    }

    /// So that none is missed after minutes of measuring.
    pub fn programs_needed(&self) -> Vec<Packaged> {
        let mut needed = Vec::new();
        if self.rungs.contains(&Rung::Device) || self.rungs.contains(&Rung::Floor) {
            needed.push(FIO);
        }
        if self.common.compare {
            needed.extend(ceph_cluster::PROGRAMS);
            needed.extend(self.rungs.contains(&Rung::Gateway).then_some(ceph_cluster::GATEWAY));
        }
        needed
    }
}

impl ValueEnum for Rung {
    fn value_variants<'a>() -> &'a [Self] {
        &Self::ALL
    }

    fn to_possible_value(&self) -> Option<PossibleValue> {
        Some(PossibleValue::new(self.name()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rungs_and_a_part_of_a_name_choose_the_loads() {
        let options = options::parse::<Options>(&["--rungs", "store,three-copies", "--only", "read 4 MiB"]).unwrap();
        let names: Vec<String> = options.writes_at(&Rung::OF_POOLS).iter().map(Load::to_string).collect();
        assert_eq!(names, ["write 4 MiB, 16 in flight, three-copies"]);
        assert!(options.programs_needed().is_empty());
        assert!(options::parse::<Options>(&["--rungs", "roof"]).unwrap_err().to_string().contains("device, store"));
    }

    #[test]
    fn the_contract_is_a_comparison_over_tcp() {
        for flag in ["--targets", "--contract"] {
            let options = options::parse::<Options>(&[flag]).unwrap().resolved();
            assert!(options.contract && options.common.compare && options.transport() == Transport::Tcp);
            assert_eq!(options.rungs, Rung::ALL);
        }
    }
}
