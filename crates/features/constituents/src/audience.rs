//! Finds the constituents whose assets an object mentions.

use std::ops::Range;
use std::sync::Arc;

use cresset_analysis::exploited::VulnerabilityCatalogue;
use cresset_gateway::accounts::Account;
use cresset_hub::access::{AccountId, Extract, ObjectHandle, Reader};
use cresset_interop::csaf::CSAF_MEDIA_TYPE;
use cresset_interop::intelmq::INTELMQ_MEDIA_TYPE;
use cresset_interop::misp::MISP_MEDIA_TYPE;
use cresset_interop::stix::STIX_MEDIA_TYPE;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::view::VerifiedView;
use cresset_provenance::StoreError;
use serde::{Deserialize, Serialize};

use crate::asset_index::{HostRow, HostsExtract, ObjectAssetIndex};
use crate::item::{ObjectHead, ReasonVisibility, copy_with_exploited_flags};
use crate::reason::AssetMatchReason;
use crate::service::{ConcernService, ObjectViewCache, Reasons};

/// The formats that are compared with assets.
pub const MATCHED_MEDIA_TYPES: [&str; 4] = [CSAF_MEDIA_TYPE, INTELMQ_MEDIA_TYPE, MISP_MEDIA_TYPE, STIX_MEDIA_TYPE];

/// The enabled accounts that an object concerns, sorted by severity and then by organisation.
pub struct ConcernedAccounts {
    pub object: ObjectHead,
    rows: Vec<(Arc<Account>, Reasons, ReasonVisibility)>,
    exploited: Arc<VulnerabilityCatalogue>,
}

/// One account that an object concerns.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConcernedAccount {
    /// The id of the account.
    pub account: String,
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
    pub fn count_without_read_access(&self) -> usize {
        self.rows.iter().filter(|(.., readable)| *readable == ReasonVisibility::Nothing).count()
    }

    pub(crate) fn iter_ids(&self) -> impl Iterator<Item = AccountId> {
        self.rows.iter().map(|(account, ..)| account.id)
    }

    /// Returns the accounts in the given index range.
    pub fn iter_accounts(&self, positions: Range<usize>) -> impl Iterator<Item = ConcernedAccount> {
        self.rows.iter().take(positions.end).skip(positions.start).map(|(account, reasons, readable)| {
            ConcernedAccount {
                account: account.id.to_string(),
                name: account.name.clone(),
                organisation: account.organisation.name.clone(),
                email: account.email.clone(),
                readable: *readable,
                reasons: copy_with_exploited_flags(reasons, &self.exploited),
            }
        })
    }
}

impl ConcernService {
    /// Finds the accounts that an object concerns, using an operator's reader. `None` if it is hidden or entirely TLP:RED.
    ///
    /// An object, such as an advisory, concerns an account if it names one of the account's registered assets: its
    /// networks, domains or products. Each row has the account, the reasons, and how much of them the account may
    /// read.
    pub fn find_concerned_accounts(
        &self,
        reader: &Reader<'_>,
        id: &ObjectUuid,
    ) -> Result<Option<ConcernedAccounts>, StoreError> {
        let Some(handle) = reader.current_handle(id)? else { return Ok(None) };
        let Some(object) = self.read_object_metadata(reader, &handle)? else { return Ok(None) };

        // Policy may show each account a different part of the object. `views` caches those parts. `products` links
        // exploited vulnerabilities to products, so that a CVE id alone can concern an account.
        let (accounts, matcher) = self.load_accounts_and_matcher();
        let products = self.load_exploited_products()?;
        let is_current = true;
        let mut views = ObjectViewCache::new(&self.access, &products, &handle, is_current);
        let viewer = reader.principal();
        let output = reader.output();

        // The index of assets only narrows the search, so each candidate is then matched exactly.
        let candidates = views.find_candidate_accounts(reader, &matcher)?;
        let mut rows = Vec::new();
        for account in candidates.iter().filter_map(|id| accounts.get(id)) {
            let Some(assets) = account.assets.as_deref() else { continue };
            let reasons = views.match_assets(viewer, output, assets)?;
            if !reasons.is_empty() {
                // The account itself may be allowed to see less than the operator.
                let readable =
                    ReasonVisibility::from_reasons(&reasons, &views.find_matches_visible_to_account(account)?);
                rows.push((account.clone(), reasons, readable));
            }
        }

        sort_by_severity(&mut rows);
        let exploited = self.exploited.load_catalogue()?;
        Ok(Some(ConcernedAccounts { object, rows, exploited }))
    }

    /// Every enabled account that an object's current version concerns, and possibly a few more. It reads the stored
    /// extract where there is one, so it is much cheaper than opening the object.
    pub fn find_possibly_concerned_accounts(
        &self,
        reader: &Reader<'_>,
        handle: &ObjectHandle,
    ) -> Result<Vec<Arc<Account>>, StoreError> {
        let (accounts, matcher) = self.load_accounts_and_matcher();
        let products = self.load_exploited_products()?;
        let mut views = ObjectViewCache::new(&self.access, &products, handle, true);
        let candidates = views.find_candidate_accounts(reader, &matcher)?;
        Ok(candidates.iter().filter_map(|id| accounts.get(id)).cloned().collect())
    }

    /// The enabled accounts whose assets match a view that the caller has already filtered, sorted by id.
    pub fn find_accounts_for_view(&self, view: &VerifiedView) -> Result<Vec<Arc<Account>>, StoreError> {
        let formats = self.access.formats();
        match view.share().media_type.as_str() {
            CSAF_MEDIA_TYPE => self.find_matching_accounts(&ObjectAssetIndex::from_advisory(formats, view)),
            other if HostsExtract::covers_media_type(other) => self
                .find_matching_accounts(&ObjectAssetIndex::from_host_rows(HostsExtract::collect_rows(formats, view))),
            _ => Ok(Vec::new()),
        }
    }

    /// The enabled accounts that registered the product of an exploited vulnerability, in any version, sorted by id.
    pub fn find_accounts_for_vulnerability(&self, cve: &str) -> Result<Vec<Arc<Account>>, StoreError> {
        self.find_matching_accounts(&ObjectAssetIndex::from_host_rows(vec![HostRow::Vulnerability(
            cve.to_uppercase(),
            false,
        )]))
    }

    fn find_matching_accounts(&self, subjects: &ObjectAssetIndex) -> Result<Vec<Arc<Account>>, StoreError> {
        let (accounts, matcher) = self.load_accounts_and_matcher();
        let mut found = matcher.find_accounts_by_products(subjects, &*self.load_exploited_products()?);
        let has_host = |account: &Arc<Account>| {
            account.assets.as_deref().is_some_and(|assets| !subjects.match_hosts(assets).is_empty())
        };
        found.extend(
            matcher
                .find_candidate_accounts_by_hosts(subjects)
                .into_iter()
                .filter(|id| accounts.get(id).is_some_and(has_host)),
        );
        Ok(found.iter().filter_map(|id| accounts.get(id)).cloned().collect())
    }
}

/// Sorts accounts by their most severe match, and then by name.
fn sort_by_severity(rows: &mut [(Arc<Account>, Reasons, ReasonVisibility)]) {
    rows.sort_by_cached_key(|(account, reasons, _)| {
        let most_severe = reasons.iter().map(|reason| reason.status).min();
        (most_severe, account.organisation.name.to_lowercase(), account.name.clone())
    });
}
