//! `cresset status` and `cresset peers`.

use cresset_api::client::Client;
use cresset_api::{Outcome, Output};

use super::text;

pub fn peers(client: &Client, output: Output) -> Outcome {
    output.finish(&client.get("/v1/peers")?, text::peers)
}

pub fn status(client: &Client, output: Output) -> Outcome {
    output.finish(&client.get("/v1/status")?, text::status)
}
