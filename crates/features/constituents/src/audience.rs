//! Finds the constituents whose assets an object mentions.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use cresset_analysis::exploited::VulnerabilityCatalogue;
use cresset_gateway::accounts::Account;
use cresset_hub::access::{Extract, Reader};
use cresset_interop::csaf::CSAF_MEDIA_TYPE;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::view::VerifiedView;
use cresset_provenance::StoreError;
use serde::{Deserialize, Serialize};

use crate::asset_index::ObjectAssetIndex;
use crate::hosts::{HostRow, HostsExtract};
use crate::item::{ObjectHead, ReasonVisibility, marked};
use crate::reason::AssetMatchReason;
use crate::service::ConcernService;
use crate::views::{ObjectViewCache, Reasons};

/// The enabled accounts that an object concerns, sorted by severity and then by organisation.
pub struct ConcernedAccounts {
    /// The object.
    pub object: ObjectHead,
    rows: Vec<(Arc<Account>, Reasons, ReasonVisibility)>,
    exploited: Arc<VulnerabilityCatalogue>,
}

/// One account that an object concerns.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConcernedAccount {
    /// The id of the account.
    pub account: String,
    /// The account's name.
    pub name: String,
    /// The name of its organisation.
    pub organisation: String,
    /// Its contact address.
    pub email: Option<String>,
    /// Whether policy lets the account itself read all, some or none of the asset matches.
    pub readable: ReasonVisibility,
    /// Why the object concerns the account.
    pub reasons: Vec<AssetMatchReason>,
}

impl ConcernedAccounts {
    /// The number of accounts concerned.
    pub fn count(&self) -> usize {
        self.rows.len()
    }

    /// The number of concerned accounts from which policy hides all of their asset matches.
    pub fn excluded(&self) -> usize {
        self.rows.iter().filter(|(.., readable)| *readable == ReasonVisibility::Nothing).count()
    }

    /// Returns the accounts in the given index range.
    pub fn constituents(&self, positions: Range<usize>) -> impl Iterator<Item = ConcernedAccount> {
        self.rows.iter().take(positions.end).skip(positions.start).map(|(account, reasons, readable)| {
            ConcernedAccount {
                account: account.id.to_string(),
                name: account.name.clone(),
                organisation: account.organisation.name.clone(),
                email: account.email.clone(),
                readable: *readable,
                reasons: marked(reasons, &self.exploited),
            }
        })
    }
}

impl ConcernService {
    /// Finds the accounts that an object concerns, using an operator's reader. `None` if it is hidden or entirely TLP:RED.
    pub fn audience(&self, reader: &Reader<'_>, id: &ObjectUuid) -> Result<Option<ConcernedAccounts>, StoreError> {
        let Some(handle) = reader.current(id)? else { return Ok(None) };
        let Some(object) = self.head(reader, &handle)? else { return Ok(None) };

        let (accounts, matcher) = self.matcher();
        let products = self.exploited_products()?;
        let mut views = ObjectViewCache::new(&self.access, &products, &handle, true);
        let viewer = reader.principal();
        let output = reader.output();

        // The index of assets only narrows the search, so each candidate is then matched exactly.
        let candidates = match views.subjects(viewer, output)? {
            Some(subjects) => matcher.candidates(&subjects, &products),
            None => BTreeSet::new(),
        };
        let mut rows = Vec::new();
        for account in candidates.iter().filter_map(|id| accounts.get(id)) {
            let Some(assets) = account.assets.as_deref() else { continue };
            let reasons = views.reasons(viewer, output, assets)?;
            if !reasons.is_empty() {
                // The account itself may be allowed to see less than the operator.
                let readable = ReasonVisibility::of(&reasons, &views.own_reasons(account)?);
                rows.push((account.clone(), reasons, readable));
            }
        }

        rows.sort_by_cached_key(|(account, reasons, _)| {
            let most_severe = reasons.iter().map(|reason| reason.status).min();
            (most_severe, account.organisation.name.to_lowercase(), account.name.clone())
        });
        let exploited = self.exploited.catalogue()?;
        Ok(Some(ConcernedAccounts { object, rows, exploited }))
    }

    /// The enabled accounts whose assets match a view that the caller has already filtered, sorted by id.
    pub fn concerned_by(&self, view: &VerifiedView) -> Result<Vec<Arc<Account>>, StoreError> {
        let formats = self.access.formats();
        match view.share().media_type.as_str() {
            CSAF_MEDIA_TYPE => self.concerned(&ObjectAssetIndex::of_advisory(formats, view)),
            other if HostsExtract::covers(other) => {
                self.concerned(&ObjectAssetIndex::of_hosts(HostsExtract::rows(formats, view)))
            }
            _ => Ok(Vec::new()),
        }
    }

    /// The enabled accounts that registered the product of an exploited vulnerability, in any version, sorted by id.
    pub fn concerned_by_vulnerability(&self, cve: &str) -> Result<Vec<Arc<Account>>, StoreError> {
        self.concerned(&ObjectAssetIndex::of_hosts(vec![HostRow::Vulnerability(cve.to_uppercase(), false)]))
    }

    fn concerned(&self, subjects: &ObjectAssetIndex) -> Result<Vec<Arc<Account>>, StoreError> {
        let (accounts, matcher) = self.matcher();
        let mut found = matcher.by_products(subjects, &*self.exploited_products()?);
        let has_host = |account: &Arc<Account>| {
            account.assets.as_deref().is_some_and(|assets| !subjects.hosts_inside(assets).is_empty())
        };
        found.extend(matcher.by_hosts(subjects).into_iter().filter(|id| accounts.get(id).is_some_and(has_host)));
        Ok(found.iter().filter_map(|id| accounts.get(id)).cloned().collect())
    }
}
