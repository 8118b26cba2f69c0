//! `cresset-pki status`: members, expiry dates, pending tasks and the next command. Needs no PIN.

use std::path::Path;

use serde_json::json;

use super::inbox::Inbox;
use super::tasks::TaskOverview;
use super::{Workdir, expiry, online};
use crate::error::Result;
use crate::report::CommandReport;
use crate::roster::SuspendedHubs;
use crate::{clock, roster};

/// Expiry dates shown in text output. Due dates are always shown, and `--json` lists all.
const DATES_SHOWN: usize = 8;

pub(crate) fn run() -> Result<CommandReport> {
    let workdir = Workdir::require()?;
    let inbox = Inbox::read(&workdir, &[])?;
    let input = online::fetch_and_verify(&workdir, inbox, None)?;
    let now = clock::now();
    let outlook = TaskOverview::of(&workdir, &input)?;
    let mut lines = vec![format!("You are `{}`.", workdir.role)];
    let mut members = None;
    let mut dates = Vec::new();
    let mut unknown = Vec::new();
    if let Some(state) = &input.state {
        let chain = &state.chain;
        super::remember(chain)?;
        let suspended = SuspendedHubs::find(chain, &[], &[&workdir.exchange, Path::new(".")])?;
        lines.extend(roster::describe(chain, &suspended, now));
        members = Some(roster::to_json(chain, &suspended, now));
        let all = expiry::all(&workdir, state);
        let shown: Vec<_> = all.iter().enumerate().filter(|(at, one)| *at < DATES_SHOWN || one.is_due(now)).collect();
        lines.push("Expiry dates".to_owned());
        lines.extend(shown.iter().map(|(_, one)| expiry::line(one, now)));
        lines.extend((all.len() > shown.len()).then(|| format!("  and {} later ones", all.len() - shown.len())));
        unknown = expiry::unknown(state);
        lines.extend(unknown.iter().map(|what| format!("  {:<24}  {what}", "unknown")));
        lines.extend((!unknown.is_empty()).then(|| "  The issuing CA's packet has the unknown dates.".to_owned()));
        dates.extend(all.iter().map(|one| json!({ "what": one.what(), "at": one.at, "due": one.is_due(now) })));
    }
    lines.extend(outlook.lines());
    lines.push(outlook.next_line());
    let json = json!({
        "role": workdir.role, "roster": members, "expiry": dates, "waiting": outlook.waiting,
        "warnings": outlook.warnings, "next": outlook.next, "expiry_unknown": unknown,
    });
    Ok(CommandReport::new(lines, json))
}
