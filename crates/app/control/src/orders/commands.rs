//! `cresset peer`, `cresset release` and `cresset orders`.

use clap::{Args, Subcommand};
use cresset_api::client::Client;
use cresset_api::orders::{BrakeAnswer, BrakeOrder, GateWord, OrdersAnswer};
use cresset_api::{Outcome, Output, Table};
use cresset_hub::text::{clean, time};

#[derive(Debug, Subcommand)]
pub enum PeerCommand {
    /// Disconnect a hub and send it nothing. Its log is still replicated through other hubs.
    Block(PeerOrderArguments),
    /// Unblock a hub.
    Unblock(PeerOrderArguments),
}

#[derive(Debug, Args)]
pub struct PeerOrderArguments {
    /// Country, domain or hub id.
    pub(crate) hub: String,
    /// Reason; recorded with your user id.
    #[arg(long, value_name = "TEXT")]
    pub(crate) reason: String,
}

#[derive(Debug, Subcommand)]
pub enum ReleaseCommand {
    /// Stop publishing and serving this hub's content. Receiving continues.
    Stop(ReleaseOrderArguments),
    /// Resume sharing.
    Start(ReleaseOrderArguments),
}

#[derive(Debug, Args)]
pub struct ReleaseOrderArguments {
    /// Reason; recorded with your user id.
    #[arg(long, value_name = "TEXT")]
    pub(crate) reason: String,
}

pub fn peer(client: &Client, command: &PeerCommand, output: Output) -> Outcome {
    let order = match command {
        PeerCommand::Block(it) => BrakeOrder::Block { hub: it.hub.clone(), reason: it.reason.clone() },
        PeerCommand::Unblock(it) => BrakeOrder::Unblock { hub: it.hub.clone(), reason: it.reason.clone() },
    };
    output.finish(&client.post("/v1/brake", &order)?, text)
}

pub fn release(client: &Client, command: &ReleaseCommand, output: Output) -> Outcome {
    let order = match command {
        ReleaseCommand::Stop(arguments) => BrakeOrder::Stop { reason: arguments.reason.clone() },
        ReleaseCommand::Start(arguments) => BrakeOrder::Start { reason: arguments.reason.clone() },
    };
    output.finish(&client.post("/v1/brake", &order)?, text)
}

pub fn orders(client: &Client, output: Output) -> Outcome {
    let answer: OrdersAnswer = client.get("/v1/orders")?;
    output.finish(&answer, |answer| {
        let mut table = Table::headed(0, &["when", "user", "order", "why"]);
        for record in &answer.orders {
            let GateWord { uid, reason, at } = &record.by;
            table.row([&time(*at), &uid.to_string(), &record.order, reason]);
        }
        table.render()
    })
}

fn text(answer: &BrakeAnswer) -> String {
    let by = |word: &GateWord| format!("user {} since {}: {}", word.uid, time(word.at), clean(&word.reason));
    let blocked =
        answer.blocked.iter().map(|hub| format!("{} {} is blocked by {}\n", hub.country, hub.domain, by(&hub.by)));
    let mut text: String = blocked.collect();
    match &answer.stopped {
        Some(word) => text.push_str(&format!("Releases are stopped by {}\n", by(word))),
        None if answer.blocked.is_empty() => {
            text.push_str("Nothing is stopped: releases are enabled, and no hub is blocked.\n")
        }
        None => text.push_str("Releases continue.\n"),
    }
    text
}
