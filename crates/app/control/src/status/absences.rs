//! Since when other hubs have been away.

use std::collections::BTreeMap;

use cresset_protocol::ids::HubId;
use parking_lot::Mutex;

/// The start of each current absence, in POSIX seconds. The network keeps no such time, so it is the first look that found the
/// hub away.
#[derive(Default)]
pub(crate) struct Absences(Mutex<BTreeMap<HubId, u64>>);

impl Absences {
    /// Notes whether a hub is away, and returns since when. `start` is asked only when an absence begins.
    pub(super) fn observe(&self, hub: HubId, is_away: bool, start: impl FnOnce() -> u64) -> Option<u64> {
        let mut absences = self.0.lock();
        if !is_away {
            absences.remove(&hub);
            return None;
        }
        Some(*absences.entry(hub).or_insert_with(start))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_absence_keeps_its_start_until_the_hub_is_back() {
        let absences = Absences::default();
        let looks = [(true, 10), (true, 20), (false, 30), (true, 40)];
        let since = looks.map(|(is_away, now)| absences.observe(HubId([1; 16]), is_away, || now));
        assert_eq!(since, [Some(10), Some(10), None, Some(40)]);
    }
}
