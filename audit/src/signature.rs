//! The exporting hub's signature over a bundle.

use cresset_crypto::Verifier;
use cresset_protocol::ids::{HubId, LogId};
use cresset_protocol::log::bundle_signature::{BundleSignature, Period};
use cresset_protocol::membership::chain::RosterChain;
use cresset_protocol::membership::roster::HubEntry;
use serde::Serialize;

use crate::bundle::{Bundle, BundlePart, format_archive_name};
use crate::formatting::{format_error, format_rfc3339};
use crate::membership::{find_log_entry, format_hub_name};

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
    /// Verifies the signature that a hub put on its export (bundle), with the keys from the member lists in
    /// `chain`. Returns who signed, when, and which period and hubs the export claims to cover. Returns `None` if
    /// the bundle is unsigned, or signed with keys of the hub that were not valid at export time. An error says why
    /// the signature is false.
    pub(crate) fn verify(bundle: &Bundle<'_>, chain: &RosterChain) -> Result<Option<Self>, String> {
        if !bundle.parts().is_empty() {
            return Self::verify_parts(bundle.parts(), chain);
        }
        let Some(bytes) = bundle.signature() else { return Ok(None) };
        let (signature, statement) = BundleSignature::decode(bytes).map_err(format_error)?;

        // The manifest lists the hash of every file, so signing it covers the whole bundle.
        if statement.manifest != bundle.digest() {
            return Err("it covers another manifest, so the bundle was changed after the export".to_owned());
        }

        // The signer is identified by its log. It may vouch only for its own private records.
        let (hub, log) = find_log_entry(chain, &statement.log).ok_or("no roster lists the log that signed")?;
        let manifest = bundle.manifest();
        if has_foreign_private_records(bundle, hub) {
            return Err(format!("{} signed a bundle with another hub's private records", hub.domain));
        }

        // Hubs change their keys over time. Use those that were valid when the bundle was made.
        if !log.keys_at(manifest.created).is_some_and(|keys| signature.is_by(keys, &Verifier)) {
            // The hub's keys of another period prove nothing, but are not a forgery: treat the bundle as unsigned.
            if log.keys.iter().any(|period| signature.is_by(&period.keys, &Verifier)) {
                return Ok(None);
            }
            return Err(format!("it was not made with the keys of {}", hub.domain));
        }

        Ok(Some(Self {
            by: hub.domain.clone(),
            time: manifest.created.0,
            since: statement.period.since.map(|time| time.0),
            until: statement.period.until.map(|time| time.0),
            concerning: statement.hubs.iter().map(|id| format_hub_name(chain, id)).collect(),
            hubs: statement.hubs,
        }))
    }

    /// Verifies every archive of a joined bundle. Returns the last one's signature if all are signed.
    fn verify_parts(parts: &[BundlePart], chain: &RosterChain) -> Result<Option<Self>, String> {
        let mut last = None;
        let mut are_all_signed = true;
        for part in parts {
            let verified = part.reopen(|_, bundle| Ok(Self::verify(bundle, chain))).map_err(format_error)?;
            last = verified.map_err(|why| format!("`{}`: {why}", format_archive_name(&part.path)))?;
            are_all_signed &= last.is_some();
        }
        Ok(if are_all_signed { last } else { None })
    }

    /// Whether the hub signed that the bundle contains every record in `period` that concerns `hubs`.
    pub(crate) fn covers_hubs_and_period(&self, hubs: &[HubId], period: &Period) -> bool {
        let covers_start = self.since.is_none_or(|since| period.since.is_some_and(|requested| since <= requested.0));
        let covers_end = self.until.is_none_or(|until| period.until.is_some_and(|requested| requested.0 <= until));
        covers_start && covers_end && !hubs.is_empty() && hubs.iter().all(|hub| self.hubs.contains(hub))
    }

    /// Returns the command-line options that limit an audit to what this partial bundle covers; `None` for a complete bundle.
    pub(crate) fn format_scope_options(&self) -> Option<String> {
        let ends = [("since", self.since), ("until", self.until)];
        let ends = ends.into_iter().filter_map(|(option, time)| Some(format!("--{option} {}", format_rfc3339(time?))));
        let options: Vec<String> =
            ends.chain(self.concerning.iter().map(|hub| format!("--concerning {hub}"))).collect();
        (!options.is_empty()).then(|| options.join(" "))
    }
}

/// Returns whether the bundle claims as its own a log that is not the signer's.
fn has_foreign_private_records(bundle: &Bundle<'_>, signer: &HubEntry) -> bool {
    let is_signers_log = |id: LogId| signer.logs.iter().any(|log| log.id == id);
    bundle.manifest().logs.iter().any(|listed| listed.own && !is_signers_log(listed.log))
}
