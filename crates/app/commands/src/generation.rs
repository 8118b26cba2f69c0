//! `cresset next-generation`.

use std::path::PathBuf;

use clap::Args;
use cresset_api::client::Client;
use cresset_api::recovery::{GenerationAnswer, GenerationReason, GenerationRequest};
use cresset_api::{Outcome, Output, Table, files};

#[derive(Debug, Args)]
pub struct NextGenerationArguments {
    /// Why the current log cannot continue.
    #[arg(long, value_enum)]
    pub(crate) reason: GenerationReason,
    /// Where to write the request.
    #[arg(long, short, value_name = "FILE")]
    pub(crate) out: PathBuf,
}

pub fn next(client: &Client, arguments: &NextGenerationArguments, output: Output) -> Outcome {
    let request = GenerationRequest { reason: arguments.reason };
    let answer: GenerationAnswer = client.post("/v1/generation", &request)?;
    files::write_hex(&arguments.out, &answer.request)?;
    output.finish(&answer, |answer| text(answer, arguments))
}

fn text(answer: &GenerationAnswer, arguments: &NextGenerationArguments) -> String {
    let mut table = Table::new(0);
    table.row(["request", &arguments.out.display().to_string()]);
    table.row(["new log", &format!("{} ({})", answer.origin, answer.log_id)]);
    table.row(["continues", &format!("{} at size {}", answer.continues, answer.size)]);
    if answer.dropped > 0 {
        table.row([
            "dropped",
            &format!("{} leaves; publishes among them are made again in the new log", answer.dropped),
        ]);
    }
    format!(
        "{}\nNext: send it to the officers, who list it with `cresset-pki roster next --generation FILE`. This hub goes on by \
         itself once their roster arrives. Run `cresset backup` now: the new log has new keys.\n",
        table.render()
    )
}
