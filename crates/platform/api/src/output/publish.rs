//! Text output of a publish: the result first, then what each hub receives, and with `-v` the units and log entries.
//!
//! Hubs and units with identical results are grouped, and each rule is explained once. Many objects are summarised in a
//! few lines.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::path::Path;

use cresset_hub::publish::queued;
use cresset_hub::publish::response::{
    AffectedObject, DeliveryMethod, HoldResponse, HubRelease, LeafPosition, LeafState, Outcome, PublishResponse,
    PublishedObject, UnitLabel,
};
use cresset_hub::review::quality::QualityFindings;
use cresset_hub::text::{escape_untrusted, format_time_span, format_utc_time};
use cresset_interop::ListLayout;
use serde::Serialize;

use super::table::{Table, format_position_ranges};
use super::{Output, format_byte_size, pluralise_count};
use crate::command_error::{CommandError, ExitCode};

/// More objects are summarised, unless `-v` is given.
const DETAILED_OBJECTS_MAX: usize = 5;

const IDS_MAX: usize = 5;

/// Maximum number of benign values to print; `--json` has more.
const GUARDED_SHOWN_MAX: usize = 50;

/// How many different reasons are named.
const REASONS_MAX: usize = 12;

/// The outcome for one file of a command.
#[derive(Default, Serialize)]
pub struct FileOutcome {
    path: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    format: Option<&'static str>,
    /// The UUIDs of its objects.
    objects: Vec<String>,
    /// In a dry run: how each column and line of a list was interpreted.
    #[serde(skip_serializing_if = "Option::is_none")]
    layout: Option<ListLayout>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    hint: Option<String>,
}

impl FileOutcome {
    pub fn from_success(path: &Path, format: &'static str, objects: Vec<String>, layout: Option<ListLayout>) -> Self {
        Self { path: path.display().to_string(), format: Some(format), objects, layout, ..Self::default() }
    }

    pub fn from_error(error: &CommandError) -> Self {
        let (path, cause, hint) = match error {
            CommandError::Input { path, cause, hint } => (path, cause.clone(), hint.clone()),
            CommandError::File { path, source } => {
                (path, source.to_string(), Some("check its name and permissions".into()))
            }
            CommandError::TooLong { path, .. } => (path, error.to_string(), Some("publish it in parts".into())),
            _ => return Self { error: Some(error.to_string()), ..Self::default() },
        };
        Self { path: path.display().to_string(), error: Some(cause), hint, ..Self::default() }
    }
}

/// Renders the results of publishes.
#[derive(Debug, Default)]
pub struct PublishText {
    verbose: bool,
    /// Titles by UUID. The hub's response has none, so the command supplies those that it knows.
    titles: BTreeMap<String, String>,
}

impl PublishText {
    pub fn new(output: Output) -> Self {
        Self { verbose: output.verbose, titles: BTreeMap::new() }
    }

    /// Sets the title that follows an object's result.
    pub fn add_title(&mut self, uuid: &str, title: &str) {
        self.titles.insert(uuid.to_owned(), title.to_owned());
    }

    /// Renders a publish response.
    pub fn format_response(&self, answer: &PublishResponse) -> String {
        self.format_response_with_files(answer, &[])
    }

    /// Renders a publish response, followed by a line per file with failed files last. Of many objects it shows only what
    /// needs attention.
    pub fn format_response_with_files(&self, answer: &PublishResponse, files: &[FileOutcome]) -> String {
        let is_summary = !self.verbose && answer.objects.len() > DETAILED_OBJECTS_MAX;
        let is_shown = |object: &&PublishedObject| !is_summary || object.refused.is_some();
        let shown = answer.objects.iter().filter(is_shown);
        let mut out = Vec::from_iter(shown.map(|object| self.format_object(object))).join("\n");
        out.push_str(if files.is_empty() || out.is_empty() { "" } else { "\n" });

        for file in files.iter().filter(|file| !is_summary && file.error.is_none()) {
            let path = escape_untrusted(&file.path);
            let format = file.format.unwrap_or_default();
            out.push_str(&format!("{path}: read as {format}, {}\n", file.objects.join(", ")));
            out.extend(file.layout.iter().map(format_detected_file_layout));
        }
        for (file, error) in files.iter().filter_map(|file| Some((file, file.error.as_ref()?))) {
            out.push_str(&format!("{}: NOT PUBLISHED: {}\n", escape_untrusted(&file.path), escape_untrusted(error)));
            out.extend(file.hint.iter().map(|hint| format!("  hint: {}\n", escape_untrusted(hint))));
        }

        let failed_files = files.iter().filter(|file| file.error.is_some()).count();
        if answer.objects.len() + failed_files > 1 {
            out.push_str(if out.is_empty() { "" } else { "\n" });
            out.push_str(&format!("{}\n", format_totals(&answer.objects, failed_files)));
        }
        if is_summary {
            out.push_str(&format_reasons(&answer.objects));
        }

        out.push_str(&format_confirmation_notice(&answer.objects));
        out.extend(answer.hold.as_ref().map(format_hold_notice));
        out + &format_next_steps(&answer.objects)
    }

    /// Renders one object: its result and title, its UUID, and then the details.
    pub fn format_object(&self, object: &PublishedObject) -> String {
        let heading = self.format_heading(object);
        if let Some(feed) = object.feed.as_ref().filter(|feed| feed.unchanged) {
            let name = escape_untrusted(&feed.name);
            return format!("{heading}  Feed {name}: the hub has this edition already.\n  Rows: {}.\n", feed.counts);
        }
        if let Some(reason) = &object.refused {
            return format!("{heading}  {}\n", escape_untrusted(&reason.replace('\n', "; ")));
        }

        let mut out = heading + &format_release_remarks(object);
        out.push_str(&format_affected_objects(&object.affected));
        out.push_str(&format_warnings(object));
        out.push_str(&format_recipient_sections(object, self.verbose));

        out.push_str(&format_withholding_rules(object));
        out.push_str(&format_required_reviews_and_approvals(object));

        out.push_str(&format_findings(&object.quality));
        if self.verbose && object.release.is_some() {
            out.push('\n');
            out.push_str(&format_log_entry_table(object));
        }
        out
    }

    fn format_heading(&self, object: &PublishedObject) -> String {
        let outcome = describe_outcome(object);
        let title = self.titles.get(&object.uuid).filter(|title| !title.is_empty());
        let title = title.map_or_default(|title| format!(": {}", escape_untrusted(title)));
        let units = if self.verbose { format!("  {}", pluralise_count(object.units, "unit")) } else { String::new() };
        format!("{outcome}{title}\n  {}  version {}{units}\n", escape_untrusted(&object.uuid), object.version)
    }
}

/// Says in a few words whether the object was released to other hubs.
fn describe_outcome(object: &PublishedObject) -> &'static str {
    if object.refused.is_some() {
        return "NOT PUBLISHED";
    }

    let is_planned = object.release.is_none() && object.waiting.is_none();
    match object.outcome {
        _ if is_unsigned(object) && object.not_released.is_none() => {
            "Accepted, and released when this hub has signed its log"
        }
        Outcome::Unchanged => "Unchanged",
        Outcome::Waiting if is_planned => "Would wait",
        Outcome::Waiting => "Waiting",
        Outcome::Kept if is_planned => "Would be kept at this hub",
        Outcome::Kept => "Kept at this hub",
        _ if is_planned => "Planned, not released",
        _ => "Released",
    }
}

fn is_unsigned(object: &PublishedObject) -> bool {
    let mut leaves = object.views.iter().map(|view| &view.leaf).chain(&object.release);
    leaves.any(|leaf| leaf.state == LeafState::Pending)
}

/// Renders the parts that await review, and the rules that require a second person.
fn format_required_reviews_and_approvals(object: &PublishedObject) -> String {
    let mut unclear = Table::new(4);
    let mut rules = Table::new(4);
    for open in &object.unclear {
        let positions: Vec<usize> = open.units.iter().map(|unit| *unit as usize).collect();
        unclear.add_row([&format_position_ranges(&positions), &open.words]);
    }
    object.second_person.iter().for_each(|rule| rules.add_row([&rule.rule, &rule.words]));
    unclear.render_section("These parts are held until they are reviewed (`cresset inbox`)")
        + &rules.render_section("A second person has to approve this")
}

fn format_detected_file_layout(layout: &ListLayout) -> String {
    let section = |title: &str, rows: Vec<(String, String)>| {
        let mut table = Table::new(4);
        rows.iter().for_each(|(name, fate)| table.add_row([name, fate]));
        if rows.is_empty() { String::new() } else { format!("  {title}\n{}", table.render()) }
    };
    let undated = match layout.undated {
        0 => String::new(),
        count => format!("  Values without a date count as seen today (state it with --seen DATE): {count}\n"),
    };
    section("Columns (correct one with --column NAME=MEANING)", layout.column_rows())
        + &section("Lines", layout.line_rows())
        + &undated
}

fn format_warnings(object: &PublishedObject) -> String {
    let mut warnings = Table::new(2);
    for equal in object.warnings.chunk_by(|a, b| a == b) {
        let [warning, repeats @ ..] = equal else { continue };
        let count = if repeats.is_empty() { String::new() } else { format!(" ({} times)", equal.len()) };
        warnings.add_row(["warning", &format!("{warning}{count}")]);
    }
    warnings.render()
}

/// Formats the notes under an object's title: queued deliveries, why nothing is released, what the operator
/// overrode, and who has an earlier version. The lines are not wrapped, so that commands can be copied.
fn format_release_remarks(object: &PublishedObject) -> String {
    let verb = if object.release.is_some() { "is" } else { "would be" };
    let mut lines =
        Vec::from_iter(queued::describe_recipients(&object.queued).iter().map(|text| format!("It {verb} {text}.")));
    if let Some(feed) = &object.feed {
        lines.push(format!("Feed {}: {} added, {} dropped, {} kept.", feed.name, feed.added, feed.dropped, feed.kept));
        if feed.counts.held > 0 || feed.counts.ignored > 0 {
            lines.push(format!("Rows: {}.", feed.counts));
        }
    }

    let has_cause = |name: &str| object.causes.iter().any(|cause| cause == name);
    if has_cause("same-list") {
        lines.push(format!(
            "It resembles a stored list. Publish it again with `--replaces {}` if it is the next version, or with `--new`.",
            object.uuid
        ));
    }
    if has_cause("withdrawn") {
        lines.push("It follows an object that a person has withdrawn, so it needs an approval.".to_owned());
    }

    if let Some(unreleased) = &object.not_released {
        lines.push(format!("No other hub gets it: {}.", unreleased.reason));
        lines.extend(unreleased.command.as_deref().map(format_release_hint));
    }

    lines.extend(object.overridden.iter().map(|overridden| format!("For the auditor: {overridden}.")));
    if let Some(count) = object.inputs {
        lines.push(format!("Derived from {}.", pluralise_count(count, "object")));
    }

    lines.extend(describe_earlier_versions(object));

    lines.iter().map(|line| format!("  {}\n", escape_untrusted(line))).collect()
}

/// Introduces the command that releases an object, or that explains why policy withholds it.
fn format_release_hint(command: &str) -> String {
    if command.starts_with("cresset policy ") {
        format!("To see what would release it: {command}")
    } else {
        format!("To release it: {command}")
    }
}

/// Describes what happens to the earlier versions that other hubs hold.
fn describe_earlier_versions(object: &PublishedObject) -> Vec<String> {
    let mut lines = Vec::new();
    if !object.superseded_at.is_empty() {
        let stop = if object.release.is_some() { "will stop" } else { "would stop" };
        let hubs = object.superseded_at.join(", ");
        lines.push(format!("It restricts earlier versions: {hubs} {stop} serving them on reading this hub's log."));
    }

    lines.extend(object.earlier.iter().map(|earlier| format!("{}.", earlier.format_summary(object))));
    lines
}

fn format_log_entry_table(object: &PublishedObject) -> String {
    let mut table = Table::with_heading(2, &["leaf", "state", "units", "size", "recipients"]);
    for view in &object.views {
        let direct = if view.direct { " (direct)" } else { "" };
        let recipients = format!("{}{direct}", view.recipients.join(" "));
        let size = format_byte_size(view.bytes);
        table.add_row([
            &format_leaf_position(&view.leaf),
            view.leaf.state.name(),
            &view.units.to_string(),
            &size,
            &recipients,
        ]);
    }
    if let Some(release) = &object.release {
        table.add_row([&format_leaf_position(release), release.state.name(), "", "", "decision record"]);
    }
    table.render()
}

/// Formats a position in a log, as in `hub.at.example/prov/1 #42`.
pub fn format_leaf_position(position: &LeafPosition) -> String {
    match position.index {
        Some(index) => format!("{} #{index}", position.origin),
        None => format!("{} (not yet in the log)", position.origin),
    }
}

/// The exit code of a publish. In order of precedence: an object is refused, waits or is unsigned, or all are kept.
pub fn exit_code(answer: &PublishResponse) -> ExitCode {
    if answer.objects.iter().any(|object| object.refused.is_some()) {
        return ExitCode::Failure;
    }

    // An unchanged edition of a feed may come without a plan.
    let is_kept = answer.objects.iter().all(|object| {
        let has_no_plan = object.feed.is_some() && object.hubs.is_empty() && object.not_released.is_none();
        !has_no_plan && object.hubs.iter().all(|hub| hub.released.is_empty())
    });
    if answer.objects.iter().any(|object| object.outcome == Outcome::Waiting) {
        ExitCode::Pending
    } else if is_kept {
        ExitCode::NothingReleased
    } else if answer.objects.iter().any(is_unsigned) {
        ExitCode::Pending
    } else {
        ExitCode::Ok
    }
}

/// The notice for a publish that is on hold.
pub fn format_hold_notice(hold: &HoldResponse) -> String {
    let window = format_time_span(hold.due.saturating_sub(hold.since));
    format!(
        "\nON HOLD: this goes out in {window}, at {}, unless something changes.\n`cresset publish undo {}` cancels it until then.\n",
        format_utc_time(hold.due),
        hold.id
    )
}

/// Lists each affected object, with the first few of its changed ids.
pub fn format_affected_objects(affected: &[AffectedObject]) -> String {
    let mut lines = Vec::new();
    for object in affected {
        lines.push(format!("  {}.\n", escape_untrusted(&object.format_summary())));
        lines.extend(object.objects.iter().take(IDS_MAX).map(|id| format!("    {}\n", escape_untrusted(id))));
        let further = object.objects.len().saturating_sub(IDS_MAX);
        if further > 0 {
            lines.push(format!("    and {further} more; see --json\n"));
        }
    }
    lines.concat()
}

/// The last lines of a publish whose withdrawals need a confirmation.
fn format_confirmation_notice(objects: &[PublishedObject]) -> String {
    let count = objects.iter().flat_map(|object| &object.affected).filter(|it| it.needs_confirmation).count();
    if count == 0 {
        return String::new();
    }
    format!(
        "\nCONFIRMATION NEEDED to withdraw earlier versions of {}. The restriction applies without it, but other hubs destroy nothing.\n\
         After publishing, run: cresset publish confirm\n",
        pluralise_count(count, "stored object")
    )
}

fn format_findings(quality: &QualityFindings) -> String {
    format_warning_list_matches(quality) + &format_benign_values(quality) + &format_missing_context(quality)
}

/// Formats the values that are on warning lists.
fn format_warning_list_matches(quality: &QualityFindings) -> String {
    let mut on_lists = Table::new(4);

    for listed in &quality.listed {
        on_lists.add_row([
            &format!("#{}", listed.position),
            &listed.label,
            &format!("{}: {}", listed.list, listed.entry),
        ]);
    }
    on_lists.render_section("Likely false positives: these values are on warning lists")
}

/// Formats the first values that are known to be benign.
fn format_benign_values(quality: &QualityFindings) -> String {
    let mut benign = Table::new(4);
    for guarded in quality.guarded.iter().take(GUARDED_SHOWN_MAX) {
        benign.add_row([&format!("#{}", guarded.position), &guarded.value, &guarded.reason]);
    }

    let more = if quality.guarded.len() > GUARDED_SHOWN_MAX { "    and more, which `--json` shows\n" } else { "" };
    benign.render_section("Benign values: shared as context, but left out of block lists and detection streams") + more
}

/// Formats the context that the object lacks, with advice.
fn format_missing_context(quality: &QualityFindings) -> String {
    let mut lacks = Table::new(4);
    for lack in &quality.lacks {
        let units =
            if lack.units.is_empty() { String::new() } else { format!(" ({})", format_position_ranges(&lack.units)) };
        lacks.add_row([&lack.what, &format!("{}{units}", lack.advice)]);
    }

    lacks.render_section("Missing context ([publish.quality])")
}

/// Formats what each hub receives: by type, or with `verbose` by unit. Hubs that get the same result share one section.
fn format_recipient_sections(object: &PublishedObject, verbose: bool) -> String {
    let mut out = String::new();
    for (_, hubs) in group_in_order(object.hubs.iter().map(|hub| (build_hub_outcome_grouping_key(hub), hub))) {
        let Some(first) = hubs.first() else { continue };
        out.push('\n');
        if verbose {
            out.push_str(&format_recipient_heading(&hubs, first.released.len(), object.units, first.carrier));
            out.push_str(&format_unit_outcomes(first));
        } else {
            let mut heading = Table::new(2);
            heading.add_row([if first.released.is_empty() { "Nothing for" } else { "For" }, &name_hubs(&hubs)]);
            out.push_str(&heading.render());
            out.push_str(&format_outcomes_by_type(first));
        }
    }
    out
}

/// Explains each rule that held units back, once for all hubs.
fn format_withholding_rules(object: &PublishedObject) -> String {
    let held = object.hubs.iter().flat_map(|hub| hub.held.iter());
    let rules: BTreeMap<&str, &str> = held.map(|held| (held.rule.as_str(), held.words.as_str())).collect();

    let mut table = Table::new(4);
    for (rule, explanation) in rules {
        table.add_row([rule, explanation]);
    }
    table.render_section("Rules that held something back")
}

/// Formats one row for each label that goes, and one for each label and rule that is held.
fn format_outcomes_by_type(hub: &HubRelease) -> String {
    let mut table = Table::new(4);
    for (tlp, units) in group_in_order(hub.released.iter().map(|unit| (&unit.tlp, unit))) {
        table.add_row(["goes", &normalise_tlp_label(tlp), &count_by_type(&units)]);
    }
    for ((tlp, rule), units) in group_in_order(hub.held.iter().map(|held| ((&held.unit.tlp, &held.rule), &held.unit))) {
        table.add_row(["held", &normalise_tlp_label(tlp), &format!("{} ({rule})", count_by_type(&units))]);
    }
    table.render()
}

/// Counts units as an analyst would: `the event, 2 tags, 3 ip-dst`.
fn count_by_type(units: &[&UnitLabel]) -> String {
    let groups = group_in_order(units.iter().map(|unit| (unit.label.as_str(), ())));
    let counts = groups.iter().map(|(label, found)| match label.split_once(' ') {
        Some(("container", name)) => format!("the {name}"),
        Some(("tag", _)) => pluralise_count(found.len(), "tag"),
        Some((_, name)) => format!("{} {name}", found.len()),
        None => format!("{} {label}", found.len()),
    });
    Vec::from_iter(counts).join(", ")
}

/// Names up to three hubs with their domains, and more by country only.
fn name_hubs(hubs: &[&HubRelease]) -> String {
    match hubs.len() {
        ..=3 => Vec::from_iter(hubs.iter().map(|hub| format!("{} {}", hub.country, hub.domain))).join(", "),
        _ => Vec::from_iter(hubs.iter().map(|hub| hub.country.as_str())).join(" "),
    }
}

/// Hubs are printed together if they get the same units in the same way, and the same rules withhold the rest.
fn build_hub_outcome_grouping_key(hub: &HubRelease) -> (Vec<usize>, Vec<(usize, &str)>, DeliveryMethod) {
    let held = hub.held.iter().map(|held| (held.unit.position, held.rule.as_str()));
    (hub.released.iter().map(|unit| unit.position).collect(), held.collect(), hub.carrier)
}

fn format_recipient_heading(hubs: &[&HubRelease], released: usize, units: usize, carrier: DeliveryMethod) -> String {
    let how = match carrier {
        DeliveryMethod::Audience => "for its audience",
        DeliveryMethod::Direct => "by direct delivery",
        DeliveryMethod::Nothing => "nothing goes",
    };
    let mut table = Table::new(2);
    table.add_row([&format!("{released} of {units}"), how, "to", &name_hubs(hubs)]);
    table.render()
}

fn format_unit_outcomes(hub: &HubRelease) -> String {
    let mut table = Table::new(4);
    for ((label, tlp), positions) in
        group_in_order(hub.released.iter().map(|unit| ((&unit.label, &unit.tlp), unit.position)))
    {
        table.add_row(["goes", &format_position_ranges(&positions), label, &normalise_tlp_label(tlp), ""]);
    }
    let held = hub.held.iter().map(|held| ((&held.unit.label, &held.unit.tlp, held.rule.as_str()), held.unit.position));
    for ((label, tlp, rule), positions) in group_in_order(held) {
        table.add_row(["held", &format_position_ranges(&positions), label, &normalise_tlp_label(tlp), rule]);
    }
    table.render()
}

/// Groups values by key, in order of first appearance.
pub fn group_in_order<K: PartialEq, V>(pairs: impl Iterator<Item = (K, V)>) -> Vec<(K, Vec<V>)> {
    let mut groups: Vec<(K, Vec<V>)> = Vec::new();
    for (key, value) in pairs {
        match groups.iter_mut().find(|(known, _)| *known == key) {
            Some((_, values)) => values.push(value),
            None => groups.push((key, vec![value])),
        }
    }
    groups
}

pub fn normalise_tlp_label(tlp: &str) -> String {
    let word = tlp.strip_prefix("TLP:").or_else(|| tlp.strip_prefix("tlp:")).unwrap_or(tlp);
    format!("TLP:{}", word.to_uppercase())
}

/// Counts the outcomes, as in `307 stored: 94 shared, 24 waiting, 189 kept, 0 refused`. A failed file counts as refused.
pub fn format_totals(objects: &[PublishedObject], failed_files: usize) -> String {
    let count = |outcome| objects.iter().filter(|object| object.outcome == outcome).count();
    let refused = count(Outcome::Refused);
    let unchanged = match count(Outcome::Unchanged) {
        0 => String::new(),
        count => format!("{count} unchanged, "),
    };
    format!(
        "{} stored: {} shared, {} waiting, {} kept, {unchanged}{} refused",
        objects.len() - refused,
        count(Outcome::Shared),
        count(Outcome::Waiting),
        count(Outcome::Kept),
        refused + failed_files
    )
}

/// Says why objects wait or are kept, and what else a reader of each object's details would have seen.
fn format_reasons(objects: &[PublishedObject]) -> String {
    let mut counts = BTreeMap::<(&str, &str), usize>::new();
    let mut add = |what, why| *counts.entry((what, why)).or_default() += 1;
    for object in objects.iter().filter(|object| object.refused.is_none()) {
        let waits = if object.outcome == Outcome::Waiting { "waiting" } else { "partly waiting" };
        object.causes.iter().for_each(|cause| add(waits, cause.as_str()));

        if let (Outcome::Kept, Some(unreleased)) = (object.outcome, &object.not_released) {
            add("kept", unreleased.reason.as_str());
        }
        if !object.superseded_at.is_empty() || !object.earlier.is_empty() || !object.affected.is_empty() {
            add("replacing", "other hubs lose an earlier version, or other stored objects change");
        }
        if !object.warnings.is_empty() || !object.quality.is_empty() {
            add("with warnings", "`-v` shows them");
        }
    }

    let mut reasons = Vec::from_iter(counts);
    reasons.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
    let mut table = Table::new(2);
    for ((what, why), count) in reasons.iter().take(REASONS_MAX) {
        table.add_row([&format!("{count} {what}"), *why]);
    }
    table.render() + "With `-v` or `--json`, the output has each object.\n"
}

/// Points to the inbox if something now waits there for a person.
fn format_next_steps(objects: &[PublishedObject]) -> String {
    let in_inbox = objects.iter().filter(|object| object.waiting.is_some());
    let needs_person = |cause: &&String| !["hold", "embargo", "signing"].contains(&cause.as_str());
    let mut causes =
        Vec::from_iter(in_inbox.flat_map(|object| &object.causes).filter(needs_person).map(String::as_str));
    causes.sort_unstable();
    causes.dedup();

    if causes.is_empty() {
        return String::new();
    }
    format!(
        "\nNext: `cresset inbox` shows what waits, and how to answer it ({}).\n",
        escape_untrusted(&causes.join(", "))
    )
}
