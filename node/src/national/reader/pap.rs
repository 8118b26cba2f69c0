//! PAP as a reader applies it: with the operator's default for a source, or set aside to find out whether it emptied an export.

use std::collections::BTreeSet;

use cresset_policy::{MarkingClass, Obligation, Situation, Surface};
use cresset_protocol::object::marking::Pap;

use super::Reader;
use crate::national::shelf::Card;

impl Reader<'_> {
    /// A reader that also gets what PAP alone keeps out of this export, as far as the account may read it anyway. For telling that
    /// there is some: its results must not be served.
    pub(in crate::national) fn without_pap(&self) -> Self {
        Self { ignores_pap: true, ..self.clone() }
    }

    /// [`Self::decide`] for a class of an event.
    pub(super) fn decide_in(
        &self,
        card: &Card,
        class: &MarkingClass,
        situation: &Situation,
    ) -> Option<BTreeSet<Obligation>> {
        let with_pap = |pap: Pap| MarkingClass { pap, ..class.clone() };
        let defaulted = card.default_pap.filter(|_| class.pap == Pap::Amber).map(with_pap);
        let class = defaulted.as_ref().unwrap_or(class);
        if !self.ignores_pap {
            return self.decide(class, situation);
        }
        let mut duties = Self { surface: Surface::Misp, ..self.clone() }.decide(class, situation)?;
        duties.extend(self.decide(&with_pap(class.pap.min(Pap::Green)), situation)?);
        Some(duties)
    }
}
