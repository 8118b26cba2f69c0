//! The pseudonym of an account.

use std::fmt;

use cresset_crypto::{RandomnessError, random_bytes};
use cresset_protocol::domain;
use minicbor::{Decode, Encode};

/// The pseudonym of an account. Logs and the access log never name a caller in any other way.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cbor(transparent)]
pub struct AccountId(#[cbor(n(0), with = "minicbor::bytes")] [u8; 8]);

impl AccountId {
    /// A random pseudonym.
    pub fn generate() -> Result<Self, RandomnessError> {
        Ok(Self(random_bytes()?))
    }

    /// The pseudonym of a connector. It is derived from the name, so the access log stays readable across restarts.
    pub fn from_connector_name(name: &str) -> Self {
        let mut id = [0; 8];
        id.iter_mut().zip(domain::NATIVE.digest(&[b"link", name.as_bytes()])).for_each(|(to, from)| *to = from);
        Self(id)
    }

    /// The pseudonym as it is stored.
    pub const fn as_bytes(&self) -> &[u8; 8] {
        &self.0
    }

    /// Reads what [`fmt::Display`] writes.
    pub fn parse(text: &str) -> Option<Self> {
        let bytes = data_encoding::HEXLOWER.decode(text.as_bytes()).ok()?;
        bytes.try_into().ok().map(Self)
    }
}

impl fmt::Display for AccountId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&data_encoding::HEXLOWER.encode(&self.0))
    }
}

impl fmt::Debug for AccountId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "AccountId({self})")
    }
}
