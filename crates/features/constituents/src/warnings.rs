//! Open warnings, and the constituents that they concern.
//!
//! A warning concerns an account if it names the account's sector, or if one of its related objects names one of the
//! account's assets. The warning's countries are not compared, because the sender has chosen this hub as a recipient.

use std::cmp::Reverse;
use std::collections::HashSet;
use std::sync::Arc;

use cresset_alerts::{Alert, AlertEntry, AlertFilter, AlertService};
use cresset_gateway::accounts::Account;
use cresset_hub::access::{Exit, Reader};
use cresset_hub::error::ServiceError;
use cresset_messages::Locale;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::marking::Tlp;

use crate::item::ConcernItem;
use crate::reason::{AssetMatchReason, list_actions};
use crate::service::ConcernService;

const COUNTED_MAX: usize = 2_000;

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
    let mut open = alerts.list(reader, &AlertFilter { open: true, since: None, limit: COUNTED_MAX })?;
    // Skip an early warning whose source alert is also listed, because it repeats that alert.
    let ids: HashSet<String> = open.iter().map(|entry| entry.id.clone()).collect();
    open.retain(|entry| {
        !entry.alert.as_ref().and_then(|alert| alert.warns_of.as_ref()).is_some_and(|id| ids.contains(id))
    });
    open.sort_by_key(|entry| (entry.exercise, Reverse(entry.severity())));
    Ok(open)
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

    fn is_open_and_relevant(&self) -> bool {
        !self.entry.cleared && (self.sector.is_some() || !self.items.is_empty())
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

impl ConcernService {
    /// The open warnings that concern an account, the most severe first. `reader` is the account's own.
    pub(crate) fn list_warnings(
        &self,
        reader: &Reader<'_>,
        account: &Account,
    ) -> Result<Vec<WarningConcern>, ServiceError> {
        if account.organisation.sector.is_none() && account.assets.is_none() {
            return Ok(Vec::new());
        }

        let mut warnings = Vec::new();
        for entry in list_open_warnings(&self.alerts, reader)?.into_iter().take_while(|_| !reader.is_cancelled()) {
            warnings.extend(self.match_warning(reader, account, entry)?.filter(WarningConcern::is_open_and_relevant));
        }
        Ok(warnings)
    }

    /// A warning for a mail to the account. `None` unless it is open, and the account may be sent it and why it is
    /// concerned.
    pub fn find_open_warning(
        &self,
        account: &Account,
        id: &ObjectUuid,
    ) -> Result<Option<WarningConcern>, ServiceError> {
        self.find_relevant_warning(&self.account_reader(account).for_forwarding(Exit::Notify), account, id)
    }

    /// The state of a warning, if [`Self::find_open_warning`] would find it. This is for staff, so it is not recorded as a
    /// read by the account.
    pub fn find_open_warning_entry(
        &self,
        account: &Account,
        id: &ObjectUuid,
    ) -> Result<Option<AlertEntry>, ServiceError> {
        let reader = self.account_reader(account).for_forwarding(Exit::Notify).for_internal_use();
        Ok(self.find_relevant_warning(&reader, account, id)?.map(|warning| warning.entry))
    }

    fn find_relevant_warning(
        &self,
        reader: &Reader<'_>,
        account: &Account,
        id: &ObjectUuid,
    ) -> Result<Option<WarningConcern>, ServiceError> {
        let Some(entry) = self.alerts.find_entry(reader, id)? else { return Ok(None) };
        Ok(self.match_warning(reader, account, entry)?.filter(WarningConcern::is_open_and_relevant))
    }

    /// Compares a warning with an account, whether or not it concerns it. `None` if its content is withheld.
    pub(crate) fn match_warning(
        &self,
        reader: &Reader<'_>,
        account: &Account,
        mut entry: AlertEntry,
    ) -> Result<Option<WarningConcern>, ServiceError> {
        let Some(alert) = entry.alert.take() else { return Ok(None) };
        entry.cleared |= self.is_source_cleared(reader, &alert)?;

        let mut items = Vec::new();
        for id in list_related_ids(&alert) {
            if let Some(handle) = reader.current_handle(&id)? {
                items.extend(self.match_object(reader, account, &handle)?);
            }
        }
        Ok(Some(WarningConcern { sector: find_named_sector(&alert, account), entry, alert, items }))
    }

    /// An early warning repeats another alert, and ends with that one's all-clear.
    fn is_source_cleared(&self, reader: &Reader<'_>, alert: &Alert) -> Result<bool, ServiceError> {
        let Some(source) = alert.warns_of.as_deref().and_then(|id| ObjectUuid::parse_hyphenated(id).ok()) else {
            return Ok(false);
        };
        Ok(self.alerts.find_entry(reader, &source)?.is_some_and(|source| source.cleared))
    }

    /// The constituents that a warning concerns by what a staff member's `reader` sees, those with a named asset first.
    /// `None` if it is hidden, cleared or TLP:RED. Not all of them may read it: see [`Self::find_open_warning`].
    pub fn find_warned_accounts(
        &self,
        reader: &Reader<'_>,
        id: &ObjectUuid,
    ) -> Result<Option<Vec<WarnedAccount>>, ServiceError> {
        let open = self.alerts.find_entry(reader, id)?.filter(|entry| !entry.cleared);
        let Some(alert) = open.and_then(|entry| entry.alert) else { return Ok(None) };
        if self.is_source_cleared(reader, &alert)? {
            return Ok(None);
        }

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
