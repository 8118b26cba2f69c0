//! When the certificates of the HTTPS listeners expire.

use cresset_cli::deadlines::{Deadline, DeadlineKind};
use cresset_control::status::deadlines::parse_certificate_deadline;
use cresset_gateway::listener::{read_pem_certificates, self_signed_certificate_path};

use crate::config::Config;

/// Reads the certificate files of the listeners that use TLS.
pub(super) fn read_certificate_deadlines(config: &Config) -> Vec<Deadline> {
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
