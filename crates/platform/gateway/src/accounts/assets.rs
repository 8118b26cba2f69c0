//! Registers a constituent's networks, domains and products.
//!
//! Assets belong to the organisation and decide which victims its accounts see. Only operators can change them, and accounts added
//! by a constituent's administrator inherit them.

use std::collections::BTreeSet;

use cresset_interop::assets::{Asset, Assets};
use serde::{Deserialize, Serialize};

use super::recording::record_account_change;
use super::types::AssetLists;
use super::{Account, AccountAdmin, AccountError, AccountIndex};

/// What to do with the assets of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AssetChange {
    Add,
    Remove,
    /// Replace all assets with the given ones.
    Replace,
    /// Remove all assets, so that the organisation sees no victims. The request must list no assets.
    Clear,
}

/// `POST /v1/accounts/assets`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AssetRequest {
    /// What to do.
    pub order: AssetChange,
    /// Hexadecimal id of any account of the organisation.
    pub account: String,
    /// The assets, not necessarily in canonical form.
    #[serde(default)]
    pub assets: AssetLists,
}

/// The assets of an account's organisation.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct OrganisationAssets {
    /// The organisation's name.
    pub organisation: String,
    /// How many accounts share the assets.
    pub accounts: usize,
    /// Whether the account has a need to know. Without one, the baseline policy hides all victim data from it.
    pub need_to_know: bool,
    /// The entries in canonical form.
    pub assets: AssetLists,
}

impl AccountAdmin {
    /// The assets of the organisation of the account with this hexadecimal id.
    pub fn describe_organisation_assets(&self, account: &str) -> Result<OrganisationAssets, AccountError> {
        describe_assets(&self.accounts.snapshot(), account)
    }

    /// Changes an organisation's assets on behalf of the operator with this Unix user id. This call blocks.
    pub fn change_assets(&self, uid: u32, request: &AssetRequest) -> Result<OrganisationAssets, AccountError> {
        let given = request.assets.parse()?;
        let answer = self.accounts.run_transaction(|edit| {
            let account = find_constituent(edit.index(), &request.account)?;
            let organisation = account.organisation.uuid;
            let assets = apply_asset_change(account.assets.as_deref(), request.order, given)?;
            edit.set_assets(organisation, assets)?;
            describe_assets(edit.index(), &request.account)
        })?;
        tracing::info!(account = request.account, uid, "the assets of an account's organisation were changed");

        if let Ok(account) = self.accounts.snapshot().find_by_name_or_id(&request.account) {
            record_account_change(&self.hub, uid, "assets", account);
        }
        Ok(answer)
    }
}

/// Returns an organisation's assets (networks, domains and products) after applying `change` with the `given` ones.
fn apply_asset_change(
    old: Option<&Assets>,
    change: AssetChange,
    given: BTreeSet<Asset>,
) -> Result<Assets, AccountError> {
    let existing = old.map(Assets::entries).unwrap_or_default().iter().cloned();

    match change {
        // Clearing takes no list, and every other change needs one.
        AssetChange::Clear if given.is_empty() => Ok(Assets::default()),
        AssetChange::Clear => Err(AccountError::invalid("a request to clear the assets must not list any")),
        _ if given.is_empty() => Err(AccountError::invalid("no network, domain or product is given")),
        AssetChange::Add => Ok(existing.chain(given).collect()),
        AssetChange::Replace => Ok(given.into_iter().collect()),
        AssetChange::Remove => {
            // Fail on an asset that is not registered, so that a typing error does not pass for a removal.
            if let Some(unknown) = given.iter().find(|asset| !old.is_some_and(|old| old.has(asset))) {
                let kind = unknown.kind().name();
                let message = format!("the {kind} `{unknown}` is not registered: name an entry as it is listed");
                return Err(AccountError::invalid(message));
            }
            Ok(existing.filter(|asset| !given.contains(asset)).collect())
        }
    }
}

fn find_constituent<'i>(index: &'i AccountIndex, name_or_id: &str) -> Result<&'i Account, AccountError> {
    let account = index.find_by_name_or_id(name_or_id)?;
    if !account.is_constituent() {
        return Err(AccountError::invalid("only constituents have assets: give the id of a constituent's account"));
    }
    Ok(account)
}

fn describe_assets(index: &AccountIndex, id: &str) -> Result<OrganisationAssets, AccountError> {
    let account = find_constituent(index, id)?;
    Ok(OrganisationAssets {
        organisation: account.organisation.name.clone(),
        accounts: index.organisation_accounts(account.organisation.uuid).filter(|other| other.is_constituent()).count(),
        need_to_know: account.need_to_know,
        assets: AssetLists::from_assets(account.assets.as_deref()),
    })
}
