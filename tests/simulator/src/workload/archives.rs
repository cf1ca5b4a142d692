//! Objects that are written once and then only read. Their blocks may rot at any time (`ageing.rs`).
//!
//! No write builds on such a block, so another replica always has its content.

use std::collections::BTreeMap;

use bytes::Bytes;
use types::{ErrorKind, Extent, ObjectName, Time};
use wire::SubOp;

use super::{Draw, Kind, Operation, Outcome, data_of, refused, unknown};
use crate::scenario::STRIPE_UNIT;

const PREFIX: &str = "archive-";
/// The size of the largest object, in blocks.
pub(crate) const BLOCKS_MAX: u32 = 6;

pub(crate) fn contains(object: &ObjectName) -> bool {
    object.name.starts_with(PREFIX.as_bytes())
}

#[derive(Clone)]
struct Archive {
    name: ObjectName,
    data: Bytes,
}

#[derive(Clone, Copy)]
enum Request {
    Write,
    /// May report damage, because the OSDs with the intact block may be down.
    Read,
    FinalRead,
}

#[derive(Default)]
pub(super) struct Archives {
    written: Vec<Archive>,
    open: BTreeMap<u64, (Request, Archive)>,
}

impl Archives {
    fn read(&mut self, number: u64, index: usize, request: Request) -> Option<Operation> {
        let archive = self.written.get(index)?;
        self.open.insert(number, (request, archive.clone()));
        let everything = Extent { offset: 0, length: u64::from(BLOCKS_MAX * STRIPE_UNIT) };
        Some(Operation::on(archive.name.clone(), vec![SubOp::Read(everything)]))
    }
}

impl Kind for Archives {
    fn begin(&mut self, draw: &mut Draw<'_>) -> Operation {
        let index = draw.below(60) as usize;
        self.read(draw.number, index, Request::Read).unwrap_or_else(|| {
            let name = ObjectName::new(format!("{PREFIX}{}", draw.number));
            let words = 0..=u64::from(draw.below(BLOCKS_MAX * STRIPE_UNIT / 8));
            let data: Bytes = words.flat_map(|word| (draw.number << 32 | word).to_le_bytes()).collect();
            self.open.insert(draw.number, (Request::Write, Archive { name: name.clone(), data: data.clone() }));
            Operation::on(name, vec![SubOp::WriteFull(data)])
        })
    }

    fn begin_last(&mut self, draw: &mut Draw<'_>, turn: usize) -> Option<Operation> {
        self.read(draw.number, turn, Request::FinalRead)
    }

    fn finish(&mut self, _: Time, number: u64, outcome: Outcome) -> Result<(), String> {
        let (request, archive) = self.open.remove(&number).ok_or_else(|| unknown(number))?;
        match (request, outcome) {
            (Request::Write, outcome) => {
                outcome.map_err(|failure| refused("a write", &failure))?;
                self.written.push(archive);
            }
            (Request::Read, Err(failure)) if failure.error.kind == ErrorKind::Damaged => {}
            (Request::Read | Request::FinalRead, outcome) => {
                if data_of(outcome)? != Some(archive.data) {
                    return Err(format!("read {number} of an archived object returned other data"));
                }
            }
        }
        Ok(())
    }

    fn judge(&self) -> Result<(), String> {
        self.open.keys().next().map_or(Ok(()), |number| Err(format!("request {number} has no reply")))
    }
}
