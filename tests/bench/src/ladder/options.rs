//! What the command line says of the ladder.

use std::path::PathBuf;

use anyhow::{Context, Result};

use super::load::{Load, Rung};
use crate::{
    ceph_cluster,
    options::{self, Words},
    own_cluster::Transport,
    program::Packaged,
};

const FIO: Packaged = Packaged { program: "fio", package: "fio" };

#[derive(Debug, Clone)]
pub(crate) struct Options {
    pub common: options::Options,
    /// Whether a missed ratio of `tests/bench/contract.toml` is a failure.
    pub contract: bool,
    pub rungs: Vec<Rung>,
    pub transport: Transport,
    /// Where the figures of every round go.
    pub json: Option<PathBuf>,
}

impl Options {
    pub fn parse(words: &[&str]) -> Result<Self> {
        let common = options::Options::default();
        let mut options =
            Self { common, contract: false, rungs: Rung::ALL.to_vec(), transport: Transport::Tcp, json: None };
        let mut words = Words::new(words);
        while let Some(word) = words.next() {
            match word {
                "--contract" => (options.common.compare, options.contract) = (true, true),
                "--rungs" => options.rungs = words.value()?.split(',').map(rung_named).collect::<Result<_>>()?,
                "--local-sockets" => options.transport = Transport::LocalSockets,
                "--json" => options.json = Some(words.value()?.into()),
                _ => options.common.take(word, &mut words)?,
            }
        }
        Ok(options)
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

fn rung_named(name: &str) -> Result<Rung> {
    let rung = Rung::ALL.into_iter().find(|rung| rung.name() == name);
    rung.with_context(|| format!("`{name}` is none of the rungs {}", Rung::ALL.map(Rung::name).join(", ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rungs_and_a_part_of_a_name_choose_the_loads() {
        let options = Options::parse(&["--rungs", "store,three-copies", "--only", "read 4 MiB"]).unwrap();
        let names: Vec<String> = options.writes_at(&Rung::OF_POOLS).iter().map(Load::to_string).collect();
        assert_eq!(names, ["write 4 MiB, 16 in flight, three-copies"]);
        assert!(options.programs_needed().is_empty());
        assert!(Options::parse(&["--rungs", "roof"]).unwrap_err().to_string().contains("device, store"));
    }

    #[test]
    fn the_contract_is_a_comparison_over_tcp() {
        let options = Options::parse(&["--contract"]).unwrap();
        assert!(options.contract && options.common.compare && options.transport == Transport::Tcp);
    }
}
