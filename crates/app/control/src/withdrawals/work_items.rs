//! Withdrawn copies that are destroyed only if a person confirms it, as items of the work queue.

use std::collections::BTreeMap;
use std::time::Duration;

use cresset_api::output::pluralise_count;
use cresset_gateway::work::{WorkItem, WorkKind, WorkSource, derive_version};
use cresset_hub::access::Reader;
use cresset_hub::error::ServiceError;
use cresset_protocol::object::marking::Tlp;

use super::types::ReceivedWithdrawal;
use super::{WithdrawalService, parse_uuid};

const VERSION_LIFETIME: Duration = Duration::from_secs(5);

/// One item for each hub that has withdrawn such copies, since a mass withdrawal is one decision.
pub struct UnconfirmedDestructions(pub WithdrawalService);

impl WorkSource for UnconfirmedDestructions {
    fn prefixes(&self) -> &'static [&'static str] {
        &["withdrawal"]
    }

    fn list_work(&self, reader: &Reader<'_>) -> Result<Vec<WorkItem>, ServiceError> {
        let mut by_hub = BTreeMap::<String, Vec<ReceivedWithdrawal>>::new();
        for withdrawal in self.0.list_awaiting_confirmation()? {
            let Some(newest) = reader.list_version_handles(&parse_uuid(&withdrawal.object)?)?.pop() else { continue };
            if reader.with_red().decide_grant_uncached(&newest)?.is_some() {
                by_hub.entry(withdrawal.domain.clone()).or_default().push(withdrawal);
            }
        }

        let build_item = |withdrawals: Vec<ReceivedWithdrawal>| {
            let oldest = withdrawals.iter().min_by_key(|withdrawal| withdrawal.at)?;
            let ReceivedWithdrawal { object, country, domain, class, at, .. } = oldest;
            Some(WorkItem {
                title: format!("{country} {domain} has withdrawn {}", pluralise_count(withdrawals.len(), "object")),
                summary: format!("Class {class}: a person decides whether the copy here is destroyed"),
                path: format!("/withdrawals/{object}"),
                command: format!("cresset object withdrawals {object}"),
                ..WorkItem::new(WorkKind::Withdrawal, format!("withdrawal-{domain}"), Tlp::Green, *at)
            })
        };
        Ok(by_hub.into_values().filter_map(build_item).collect())
    }

    fn version(&self) -> Result<u64, ServiceError> {
        Ok(derive_version(Vec::from_iter(self.0.list_awaiting_confirmation()?.into_iter().map(|one| one.object))))
    }

    fn version_lifetime(&self) -> Duration {
        VERSION_LIFETIME
    }
}
