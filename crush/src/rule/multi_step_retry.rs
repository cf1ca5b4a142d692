//! Multi-step retry (MSR) rules, with the mappings of Ceph 19 and later: [`MsrVersion::Ceph`](crate::MsrVersion).
//!
//! A block of such a rule is `take`, some `choosemsr COUNT type T`, and `emit`. Each step divides the positions that it
//! is given into COUNT groups: with `choosemsr 3 type host` and `choosemsr 2 type osd`, the first step has three groups
//! of two positions. One descent draws an item for each group that still has a hole, and continues below that item.
//! A device that is out leaves its hole to the next descent, which draws differently from the top.
//!
//! Invariants
//! 1. Two groups of one step never hold the same item. One group may hold several items.
//! 2. Between descents, a group holds only items that led to a device. It therefore never holds more items than it has
//!    positions.

use std::ops::Range;

use super::{ITEM_UNDEFINED, Mapping, Workspace, wanted_count};
use crate::compiled::{DEPTH_MAX, Node, Permutations};
use crate::map::{ITEM_NONE, Rule, RuleType, Step};

/// The state of one mapping, during one block of its rule.
struct Search<'a> {
    mapping: &'a Mapping<'a>,
    /// The block's `choosemsr` steps, one for each level.
    levels: &'a [Step],
    result_max: usize,
    collision_tries: u32,
    descent: u32,
    permutations: &'a mut Permutations,
    /// A row of `result_max` cells for each level. A group records its items in the cells of its positions.
    held: &'a mut [i32],
    /// The cells of `held` whose items led to no device in this descent.
    fruitless: &'a mut Vec<usize>,
    is_firstn: bool,
    result: &'a mut Vec<i32>,
}

impl Mapping<'_> {
    pub(super) fn run_multi_step(
        &self,
        rule: &Rule,
        result_max: usize,
        workspace: &mut Workspace,
        result: &mut Vec<i32>,
    ) {
        let (mut descents, mut collision_tries) =
            (self.map.tunables.msr_descents, self.map.tunables.msr_collision_tries);
        let mut blocks = &rule.steps[..];
        while let [setting, rest @ ..] = blocks {
            match *setting {
                Step::SetMsrDescents(value) => descents = value.max(0).cast_unsigned(),
                Step::SetMsrCollisionTries(value) => collision_tries = value.max(0).cast_unsigned(),
                _ if setting.msr_version().is_some() => {}
                _ => break,
            }
            blocks = rest;
        }
        let is_firstn = rule.rule_type == RuleType::MSR_FIRSTN;
        if !is_firstn {
            result.resize(result_max, ITEM_NONE);
        }
        let mut start = 0usize;
        for block in blocks.split_inclusive(|step| *step == Step::Emit) {
            // Ceph: a rule that has any other shape maps nothing.
            let [Step::Take { item }, levels @ .., Step::Emit] = block else { return result.clear() };
            let width = levels
                .iter()
                .try_fold(1usize, |width, level| Some(width.saturating_mul(fan_out(level, result_max)?.0)));
            let Some(width) = width.filter(|_| levels.len() <= DEPTH_MAX && (*item < 0 || levels.is_empty())) else {
                return result.clear();
            };
            let positions = start..start.saturating_add(width).min(result_max);
            start = positions.end;
            workspace.ways.clear();
            workspace.ways.resize(levels.len() * result_max, ITEM_UNDEFINED);
            let mut search = Search {
                mapping: self,
                levels,
                result_max,
                collision_tries,
                descent: 0,
                permutations: &mut workspace.permutations,
                held: &mut workspace.ways,
                fruitless: &mut workspace.fruitless,
                is_firstn,
                result,
            };
            match self.map.node(*item) {
                Some(root) if !levels.is_empty() => search.run(root, positions, width, descents),
                None if (0..self.map.max_devices).contains(item) && !positions.is_empty() => {
                    search.output(positions.start, *item);
                }
                _ => {}
            }
        }
    }
}

/// The number of groups and the type of a `choosemsr` step; `None` for any other step.
fn fan_out(step: &Step, result_max: usize) -> Option<(usize, i32)> {
    let Step::ChooseMsr { count, type_id } = *step else { return None };
    Some((usize::try_from(wanted_count(count, result_max)?).ok()?, type_id))
}

impl Search<'_> {
    fn run(&mut self, root: &Node, positions: Range<usize>, width: usize, descents: u32) {
        let mut holes = positions.len();
        while holes > 0 && self.descent < descents && self.permutations.spend(1) {
            holes -= self.fill(0, root, &positions, width);
            self.descent += 1;
        }
    }

    /// Visits each group of a level once, and returns how many holes that filled. `width` is the number of positions
    /// that the steps from this level on describe; the size of the result may have cut `positions` short.
    fn fill(&mut self, level: usize, parent: &Node, positions: &Range<usize>, width: usize) -> usize {
        let (count, type_id) = fan_out(&self.levels[level], self.result_max).expect("the block was checked");
        let (span, is_last) = ((width / count).max(1), level + 1 == self.levels.len());
        // Devices are chosen by the last step, and by no other.
        if is_last != (type_id == 0) || !self.permutations.spend(positions.len()) {
            return 0;
        }
        let (fruitless_before, mut filled) = (self.fruitless.len(), 0);
        for (number, start) in positions.clone().step_by(span).enumerate() {
            let group = start..start.saturating_add(span).min(positions.end);
            if !self.row(self.levels.len() - 1, group.clone()).contains(&ITEM_UNDEFINED) {
                continue;
            }
            let others = [positions.start..group.start, group.end..positions.end];
            let Some(item) = self.draw_free(level, parent, type_id, number, &others) else { continue };
            let found = match self.mapping.map.node(item) {
                Some(child) => self.fill(level + 1, child, &group, span),
                None if is_last && !self.mapping.is_out(item) => {
                    self.output(start, item);
                    1
                }
                None => continue,
            };
            filled += found;
            let cells = level * self.result_max + group.start..level * self.result_max + group.end;
            let cell = cells.into_iter().find(|cell| [item, ITEM_UNDEFINED].contains(&self.held[*cell]));
            if let Some(cell) = cell.filter(|cell| self.held[*cell] != item) {
                self.held[cell] = item;
                self.fruitless.extend((found == 0).then_some(cell));
            }
        }
        // Later groups have avoided these items too, so marking a device out does not change what they draw.
        for cell in self.fruitless.drain(fruitless_before..) {
            self.held[cell] = ITEM_UNDEFINED;
        }
        filled
    }

    fn row(&self, level: usize, positions: Range<usize>) -> &[i32] {
        &self.held[level * self.result_max..][positions]
    }

    /// Draws for the group of this number until the item is not one that the `others` hold.
    fn draw_free(
        &mut self,
        level: usize,
        parent: &Node,
        type_id: i32,
        number: usize,
        others: &[Range<usize>; 2],
    ) -> Option<i32> {
        let small = |value: usize| u32::try_from(value).expect("results have at most RESULT_MAX positions");
        // Ceph: the descent and the group are the upper 16 bits of the draw's number, and the attempt is added.
        let first = self.descent.wrapping_mul(small(self.result_max)).wrapping_add(small(number)) << 16;
        for attempt in 0..self.collision_tries {
            let item = self.draw(parent, type_id, first.wrapping_add(attempt), number)?;
            if !self.permutations.spend(others[0].len() + others[1].len()) {
                return None;
            }
            if !others.iter().any(|other| self.row(level, other.clone()).contains(&item)) {
                return Some(item);
            }
        }
        None
    }

    /// The first bucket of this type, or else the device, that draws with the number `r` reach below `parent`.
    fn draw(&mut self, parent: &Node, type_id: i32, r: u32, position: usize) -> Option<i32> {
        let Mapping { map, replacements, x, .. } = *self.mapping;
        let mut node = parent;
        while node.size() > 0 {
            let item = map.pick(node, replacements, self.permutations, x, r, position);
            match map.node(item) {
                Some(child) if child.type_id != type_id || type_id == 0 => node = child,
                _ => return (item < map.max_devices).then_some(item),
            }
        }
        None
    }

    fn output(&mut self, position: usize, device: i32) {
        if self.is_firstn {
            self.result.push(device);
        } else {
            self.result[position] = device;
        }
    }
}
