//! Why a value is considered benign and kept off block lists.

use std::fmt::{self, Display, Formatter};
use std::sync::Arc;

use cresset_protocol::ids::Country;

/// What makes a value benign.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum BenignCategory {
    /// A name below which anybody can register others.
    PublicSuffix,
    /// Private, local, multicast and reserved addresses and names.
    SpecialPurpose,
    /// A network that is too wide to be one attacker's.
    WideNetwork,
    /// A root name server.
    RootServer,
    /// A public DNS resolver.
    PublicResolver,
    /// One of the most used domains.
    PopularDomain,
    /// A name or network that many customers share.
    SharedHosting,
    /// A name of the EU's institutions.
    EuInstitution,
    /// The hash of an empty file.
    EmptyFile,
    /// A name or network of the consortium, this hub or a constituent.
    Own,
    /// An operator's entry.
    Operator,
    /// The warning list with this name.
    WarningList(Arc<str>),
    /// A built-in site of a member state or the EU, with its kind: `government`, `e-ID`, `bank` or `CERT`.
    NationalSite(Country, Arc<str>),
    /// A site that the hub with this domain has declared.
    Declared(Arc<str>),
    /// A host that all customers of a tunnel service share.
    TunnelHost,
    /// An address at which one of the largest services serves its users.
    FrontEnd,
}

impl Display for BenignCategory {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::PublicSuffix => "a public suffix",
            Self::SpecialPurpose => "reserved for a special purpose",
            Self::WideNetwork => "a very wide network",
            Self::RootServer => "a root name server",
            Self::PublicResolver => "a public DNS resolver",
            Self::PopularDomain => "one of the most used domains",
            Self::SharedHosting => "shared hosting",
            Self::EuInstitution => "a domain of the EU institutions",
            Self::EmptyFile => "the hash of an empty file",
            Self::Own => "the consortium's or a constituent's own",
            Self::Operator => "marked as benign by an operator",
            Self::TunnelHost => "shared by all customers of a tunnel service",
            Self::FrontEnd => "a front end of one of the largest services",
            Self::NationalSite(country, kind) => return write!(f, "a known {kind} site ({country})"),
            Self::Declared(hub) => return write!(f, "declared as a national site by {hub}"),
            Self::WarningList(name) => return write!(f, "on the warning list `{name}`"),
        })
    }
}

/// How a value relates to the benign entry that it matches.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum BenignRelation {
    /// The value equals the entry.
    Same,
    /// It is a subdomain, address or URL of this entry.
    Within(String),
    /// Blocking the value would also block a benign name or address, which is not named as it may be a constituent's.
    Contains,
}

/// Why detection systems must not act on a value. It is displayed as a phrase that can follow "is".
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct BenignReason {
    /// What the entry is.
    pub category: BenignCategory,
    /// How the value relates to it.
    pub relation: BenignRelation,
}

impl BenignReason {
    pub(super) fn from_equal_entry(category: BenignCategory) -> Self {
        Self { category, relation: BenignRelation::Same }
    }

    pub(super) fn from_enclosing_entry(category: &BenignCategory, entry: impl Display) -> Self {
        Self { category: category.clone(), relation: BenignRelation::Within(entry.to_string()) }
    }

    pub(super) fn from_contained_entry(category: &BenignCategory) -> Self {
        Self { category: category.clone(), relation: BenignRelation::Contains }
    }

    /// Turns the reason for a host into the reason for a URL, port or mailbox on that host.
    pub(super) fn inherit_from_host(self, host: impl Display) -> Self {
        if self.relation == BenignRelation::Same { Self::from_enclosing_entry(&self.category, host) } else { self }
    }
}

impl Display for BenignReason {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let category = &self.category;
        match &self.relation {
            BenignRelation::Same => category.fmt(f),
            BenignRelation::Within(entry) => write!(f, "part of {entry}, which is {category}"),
            BenignRelation::Contains => write!(f, "too broad: part of it is {category}"),
        }
    }
}
