//! `cresset publish`.

use cresset_policy::Source;
use cresset_policy::plan::file::PLAN_FILE_BYTES_MAX;
use cresset_protocol::limits::OBJECT_BYTES_MAX;
use data_encoding::BASE64;

use super::{CommandError, Outcome, block_on, files, policy};
use crate::api::holds::{HoldAnswer, HoldsAnswer, UndoRequest};
use crate::api::types::PublishAnswer;
use crate::cli::{LaneArgument, PublishArguments, PublishCommand, UndoArguments};
use crate::client::{Client, Query};
use crate::exit_code::ExitCode;
use crate::output::{self, Output};

pub(crate) fn run(client: &Client, arguments: &PublishArguments, output: Output) -> Outcome {
    match (&arguments.command, &arguments.file) {
        (Some(PublishCommand::Waiting), _) => waiting(client, output),
        (Some(PublishCommand::Undo(arguments)), _) => undo(client, arguments, output),
        (None, Some(file)) => publish(client, arguments, file, output),
        // The parser refuses it before.
        (None, None) => Ok(ExitCode::Usage),
    }
}

fn publish(client: &Client, arguments: &PublishArguments, file: &std::path::Path, output: Output) -> Outcome {
    let native = files::read(file, usize::try_from(OBJECT_BYTES_MAX).unwrap_or(usize::MAX))?;
    let plan = arguments.plan.as_ref().map(|plan| files::read(plan, PLAN_FILE_BYTES_MAX)).transpose()?;
    let policies = arguments.policy.as_deref().map(Source::read).transpose()?;
    let lane = match arguments.lane {
        LaneArgument::Urgent => "urgent",
        LaneArgument::Normal => "normal",
    };
    let query = Query::default()
        .with("group", arguments.group.as_ref())
        .with("to", arguments.to.as_ref())
        .with("only", Some(arguments.only))
        .with("lane", Some(lane))
        .with("hold_s", arguments.hold)
        .with("dry_run", Some(arguments.dry_run))
        .with("policy_bytes", policies.as_ref().map(|policies| policies.text().len()))
        .with("plan_out", Some(arguments.plan_out.is_some()))
        .with("plan_bytes", plan.as_ref().map(Vec::len));
    let before = policies.as_ref().map(|policies| policies.text().into()).or(plan).unwrap_or_default();
    let answer = block_on(client.post("/v1/publish", query, [before, native].concat()));
    let answer: PublishAnswer =
        answer.inspect_err(|_| policies.iter().for_each(|source| policy::check::point_out(client, source)))?;
    if let Some(path) = &arguments.plan_out {
        let plan = answer.plan.as_ref().ok_or(CommandError::BadAnswer)?;
        files::write(path, &BASE64.decode(plan.file.as_bytes()).map_err(|_| CommandError::BadAnswer)?)?;
    }
    output.print(&answer, output::publish::text);
    Ok(exit_code(&answer))
}

fn waiting(client: &Client, output: Output) -> Outcome {
    let answer: HoldsAnswer = block_on(client.get("/v1/holds", Query::default()))?;
    output.print(&answer, output::holds::holds);
    Ok(ExitCode::Ok)
}

fn undo(client: &Client, arguments: &UndoArguments, output: Output) -> Outcome {
    let request = UndoRequest { id: arguments.id, reason: arguments.reason.clone() };
    let body = serde_json::to_vec(&request).map_err(CommandError::Json)?;
    let answer: HoldAnswer = block_on(client.post("/v1/holds/undo", Query::default(), body))?;
    output.print(&answer, output::holds::undone);
    Ok(ExitCode::Ok)
}

/// Something refused comes before nothing for anybody, and that before not yet signed or on hold.
pub(super) fn exit_code(answer: &PublishAnswer) -> ExitCode {
    if answer.objects.iter().any(|object| object.refused.is_some()) {
        return ExitCode::Failure;
    }
    if answer.objects.iter().all(|object| object.hubs.iter().all(|hub| hub.released.is_empty())) {
        return ExitCode::NothingReleased;
    }
    if answer.hold.is_some() {
        return ExitCode::Pending;
    }
    let mut leaves =
        answer.objects.iter().flat_map(|object| object.views.iter().map(|view| &view.leaf).chain(&object.release));
    if leaves.any(|leaf| leaf.state == "pending") { ExitCode::Pending } else { ExitCode::Ok }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::types::{HubRelease, LeafPosition, PublishedObject, UnitLabel};

    fn answer(released: usize, state: &str) -> PublishAnswer {
        let unit = |position| UnitLabel { position, label: "attribute url".into(), tlp: "GREEN".into() };
        let hub = HubRelease {
            country: "EE".into(),
            domain: "ee.hub.example".into(),
            released: (0..released).map(unit).collect(),
            held: [].into(),
            carrier: "audience".into(),
        };
        let release =
            LeafPosition { state: state.into(), origin: "o".into(), index: None, size: None, leaf_hash: None };
        PublishAnswer {
            objects: vec![PublishedObject {
                uuid: "u".into(),
                version: 1,
                units: 1,
                hubs: vec![hub],
                views: Vec::new(),
                release: Some(release),
                refused: None,
                unclear: Vec::new(),
                second_person: Vec::new(),
                quality: Default::default(),
                warnings: Vec::new(),
            }],
            plan: None,
            hold: None,
        }
    }

    #[test]
    fn the_exit_code_tells_signed_pending_and_nothing_apart() {
        assert_eq!(exit_code(&answer(1, "signed")), ExitCode::Ok);
        assert_eq!(exit_code(&answer(1, "pending")), ExitCode::Pending);
        assert_eq!(exit_code(&answer(0, "signed")), ExitCode::NothingReleased);
        let mut refused = answer(1, "signed");
        refused.objects[0].refused = Some("it belongs to another hub".into());
        assert_eq!(exit_code(&refused), ExitCode::Failure);
    }
}
