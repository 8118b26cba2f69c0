//! `cresset status` and `cresset peer list`.

use cresset_api::client::ControlClient;
use cresset_api::{CommandResult, Output};

use super::text;

pub fn show_peers(client: &ControlClient, output: Output) -> CommandResult {
    output.print_success(&client.call(super::PEERS, &())?, text::render_peers)
}

pub fn show_status(client: &ControlClient, output: Output) -> CommandResult {
    output.print_success(&client.call(super::STATUS, &())?, text::render_status)
}
