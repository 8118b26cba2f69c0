//! `cresset lookup`: all that is known about one value, tag or topic, or the known values of a log.
//!
//! With `--file`, the log stays in this process; the hub gets only its values.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use clap::{ArgGroup, Args};
use cresset_api::client::{ClientError, ControlClient};
use cresset_api::output::pluralise_count;
use cresset_api::reading::AccountScopedRequest;
use cresset_api::{CommandError, CommandResult, ExitCode, Output, Table};
use cresset_hub::text::{escape_untrusted, format_utc_time};
use cresset_interop::topic::TopicKind;
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use serde::Serialize;

use super::related::{format_object_title, format_reporter};
use crate::control::{LAYER, LOOK_UP_VALUES, PROFILE, REPORT_SIGHTINGS};
use crate::export::LayerRequest;
use crate::logs::{LogReport, check_log};
use crate::lookup::{RED_NOT_SEARCHED, ReportGroup, group_by_report, is_plain_text_value};
use crate::profile::{EntityProfile, ProfileRequest, ProfileVerdict, SubjectProfile};
use crate::sightings::{SightingRequest, SightingResponse};

/// The text shows this many topics of a kind.
const TOPICS_SHOWN: usize = 12;

/// The arguments of `cresset lookup`.
#[derive(Clone, Debug, Args)]
#[command(group(ArgGroup::new("subject").required(true).args(["value", "tag", "topic", "name", "file"])))]
pub struct LookupArguments {
    /// An address, network, domain, URL, hash, CVE id or ATT&CK id, defanged or not, or the name of an actor or malware.
    value: Option<String>,
    /// Find the known values in a text log of any layout, also in gzip; `-` is standard input.
    #[arg(long, value_name = "LOG", conflicts_with = "limit")]
    file: Option<PathBuf>,
    /// Report the hits of `--file` as seen now. The hubs that have the values are told, as far as their labels allow.
    #[arg(long, requires = "file", conflicts_with_all = ["value", "tag", "topic", "name", "account"])]
    report_sightings: bool,
    /// Look up a complete tag instead of a value.
    #[arg(long)]
    tag: Option<String>,
    /// Look up a name that appears in titles and texts, such as a campaign name.
    #[arg(long, value_name = "WORDS")]
    name: Option<String>,
    /// Look up an actor, malware, campaign, technique, vulnerability or product, such as `actor:APT28`.
    #[arg(long, value_name = "KIND:NAME")]
    topic: Option<String>,
    /// Print the techniques of `--topic` as a layer for the ATT&CK Navigator.
    #[arg(long, requires = "topic", conflicts_with_all = ["value", "tag", "name", "file", "limit"])]
    navigator_layer: bool,
    /// The part of ATT&CK for the layer, such as `ics-attack` [default: the one with the most techniques].
    #[arg(long, requires = "navigator_layer")]
    domain: Option<String>,
    /// Number of matching objects to list, at most 200 [default: 20].
    #[arg(long)]
    limit: Option<usize>,
    /// Show only what this account may see [default: what a person in your own organisation may see].
    #[arg(long, value_name = "NAME")]
    account: Option<String>,
}

/// Runs `cresset lookup`.
pub fn run_lookup_command(client: &ControlClient, arguments: &LookupArguments, output: Output) -> CommandResult {
    let LookupArguments { value, file, report_sightings, tag, topic, name, navigator_layer, domain, limit, account } =
        arguments.clone();
    if let Some(file) = file {
        return check_log_file(client, &file, account, report_sightings, output);
    }
    if navigator_layer {
        let request = LayerRequest { topic: topic.unwrap_or_default(), domain };
        let layer = client.call(LAYER, &AccountScopedRequest { account, request })?;
        return output.print_success(&layer, |layer| format!("{layer:#}"));
    }

    let is_name = topic.is_some() || value.as_deref().is_some_and(is_plain_text_value);
    let request = ProfileRequest { value, tag, topic, name, limit };
    let profile = client.call(PROFILE, &AccountScopedRequest { account, request })?;
    output.print(&profile, format_profile);
    if profile.verdict == ProfileVerdict::Unknown && !output.json {
        eprintln!("{RED_NOT_SEARCHED}");
        if is_name {
            eprintln!("hint: to find a name in titles, texts and synonyms, use `cresset lookup --name WORDS`");
        }
    }

    Ok(match (profile.verdict, profile.coverage.incomplete) {
        (ProfileVerdict::Unknown, false) => ExitCode::NotFound,
        (ProfileVerdict::Unknown, true) => ExitCode::Integrity,
        _ => ExitCode::Ok,
    })
}

/// Formats a profile for the terminal: the verdict first, and then the evidence in sections.
fn format_profile(profile: &SubjectProfile) -> String {
    let name = escape_untrusted(&profile.name);
    let verdict = profile.verdict.label();
    let score = profile.score.map_or_default(|score| format!(", score {score}"));
    let explanation = format!("{} {}", escape_untrusted(&profile.explanation), profile.coverage.describe());

    let mut sections = build_reporter_table(profile).render_section("Reported by");
    sections += &build_sighting_table(profile).render_section("Sightings");
    sections += &build_co_occurrence_table(profile).render_section("Seen with");
    sections += &build_object_table(profile).render_section("Objects");

    let identity = profile.entity.as_ref().map_or_default(format_entity_identity);
    let details = profile.entity.as_ref().map_or_default(format_entity_techniques_and_mentions);
    let blocking = profile.blocking.as_ref().map_or_default(|blocking| blocking.describe() + ".\n");
    format!(
        "{name} ({}): {verdict}{score}\n{}\n{blocking}{identity}{sections}{details}",
        profile.kind,
        explanation.trim_end()
    )
}

fn build_reporter_table(profile: &SubjectProfile) -> Table {
    let mut table = Table::new(4);
    for tally in &profile.reporters {
        let times = if tally.first == tally.last {
            format_utc_time(tally.first)
        } else {
            format!("{} to {}", format_utc_time(tally.first), format_utc_time(tally.last))
        };
        let from =
            format_reporter(tally.country.as_deref(), tally.imported_from.as_deref(), tally.organisation.as_deref());
        table.add_row([&pluralise_count(tally.objects, "object"), &times, &from]);
    }
    table
}

fn build_sighting_table(profile: &SubjectProfile) -> Table {
    let mut table = Table::new(4);
    for tally in &profile.sightings {
        let hub =
            if tally.this_hub { "this hub".to_owned() } else { format_reporter(tally.country.as_deref(), None, None) };
        let counts =
            format!("{} seen, {} false positive, {} expired", tally.seen, tally.false_positives, tally.expired);
        table.add_row([&hub, &counts, &format!("last {}", format_utc_time(tally.last))]);
    }
    table
}

/// Lists the topics, by kind, and the values that occur together with the profile's subject.
fn build_co_occurrence_table(profile: &SubjectProfile) -> Table {
    let mut table = Table::new(4);
    let has_technique_section = profile.entity.as_ref().is_some_and(|entity| !entity.reported_techniques.is_empty());

    for kind in TopicKind::ALL {
        if kind == TopicKind::Technique && has_technique_section {
            continue;
        }

        let topics = Vec::from_iter(profile.seen_with_topics.iter().filter(|topic| topic.kind == kind.name()));
        for topic in topics.iter().take(TOPICS_SHOWN) {
            table.add_row([&topic.kind, &format!("in {}", topic.objects), &topic.name]);
        }
        if topics.len() > TOPICS_SHOWN {
            table.add_row([kind.name(), "", &format!("and {} more; `--json` shows all", topics.len() - TOPICS_SHOWN)]);
        }
    }

    for value in &profile.seen_with_values {
        table.add_row([&value.kind, &format!("in {}", value.objects), &value.name]);
    }
    table
}

/// Lists the matching objects, the latest report first, each with any other name by which it calls the subject.
fn build_object_table(profile: &SubjectProfile) -> Table {
    let mut objects = Vec::from_iter(&profile.objects);
    objects.sort_by_key(|object| std::cmp::Reverse(object.reported_at));

    let mut table = Table::new(4);
    for object in objects {
        let mut label = format_object_title(object);
        if let Some(entity) = &profile.entity
            && let Some(spellings) = entity.spellings.get(&object.uuid)
        {
            let names = spellings.join(", ");
            if names != profile.name {
                label += &format!(" (as {names})");
            }
        }
        if let Some(comment) = profile.comments.get(&object.uuid) {
            label += &format!(": {comment}");
        }
        table.add_row([&object.uuid, object.tlp.label(), &object.format_reported_day(), &label]);
    }
    table
}

/// Formats what catalogues say about an entity: its ids, aliases and links to other entities.
fn format_entity_identity(entity: &EntityProfile) -> String {
    let table = build_identity_table(entity);
    let mut candidates = Table::new(4);
    for topic in &entity.candidates {
        candidates.add_row([topic]);
    }

    let notice = entity.notice.as_deref().map_or_default(|notice| escape_untrusted(notice) + "\n");
    notice
        + &candidates.render_section("The name is an alias of each of these")
        + &table.render_section("What catalogues say")
}

/// Tabulates what catalogues say about an entity, such as a threat actor or a technique. Empty rows are left out.
///
/// This is the "who is this?" part of `cresset lookup`. Catalogues are reference works such as MITRE ATT&CK.
fn build_identity_table(entity: &EntityProfile) -> Table {
    // Reports under an alias that can also mean another entity are not counted, so such aliases get their own row.
    let (own, shared): (Vec<_>, Vec<_>) = entity.aliases.iter().partition(|alias| alias.also_means.is_empty());
    let own_aliases = Vec::from_iter(own.iter().map(|alias| alias.name.as_str()));
    let shared_aliases =
        Vec::from_iter(shared.iter().map(|alias| format!("{} (also {})", alias.name, alias.also_means.join(", "))));

    // Tactics, the attacker's goals such as "Initial Access", are shown only for a technique.
    let mut tactics = Vec::new();
    if entity.topic.starts_with("technique:") {
        tactics.extend(entity.tactics.iter().map(|tactic| tactic.name.as_str()));
    }

    let rows = [
        ("ATT&CK id", entity.id.clone().unwrap_or_default()),
        ("former ids", entity.former_ids.join(", ")),
        ("also known as", own_aliases.join(", ")),
        ("not counted", shared_aliases.join(", ")),
        ("tactics", tactics.join(", ")),
        ("part of", join_topic_names(entity.parent.as_slice())),
        ("sub-techniques", join_topic_names(&entity.sub_techniques)),
        ("software", join_topic_names(&entity.uses)),
        ("used by", join_topic_names(&entity.used_by)),
        ("catalogues", entity.catalogues.join(", ")),
    ];

    let mut table = Table::new(4);
    for (name, value) in rows.iter().filter(|(_, value)| !value.is_empty()) {
        table.add_row([name, value]);
    }
    table
}

/// Joins the names of topics that are written as `KIND:NAME`.
fn join_topic_names(topics: &[String]) -> String {
    Vec::from_iter(topics.iter().map(|topic| topic.split_once(':').map_or("", |(_, name)| name))).join(", ")
}

/// The entity's techniques, and the objects that only mention it.
fn format_entity_techniques_and_mentions(entity: &EntityProfile) -> String {
    let mut reported = Table::new(4);
    for entry in &entity.reported_techniques {
        reported.add_row([&entry.id, &format!("in {}", entry.objects), &entry.name]);
    }
    let mut catalogued = Table::new(4);
    for entry in &entity.catalogue_techniques {
        catalogued.add_row([&entry.id, &entry.name]);
    }
    let mut mentions = Table::new(4);
    for entry in &entity.mentioned_in {
        mentions.add_row([&entry.uuid, entry.tlp.label(), &entry.format_reported_day(), &format_object_title(entry)]);
    }

    let count = pluralise_count(entity.catalogue_techniques.len(), "technique");
    mentions.render_section("Only mentioned in")
        + &reported.render_section("Techniques that reports state")
        + &catalogued.render_section(&format!("{count} in {}", entity.uses_from.join(" and ")))
}

/// The text shows this many reports in each section, and values of each report. JSON has all.
const GROUPS_SHOWN: usize = 50;
const VALUES_SHOWN: usize = 20;

#[derive(Serialize)]
struct LogOutput {
    #[serde(flatten)]
    report: LogReport,
    #[serde(skip_serializing_if = "Option::is_none")]
    sightings: Option<SightingResponse>,
}

fn check_log_file(
    client: &ControlClient,
    path: &Path,
    account: Option<String>,
    reports_sightings: bool,
    output: Output,
) -> CommandResult {
    let mut failure: Option<ClientError> = None;
    let report = check_log(open_with_progress(path)?, &mut |request| {
        let response = client.call(LOOK_UP_VALUES, &AccountScopedRequest { account: account.clone(), request });
        response.map_err(|error| failure.insert(error).to_string())
    });

    let hits = Vec::from_iter(report.list_hits().map(|row| row.value.clone()));
    let has_hits = !hits.is_empty();
    let mut result = LogOutput { report, sightings: None };
    if reports_sightings && has_hits && result.report.error.is_none() {
        match client.call(REPORT_SIGHTINGS, &SightingRequest { values: hits }) {
            Ok(response) => result.sightings = Some(response),
            Err(error) => failure = Some(error),
        }
    }

    // The hits so far come before any error.
    if result.report.checked_values > 0 || result.report.error.is_none() {
        output.print(&result, format_result);
    }
    if let Some(error) = failure {
        let error = CommandError::from(error);
        // An unknown account must not exit as a log without hits does.
        return Err(if error.exit_code() == ExitCode::NotFound {
            CommandError::NoResult(Box::new(error))
        } else {
            error
        });
    }
    if let Some(cause) = result.report.error {
        let hint = "the log was not checked to its end, and no sighting was reported";
        return Err(CommandError::input_error(path, cause, hint));
    }

    Ok(match (has_hits, result.report.known.incomplete || result.report.statistics.unread_lines > 0) {
        (true, _) => ExitCode::Ok,
        (false, false) => ExitCode::NotFound,
        (false, true) => ExitCode::Integrity,
    })
}

/// Opens a file or standard input. The progress appears only on a terminal.
fn open_with_progress(path: &Path) -> Result<Box<dyn Read>, CommandError> {
    // A missing file must not exit as a log without hits does.
    let unreadable = |error| CommandError::NoResult(Box::new(CommandError::file_error(path, error)));
    let (input, size): (Box<dyn Read>, _) = if path == Path::new("-") {
        (Box::new(io::stdin()), 0)
    } else {
        let file = File::open(path).map_err(unreadable)?;
        let size = file.metadata().map_err(unreadable)?.len();
        (Box::new(file), size)
    };

    let template = if size == 0 { "{spinner} {bytes} read" } else { "{bar:40} {bytes} of {total_bytes}, {eta} left" };
    let style = ProgressStyle::with_template(template).unwrap_or_else(|_| ProgressStyle::default_bar());
    let bar = ProgressBar::new(size).with_style(style).with_finish(ProgressFinish::AndClear);
    Ok(Box::new(bar.wrap_read(input)))
}

fn format_result(LogOutput { report, sightings }: &LogOutput) -> String {
    let groups = group_by_report(&report.known);
    let (hits, others) = groups.split_at(groups.partition_point(|group| group.is_hit));

    let hit_count = report.list_hits().count();
    let mut text = match hit_count {
        0 => format!("{}.", report.describe_absence()),
        _ => format!("{} from {}.", pluralise_count(hit_count, "hit"), pluralise_count(hits.len(), "report")),
    };
    text += &format!(" {}\n", report.describe_extent());
    if hit_count == 0 {
        text += &format!("{RED_NOT_SEARCHED}\n");
    }
    if let Some(unread) = report.describe_unread() {
        text += &format!("INCOMPLETE: {unread}\n");
    }
    if report.known.incomplete {
        text += "INCOMPLETE: this hub cannot read some of its objects; `cresset doctor` says what to do\n";
    }

    text += &format_groups(report, hits);
    if !others.is_empty() {
        let count = pluralise_count(report.known.values.len() - hit_count, "value");
        text += &format!("\nSet apart as stale, benign or only context: {count}.\n{}", format_groups(report, others));
    }

    if let Some(SightingResponse { reported, skipped }) = sightings {
        text += &format!("\nReported {}.\n", pluralise_count(*reported, "sighting"));
        if !skipped.is_empty() {
            let values = escape_untrusted(&cresset_api::output::join_abridged(skipped, VALUES_SHOWN));
            text += &format!("Not reported, because no attribute has exactly the value: {values}\n");
        }
    }
    text
}

fn format_groups(report: &LogReport, groups: &[ReportGroup<'_>]) -> String {
    let mut text = String::from_iter(groups.iter().take(GROUPS_SHOWN).map(|group| format_group(report, group)));
    if groups.len() > GROUPS_SHOWN {
        text += &format!("\nand {} more reports; `--json` shows all\n", groups.len() - GROUPS_SHOWN);
    }
    text
}

fn format_group(report: &LogReport, group: &ReportGroup<'_>) -> String {
    let object = group.object;
    let from = super::related::format_origin(object);
    let facts = [group.names(), object.format_reported_day(), from, object.tlp.label().to_owned(), object.uuid.clone()];
    let facts = Vec::from_iter(facts.into_iter().filter(|fact| !fact.is_empty())).join("  ");
    let mut text = format!("\n{}\n  {}\n", escape_untrusted(group.title()), escape_untrusted(&facts));

    for value in group.values.iter().take(VALUES_SHOWN) {
        let Some(found) = report.occurrences.get(value.position) else { continue };
        let lines = pluralise_count(usize::try_from(found.lines).unwrap_or(usize::MAX), "line");
        let state = match &value.row.blocking {
            _ if !group.is_hit => value.row.verdict.label(),
            Some(blocking) if blocking.blocked => "blocked",
            _ => "not blocked",
        };

        let mut row = Table::new(2);
        row.add_row([&value.row.value, &lines, state, value.comment.unwrap_or_default()]);
        text += &row.render();
        text += &format!("    line {}: {}\n", found.first_line, escape_untrusted(&found.excerpt));
    }
    if group.values.len() > VALUES_SHOWN {
        text += &format!("  and {} more values; `--json` shows all\n", group.values.len() - VALUES_SHOWN);
    }
    text
}
