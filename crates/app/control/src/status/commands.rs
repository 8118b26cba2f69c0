//! `cresset status` and `cresset peers`.

use cresset_api::client::ControlClient;
use cresset_api::{CommandResult, Output};

use super::text;

pub fn peers(client: &ControlClient, output: Output) -> CommandResult {
    output.finish(&client.get("/v1/peers")?, text::peers)
}

pub fn status(client: &ControlClient, output: Output) -> CommandResult {
    output.finish(&client.get("/v1/status")?, text::status)
}
