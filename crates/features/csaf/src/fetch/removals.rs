//! Withdraws the advisories that the provider has removed.
//!
//! A withdrawal is final, and a list can be cut short by accident. So an advisory counts as removed only if its own list was
//! read in full, no list has its name, and its file is gone too. If many vanish at once, an operator decides.

use cresset_gateway::connector::is_mass_loss;
use cresset_hub::withdrawal::{Class, LocalWithdrawalRequest};
use cresset_interop::csaf::DOCUMENT_BYTES_MAX;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion, SECONDS_PER_DAY};
use serde::{Deserialize, Serialize};
use url::Url;

use super::error::{FetchError, Result};
use super::fetcher::CsafFetcher;
use super::listing::Inventory;
use super::locations::{ListedAdvisory, derive_file_row, extract_file_name};
use super::report::FetchSummary;
use super::source::RemoteProvider;

/// Maximum unlisted files that one run asks the provider for.
const CHECKS_MAX: usize = 1_000;
/// Beyond this many, a file that is still there is asked for only once a day.
const EVERY_RUN_MAX: usize = 100;

/// Where the provider last offered an advisory.
#[derive(Serialize, Deserialize)]
struct Location {
    list: String,
    file: String,
    /// The file is not asked for before this time, because it was still there although no list names it.
    next_check: u64,
}

/// A shared advisory that the provider no longer lists.
struct UnlistedAdvisory {
    uuid: ObjectUuid,
    version: ObjectVersion,
    file: Url,
    list: String,
}

impl CsafFetcher {
    pub(super) fn save_location(&self, uuid: &ObjectUuid, file: &ListedAdvisory) -> Result<()> {
        self.store_location(uuid, &Location { list: file.list.clone(), file: file.url.to_string(), next_check: 0 })
    }

    fn store_location(&self, uuid: &ObjectUuid, location: &Location) -> Result<()> {
        let row = serde_json::to_vec(location).map_err(|error| FetchError::Invalid(error.to_string()))?;
        Ok(self.locations.set(&uuid.hyphenated(), &row)?)
    }

    /// Withdraws what the provider has removed, or reports it if that is too much.
    pub(super) async fn withdraw_removed_advisories(
        &self,
        source: &RemoteProvider<'_>,
        inventory: &Inventory,
        report: &mut FetchSummary,
    ) -> Result<()> {
        let mut removed = Vec::new();
        let unlisted = cresset_tasks::block_in_place(|| self.find_unlisted_advisories(inventory))?;
        let are_many = unlisted.len() > EVERY_RUN_MAX;
        for advisory in unlisted {
            match source.download(&advisory.file, DOCUMENT_BYTES_MAX).await {
                // Object stores return 403 for a missing file. Access is not lost, because its list was readable.
                Err(FetchError::Status { status: 403 | 404 | 410, .. }) => removed.push(advisory),
                Err(error) if error.is_throttled() || error.is_outage() => return Err(error),
                _ if are_many => {
                    let next_check = self.hub.now().0 + SECONDS_PER_DAY;
                    let location = Location { list: advisory.list, file: advisory.file.into(), next_check };
                    cresset_tasks::block_in_place(|| self.store_location(&advisory.uuid, &location))?;
                }
                _ => {}
            }
        }

        let needs_operator = is_mass_loss(removed.len(), inventory.file_names.len());
        for advisory in &removed {
            if needs_operator {
                let remedy = format!("if that is intended, run `cresset withdraw {}`", advisory.uuid.hyphenated());
                report.record_failure(&advisory.file, &format!("many advisories vanished at once: {remedy}"));
            } else {
                cresset_tasks::block_in_place(|| self.withdraw_advisory(advisory))?;
            }
        }
        Ok(())
    }

    fn find_unlisted_advisories(&self, inventory: &Inventory) -> Result<Vec<UnlistedAdvisory>> {
        let mut unlisted = Vec::new();
        for (name, row) in self.locations.read_range("", "", usize::MAX)? {
            let Ok(uuid) = ObjectUuid::parse_hyphenated(&name) else { continue };
            let Ok(Location { list, file, next_check }) = serde_json::from_slice(&row) else { continue };
            let Ok(file) = Url::parse(&file) else { continue };
            if !inventory.complete_lists.contains(&list) || inventory.file_names.contains(extract_file_name(&file)) {
                continue;
            }
            if self.hub.now().0 < next_check {
                continue;
            }

            // One on hold is found again once it is released. An operator's own revision is not the provider's to remove.
            let Some(newest) = self.publisher.list_known_versions(&uuid)?.pop() else { continue };
            if newest.is_live_local() && self.state.get(&revision_row(&uuid, newest.version()))?.is_some() {
                unlisted.push(UnlistedAdvisory { uuid, version: newest.version(), file, list });
            }
            if unlisted.len() == CHECKS_MAX {
                break;
            }
        }
        Ok(unlisted)
    }

    /// Withdraws with the class `error`, so that recipients keep a hidden copy and a later revision can follow.
    fn withdraw_advisory(&self, advisory: &UnlistedAdvisory) -> Result<()> {
        let request = LocalWithdrawalRequest {
            uuid: advisory.uuid,
            class: Class::Error,
            reason: "removed by the provider".to_owned(),
            by: format!("connector {}", self.config.name),
        };
        self.withdrawals
            .withdraw_up_to(&request, advisory.version)
            .map_err(|error| FetchError::Paused(error.message))?;
        tracing::info!(provider = self.config.name, object = %advisory.uuid.hyphenated(), "withdrew a removed advisory");

        // The file is looked at again if it returns.
        let removal = (removal_row(&advisory.uuid, advisory.version), Some(Vec::new()));
        Ok(self.state.commit_changes([removal, (derive_file_row(&advisory.file), None)])?)
    }
}

/// The row of a revision that was fetched from this provider.
pub(super) fn revision_row(uuid: &ObjectUuid, version: ObjectVersion) -> String {
    format!("revision/{}/{version}", uuid.hyphenated())
}

/// The row of a revision that this connector has withdrawn.
pub(super) fn removal_row(uuid: &ObjectUuid, version: ObjectVersion) -> String {
    format!("removal/{}/{version}", uuid.hyphenated())
}
