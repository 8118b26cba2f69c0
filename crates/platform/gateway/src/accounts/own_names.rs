//! Collects the names that may contain a constituent's domain, such as `soc@grid.example`, to keep that domain off block lists.

use std::collections::{BTreeMap, BTreeSet};

use super::Account;

/// Returns the registered domains, plus the names of each organisation, its administrators and its oldest account. Only names that
/// contain a dot are included.
///
/// Operators chose these names. Other accounts are named by an administrator, who could exempt any domain that way. Registered
/// networks are not exempted, because attacks also come from a provider's networks.
pub(super) fn collect_names_exempt_from_blocking<'a>(accounts: impl Iterator<Item = &'a Account>) -> Vec<String> {
    let mut by_organisation: BTreeMap<[u8; 16], Vec<&Account>> = BTreeMap::new();
    for account in accounts {
        by_organisation.entry(account.organisation.uuid.0).or_default().push(account);
    }

    let mut names: BTreeSet<&str> = BTreeSet::new();
    for accounts in by_organisation.values().filter(|accounts| accounts.iter().any(|account| account.is_enabled())) {
        let oldest = accounts.iter().min_by_key(|account| (account.created.0, !account.administers));
        for account in accounts.iter().filter(|account| account.administers).chain(oldest) {
            names.extend([account.organisation.name.as_str(), account.name.as_str()]);
        }
        let assets = accounts.iter().copied().find_map(|account| account.assets.as_deref());
        names.extend(assets.into_iter().flat_map(|assets| assets.domains()));
    }

    names.into_iter().filter(|name| name.contains('.')).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use cresset_protocol::ids::{ObjectUuid, UnixSeconds};

    use super::*;
    use crate::accounts::Organisation;

    fn account(name: &str, organisation: &str, created: u64) -> Account {
        let uuid = ObjectUuid([organisation.len() as u8; 16]);
        let organisation = Organisation { uuid, name: organisation.to_owned(), sector: None, public_body: false };
        Account { created: UnixSeconds(created), ..Account::for_connector(name, organisation) }
    }

    #[test]
    fn only_names_that_an_operator_chose_count() {
        let accounts = [
            account("late@attacker.example", "Grid", 2),
            account("soc@Grid.example", "Grid", 1),
            account("firewall", "bank.example", 1),
            Account { disabled: Some(UnixSeconds(5)), ..account("soc@former.example", "Former", 1) },
        ];
        assert_eq!(collect_names_exempt_from_blocking(accounts.iter()), ["bank.example", "soc@Grid.example"]);
    }
}
