//! `cresset --version`.

use cresset_api::Output;
use cresset_network::transport::SUPPORTED_VERSIONS;
use cresset_protocol::suite::Suite;
use cresset_provenance::SCHEMA_VERSION;
use serde::Serialize;

#[derive(Debug, Serialize)]
struct VersionReport {
    version: &'static str,
    /// Lowest and highest wire version that this program speaks.
    protocol: u16,
    protocol_max: u16,
    schema: u32,
    suite: &'static str,
}

pub(crate) fn print_version(output: Output) {
    let version = VersionReport {
        version: env!("CARGO_PKG_VERSION"),
        protocol: SUPPORTED_VERSIONS.min,
        protocol_max: SUPPORTED_VERSIONS.max,
        schema: SCHEMA_VERSION,
        suite: Suite::Hybrid2026.name(),
    };
    output.print(&version, |VersionReport { version, protocol, protocol_max, schema, suite }| {
        format!("cresset {version} (protocol {protocol} to {protocol_max}, schema {schema}, suite {suite})\n")
    });
}
