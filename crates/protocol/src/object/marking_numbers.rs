//! Numbers for the distinct markings of an object, in order of first use.

use std::collections::{BTreeMap, HashMap};

use crate::limits::OBJECT_MARKINGS_MAX;
use crate::object::marking::Marking;

/// Numbers markings. Millions of units share a few, and one can be long: the same one in memory is not read again.
#[derive(Clone, Default)]
pub(super) struct MarkingNumbers {
    by_content: BTreeMap<Marking, u32>,
    /// By address. Each stays here, so that no other comes to stand where it stood.
    met: HashMap<usize, (Marking, u32)>,
}

impl MarkingNumbers {
    /// The number of a marking that came before.
    pub(super) fn get(&mut self, marking: &Marking) -> Option<u32> {
        if let Some((_, number)) = self.met.get(&marking.address()) {
            return Some(*number);
        }
        let number = *self.by_content.get(marking)?;
        self.meet(marking, number);
        Some(number)
    }

    /// Gives a marking that [`Self::get`] does not know the next number.
    pub(super) fn add(&mut self, marking: &Marking) -> u32 {
        let number = self.by_content.len() as u32;
        self.by_content.insert(marking.clone(), number);
        self.meet(marking, number);
        number
    }

    fn meet(&mut self, marking: &Marking, number: u32) {
        if self.met.len() >= OBJECT_MARKINGS_MAX {
            self.met.clear();
        }
        self.met.insert(marking.address(), (marking.clone(), number));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::object::marking::Tlp;

    #[test]
    fn equal_markings_have_one_number_wherever_they_stand() {
        let mut numbers = MarkingNumbers::default();
        let green = Marking::new(Tlp::Green);
        assert_eq!(numbers.get(&green), None);
        assert_eq!((numbers.add(&green), numbers.add(&Marking::new(Tlp::Red))), (0, 1));
        // Each stands somewhere else, or where another stood before.
        for round in 0..2 * OBJECT_MARKINGS_MAX {
            let (tlp, number) = if round % 2 == 0 { (Tlp::Green, 0) } else { (Tlp::Red, 1) };
            assert_eq!(numbers.get(&Marking::new(tlp)), Some(number));
        }
        assert_eq!(numbers.get(&green), Some(0));
    }
}
