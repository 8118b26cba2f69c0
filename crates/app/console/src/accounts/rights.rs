//! What an operator may do to an account in the console.
//!
//! Whoever gets an account's key has its rights, so nobody manages an account with a right that they lack. An account that publishes
//! can make or approve a plan, so nobody manages one at all: they could be their own second person.

use std::collections::BTreeSet;

use cresset_gateway::accounts::Account;
use cresset_policy::ClientKind;
use cresset_ui::{Fields, PageError};

/// Why an operator cannot add, enable or change an account. Staff see TLP:AMBER and every sharing group, so those are theirs to grant.
pub(super) fn obstacle(operator: &Account, account: &Account) -> Option<&'static str> {
    if account.publishes {
        Some("An account that can publish can also approve releases, so it is managed only on the command line.")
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

pub(super) fn require_manageable(operator: &Account, account: &Account) -> Result<(), PageError> {
    obstacle(operator, account).map_or(Ok(()), |reason| Err(PageError::forbidden(reason)))
}

/// With a colleague's key, an operator would read under their name.
pub(super) fn may_give_key(operator: &Account, account: &Account) -> bool {
    obstacle(operator, account).is_none() && account.kind != ClientKind::Person
}

/// A stolen account must be stopped quickly, whatever its rights. But nobody locks out themselves, or those who audit them.
pub(super) fn may_disable(operator: &Account, account: &Account) -> bool {
    account.id != operator.id && account.kind != ClientKind::Auditor
}

/// The values of the field `rights` that an operator is offered for a kind of account, with their texts.
pub(super) fn options(operator: &Account, kind: ClientKind) -> Vec<(&'static str, &'static str)> {
    let is_served = kind == ClientKind::Constituent;
    let all = [
        (is_served, ("need-to-know", "Need to know: reads TLP:AMBER")),
        (kind == ClientKind::Person && operator.cleared, ("cleared", "Clearance: opens TLP:RED")),
        (true, ("contributes", "Submits events for review")),
        (is_served, ("administers", "Manages its organisation's accounts")),
    ];
    all.into_iter().filter_map(|(is_offered, option)| is_offered.then_some(option)).collect()
}

/// The rights that a form asks for. One that was not offered is refused.
pub(super) fn chosen(operator: &Account, kind: ClientKind, form: &Fields) -> Result<BTreeSet<&'static str>, PageError> {
    let offered = options(operator, kind);
    let find = |name: &String| {
        let right = offered.iter().map(|(right, _)| *right).find(|right| right == name);
        right.ok_or_else(|| PageError::forbidden(format!("You cannot grant `{name}` to this account.")))
    };
    form.all("rights").iter().map(find).collect()
}

/// Each right of [`options`], with where an account keeps it.
pub(super) fn flags(account: &mut Account) -> [(&'static str, &mut bool); 4] {
    [
        ("need-to-know", &mut account.need_to_know),
        ("cleared", &mut account.cleared),
        ("contributes", &mut account.contributes),
        ("administers", &mut account.administers),
    ]
}
