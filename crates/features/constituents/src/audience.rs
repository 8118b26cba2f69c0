//! Finds the constituents that an object, an open warning or a newly exploited vulnerability concerns.
//!
//! A warning concerns an account if it names the account's sector, or if one of its related objects names one of the
//! account's assets. The warning's countries are not compared, because the sender has chosen this hub as a recipient.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::ops::Range;
use std::sync::Arc;

use cresset_alerts::{Alert, AlertEntry, AlertFilter, AlertService};
use cresset_analysis::exploited::{Day, VulnerabilityCatalogue};
use cresset_gateway::accounts::Account;
use cresset_hub::access::{AccountId, Exit, Extract, ObjectHandle, Reader};
use cresset_hub::error::ServiceError;
use cresset_interop::csaf::CSAF_MEDIA_TYPE;
use cresset_interop::intelmq::INTELMQ_MEDIA_TYPE;
use cresset_interop::misp::MISP_MEDIA_TYPE;
use cresset_interop::stix::STIX_MEDIA_TYPE;
use cresset_messages::Locale;
use cresset_protocol::ids::{ObjectUuid, SECONDS_PER_DAY};
use cresset_protocol::object::marking::Tlp;
use cresset_protocol::object::view::VerifiedView;
use cresset_provenance::StoreError;
use serde::{Deserialize, Serialize};

use crate::asset_index::{HostRow, HostsExtract, ObjectAssetIndex};
use crate::exploited::{ExploitedConcern, ExploitedEntry};
use crate::feed::{ConcernItem, ObjectHead, ReasonVisibility, copy_with_exploited_flags};
use crate::reason::{AdvisoryFix, AssetMatchReason, AssetMatchStatus, list_actions};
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

    fn iter_ids(&self) -> impl Iterator<Item = AccountId> {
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

    /// The open and the recently ended warnings that concern an account. `reader` is the account's own.
    pub(crate) fn list_warnings(
        &self,
        reader: &Reader<'_>,
        account: &Account,
    ) -> Result<Vec<WarningConcern>, ServiceError> {
        if account.organisation.sector.is_none() && account.assets.is_none() {
            return Ok(Vec::new());
        }

        let mut entries = list_open_warnings(&self.alerts, reader)?;
        entries.extend(list_ended_warnings(&self.alerts, reader, self.hub.now().0.saturating_sub(ALL_CLEAR_SHOWN_S))?);

        let mut warnings = Vec::new();
        for entry in entries.into_iter().take_while(|_| !reader.is_cancelled()) {
            warnings.extend(self.match_warning(reader, account, entry)?.filter(WarningConcern::is_relevant));
        }
        Ok(warnings)
    }

    /// A warning for a mail to the account. `None` unless the account may be sent it and, while it is open, why it is
    /// concerned.
    pub fn find_warning(&self, account: &Account, id: &ObjectUuid) -> Result<Option<WarningConcern>, ServiceError> {
        self.find_sendable_warning(&self.account_reader(account).for_forwarding(Exit::Notify), account, id)
    }

    /// The state of a warning, if [`Self::find_warning`] would find it. This is for staff, so it is not recorded as a
    /// read by the account.
    pub fn find_warning_entry(&self, account: &Account, id: &ObjectUuid) -> Result<Option<AlertEntry>, ServiceError> {
        let reader = self.account_reader(account).for_forwarding(Exit::Notify).for_internal_use();
        Ok(self.find_sendable_warning(&reader, account, id)?.map(|warning| warning.entry))
    }

    fn find_sendable_warning(
        &self,
        reader: &Reader<'_>,
        account: &Account,
        id: &ObjectUuid,
    ) -> Result<Option<WarningConcern>, ServiceError> {
        let Some(entry) = self.alerts.find_entry(reader, id)? else { return Ok(None) };

        // An all-clear also goes to those whom only an earlier version concerned.
        Ok(self.match_warning(reader, account, entry)?.filter(|warning| warning.entry.cleared || warning.is_relevant()))
    }

    /// Compares a warning with an account, whether or not it concerns it. `None` if its content is withheld.
    pub(crate) fn match_warning(
        &self,
        reader: &Reader<'_>,
        account: &Account,
        mut entry: AlertEntry,
    ) -> Result<Option<WarningConcern>, ServiceError> {
        let Some(alert) = entry.alert.take() else { return Ok(None) };

        let mut items = Vec::new();
        for id in list_related_ids(&alert) {
            if let Some(handle) = reader.current_handle(&id)? {
                items.extend(self.match_object(reader, account, &handle)?);
            }
        }
        Ok(Some(WarningConcern { sector: find_named_sector(&alert, account), entry, alert, items }))
    }

    /// The constituents that a warning concerns by what a staff member's `reader` sees, those with a named asset first.
    /// `None` if it is hidden or TLP:RED. Not all of them may read it: see [`Self::find_warning`].
    pub fn find_warned_accounts(
        &self,
        reader: &Reader<'_>,
        id: &ObjectUuid,
    ) -> Result<Option<Vec<WarnedAccount>>, ServiceError> {
        let Some(alert) = self.alerts.find_entry(reader, id)?.and_then(|entry| entry.alert) else { return Ok(None) };

        let mut with_asset = HashSet::new();
        for related in list_related_ids(&alert) {
            if let Some(concerned) = self.find_concerned_accounts(reader, &related)? {
                with_asset.extend(concerned.iter_ids());
            }
        }

        let mut warned = Vec::new();
        for account in self.accounts().all().filter(|account| account.is_constituent() && account.is_enabled()) {
            let is_in_sector = find_named_sector(&alert, account).is_some();
            let has_named_asset = with_asset.contains(&account.id);
            if is_in_sector || has_named_asset {
                warned.push(WarnedAccount { account: account.clone(), is_in_sector, has_named_asset });
            }
        }
        warned.sort_by_cached_key(|one| {
            (!one.has_named_asset, one.account.organisation.name.to_lowercase(), one.account.name.clone())
        });
        Ok(Some(warned))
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

const COUNTED_MAX: usize = 2_000;
const ALL_CLEAR_SHOWN_S: u64 = 7 * SECONDS_PER_DAY;

/// A warning as one account sees it.
#[derive(Clone, Debug)]
pub struct WarningConcern {
    /// Its state at this hub. The content is in `alert`.
    pub entry: AlertEntry,
    /// Its content.
    pub alert: Alert,
    /// The account's sector, if the warning names it.
    pub sector: Option<&'static str>,
    /// The related objects that name one of the account's assets.
    pub items: Vec<ConcernItem>,
}

/// An enabled constituent account that a warning concerns, as staff see it.
#[derive(Clone, Debug)]
pub struct WarnedAccount {
    pub account: Arc<Account>,
    /// Whether the warning names its sector.
    pub is_in_sector: bool,
    /// Whether a related object names one of its assets.
    pub has_named_asset: bool,
}

/// The open alerts that a reader sees: the most severe first, exercises last. It blocks.
pub fn list_open_warnings(alerts: &AlertService, reader: &Reader<'_>) -> Result<Vec<AlertEntry>, ServiceError> {
    Ok(rank_distinct_warnings(alerts.list(reader, &AlertFilter { open: true, since: None, limit: COUNTED_MAX })?))
}

/// Like [`list_open_warnings`], for those that got their all-clear at or after a time.
pub fn list_ended_warnings(
    alerts: &AlertService,
    reader: &Reader<'_>,
    since: u64,
) -> Result<Vec<AlertEntry>, ServiceError> {
    Ok(rank_distinct_warnings(alerts.list_cleared_since(reader, since)?))
}

fn rank_distinct_warnings(mut entries: Vec<AlertEntry>) -> Vec<AlertEntry> {
    // Skip an early warning whose source alert is also listed, because it repeats that alert.
    let ids: HashSet<String> = entries.iter().map(|entry| entry.id.clone()).collect();
    entries.retain(|entry| {
        !entry.alert.as_ref().and_then(|alert| alert.warns_of.as_ref()).is_some_and(|id| ids.contains(id))
    });
    entries.sort_by_key(|entry| (entry.exercise, Reverse(entry.severity())));
    entries
}

/// The objects that have an alert's details, each once.
pub fn list_related_ids(alert: &Alert) -> Vec<ObjectUuid> {
    let mut seen = HashSet::new();
    let distinct = alert.related.iter().filter(|id| seen.insert(id.as_str()));
    distinct.filter_map(|id| ObjectUuid::parse_hyphenated(id).ok()).collect()
}

fn find_named_sector(alert: &Alert, account: &Account) -> Option<&'static str> {
    let sector = account.organisation.sector?.name();
    alert.sectors.iter().any(|named| named == sector).then_some(sector)
}

impl WarningConcern {
    /// The matches of all related objects.
    pub fn iter_reasons(&self) -> impl Iterator<Item = &AssetMatchReason> {
        self.items.iter().flat_map(|item| &item.reasons)
    }

    /// The strictest label of the warning and of the objects that match.
    pub fn strictest_tlp(&self) -> Tlp {
        self.items.iter().map(|item| item.object.parse_tlp_or_red()).fold(self.entry.tlp, Tlp::max)
    }

    /// Says that the warning names the account's sector, if it does.
    pub fn describe_sector(&self, locale: &Locale) -> Option<String> {
        Some(locale.message("reason-sector").with("sector", locale.term("sector", self.sector?)).to_string())
    }

    /// Says what to do, the most pressing step first.
    pub fn list_actions(&self, locale: &Locale) -> Vec<String> {
        let mut actions = list_actions(self.iter_reasons(), locale);
        actions.push(locale.text("action-warning"));
        actions
    }

    fn is_relevant(&self) -> bool {
        self.sector.is_some() || !self.items.is_empty()
    }
}

impl WarnedAccount {
    /// Why the warning concerns it, for staff.
    pub fn describe_cause(&self) -> &'static str {
        match (self.has_named_asset, self.is_in_sector) {
            (true, true) => "Its assets and its sector",
            (true, false) => "Its assets",
            (false, _) => "Its sector",
        }
    }
}
