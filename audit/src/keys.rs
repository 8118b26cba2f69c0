//! Formats the consortium's log keys as lines for a witness policy file.

use std::fmt::Write as _;

use cresset_protocol::ids::ConsortiumId;

use crate::bundle::Bundle;
use crate::formatting::format_error;
use crate::source::BundleSource;
use crate::{demand, membership};

/// Returns `log` and `witness` lines for the current log of each active hub in the bundle's verified roster.
///
/// # Errors
/// Returns a message if the bundle cannot be opened or has no valid roster chain.
pub fn policy_lines(source: &dyn BundleSource, consortium: &ConsortiumId) -> Result<String, String> {
    let bundle = Bundle::open(source).map_err(format_error)?;
    let roster = membership::verify_rosters_or_fail(&bundle, consortium)?.current();
    let mut out = format!("# consortium {consortium}, roster version {}\n", roster.version());
    for hub in roster.active_hubs() {
        let newest = hub.current_log().and_then(|log| Some((log, log.keys_at(bundle.manifest().created)?)));
        let Some((log, keys)) = newest else { continue };
        let key = demand::format_verifier_key(&log.origin, keys);
        let _ = write!(out, "# {} {}\nlog {key}\nwitness {} {key}\n", hub.country, hub.domain, hub.domain);
    }
    Ok(out)
}
