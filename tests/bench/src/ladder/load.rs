//! What is measured: a rung of the ladder, and the blocks that are kept in flight there.

use std::fmt;

use crate::object_bench::{Blocks, Way};

/// A layer. Each does what the one before does, and more.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Rung {
    /// fio on a file.
    Device,
    /// The object store alone.
    Store,
    /// From the client's library to one OSD.
    OneCopy,
    /// The least that three copies can take on this machine (`floor.rs`).
    Floor,
    /// From the client's library to three.
    ThreeCopies,
    /// From the client library to a 2+1 erasure-coded pool on the same three OSDs.
    Erasure,
    /// From an S3 client through the gateway to three.
    Gateway,
}

impl Rung {
    pub const ALL: [Self; 7] =
        [Self::Device, Self::Store, Self::OneCopy, Self::Floor, Self::ThreeCopies, Self::Erasure, Self::Gateway];
    /// Those that are a pool of the same name.
    pub const OF_POOLS: [Self; 3] = [Self::OneCopy, Self::ThreeCopies, Self::Erasure];

    pub fn name(self) -> &'static str {
        match self {
            Self::Device => "device",
            Self::Store => "store",
            Self::OneCopy => "one-copy",
            Self::Floor => "floor",
            Self::ThreeCopies => "three-copies",
            Self::Erasure => "erasure",
            Self::Gateway => "s3",
        }
    }
}

/// Sorts as the table shows it: the same blocks from the lowest rung to the highest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Load {
    pub blocks: Blocks,
    pub rung: Rung,
}

impl Load {
    /// Bytes, and operations in flight.
    pub const SHAPES: [(u64, u32); 3] = [(4 << 10, 1), (4 << 10, 32), (4 << 20, 16)];
    /// The one that has a floor.
    pub const SINGLE_WRITE: Self = Self::write(Self::SHAPES[0], Rung::ThreeCopies);

    pub const fn write((bytes, in_flight): (u64, u32), rung: Rung) -> Self {
        Self { blocks: Blocks { bytes, in_flight, way: Way::Write }, rung }
    }

    /// The same on another rung.
    pub fn at(self, rung: Rung) -> Self {
        Self { rung, ..self }
    }

    /// This write, and the read of what it leaves.
    pub fn and_read(self) -> [Self; 2] {
        [self, Self { blocks: Blocks { way: Way::Read, ..self.blocks }, ..self }]
    }
}

impl fmt::Display for Load {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Blocks { bytes, in_flight, way } = self.blocks;
        let (size, unit) = if bytes >= 1 << 20 { (bytes >> 20, "MiB") } else { (bytes >> 10, "KiB") };
        let way = if way == Way::Write { "write" } else { "read" };
        write!(f, "{way} {size} {unit}, {in_flight} in flight, {}", self.rung.name())
    }
}
