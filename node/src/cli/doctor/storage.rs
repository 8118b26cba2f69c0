//! Checks the storage back end.

use cresset_protocol::diagnostic::Diagnostic;
use cresset_token::TokenCheck as Finding;

use crate::config::Config;
use crate::storage;

const CHECK: &str = "database";

/// Reports nothing for a correctly configured embedded store.
pub(super) fn check_storage(config: &Config) -> Vec<Finding> {
    let judge = |status: String| match config.hub.storage.single_server {
        true => Finding::warn(CHECK, status, "with single_server, acknowledged writes are lost if that server is lost"),
        false => Finding::ok(CHECK, status),
    };
    match storage::check_and_describe_databases(&config.hub) {
        Ok(databases) => databases.into_iter().map(judge).collect(),
        Err(error) => vec![Finding::fail(CHECK, error.problem().one_line(), "see docs/guides/high-availability.md")],
    }
}
