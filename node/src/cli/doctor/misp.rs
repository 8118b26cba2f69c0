//! Connection tests of MISP servers and feeds.

use cresset_api::client::ControlClient;
use cresset_misp::connector::ConnectorInfo;
use cresset_misp::control::{LIST, TEST};
use cresset_token::TokenCheck as Finding;

use super::daemon::fetch_for_check;

/// Runs the tests through the running hub, which has the network access.
pub(super) fn check_misp_servers(client: &ControlClient) -> Vec<Finding> {
    match fetch_for_check(client, "misp", LIST) {
        Ok(list) => list.servers.iter().flat_map(|server| test_server(client, server)).collect(),
        Err(unchecked) => vec![unchecked],
    }
}

fn test_server(client: &ControlClient, server: &ConnectorInfo) -> Vec<Finding> {
    let test = match client.call(TEST.at(&server.name), &()) {
        Ok(test) => test,
        Err(error) => return vec![Finding::fail("misp", format!("{}: {error}", server.name), "see the hub's log")],
    };
    if let Some(error) = test.error {
        let remedy = "`cresset connector misp test` says more; docs/guides/misp.md";
        return vec![Finding::fail("misp", format!("{}: {error}", server.name), remedy)];
    }

    let warning =
        |warning: &String| Finding::warn("misp", format!("{}: {warning}", server.name), "see docs/guides/misp.md");
    let answers = Finding::ok("misp", format!("{} answers: {}", server.name, test.version));
    std::iter::once(answers).chain(test.warnings.iter().map(warning)).collect()
}
