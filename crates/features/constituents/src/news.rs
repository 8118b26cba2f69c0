//! Finds the accounts to notify about a new version of an object, or about a newly exploited vulnerability.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;

use cresset_analysis::exploited::Day;
use cresset_gateway::accounts::Account;
use cresset_hub::access::{AccountId, ObjectHandle, Reader};
use cresset_provenance::StoreError;

use crate::exploited::{ExploitedConcern, ExploitedEntry};
use crate::reason::{AdvisoryFix, AssetMatchReason, AssetMatchStatus};
use crate::service::{ConcernService, ObjectViewCache, Reasons};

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

impl ConcernService {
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

        let enabled = candidates.iter().filter_map(|id| accounts.get(id)).filter(|account| account.is_enabled());
        let previous = Self::find_previous_version(&reader, handle)?;
        let previous_views =
            previous.as_ref().map(|previous| ObjectViewCache::new(&self.access, &products, previous, false));
        select_accounts_with_new_matches(&Vec::from_iter(enabled), views, previous_views)
    }

    /// Finds the newest version before `handle` that was not withdrawn.
    fn find_previous_version(reader: &Reader<'_>, handle: &ObjectHandle) -> Result<Option<ObjectHandle>, StoreError> {
        let versions = reader.list_version_handles(&handle.object.uuid)?;
        Ok(versions.into_iter().rfind(|other| other.object.version < handle.object.version && !other.is_withdrawn))
    }
}

/// Compares two versions of an object as each account sees them, so that a hidden change notifies nobody.
fn select_accounts_with_new_matches(
    accounts: &[&Arc<Account>],
    mut current: ObjectViewCache<'_>,
    mut previous: Option<ObjectViewCache<'_>>,
) -> Result<Vec<AccountId>, StoreError> {
    let mut recipients = Vec::new();
    for account in accounts {
        if has_new_match_for(account, &mut current, previous.as_mut())? {
            recipients.push(account.id);
        }
    }
    Ok(recipients)
}

/// Whether `account` sees a match in the `current` version of an object that the `previous` one lacked.
fn has_new_match_for(
    account: &Account,
    current: &mut ObjectViewCache<'_>,
    previous: Option<&mut ObjectViewCache<'_>>,
) -> Result<bool, StoreError> {
    let reasons = current.find_matches_visible_to_account(account)?;
    if reasons.is_empty() {
        return Ok(false);
    }
    let previous_reasons = match previous {
        Some(previous) => previous.find_matches_visible_to_account(account)?,
        None => Vec::new(),
    };
    Ok(has_new_match_details(&reasons, &previous_reasons))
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
