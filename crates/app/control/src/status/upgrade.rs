//! What `status` reports about wire versions and upgrades.

use cresset_hub::log::halt::RAISE_WIRE_VERSION;
use cresset_network::transport::SUPPORTED_VERSIONS;

use super::StatusService;
use super::types::WireVersions;
use crate::limits::COUNTED_MAX;

impl StatusService {
    pub(crate) fn summarise_wire_versions(&self) -> WireVersions {
        let not_ready =
            self.list_peer_wire_versions().into_iter().filter(|(_, version)| *version < Some(SUPPORTED_VERSIONS.max));
        WireVersions {
            in_force: self.log.membership.snapshot().roster.body().versions.min,
            supported: SUPPORTED_VERSIONS.max,
            not_ready: not_ready.map(|(domain, _)| domain).collect(),
        }
    }

    /// Counts received objects that only a newer Cresset version can read. Database errors are reported elsewhere.
    pub fn count_objects_needing_newer_software(&self) -> u64 {
        self.store.queues.deferred_count(COUNTED_MAX).unwrap_or(0)
    }

    /// Returns a warning for each sign that some hub needs a software upgrade. The wire version is the version of
    /// the protocol between hubs. The roster (the signed member list) sets its minimum, and a hub that does not
    /// speak it is cut off.
    pub(crate) fn list_upgrade_warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();

        // The roster is too old.
        if let Err(halt) = self.log.check_wire_version() {
            warnings.push(format!("{halt}; {RAISE_WIRE_VERSION}"));
        }

        // This hub is too old.
        if let Some(version) = self.log.membership.unsupported_wire_version() {
            warnings.push(format!(
                "a newer roster raises the wire version to {version}, and this program speaks up to {}: hubs with that roster \
                 exchange nothing with this one; upgrade Cresset",
                SUPPORTED_VERSIONS.max
            ));
        }

        // A peer is too old. One whose version is unknown gets no warning.
        let in_force = self.log.membership.snapshot().roster.body().versions.min;
        for (domain, version) in self.list_peer_wire_versions() {
            if version.is_some_and(|version| version < in_force) {
                warnings
                    .push(format!("{domain} does not speak wire version {in_force} and is cut off until it upgrades"));
            }
        }

        // Objects have arrived that only a newer program can read.
        let deferred = self.count_objects_needing_newer_software();
        if deferred > 0 {
            warnings.push(format!(
                "objects of other hubs that this version cannot read: {deferred}; upgrade Cresset, which tries them again"
            ));
        }
        warnings
    }

    /// Every other hub that is or may become active again, with the wire version of its latest session.
    fn list_peer_wire_versions(&self) -> Vec<(String, Option<u16>)> {
        let snapshot = self.log.membership.snapshot();
        let others = snapshot.roster.hubs().iter().filter(|hub| hub.id != self.log.me && hub.status.in_standing());
        others.map(|hub| (hub.domain.clone(), self.sync.network.wire_version(&hub.id))).collect()
    }
}
