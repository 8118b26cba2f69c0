//! `cresset lookup`: all that is known about one value, tag or topic.

use clap::{ArgGroup, Args};
use cresset_api::client::ControlClient;
use cresset_api::output::counted;
use cresset_api::reading::AccountScopedRequest;
use cresset_api::{CommandResult, ExitCode, Output, Table};
use cresset_hub::text::{clean, time};

use super::related::{reporter, title};
use crate::control::PROFILE_ROUTE;
use crate::lookup::is_text;
use crate::profile::{ProfileRequest, ProfileVerdict, SubjectProfile};

/// The arguments of `cresset lookup`.
#[derive(Clone, Debug, Args)]
#[command(group(ArgGroup::new("subject").required(true).args(["value", "tag", "topic", "name"])))]
pub struct LookupArguments {
    /// An address, network, domain, URL, hash, CVE id or ATT&CK id, defanged or not.
    value: Option<String>,
    /// Look up a complete tag instead of a value.
    #[arg(long)]
    tag: Option<String>,
    /// Look up a name that appears in titles and texts, such as a campaign name.
    #[arg(long, value_name = "WORDS")]
    name: Option<String>,
    /// Look up an actor, malware, campaign, technique, vulnerability or product, such as `actor:APT28`.
    #[arg(long, value_name = "KIND:NAME")]
    topic: Option<String>,
    /// Number of matching objects to list, at most 200 [default: 20].
    #[arg(long)]
    limit: Option<usize>,
    /// Show only what this account may see [default: what a person in your own organisation may see].
    #[arg(long, value_name = "NAME")]
    account: Option<String>,
}

/// Runs `cresset lookup`.
pub fn run(client: &ControlClient, arguments: &LookupArguments, output: Output) -> CommandResult {
    let LookupArguments { value, tag, topic, name, limit, account } = arguments.clone();
    let is_name = topic.is_some() || value.as_deref().is_some_and(is_text);
    let request = ProfileRequest { value, tag, topic, name, limit };
    let profile: SubjectProfile = client.post(PROFILE_ROUTE, &AccountScopedRequest { account, request })?;
    output.print(&profile, text);
    if is_name && profile.verdict == ProfileVerdict::Unknown && !output.json {
        eprintln!("hint: to find a name in titles, texts and synonyms, use `cresset lookup --name WORDS`");
    }
    Ok(match (profile.verdict, profile.coverage.incomplete) {
        (ProfileVerdict::Unknown, false) => ExitCode::NotFound,
        (ProfileVerdict::Unknown, true) => ExitCode::Integrity,
        _ => ExitCode::Ok,
    })
}

fn text(profile: &SubjectProfile) -> String {
    let mut reporters = Table::new(4);
    for one in &profile.reporters {
        let times =
            if one.first == one.last { time(one.first) } else { format!("{} to {}", time(one.first), time(one.last)) };
        let from = reporter(one.country.as_deref(), one.imported_from.as_deref(), one.organisation.as_deref());
        reporters.row([&counted(one.objects, "object"), &times, &from]);
    }
    let mut sightings = Table::new(4);
    for one in &profile.sightings {
        let hub = if one.this_hub { "this hub".to_owned() } else { reporter(one.country.as_deref(), None, None) };
        let counts = format!("{} seen, {} false positive, {} expired", one.seen, one.false_positives, one.expired);
        sightings.row([&hub, &counts, &format!("last {}", time(one.last))]);
    }
    let mut seen_with = Table::new(4);
    for one in profile.seen_with_topics.iter().chain(&profile.seen_with_values) {
        seen_with.row([&one.kind, &format!("in {}", one.objects), &one.name]);
    }
    let mut objects = Table::new(4);
    for one in &profile.objects {
        objects.row([&one.uuid, one.tlp.label(), &title(one)]);
    }
    let tables = [("Reported by", reporters), ("Sightings", sightings), ("Seen with", seen_with), ("Objects", objects)];
    let sections: String = tables.iter().map(|(title, table)| table.section(title)).collect();
    let score = profile.score.map(|score| format!(", score {score}")).unwrap_or_default();
    let explanation = format!("{} {}", clean(&profile.explanation), profile.coverage.note());
    let name = clean(&profile.name);
    let verdict = profile.verdict.label();
    format!("{name} ({}): {verdict}{score}\n{}\n{sections}", profile.kind, explanation.trim_end())
}
