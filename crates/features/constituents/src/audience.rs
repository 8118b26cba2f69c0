//! Finds the constituents that an object or a newly exploited vulnerability concerns, and those of them for whom it is news.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::ops::Range;
use std::sync::Arc;

use cresset_analysis::exploited::{Day, VulnerabilityCatalogue};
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
use crate::exploited::{ExploitedConcern, ExploitedEntry};
use crate::item::{ObjectHead, ReasonVisibility, copy_with_exploited_flags};
use crate::reason::{AdvisoryFix, AssetMatchReason, AssetMatchStatus};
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

        rows.sort_by_cached_key(|(account, reasons, _)| {
            let most_severe = reasons.iter().map(|reason| reason.status).min();
            (most_severe, account.organisation.name.to_lowercase(), account.name.clone())
        });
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

    /// Finds the newly listed vulnerabilities that arrived after an earlier [`ExploitedNews::position`]; none without one.
    pub fn find_newly_exploited(&self, after: Option<u64>) -> Result<ExploitedNews, StoreError> {
        let products = self.load_exploited_products()?;
        let today = Day::from_unix_seconds(self.hub.now());
        let is_new = |entry: &&ExploitedEntry| {
            after.is_some_and(|after| entry.arrival > after) && today.days_since(entry.added) <= NEWS_DAYS
        };
        let mut news = ExploitedNews::default();
        for listed in products.products() {
            news.position = listed.entries.iter().map(|entry| entry.arrival).fold(news.position, u64::max);
            let cves = Vec::from_iter(listed.entries.iter().filter(is_new).map(|entry| entry.cve.clone()));
            if !cves.is_empty() {
                for account in self.load_accounts_and_matcher().1.find_accounts_by_exploited_product(listed, &products)
                {
                    news.accounts.entry(account).or_default().extend(cves.iter().cloned());
                }
            }
        }
        Ok(news)
    }

    /// The entries with these CVE ids for an account's products.
    pub fn list_exploited_by_cve(
        &self,
        account: &Account,
        cves: &[String],
    ) -> Result<Vec<ExploitedConcern>, StoreError> {
        let Some(assets) = account.assets.as_deref() else { return Ok(Vec::new()) };
        Ok(self.load_exploited_products()?.list_exploited_entries_for_assets(assets, |entry| cves.contains(&entry.cve)))
    }

    /// Returns the enabled accounts for which this version has news: a match with their assets that they may read, and that the
    /// previous version lacked. If `only` is set, only that account is considered.
    ///
    /// Assets are an organisation's registered hosts and products. For example, a revised advisory notifies the
    /// users of a product that it adds, but one that only corrects a typo notifies nobody.
    pub fn find_accounts_to_notify(
        &self,
        handle: &ObjectHandle,
        only: Option<AccountId>,
    ) -> Result<Vec<AccountId>, StoreError> {
        // Nothing to do if no account has assets, or if the object is gone.
        let (accounts, matcher) = self.load_accounts_and_matcher();
        let reader = self.operator_reader();
        if matcher.is_empty() {
            return Ok(Vec::new());
        }
        let Some(current) = reader.current_handle(&handle.object.uuid)? else { return Ok(Vec::new()) };

        // Find the accounts that may be concerned, by looking up what the object names in the index of all assets.
        // `views` caches the parts of the object that policy shows to each reader.
        let products = self.load_exploited_products()?;
        let is_current = current.object == handle.object;
        let mut views = ObjectViewCache::new(&self.access, &products, handle, is_current);
        let candidates = match only {
            Some(account) => BTreeSet::from([account]),
            None => views.find_candidate_accounts(&reader, &matcher)?,
        };
        if candidates.is_empty() {
            return Ok(Vec::new());
        }

        let versions = reader.list_version_handles(&handle.object.uuid)?;
        let previous =
            versions.iter().rfind(|other| other.object.version < handle.object.version && !other.is_withdrawn);
        let mut previous_views =
            previous.map(|previous| ObjectViewCache::new(&self.access, &products, previous, false));

        // The versions are compared as each account sees them, so that a hidden change notifies nobody.
        let mut recipients = Vec::new();
        for account in candidates.iter().filter_map(|id| accounts.get(id)).filter(|account| account.is_enabled()) {
            let reasons = views.find_matches_visible_to_account(account)?;
            if reasons.is_empty() {
                continue;
            }

            let previous_reasons = match &mut previous_views {
                Some(previous) => previous.find_matches_visible_to_account(account)?,
                None => Vec::new(),
            };
            if has_new_match_details(&reasons, &previous_reasons) {
                recipients.push(account.id);
            }
        }

        Ok(recipients)
    }
}

/// An entry that was listed longer ago is not news, even if this hub has only just loaded it.
pub(crate) const NEWS_DAYS: u64 = 30;

/// The exploited vulnerabilities that arrived after some position.
#[derive(Debug, Default)]
pub struct ExploitedNews {
    /// The position after them.
    pub position: u64,
    /// The CVE ids for each enabled account that registered their product.
    pub accounts: BTreeMap<AccountId, BTreeSet<String>>,
}

/// One detail of an asset match. Only details new in a version notify, so merely removing a vulnerability notifies nobody.
#[derive(PartialEq, Eq, Hash)]
enum ReasonFact<'r> {
    Value(AssetMatchStatus, &'r str),
    Vulnerability(AssetMatchStatus, &'r str, &'r str),
    Fix(&'r str, &'r AdvisoryFix),
}

fn has_new_match_details(reasons: &Reasons, previous: &Reasons) -> bool {
    let known: HashSet<ReasonFact<'_>> =
        previous.iter().flat_map(|reason| iter_values_vulnerabilities_and_fixes(reason)).collect();
    reasons.iter().flat_map(|reason| iter_values_vulnerabilities_and_fixes(reason)).any(|fact| !known.contains(&fact))
}

fn iter_values_vulnerabilities_and_fixes(reason: &AssetMatchReason) -> impl Iterator<Item = ReasonFact<'_>> {
    let value = reason.vulnerabilities.is_empty().then_some(ReasonFact::Value(reason.status, &reason.value));
    let named =
        reason.vulnerabilities.iter().map(|one| ReasonFact::Vulnerability(reason.status, &reason.asset, &one.id));
    value.into_iter().chain(named).chain(reason.fixes.iter().map(|fix| ReasonFact::Fix(&reason.asset, fix)))
}
