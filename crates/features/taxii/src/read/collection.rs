//! Collections are views of one pool: everything, everything up to a TLP, or everything for a sharing group.

use cresset_gateway::HubInfo;
use cresset_gateway::accounts::Account;
use cresset_protocol::ids::GroupId;
use cresset_protocol::object::marking::{Marking, Tlp};
use uuid::Uuid;

/// Namespace of collection ids, which are the same at every hub.
const NAMESPACE: Uuid = Uuid::from_u128(0x6f1c_0a7e_52d4_4b19_9a63_c1d2_7e40_b8f5);

#[derive(Clone, Copy, PartialEq, Eq)]
enum CollectionScope {
    All,
    UpTo(Tlp),
    Group(GroupId),
}

#[derive(Clone)]
pub(crate) struct Collection {
    pub(crate) id: Uuid,
    /// Can be used instead of the id in a URL.
    pub(crate) alias: String,
    pub(crate) title: String,
    scope: CollectionScope,
}

impl Collection {
    /// The collections visible to an account. A constituent sees only those of its own sharing groups.
    pub(crate) fn list_for_account(account: &Account, hub: &HubInfo) -> Vec<Self> {
        let id = |alias: &str| Uuid::new_v5(&NAMESPACE, alias.as_bytes());
        let new = |alias: String, title: String, scope| Self { id: id(&alias), alias, title, scope };
        let all = new("all".to_owned(), "Everything".to_owned(), CollectionScope::All);
        let ceilings = [("clear", Tlp::Clear), ("green", Tlp::Green), ("amber", Tlp::Amber)].map(|(name, tlp)| {
            new(format!("tlp-{name}"), format!("Up to {}", tlp.label()), CollectionScope::UpTo(tlp))
        });

        let membership = hub.membership();
        let is_listed = |id| !account.is_constituent() || account.groups.contains(&id);
        let groups = membership.groups.values().filter(|group| is_listed(group.id)).map(|group| {
            let title = format!("Sharing group {}", group.name);
            new(format!("group-{}", group.id), title, CollectionScope::Group(group.id))
        });

        [all].into_iter().chain(ceilings).chain(groups).collect()
    }

    pub(crate) fn is_named(&self, name: &str) -> bool {
        self.alias == name || name.parse() == Ok(self.id)
    }

    /// Only the `all` collection is writable, because markings decide in which other collections an object appears.
    pub(crate) fn is_writable_by(&self, account: &Account) -> bool {
        self.scope == CollectionScope::All && account.may_write()
    }

    pub(super) fn includes(&self, marking: &Marking) -> bool {
        match self.scope {
            CollectionScope::All => true,
            CollectionScope::UpTo(ceiling) => marking.tlp <= ceiling,
            CollectionScope::Group(group) => marking.groups.as_ref().is_some_and(|groups| groups.contains(&group)),
        }
    }
}
