//! Presents a quarantine to clients that poll by time, and to MISP servers that pull, which keep what they have fetched.

use cresset_hub::access::ObjectHandle;
use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use cresset_provenance::StoreError;

use super::EventReader;

impl EventReader<'_> {
    /// An event's `publish_timestamp`. It moves when a quarantine brings the version back, so that polls find it.
    pub(crate) fn find_publish_time(&self, handle: &ObjectHandle) -> UnixSeconds {
        self.find_arrival_time(&handle.object.uuid).unwrap_or_else(|| self.objects.find_served_since(handle))
    }

    /// An event's versions in the order in which the account's server must see them. The last is the one to serve.
    ///
    /// Versions in quarantine that the server has fetched come before the one that takes their place, so that their
    /// elements are deleted. If none takes their place, the event looks withdrawn.
    pub(super) fn list_versions_for_server(&self, event: &ObjectUuid) -> Result<Vec<ObjectHandle>, StoreError> {
        if self.events.hub.membership().quarantines.is_empty() {
            return self.objects.list_version_handles(event);
        }

        let mut versions = self.objects.ignoring_quarantine().list_version_handles(event)?;
        if !versions.last().is_some_and(|newest| self.objects.is_quarantined(newest)) {
            return Ok(versions);
        }

        let Some(fallback) = self.objects.current_handle(event)? else {
            if let Some(newest) = versions.last_mut() {
                newest.is_withdrawn = true;
            }
            return Ok(versions);
        };

        let fetched = self.load_fetched_versions(event)?;
        versions.retain(|handle| {
            let version = handle.object.version;
            handle.object != fallback.object && (version < fallback.object.version || fetched.contains(&version))
        });
        versions.push(fallback);
        Ok(versions)
    }
}
