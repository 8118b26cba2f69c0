//! An account: somebody behind this hub, what policy knows of them, and what they may do.

use std::collections::BTreeSet;
use std::ops::Not;

use cresset_hub::access::AccountId;
use cresset_policy::input::Sector;
use cresset_policy::{Client, ClientKind};
use cresset_protocol::ids::{GroupId, ObjectUuid, SpkiDigest, UnixSeconds};
use minicbor::{Decode, Encode};

use super::api_key::KeyDigest;

/// Keys of one account that count at a time: the current one, and those that are being replaced.
pub(crate) const KEYS_MAX: usize = 4;
/// Longest name of a person, system or organisation.
pub(crate) const NAME_BYTES_MAX: usize = 200;

/// Somebody who may call the national side.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub(crate) struct Account {
    /// Its pseudonym.
    #[n(0)]
    pub(crate) id: AccountId,
    /// Name of the person or system, for the operator. Erased with the account.
    #[n(1)]
    pub(crate) name: String,
    /// The organisation that it belongs to.
    #[n(2)]
    pub(crate) organisation: Organisation,
    /// What it is to policy.
    #[n(3)]
    pub(crate) kind: ClientKind,
    /// Personal clearance for TLP:RED.
    #[n(4)]
    pub(crate) cleared: bool,
    /// Need to know of TLP:AMBER.
    #[n(5)]
    pub(crate) need_to_know: bool,
    /// Sharing groups whose content reaches it.
    #[n(6)]
    pub(crate) groups: BTreeSet<GroupId>,
    /// Digests of its API keys.
    #[n(7)]
    pub(crate) keys: Vec<AccountKey>,
    /// Key of its client certificate.
    #[n(8)]
    pub(crate) certificate: Option<SpkiDigest>,
    /// When it was made.
    #[n(9)]
    pub(crate) created: UnixSeconds,
    /// Since when it may not call any more.
    #[n(10)]
    pub(crate) disabled: Option<UnixSeconds>,
    /// Whether the hub publishes what it hands in.
    #[n(11)]
    pub(crate) publishes: bool,
    /// Whether it looks after the accounts of its organisation.
    #[cbor(n(12), skip_if = "Not::not")]
    pub(crate) administers: bool,
    /// Who it is to the organisation's identity provider.
    #[n(13)]
    pub(crate) subject: Option<String>,
    /// Whether it hands in what an operator publishes or refuses.
    #[cbor(n(14), skip_if = "Not::not")]
    pub(crate) contributes: bool,
}

/// An organisation as MISP knows it.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub(crate) struct Organisation {
    /// Its UUID in MISP, or one made here.
    #[n(0)]
    pub(crate) uuid: ObjectUuid,
    /// Its name.
    #[n(1)]
    pub(crate) name: String,
    /// Its sector under NIS2.
    #[n(2)]
    pub(crate) sector: Option<Sector>,
    /// A public body rather than a private one.
    #[n(3)]
    pub(crate) public_body: bool,
}

/// A key that counts, and until when.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub(crate) struct AccountKey {
    /// Its digest.
    #[n(0)]
    pub(crate) digest: KeyDigest,
    /// When it was made.
    #[n(1)]
    pub(crate) created: UnixSeconds,
    /// When it ends.
    #[n(2)]
    pub(crate) expires: UnixSeconds,
    /// What it is good for.
    #[cbor(n(3), skip_if = "KeyScope::is_full")]
    pub(crate) scope: KeyScope,
}

/// How much of what an account may do can be done with one of its keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub(crate) enum KeyScope {
    /// All of it: publish, hand in, look after accounts.
    #[default]
    #[n(0)]
    Full,
    /// Reading only: for scripts and feeds, whose keys get lost.
    #[n(1)]
    Read,
}

impl KeyScope {
    fn is_full(&self) -> bool {
        *self == Self::Full
    }
}

impl Account {
    /// A MISP server that this hub gives events to: a system of its own organisation. It has no key, and calls nobody here.
    pub(crate) fn of_link(name: &str, organisation: Organisation) -> Self {
        Self {
            id: AccountId::of_link(name),
            name: name.to_owned(),
            organisation,
            kind: ClientKind::Organisation,
            cleared: false,
            need_to_know: true,
            groups: BTreeSet::new(),
            keys: Vec::new(),
            certificate: None,
            created: UnixSeconds(0),
            disabled: None,
            publishes: false,
            administers: false,
            subject: None,
            contributes: false,
        }
    }

    /// What policy decides on.
    pub(crate) fn client(&self) -> Client {
        Client {
            cleared: self.cleared,
            need_to_know: self.need_to_know,
            sector: self.organisation.sector,
            groups: self.groups.clone(),
            public_body: self.organisation.public_body,
            ..Client::new(self.kind)
        }
    }

    /// Whether it sees nothing, and may do nothing, that another account does not see and may not do: then that one's owner may hold
    /// its key.
    pub(crate) fn is_within(&self, other: &Self) -> bool {
        // Written out, so that a new right has to be thought of here.
        let Self {
            id: _,
            name: _,
            organisation: Organisation { uuid, name: _, sector, public_body },
            kind,
            cleared,
            need_to_know,
            groups,
            keys: _,
            certificate: _,
            created: _,
            disabled: _,
            publishes,
            administers,
            subject: _,
            contributes,
        } = self;
        let theirs = &other.organisation;
        (uuid, sector, public_body, kind) == (&theirs.uuid, &theirs.sector, &theirs.public_body, &other.kind)
            && *cleared <= other.cleared
            && *need_to_know <= other.need_to_know
            && *publishes <= other.publishes
            && *contributes <= other.may_write()
            && *administers <= other.administers
            && groups.is_subset(&other.groups)
    }

    /// Its organisation, as the creator of what it writes.
    pub(crate) fn as_creator(&self) -> cresset_interop::misp::server::Organisation {
        cresset_interop::misp::server::Organisation {
            uuid: self.organisation.uuid,
            name: self.organisation.name.clone(),
        }
    }

    /// Whether it may hand anything in, for the hub or for its operators to publish.
    pub(crate) fn may_write(&self) -> bool {
        self.publishes || self.contributes
    }

    /// Whether it may call at all.
    pub(crate) fn is_enabled(&self) -> bool {
        self.disabled.is_none()
    }
}
