//! Findings that do not change the verdict: past silences, clock jumps, and periods without a valid roster.

use std::fmt;

use cresset_protocol::membership::chain::RosterChain;
use serde::Serialize;

use crate::context::ReplayContext;
use crate::formatting::{format_count, format_duration, format_jump, format_rfc3339};
use crate::log::{LogReplay, ReplaysByLog};

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub(crate) enum Notice {
    Silence { origin: String, from: u64, until: u64 },
    ClockJump { origin: String, from: u64, until: u64 },
    ExpiredRoster { version: u64, from: u64, until: u64, releases: u64 },
}

/// The notices that overlap the audited period: the silences and clock jumps of each log, then rosters by version.
pub(crate) fn collect_notices(cx: &ReplayContext<'_>, replays: &ReplaysByLog) -> Vec<Notice> {
    let mut logs: Vec<&LogReplay> = replays.values().filter(|log| cx.scope.contains(&log.listed.log)).collect();
    logs.sort_by_key(|log| log.listed.origin.to_string());

    let mut notices = Vec::new();
    for log in &logs {
        for &(from, until) in &log.records.timeline.silences {
            notices.push(Notice::Silence { origin: log.listed.origin.to_string(), from, until });
        }
        for &(from, until) in &log.records.timeline.clock_jumps {
            notices.push(Notice::ClockJump { origin: log.listed.origin.to_string(), from, until });
        }
    }
    notices.extend(cx.chain.iter().flat_map(|chain| find_expired_rosters(chain, &logs)));

    notices.retain(|notice| overlaps_audited_period(cx, notice));
    notices
}

/// Whether any of the time that `notice` is about lies in the audited period.
fn overlaps_audited_period(cx: &ReplayContext<'_>, notice: &Notice) -> bool {
    let (Notice::Silence { from, until, .. }
    | Notice::ClockJump { from, until, .. }
    | Notice::ExpiredRoster { from, until, .. }) = notice;
    cx.period.since.is_none_or(|start| start.0 <= *until) && cx.period.until.is_none_or(|end| *from <= end.0)
}

fn find_expired_rosters(chain: &RosterChain, logs: &[&LogReplay]) -> Vec<Notice> {
    let rosters = chain.in_force();
    let end_of_logs = logs.iter().map(|log| log.newest.0).max().unwrap_or(0);
    let ends = rosters.iter().skip(1).map(|next| next.body().issued.0).chain([end_of_logs]);

    let mut notices = Vec::new();
    for (roster, replaced) in rosters.iter().zip(ends) {
        let times = logs.iter().filter_map(|log| log.records.expired_releases.get(&roster.digest())).flatten();
        let releases = times.clone().count() as u64;
        // A hub that was away may have used the roster after it was replaced.
        let until = times.copied().fold(replaced, u64::max);
        let from = roster.body().expires.0;
        if from <= until {
            notices.push(Notice::ExpiredRoster { version: roster.version().0, from, until, releases });
        }
    }
    notices
}

impl fmt::Display for Notice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Silence { origin, from, until } => {
                let length = format_duration(until - from);
                write!(
                    f,
                    "{origin} logged nothing from {} until {} ({length})",
                    format_rfc3339(*from),
                    format_rfc3339(*until)
                )
            }
            Self::ClockJump { origin, from, until } => {
                let length = format_jump(until - from);
                let reached = format_rfc3339(*until);
                write!(
                    f,
                    "{origin} shows a clock jump of {length}: its dates reach {reached}, and then go back to {}",
                    format_rfc3339(*from)
                )
            }
            Self::ExpiredRoster { version, from, until, releases } => {
                let start = format_rfc3339(*from);
                let end = format_rfc3339(*until);
                let length = format_duration(until - from);
                write!(f, "roster version {version} expired at {start} and was in use until {end} ({length})")?;

                write!(f, "; the bundles show {} under it in that time", format_count(*releases, "release"))?;
                if *releases > 0 {
                    write!(f, ": see `cresset-audit releases --since {start} --until {end}`")?;
                }
                Ok(())
            }
        }
    }
}
