//! Text output of a publish: the units that each hub receives, the rules that withheld the others, and the log entries.
//!
//! Hubs and units with identical results are grouped, and each rule is explained once.

use std::collections::BTreeMap;
use std::path::Path;

use cresset_hub::publish::queued;
use cresset_hub::publish::response::{
    DeliveryMethod, HoldResponse, HubRelease, LeafPosition, LeafState, PublishResponse, PublishedObject,
};
use cresset_hub::text::{escape_untrusted, format_time_span, format_utc_time};
use cresset_interop::ListLayout;
use serde::Serialize;

use super::table::{Table, format_position_ranges};
use super::{affected, format_byte_size, pluralise_count, quality};
use crate::command_error::CommandError;
use crate::exit_code::ExitCode;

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
        let CommandError::Input { path, cause, hint } = error else {
            return Self { error: Some(error.to_string()), ..Self::default() };
        };
        Self { path: path.display().to_string(), error: Some(cause.clone()), hint: hint.clone(), ..Self::default() }
    }
}

/// Renders a publish response.
pub fn format_publish_response(answer: &PublishResponse) -> String {
    format_response_with_files(answer, &[])
}

/// Renders a publish response, followed by a line per file with failed files last.
pub fn format_response_with_files(answer: &PublishResponse, files: &[FileOutcome]) -> String {
    let mut out = answer.objects.iter().map(format_published_object).collect::<Vec<_>>().join("\n");
    out.push_str(if files.is_empty() || out.is_empty() { "" } else { "\n" });

    for file in files.iter().filter(|file| file.error.is_none()) {
        let path = escape_untrusted(&file.path);
        let format = file.format.unwrap_or_default();
        out.push_str(&format!("{path}: read as {format}, {}\n", file.objects.join(", ")));
        out.extend(file.layout.iter().map(format_detected_file_layout));
    }
    for (file, error) in files.iter().filter_map(|file| Some((file, file.error.as_ref()?))) {
        out.push_str(&format!("{}: NOT PUBLISHED: {}\n", escape_untrusted(&file.path), escape_untrusted(error)));
        out.extend(file.hint.iter().map(|hint| format!("  hint: {}\n", escape_untrusted(hint))));
    }

    out.push_str(&format_totals(&answer.objects, if files.is_empty() { "events" } else { "objects" }));
    out.push_str(&affected::format_confirmation_notice(&answer.objects));
    out + &answer.hold.as_ref().map(format_hold_notice).unwrap_or_default()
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

/// The summary line, if there are several objects.
fn format_totals(objects: &[PublishedObject], noun: &str) -> String {
    if objects.len() < 2 {
        return String::new();
    }
    let refused = objects.iter().filter(|object| object.refused.is_some()).count();
    let at_home = objects.iter().filter(|object| object.refused.is_none() && object.not_released.is_some()).count();
    let all = objects.len();
    let shared = objects.len() - refused - at_home;
    format!("\n{all} {noun}: {shared} for other hubs, {at_home} for none, {refused} refused\n")
}

/// Renders the result for one object.
pub fn format_published_object(object: &PublishedObject) -> String {
    if let Some(feed) = object.feed.as_ref().filter(|feed| feed.unchanged) {
        let title = format!("{}  version {}  unchanged", escape_untrusted(&object.uuid), object.version);
        let name = escape_untrusted(&feed.name);
        return format!("{title}\n  Feed {name}: the hub has this edition already.\n  Rows: {}.\n", feed.counts);
    }

    let title = format!(
        "{}  version {}  {}",
        escape_untrusted(&object.uuid),
        object.version,
        pluralise_count(object.units, "unit")
    );
    if let Some(reason) = &object.refused {
        return format!("{title}  NOT PUBLISHED\n  {}\n", escape_untrusted(&reason.replace('\n', "; ")));
    }

    let outcome = describe_outcome(object);
    format!("{title}  {outcome}\n{}", format_object_details(object))
}

/// Says in a few words whether the object was released to other hubs.
fn describe_outcome(object: &PublishedObject) -> &'static str {
    match (&object.release, object.views.is_empty()) {
        (Some(_), false) => "released",
        (Some(_), true) if object.not_released.is_some() => "stored at this hub only",
        (Some(_), true) => "released before",
        (None, _) if object.not_released.is_some() => "not released",
        (None, _) => "not released: this is the plan",
    }
}

/// Formats the sections under an object's title.
fn format_object_details(object: &PublishedObject) -> String {
    let mut out = format_release_remarks(object);
    out.push_str(&affected::format_affected_objects(&object.affected));
    out.push_str(&format_warnings(object));
    out.push_str(&format_recipient_sections(object));

    out.push_str(&format_withholding_rules(object));
    out.push_str(&format_required_reviews_and_approvals(object));

    out.push_str(&quality::format_findings(&object.quality));
    if object.release.is_some() {
        out.push('\n');
        out.push_str(&format_log_entry_table(object));
    }
    out
}

fn format_warnings(object: &PublishedObject) -> String {
    let mut warnings = Table::new(2);
    for warning in &object.warnings {
        warnings.add_row(["warning", warning]);
    }
    warnings.render()
}

/// Formats what each hub receives. Hubs that get the same result share one section.
fn format_recipient_sections(object: &PublishedObject) -> String {
    let mut out = String::new();
    for (_, hubs) in group_in_order(object.hubs.iter().map(|hub| (build_hub_outcome_grouping_key(hub), hub))) {
        let Some(first) = hubs.first() else { continue };
        out.push('\n');
        out.push_str(&format_recipient_heading(&hubs, first.released.len(), object.units, first.carrier));
        out.push_str(&format_unit_outcomes(first));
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
    table.render_section("Rules that held units back")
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

/// Renders the units that await review, and the rules that require a second person.
fn format_required_reviews_and_approvals(object: &PublishedObject) -> String {
    let mut unclear = Table::new(4);
    let mut rules = Table::new(4);
    for open in &object.unclear {
        let positions: Vec<usize> = open.units.iter().map(|unit| *unit as usize).collect();
        unclear.add_row([&format_position_ranges(&positions), &open.words]);
    }
    object.second_person.iter().for_each(|rule| rules.add_row([&rule.rule, &rule.words]));
    unclear.render_section("These units are held until they are reviewed (`cresset review list`)")
        + &rules
            .render_section("A second person has to approve this (`--plan-out PLAN`, `cresset plan approve PLAN FILE`)")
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
    // Show up to three hubs with their domains, and more by country only.
    let names = match hubs.len() {
        ..=3 => Vec::from_iter(hubs.iter().map(|hub| format!("{} {}", hub.country, hub.domain))).join(", "),
        _ => Vec::from_iter(hubs.iter().map(|hub| hub.country.as_str())).join(" "),
    };
    let mut table = Table::new(2);
    table.add_row([&format!("{released} of {units}"), how, "to", &names]);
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

/// The exit code of a publish. In order of precedence: an object was rejected, nothing was released, something is unsigned or on
/// hold.
pub fn exit_code(answer: &PublishResponse) -> ExitCode {
    if answer.objects.iter().any(|object| object.refused.is_some()) {
        return ExitCode::Failure;
    }
    let is_unchanged = answer.objects.iter().any(|object| object.feed.as_ref().is_some_and(|feed| feed.unchanged));
    if !is_unchanged && answer.objects.iter().all(|object| object.hubs.iter().all(|hub| hub.released.is_empty())) {
        return ExitCode::NothingReleased;
    }
    choose_pending_or_ok_code(answer)
}

/// The exit code that says whether any part of a publish is still delayed or unsigned.
pub fn choose_pending_or_ok_code(answer: &PublishResponse) -> ExitCode {
    if answer.hold.is_some() {
        return ExitCode::Pending;
    }
    let mut leaves =
        answer.objects.iter().flat_map(|object| object.views.iter().map(|view| &view.leaf).chain(&object.release));
    if leaves.any(|leaf| leaf.state == LeafState::Pending) { ExitCode::Pending } else { ExitCode::Ok }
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

#[cfg(test)]
mod tests {
    use super::*;
    use cresset_hub::publish::response::{HeldUnit, PublishedView, RuleDescription, UnclearUnits, UnitLabel};

    fn unit(position: usize, label: &str, tlp: &str) -> UnitLabel {
        UnitLabel { position, label: label.into(), tlp: tlp.into() }
    }

    fn hub(country: &str, released: &[UnitLabel], held: &[(UnitLabel, &str)]) -> HubRelease {
        let words = |rule: &str| match rule {
            "release.red-named" => {
                "TLP:RED goes only to recipients that the publisher names, and only by direct delivery".into()
            }
            _ => "TLP:AMBER+STRICT stays within the organisation of the source".to_owned(),
        };
        HubRelease {
            country: country.into(),
            domain: format!("{}.hub.example", country.to_lowercase()),
            released: released.into(),
            held: held
                .iter()
                .map(|(unit, rule)| HeldUnit { unit: unit.clone(), rule: (*rule).into(), words: words(rule).into() })
                .collect(),
            carrier: if released.is_empty() { DeliveryMethod::Nothing } else { DeliveryMethod::Audience },
        }
    }

    fn answer() -> PublishResponse {
        let green: Vec<_> = (0..6).map(|position| unit(position, "attribute ip-dst", "GREEN")).collect();
        let red = (unit(6, "attribute email-src", "RED"), "release.red-named");
        let strict = (unit(7, "object file", "AMBER+STRICT"), "release.amber-strict");
        let all: Vec<_> = green.iter().cloned().chain([strict.0.clone()]).collect();
        let mut hubs = vec![hub("LU", &all, std::slice::from_ref(&red))];
        hubs.extend(["AT", "BE", "EE", "FI"].map(|country| hub(country, &green, &[red.clone(), strict.clone()])));
        hubs.push(hub("NO", &[], &[red, strict]));
        let leaf = |index| LeafPosition {
            state: LeafState::Signed,
            origin: "de.hub.example/prov/1".into(),
            index: Some(index),
            size: Some(44),
            leaf_hash: None,
        };
        let view = |recipients: &[&str], index| PublishedView {
            recipients: recipients.iter().map(|country| (*country).to_owned()).collect(),
            units: 6,
            bytes: 4_096,
            direct: false,
            leaf: leaf(index),
        };
        let object = PublishedObject {
            uuid: "5f1c2d8e-0d3c-4a3d-9f5e-1f0a2b3c4d5e".into(),
            version: 3,
            units: 8,
            hubs,
            queued: Vec::new(),
            views: vec![view(&["LU"], 41), view(&["AT", "BE", "EE", "FI"], 42)],
            release: Some(leaf(43)),
            refused: None,
            unclear: vec![UnclearUnits {
                rule: "role".into(),
                words: "nobody said whose it is".into(),
                units: vec![6],
            }],
            second_person: vec![RuleDescription { rule: "four-eyes".into(), words: "two people for victims".into() }],
            quality: Default::default(),
            warnings: vec!["attribute #3 has no marking of its own; it takes the event's".into()],
            overridden: None,
            not_released: None,
            earlier: Vec::new(),
            superseded_at: Vec::new(),
            affected: Vec::new(),
            inputs: None,
            feed: None,
        };
        PublishResponse { objects: vec![object], plan: None, hold: None }
    }

    #[test]
    fn each_hub_reads_what_goes_and_which_rule_held_the_rest() {
        let text = format_publish_response(&answer());
        assert!(text.lines().all(|line| line.chars().count() <= crate::output::COLUMNS), "{text}");
        for part in [
            "8 units  released",
            "6 of 8  for its audience  to  AT BE EE FI",
            "goes  #0-5  attribute ip-dst     TLP:GREEN",
            "held  #6    attribute email-src  TLP:RED           release.red-named",
            "0 of 8  nothing goes  to  NO no.hub.example",
            "TLP:RED goes only to recipients",
            "de.hub.example/prov/1 #42  signed  6      4 KiB  AT BE EE FI",
            "decision record",
            "#6  nobody said whose it is",
            "four-eyes  two people for victims",
        ] {
            assert!(text.contains(part), "no `{part}` in\n{text}");
        }
        assert_eq!(text.matches("TLP:AMBER+STRICT stays within").count(), 1, "{text}");
    }

    #[test]
    fn a_plan_says_that_nothing_was_released() {
        let mut planned = answer();
        for object in &mut planned.objects {
            object.views.clear();
            object.release = None;
        }
        let text = format_publish_response(&planned);
        assert!(text.contains("not released: this is the plan") && !text.contains("LEAF"), "{text}");
    }

    #[test]
    fn what_was_refused_says_why() {
        let mut refused = answer();
        refused.objects[0].refused = Some("it belongs to `lu.hub.example`\nhint: add a note".into());
        let text = format_publish_response(&refused);
        assert!(text.contains("NOT PUBLISHED") && text.contains("`lu.hub.example`; hint: add a note"), "{text}");
    }

    #[test]
    fn many_positions_are_shortened() {
        assert_eq!(format_position_ranges(&[0, 1, 2, 5]), "#0-2,#5");
        assert_eq!(format_position_ranges(&[0, 2, 4, 6, 8, 10, 11]), "#0,#2,..,#10-11 (7 units)");
    }
}
