//! When the certificates of the HTTPS listeners expire.

use cresset_cli::deadlines::{Deadline, DeadlineKind};
use cresset_control::status::deadlines::of_certificate;
use cresset_gateway::listener::{certificates, self_signed_path};

use crate::config::Config;

/// Reads the certificate files of the listeners that use TLS.
pub(super) fn read(config: &Config) -> Vec<Deadline> {
    let self_signed = self_signed_path(&config.national_dir());
    let listeners = [
        ("[national]", config.national.listen.is_some(), &config.national.certificate),
        ("[console]", config.console.listen.is_some() && !config.console.is_plain(), &config.console.certificate),
    ];
    let with_tls = listeners.into_iter().filter(|(_, uses_tls, _)| *uses_tls);
    with_tls
        .filter_map(|(section, _, path)| {
            let chain = certificates(path.as_ref().unwrap_or(&self_signed)).ok()?;
            of_certificate(DeadlineKind::HttpsCertificate, section, chain.first()?)
        })
        .collect()
}
