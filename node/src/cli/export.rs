//! `cresset audit export`, which also works while the hub is stopped.

use std::io::ErrorKind;
use std::os::unix::net::UnixStream;

use cresset_api::Output;
use cresset_api::client::ControlClient;
use cresset_control::export::bundle::export_from_stopped_hub;
use cresset_control::export::{ExportArguments, build_request, export_audit_bundle, render_export};
use cresset_hub::activity::record_offline_action;
use cresset_hub::config::BackendKind;
use cresset_hub::state::clock::system_clock;
use cresset_hub::state::data_dir::DataDir;
use cresset_protocol::log::events::ActionKind;

use crate::cli::error::{NodeCommandResult, NodeError};
use crate::cli::owner::refuse_running_as_root;
use crate::config::Config;
use crate::storage;

/// Exports through the daemon if it is running, otherwise directly from the store, which needs no token.
pub(crate) fn run_export(config: &Config, arguments: &ExportArguments, output: Output) -> NodeCommandResult {
    let has_store = config.hub.storage.backend == BackendKind::Postgres || config.hub.database_dir().exists();
    if !has_store || !is_daemon_stopped(config) {
        return Ok(export_audit_bundle(&ControlClient::new(&config.api.socket), arguments, output)?);
    }

    refuse_running_as_root(config)?;
    let backend = storage::open_for_writing(&config.hub)?;
    let store = storage::open_store(&config.hub, &backend)?;
    let data_dir = DataDir::from_backend(&backend, &config.hub);

    let request = build_request(arguments, None)?;
    let order = format!("export {}", request.directory);
    let response = export_from_stopped_hub(&store, &data_dir, &system_clock(), request).map_err(NodeError::Export)?;
    record_offline_action(&config.hub, ActionKind::Export, order);
    Ok(output.print_success(&response, render_export)?)
}

fn is_daemon_stopped(config: &Config) -> bool {
    UnixStream::connect(&config.api.socket)
        .is_err_and(|error| matches!(error.kind(), ErrorKind::NotFound | ErrorKind::ConnectionRefused))
}
