//! What an operator may do to an account in the console.
//!
//! Managing an account gives access to its key, so an operator cannot manage an account with a permission that they lack. Accounts
//! that publish cannot be managed at all, because the operator could use one to approve their own release.

use std::collections::BTreeSet;

use cresset_gateway::accounts::Account;
use cresset_policy::ClientKind;
use cresset_ui::{FormFields, PageError};

/// Returns why the operator cannot add, enable or change the account, if there is a reason. Staff see TLP:AMBER and every sharing
/// group, so they may always grant access to both.
pub(super) fn explain_why_account_is_unmanageable(operator: &Account, account: &Account) -> Option<&'static str> {
    if account.publishes {
        Some("An account that can publish can also approve releases, so it is managed only on the command line.")
    } else if account.officer {
        Some("An officer's account is managed only on the command line.")
    } else if account.kind == ClientKind::Auditor {
        Some("An auditor reads the access log, which you cannot, so only the command line manages the account.")
    } else if account.cleared && !operator.cleared {
        Some("Only somebody with clearance for TLP:RED can manage an account that has it.")
    } else if account.handles_alerts() && !operator.handles_alerts() {
        Some("Only somebody with the alert role can manage an account that has it.")
    } else {
        None
    }
}

/// Whether the operator may create an API key for the account. Never for a person: the operator could impersonate that colleague.
pub(super) fn may_issue_api_key(operator: &Account, account: &Account) -> bool {
    explain_why_account_is_unmanageable(operator, account).is_none() && account.kind != ClientKind::Person
}

/// A compromised account must be disabled quickly, so an operator may disable any account except their own and auditors'.
pub(super) fn may_disable(operator: &Account, account: &Account) -> bool {
    account.id != operator.id && (account.officer || account.kind != ClientKind::Auditor)
}

/// The permissions that the operator may grant to this kind of account, as `(form value, label)`.
pub(super) fn list_grantable_rights(operator: &Account, kind: ClientKind) -> Vec<(&'static str, &'static str)> {
    let is_constituent = kind == ClientKind::Constituent;
    let all = [
        (is_constituent, ("need-to-know", "Need to know: reads TLP:AMBER")),
        (kind == ClientKind::Person && operator.cleared, ("cleared", "Clearance: opens TLP:RED")),
        (true, ("contributes", "Submits events for review")),
        (is_constituent, ("administers", "Manages its organisation's accounts")),
    ];
    all.into_iter().filter_map(|(is_offered, option)| is_offered.then_some(option)).collect()
}

/// Returns the permissions selected in the form. Fails if one of them was not offered.
pub(super) fn parse_chosen_rights(
    operator: &Account,
    kind: ClientKind,
    form: &FormFields,
) -> Result<BTreeSet<&'static str>, PageError> {
    let offered = list_grantable_rights(operator, kind);
    let find = |name: &String| {
        let right = offered.iter().map(|(right, _)| *right).find(|right| right == name);
        right.ok_or_else(|| PageError::forbidden(format!("You cannot grant `{name}` to this account.")))
    };
    form.get_all("rights").iter().map(find).collect()
}

/// Maps each permission in [`list_grantable_rights`] to its flag in the account.
pub(super) fn permission_flags_mut(account: &mut Account) -> [(&'static str, &mut bool); 4] {
    [
        ("need-to-know", &mut account.need_to_know),
        ("cleared", &mut account.cleared),
        ("contributes", &mut account.contributes),
        ("administers", &mut account.administers),
    ]
}
