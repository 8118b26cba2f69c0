//! The exporting hub's signature over a bundle.

use cresset_crypto::Verifier;
use cresset_protocol::ids::HubId;
use cresset_protocol::log::bundle_signature::{BundleSignature, Period};
use cresset_protocol::membership::chain::RosterChain;
use serde::Serialize;

use crate::bundle::Bundle;
use crate::membership::log_entry;
use crate::words::{chain as causes, when};

pub use self::VerifiedBundleSignature as Signed; // former name

/// The verified content of a bundle's signature.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct VerifiedBundleSignature {
    /// Domain of the hub.
    pub by: String,
    /// When it was exported, by that hub's clock.
    pub time: u64,
    /// The hub left out private records before this time.
    pub since: Option<u64>,
    /// The hub left out private records after this time.
    pub until: Option<u64>,
    /// The hub left out private records that concern none of these hubs.
    pub concerning: Vec<String>,
    #[serde(skip)]
    hubs: Vec<HubId>,
}

impl VerifiedBundleSignature {
    /// Verifies a bundle's signature. Returns `None` if it is unsigned, or signed with keys that were not valid at export time.
    pub(crate) fn verify(bundle: &Bundle<'_>, chain: &RosterChain) -> Result<Option<Self>, String> {
        let Some(bytes) = bundle.signature() else { return Ok(None) };
        let (signature, statement) = BundleSignature::decode(bytes).map_err(|error| causes(&error))?;
        if statement.manifest != bundle.digest() {
            return Err("it covers another manifest, so the bundle was changed after the export".to_owned());
        }
        let (hub, log) = log_entry(chain, &statement.log).ok_or("no roster lists the log that signed")?;
        let manifest = bundle.manifest();
        if manifest.logs.iter().any(|listed| listed.own && hub.logs.iter().all(|log| log.id != listed.log)) {
            return Err(format!("{} signed a bundle with another hub's private records", hub.domain));
        }
        if !log.keys_at(manifest.created).is_some_and(|keys| signature.is_by(keys, &Verifier)) {
            let is_outdated = log.keys.iter().any(|period| signature.is_by(&period.keys, &Verifier));
            return if is_outdated {
                Ok(None)
            } else {
                Err(format!("it was not made with the keys of {}", hub.domain))
            };
        }
        let roster = chain.current();
        let name = |id: &HubId| roster.hub(id).map_or_else(|| id.to_string(), |hub| hub.domain.clone());
        Ok(Some(Self {
            by: hub.domain.clone(),
            time: manifest.created.0,
            since: statement.period.since.map(|time| time.0),
            until: statement.period.until.map(|time| time.0),
            concerning: statement.hubs.iter().map(name).collect(),
            hubs: statement.hubs,
        }))
    }

    /// Whether the hub signed that the bundle contains every record in `period` that concerns `hubs`.
    pub(crate) fn selects_for(&self, hubs: &[HubId], period: &Period) -> bool {
        let starts = self.since.is_none_or(|since| period.since.is_some_and(|asked| since <= asked.0));
        let ends = self.until.is_none_or(|until| period.until.is_some_and(|asked| asked.0 <= until));
        starts && ends && !hubs.is_empty() && hubs.iter().all(|hub| self.hubs.contains(hub))
    }

    /// Returns the command-line options that limit an audit to what this partial bundle covers; `None` for a complete bundle.
    pub(crate) fn scope_options(&self) -> Option<String> {
        let ends = [("since", self.since), ("until", self.until)];
        let ends = ends.into_iter().filter_map(|(option, time)| Some(format!("--{option} {}", when(time?))));
        let options: Vec<String> =
            ends.chain(self.concerning.iter().map(|hub| format!("--concerning {hub}"))).collect();
        (!options.is_empty()).then(|| options.join(" "))
    }
}
