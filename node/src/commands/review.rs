//! `cresset review` and `cresset held`.

use super::{CommandError, Outcome, block_on, files};
use crate::cli::{ReviewAnswerArguments, ReviewCommand};
use crate::client::{Client, Query};
use crate::control::review::{
    AnswerRequest, AnsweredCase, CaseAnswer, CaseSummary, HeldAnswer, ReviewAnswer, ReviewOrder,
};
use crate::exit_code::ExitCode;
use crate::output::{Output, review};

pub(crate) fn run(client: &Client, command: &ReviewCommand, output: Output) -> Outcome {
    match command {
        ReviewCommand::List => {
            let answer: ReviewAnswer = block_on(client.get("/v1/review", Query::default()))?;
            output.print(&answer, review::list);
        }
        ReviewCommand::Show(arguments) => {
            let path = format!("/v1/review/{}", arguments.id);
            let answer: CaseAnswer = block_on(client.get(&path, Query::default()))?;
            output.print(&answer, review::case);
        }
        ReviewCommand::Release(arguments) => {
            let order = ReviewOrder::Release { id: arguments.id, reason: arguments.reason.clone() };
            decide(client, &order, "It is served from now on, and its owner is told.", output)?;
        }
        ReviewCommand::Drop(arguments) => {
            let order = ReviewOrder::Drop { id: arguments.id, reason: arguments.reason.clone() };
            decide(client, &order, "It does not wait any more.", output)?;
        }
        ReviewCommand::Answer(arguments) => return answer(client, arguments, output),
    }
    Ok(ExitCode::Ok)
}

pub(crate) fn held(client: &Client, output: Output) -> Outcome {
    let answer: HeldAnswer = block_on(client.get("/v1/held", Query::default()))?;
    output.print(&answer, review::held);
    Ok(ExitCode::Ok)
}

fn decide(client: &Client, order: &ReviewOrder, words: &str, output: Output) -> Result<(), CommandError> {
    let body = serde_json::to_vec(order).map_err(CommandError::Json)?;
    let answer: CaseSummary = block_on(client.post("/v1/review", Query::default(), body))?;
    output.print(&answer, |case| review::decided(case, words));
    Ok(())
}

fn answer(client: &Client, arguments: &ReviewAnswerArguments, output: Output) -> Outcome {
    let request = AnswerRequest {
        id: arguments.id,
        reason: arguments.reason.clone(),
        label: arguments.label.clone(),
        distribution: arguments.distribution.clone(),
        role: arguments.role.clone(),
        units: arguments.units.clone(),
        document: arguments.out.is_some(),
    };
    let body = serde_json::to_vec(&request).map_err(CommandError::Json)?;
    let answer: AnsweredCase = block_on(client.post("/v1/review/answer", Query::default(), body))?;
    if let Some(path) = &arguments.out {
        let document = answer.document.as_ref().ok_or(CommandError::BadAnswer)?;
        files::write_private(path, document.as_bytes())?;
    }
    output.print(&answer, review::answered);
    Ok(answer.published.as_ref().map_or(ExitCode::Ok, super::publish::exit_code))
}
