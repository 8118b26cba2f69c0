//! What account administration writes to the activity record, and reads from it.

use std::collections::HashMap;

use cresset_hub::activity::{AccountId, Activity, Credential};
use cresset_protocol::log::events::ActionKind;
use cresset_provenance::StoreError;

use super::account::Account;
use super::index::AccountIndex;
use super::types::{AccountSummary, LastUse};
use crate::hub_info::HubInfo;

const IDS_PER_ORDER: usize = 25;

/// Records that `user` has changed an account by `command`, and what the account may do now. Its name is left out,
/// because that is erased with the account.
pub fn record_account_change(hub: &HubInfo, user: u32, command: &str, account: &Account) {
    let text = format!("account {command} {} ({})", account.id, describe_rights_and_keys(account));
    hub.activity().record_order(ActionKind::AccountChange, user, text);
}

/// Records which accounts an import has created or changed. `before` has the keys that it may have replaced.
pub(super) fn record_import(hub: &HubInfo, user: u32, before: &AccountIndex, changed: &[AccountId]) {
    remember_keys(hub, changed.iter().filter_map(|id| before.get(id)).map(|account| &**account));

    for ids in changed.chunks(IDS_PER_ORDER) {
        let ids = Vec::from_iter(ids.iter().map(AccountId::to_string)).join(" ");
        hub.activity().record_order(ActionKind::AccountChange, user, format!("account import {ids}"));
    }
}

fn describe_rights_and_keys(account: &Account) -> String {
    let flags = [
        (account.officer, "officer"),
        (account.assistant, "assistant"),
        (account.cleared, "cleared"),
        (account.need_to_know, "need to know"),
        (account.publishes, "publishes"),
        (account.contributes, "contributes"),
        (account.administers, "administers"),
        (account.handles_alerts(), "alerts"),
    ];

    let mut parts = vec![format!("{:?}", account.kind).to_lowercase()];
    parts.extend(flags.into_iter().filter(|(is_set, _)| *is_set).map(|(_, name)| name.to_owned()));
    parts.extend(account.groups.iter().map(|group| format!("group {group}")));
    parts.extend(account.keys.iter().map(|key| Credential::Key(key.digest.id()).to_string()));
    parts.join(", ")
}

/// Remembers the keys of accounts that are about to lose some, so that later attempts with them can be attributed. A
/// failure is only logged, because it must not prevent the revocation.
pub(super) fn remember_keys<'a>(hub: &HubInfo, accounts: impl IntoIterator<Item = &'a Account>) {
    let mut keys = Vec::new();
    for account in accounts {
        keys.extend(account.keys.iter().map(|key| (key.digest.id(), account.id)));
    }

    if let Err(error) = hub.activity().store_key_owners(&keys) {
        tracing::warn!(%error, "attempts with the keys that are revoked now may not be recorded");
    }
}

/// Fills in when, and from where, each account was last used and last refused. Only operators may see that.
pub(super) fn add_last_uses(hub: &HubInfo, accounts: &mut [AccountSummary]) -> Result<(), StoreError> {
    let mut by_id: HashMap<Option<AccountId>, &mut AccountSummary> =
        accounts.iter_mut().map(|account| (AccountId::parse(&account.id), account)).collect();

    hub.activity().visit_last_uses(&mut |record| {
        let Some(account) = by_id.get_mut(&record.actor.subject.account()) else { return };
        let known = match record.activity {
            Activity::Use { is_refused: true } => &mut account.last_refused,
            _ => &mut account.last_use,
        };

        if known.as_ref().is_none_or(|known| known.at <= record.last.0) {
            let address = record.actor.address.map(|address| address.to_string());
            *known = Some(LastUse { at: record.last.0, address });
        }
    })
}
