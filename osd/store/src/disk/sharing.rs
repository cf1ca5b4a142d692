//! Operations that give one staged object what another has, without a look at the data: clones, of all or of a range, and renames.
//!
//! Invariants
//! 1. Only units that have their places are shared, so a source's staged data is placed first.
//! 2. A segment is one reference to each place that it names, and to each stored unit of a pack however many members it has.

use std::{collections::BTreeMap, mem, sync::Arc};

use bytes::Bytes;
use types::{Extent, ObjectId};

use super::{
    few::Few,
    keys::{omap_key, omap_range},
    links::Links,
    object::{Header, SEGMENT_UNITS, Segment, SegmentSet},
    pieces::Pieces,
    sources::{Need, Sources, Stop},
    staging::{Effects, StagedObject, StagedSegment, Staging, locate},
};
use crate::key_value::KeyChange;

impl Staging {
    /// Makes `target` an equal of `source`.
    pub fn clone_object(
        &mut self,
        source: &ObjectId,
        target: &ObjectId,
        sources: &mut Sources<'_>,
    ) -> Result<(), Stop> {
        if source == target {
            return Ok(());
        }
        let (source, target, effects) = self.placed_pair(source, target, sources)?;
        target.become_clone(source, sources, effects)
    }

    /// Makes whole units of `target` those of `source`.
    pub fn clone_range(
        &mut self,
        source: &ObjectId,
        target: &ObjectId,
        extent: Extent,
        sources: &mut Sources<'_>,
    ) -> Result<(), Stop> {
        if source == target {
            let index = self.index_of(target, sources)?;
            return self.objects[index].header(&mut self.effects).map(drop);
        }
        let (source, target, effects) = self.placed_pair(source, target, sources)?;
        target.share_range(source, extent, sources, effects)
    }

    /// Moves a header to another name. Segments and omap hang on its number, so they stay where they are.
    pub fn rename(&mut self, source: &ObjectId, target: &ObjectId, sources: &mut Sources<'_>) -> Result<(), Stop> {
        let (source, target, effects) = self.pair(source, target, sources)?;
        target.remove(sources, effects)?;
        if source.header.is_some() {
            target.header = source.header.take();
            target.segments = mem::take(&mut source.segments);
            (source.changed, target.changed) = (true, true);
        }
        Ok(())
    }

    fn placed_pair(
        &mut self,
        source: &ObjectId,
        target: &ObjectId,
        sources: &mut Sources<'_>,
    ) -> Result<Pair<'_>, Stop> {
        let index = self.index_of(source, sources)?;
        self.place(index, sources)?;
        self.effects.has_cloned = true;
        self.pair(source, target, sources)
    }

    fn pair(&mut self, source: &ObjectId, target: &ObjectId, sources: &mut Sources<'_>) -> Result<Pair<'_>, Stop> {
        let indices = [self.index_of(source, sources)?, self.index_of(target, sources)?];
        let [source, target] = self.objects.get_disjoint_mut(indices).expect("two different objects have two indices");
        Ok((source, target, &mut self.effects))
    }
}

/// Source, target, and what the transaction does besides.
type Pair<'a> = (&'a mut StagedObject, &'a mut StagedObject, &'a mut Effects);

impl StagedObject {
    /// Becomes an equal of `source`, whose staged data has its places already.
    fn become_clone(
        &mut self,
        source: &mut Self,
        sources: &mut Sources<'_>,
        effects: &mut Effects,
    ) -> Result<(), Stop> {
        source.stage_segments(0, sources, effects)?;
        let omap = match &source.header {
            Some(header) if header.has_omap => omap_of(header.number, sources, effects)?,
            _ => BTreeMap::new(),
        };
        self.remove(sources, effects)?;
        let Some(header) = &source.header else { return Ok(()) };
        let number = effects.new_number()?;
        for (index, staged) in &source.segments {
            effects.refer_all(&staged.mapping, 1);
            let mapping = Arc::clone(&staged.mapping);
            self.segments.insert(*index, StagedSegment { mapping, data: Pieces::default(), link: None, changed: true });
        }
        let prefix = omap_key(header.number, &[]).len();
        for (key, value) in &omap {
            effects.put_omap(number, &key[prefix..], value);
        }
        self.header = Some(Header {
            number,
            segments: SegmentSet::default(),
            first_segment: Few::new(),
            links: Links::default(),
            ..header.clone()
        });
        self.changed = true;
        Ok(())
    }

    /// Takes the units of a range from `source`, whose staged data has its places already.
    fn share_range(
        &mut self,
        source: &mut Self,
        extent: Extent,
        sources: &mut Sources<'_>,
        effects: &mut Effects,
    ) -> Result<(), Stop> {
        let size = self.header(effects)?.size;
        let (begin, end) = (locate(extent.offset), locate(extent.end()));
        let units_of = |index| {
            let first = if index == begin.0 { begin.1 } else { 0 };
            first..if index == end.0 { end.1 } else { SEGMENT_UNITS }
        };
        let indices = (begin.0..=end.0).filter(|index| !units_of(*index).is_empty());
        source.stage_segments_among(indices.clone(), sources, effects)?;
        self.stage_segments_among(indices.clone(), sources, effects)?;
        for index in indices {
            let shared = source.segments.get(&index).map(|staged| &*staged.mapping);
            if shared.is_none() && !self.may_hold(index) {
                continue;
            }
            let staged = self.segment(index, sources, effects)?;
            for unit in units_of(index) {
                staged.drop_unit(unit, effects);
                if let Some(shared) = shared.filter(|shared| !shared.unit(unit).is_hole()) {
                    staged.share_unit(unit, shared, effects);
                }
            }
        }
        let end = extent.end().min(source.header.as_ref().map_or(0, |header| header.size));
        if end > extent.offset.max(size) {
            self.change_header(effects)?.size = end;
        }
        Ok(())
    }
}

impl StagedSegment {
    fn share_unit(&mut self, index: usize, source: &Segment, effects: &mut Effects) {
        Arc::make_mut(&mut self.mapping)
            .share(index, source, |place| *effects.references.entry(place).or_default() += 1);
        self.changed = true;
    }
}

/// The omap of an object as the transaction has left it so far, by stored key.
fn omap_of(number: u64, sources: &Sources<'_>, effects: &Effects) -> Result<BTreeMap<Bytes, Bytes>, Stop> {
    let mut omap = match sources.loaded.omaps.get(&number) {
        Some(omap) => omap.clone(),
        None if effects.has_made(number) => BTreeMap::new(),
        None => return Err(Need::Omap { number }.into()),
    };
    let (first, last) = omap_range(number);
    for change in effects.changes.iter() {
        match change {
            KeyChange::Put { key, value } if first <= key && key < last => {
                omap.insert(Bytes::copy_from_slice(key), Bytes::copy_from_slice(value));
            }
            KeyChange::Delete { key } => {
                omap.remove(key);
            }
            KeyChange::DeleteRange { begin, end } => omap.retain(|key, _| *key < begin || *key >= end),
            KeyChange::Put { .. } => {}
        }
    }
    Ok(omap)
}
