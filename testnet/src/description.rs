//! The JSON that tells scripts about a test network, so that none of them parses a configuration or guesses a path.

use serde_json::{Value, json};

use crate::token;
use crate::topology::{HubSite, Topology};

/// The whole network, with the name and UUID of its sharing group.
pub(crate) fn describe_network(topology: &Topology, group: &str, group_uuid: &str) -> Value {
    json!({
        "directory": topology.root,
        "consortium": topology.consortium,
        "group": { "name": group, "uuid": group_uuid },
        "hubs": topology.hubs.iter().map(describe_hub).collect::<Vec<_>>(),
    })
}

/// Describes one hub of a test network as JSON: its files, process, addresses and accounts. Scripts read this, so
/// that they need not parse a configuration or guess a path. `national` is the HTTPS API that the country's own
/// tools call.
pub(crate) fn describe_hub(site: &HubSite) -> Value {
    let url = |scheme: &str, port: u16| format!("{scheme}://127.0.0.1:{port}");

    // The environment variables that a program needs to find this hub's key store (token).
    let environment = token::environment(&token::configuration_file(site.token_directory()));

    json!({
        "name": site.name,
        "country": site.country,
        "directory": site.directory,
        "config": site.config_file(),
        "socket": site.control_socket_path(),
        "log": site.log_file(),
        "pid": site.pid,
        "environment": environment.into_iter().map(|(name, file)| (name, json!(file))).collect::<Value>(),
        "certificate": site.api_certificate_path(),
        "urls": {
            "national": url("https", site.national_port),
            "metrics": url("http", site.metrics_port),
            "console": site.console_port.map(|port| url("http", port)),
        },
        "ports": {
            "peers": site.port,
            "national": site.national_port,
            "metrics": site.metrics_port,
            "console": site.console_port,
        },
        "accounts": site.accounts,
    })
}
