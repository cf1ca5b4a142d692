//! The values that wait for store requests, by ticket.

use std::collections::VecDeque;

use crate::Ticket;

/// A map that is a sorted queue. Tickets are issued in ascending order and most complete in that order, so entries
/// come at one end and go at the other.
#[doc(hidden)]
#[derive(Debug)]
pub struct TicketMap<T> {
    entries: VecDeque<(Ticket, T)>,
}

impl<T> Default for TicketMap<T> {
    fn default() -> Self {
        Self { entries: VecDeque::new() }
    }
}

impl<T> TicketMap<T> {
    /// Adds the value of a ticket that has none.
    pub fn insert(&mut self, ticket: Ticket, value: T) {
        if self.entries.back().is_none_or(|(last, _)| *last < ticket) {
            return self.entries.push_back((ticket, value));
        }
        let index = self.entries.partition_point(|(other, _)| *other < ticket);
        self.entries.insert(index, (ticket, value));
    }

    /// The value of a ticket.
    pub fn get(&self, ticket: Ticket) -> Option<&T> {
        self.position(ticket).map(|index| &self.entries[index].1)
    }

    /// Takes the value of a ticket.
    pub fn remove(&mut self, ticket: Ticket) -> Option<T> {
        let first = self.entries.pop_front_if(|(first, _)| *first == ticket);
        first.or_else(|| self.entries.remove(self.position(ticket)?)).map(|(_, value)| value)
    }

    /// The lowest ticket and its value.
    pub fn first(&self) -> Option<(Ticket, &T)> {
        self.entries.front().map(|(ticket, value)| (*ticket, value))
    }

    /// Forgets all tickets.
    pub fn clear(&mut self) {
        self.entries.clear();
    }

    fn position(&self, ticket: Ticket) -> Option<usize> {
        self.entries.binary_search_by_key(&ticket, |(other, _)| *other).ok()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use types::SeededRandom;

    use super::*;

    #[test]
    fn it_behaves_like_an_ordered_map_in_any_order_of_tickets() {
        tests_kit::for_each_seed(0..50, |seed| {
            let mut random = SeededRandom::new(seed);
            let (mut map, mut model) = (TicketMap::default(), BTreeMap::new());
            for value in 0..300 {
                let ticket = Ticket(random.below(20));
                assert_eq!(map.get(ticket), model.get(&ticket));
                if model.contains_key(&ticket) || random.chance(1, 4) {
                    assert_eq!(map.remove(ticket), model.remove(&ticket));
                } else {
                    map.insert(ticket, value);
                    model.insert(ticket, value);
                }
                assert_eq!(map.first(), model.first_key_value().map(|(ticket, value)| (*ticket, value)));
            }
        });
    }
}
