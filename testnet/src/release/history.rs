//! Runs `history.calls` and `after-backup.calls`: the calls that fill the hubs of a release before they are frozen.

use std::path::Path;

use anyhow::{Context, Result, bail, ensure};

use super::call;
use super::transcript::{Facts, Transcript};
use super::workspace::Workspace;
use crate::eventually::poll_until_some;
use crate::topology::HubSite;

/// Facts of a call that succeeded.
const SUCCESSES: [&str; 3] = ["exit 0", "status 200", "status 202"];

/// Runs each call at the hub named at the start of its line. The call must succeed and produce the facts listed below it; `PATH =
/// {name}` stores a value in a variable instead.
pub(super) fn run_and_check_calls(workspace: &mut Workspace, sites: &[HubSite], file: &Path) -> Result<()> {
    for (line, expected) in Transcript::parse(&std::fs::read_to_string(file)?)?.steps {
        let (country, call) = line.split_once(' ').unwrap_or_default();
        let site = sites.iter().find(|site| site.country == country);
        workspace.site = site.with_context(|| format!("`{line}` names no hub"))?.clone();
        let done = if call.starts_with(call::EVENTUALLY) {
            poll_until_some("the expected facts", call::DEADLINE, || {
                run_and_check_call(workspace, call, &expected).map(Some)
            })
        } else {
            run_and_check_call(workspace, call, &expected)
        };
        done.with_context(|| format!("`{line}`"))?;
    }
    Ok(())
}

fn run_and_check_call(workspace: &mut Workspace, call: &str, expected: &Facts) -> Result<()> {
    let facts = call::run_transcript_line(workspace, call)?;
    let is_outcome = |fact: &&String| fact.starts_with("exit ") || fact.starts_with("status ");
    let is_failure = |outcome: &&String| !SUCCESSES.contains(&outcome.as_str()) && !expected.contains(*outcome);
    if let Some(outcome) = facts.iter().find(is_outcome).filter(is_failure) {
        bail!("it ended with {outcome}");
    }

    for fact in expected {
        let Some((path, name)) = fact.strip_suffix('}').and_then(|fact| fact.split_once('{')) else {
            ensure!(facts.contains(fact), "`{fact}` is not among {facts:?}");
            continue;
        };
        let value = facts.iter().find_map(|fact| fact.strip_prefix(path));
        let value = value.with_context(|| format!("`{path}` is not among {facts:?}"))?;
        workspace.frozen.variables.insert(name.to_owned(), value.trim_matches('"').to_owned());
    }
    Ok(())
}
