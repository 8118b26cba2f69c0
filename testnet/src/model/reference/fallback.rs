//! What a hub serves while it sets another hub's new versions aside in a quarantine (`docs/guides/quarantine.md`).

use super::state::{Fallback, ObjectState};
use super::version::Label;
use crate::model::step::{Action, Member};

impl ObjectState {
    /// Remembers what the hubs have at the beginning of a disturbance.
    pub(super) fn remember_fallback(&mut self) {
        self.earlier_shared = self.shared.clone();
        self.fallback = None;
        if !self.is_withdrawn {
            // An origin that has lost a version counts all of it as restricted by the next one.
            let is_promised = self.holders.contains(&Member::Lu) && self.holders.contains(&Member::At);
            self.fallback = Some(Fallback { version: self.current.clone(), is_promised });
        }
    }

    /// A hub never falls back to a withdrawn version, and need not serve any part of a restricted one.
    pub(super) fn update_fallback(&mut self, action: Action) {
        use Action::*;
        let Some(fallback) = &mut self.fallback else { return };

        match action {
            WithdrawError | WithdrawPersonal | Erase => self.fallback = None,
            RaiseObject | RaiseToRed | RaiseValue | FewerRecipients | Embargo | Expire | EditWithRed
            | RaiseUnaddressed => {
                fallback.is_promised = false;
            }

            // A direct delivery that drops a value supersedes the version before (specification 13.8).
            Edit | EditUnaddressed | RemoveValue => {
                fallback.is_promised &= fallback.version.labels().all(|label| label < Label::Red)
            }
            Publish | Share | Note | CaseEntry | Comment | AddRecipient | FalsePositive | EraseAtRecipient
            | EraseFromCase | ConfirmDestruction | Sighting | Inquiry | Alert | AllClear | Advisory => {}
        }
    }
}
