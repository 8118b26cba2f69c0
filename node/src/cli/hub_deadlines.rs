//! Loads the deadlines of a hub that may be stopped.

use cresset_cli::deadlines::{Deadline, DeadlineKind};
use cresset_control::status::types::StatusResponse;
use cresset_control::status::{collect_stored_deadlines, parse_certificate_deadline};
use cresset_crypto::Verifier;
use cresset_gateway::listener::{read_pem_certificates, self_signed_certificate_path};
use cresset_hub::state::data_dir::DataDir;
use cresset_protocol::ids::UnixSeconds;

use crate::config::Config;

/// Returns the running hub's list. Reads the files if the hub is stopped, or still runs a version without that list.
pub(super) fn load_deadlines(
    config: &Config,
    home: &DataDir,
    status: Option<&StatusResponse>,
    now: UnixSeconds,
) -> Vec<Deadline> {
    let reported = status.map(|status| status.deadlines.clone()).filter(|all| !all.is_empty());
    reported.or_else(|| read_stored_deadlines(config, home, now)).unwrap_or_default()
}

fn read_stored_deadlines(config: &Config, home: &DataDir, now: UnixSeconds) -> Option<Vec<Deadline>> {
    let me = home.load_manifest().ok()?.value().hub;
    let chain = home.load_roster_chain(now, &Verifier).ok()?;
    Some([collect_stored_deadlines(home, &chain, &me, now), read_certificate_deadlines(config)].concat())
}

/// Reads the certificate files of the listeners that use TLS.
fn read_certificate_deadlines(config: &Config) -> Vec<Deadline> {
    let self_signed = self_signed_certificate_path(&config.gateway_state_dir());
    let listeners = [
        ("[national]", config.national.listen.is_some(), &config.national.certificate),
        ("[console]", config.console.listen.is_some() && !config.console.is_plain_http(), &config.console.certificate),
    ];
    let with_tls = listeners.into_iter().filter(|(_, uses_tls, _)| *uses_tls);
    with_tls
        .filter_map(|(section, _, path)| {
            let chain = read_pem_certificates(path.as_ref().unwrap_or(&self_signed)).ok()?;
            parse_certificate_deadline(DeadlineKind::HttpsCertificate, section, chain.first()?)
        })
        .collect()
}
