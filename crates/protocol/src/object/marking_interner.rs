//! Numbers for the distinct markings of an object, in order of first use.

use std::collections::{BTreeMap, HashMap};

use crate::limits::OBJECT_MARKINGS_MAX;
use crate::object::marking::Marking;

/// Interns markings. Looks up by pointer first, because millions of units share a few markings that can be costly to compare.
#[derive(Clone, Default)]
pub(super) struct MarkingInterner {
    by_content: BTreeMap<Marking, u32>,
    /// Cache by pointer address. Each entry keeps its marking alive, so that the address cannot be reused.
    by_address: HashMap<usize, (Marking, u32)>,
    /// The marking that was cached last. A parser gives each unit its own copy, which mostly equals that one.
    last: Option<(Marking, u32)>,
}

impl MarkingInterner {
    pub(super) fn look_up_and_cache_number(&mut self, marking: &Marking) -> Option<u32> {
        if let Some((_, number)) = self.by_address.get(&marking.pointer_address()) {
            return Some(*number);
        }
        if let Some((last, number)) = &self.last
            && last == marking
            && !marking.has_clones()
        {
            return Some(*number);
        }

        let number = *self.by_content.get(marking)?;
        self.cache_address(marking, number);
        Some(number)
    }

    /// Assigns the next number to a marking for which [`Self::look_up_and_cache_number`] returned `None`.
    pub(super) fn assign_next_number(&mut self, marking: &Marking) -> u32 {
        let number = self.by_content.len() as u32;
        self.by_content.insert(marking.clone(), number);
        self.cache_address(marking, number);
        number
    }

    fn cache_address(&mut self, marking: &Marking, number: u32) {
        if self.by_address.len() >= OBJECT_MARKINGS_MAX {
            self.by_address.clear();
        }
        self.last = Some((marking.clone(), number));
        self.by_address.insert(marking.pointer_address(), (marking.clone(), number));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::object::marking::Tlp;

    #[test]
    fn equal_markings_have_one_number_wherever_they_stand() {
        let mut numbers = MarkingInterner::default();
        let green = Marking::new(Tlp::Green);
        assert_eq!(numbers.look_up_and_cache_number(&green), None);
        assert_eq!((numbers.assign_next_number(&green), numbers.assign_next_number(&Marking::new(Tlp::Red))), (0, 1));
        // Each marking is a new allocation, which may reuse an earlier address.
        for round in 0..2 * OBJECT_MARKINGS_MAX {
            let (tlp, number) = if round % 2 == 0 { (Tlp::Green, 0) } else { (Tlp::Red, 1) };
            assert_eq!(numbers.look_up_and_cache_number(&Marking::new(tlp)), Some(number));
        }
        assert_eq!(numbers.look_up_and_cache_number(&green), Some(0));
    }
}
