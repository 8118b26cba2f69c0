//! The report as an object to share: a MISP event whose event report has the text, in Markdown. It is always in English.

use std::fmt::Write;

use cresset_messages::Locale;
use cresset_ui::text;
use serde_json::{Value, json};
use uuid::Uuid;

use crate::activity::extract::REPORT_TAG;
use crate::bursts::Burst;
use crate::model::{CitedObject, CountRow, KeyPoint, Occurrences, Report, ReportedAlert, extract_cve_id};

impl Report {
    /// Wraps the report in a MISP event (JSON), so that it can be shared like any other object. `now` becomes the
    /// event's version. Returns `None` unless this is the edition for other hubs. Publish it as derived from
    /// [`Self::inputs`], so that it is withdrawn if one of them is.
    pub fn to_misp_event(&self, now: u64) -> Option<Vec<u8>> {
        if !self.shared {
            return None;
        }

        let content = self.to_markdown();
        let timestamp = now.to_string();

        // Derive the UUID from the hub, the label and the text, so that sending a report twice creates one object.
        let hub_uuid = Uuid::new_v5(&Uuid::NAMESPACE_DNS, self.hub.as_bytes());
        let event_uuid = Uuid::new_v5(&hub_uuid, format!("{} {content}", self.tlp).as_bytes());

        // The digits are MISP's codes. The text itself goes into the event report, as Markdown.
        let document = json!({ "Event": {
            "uuid": event_uuid.to_string(),
            "info": format!("{} ({})", self.title(), text::look_up_country_name(&self.country)),
            "date": self.last_day,
            "timestamp": timestamp,
            "published": true,
            "distribution": "3", // All communities.
            "analysis": "2", // Complete.
            "threat_level_id": "4", // Undefined.
            "Orgc": { "name": self.author(), "uuid": hub_uuid.to_string() },
            "Tag": self.build_tags(),
            "Attribute": self.build_attributes(&event_uuid, &timestamp),
            "EventReport": [{
                "uuid": Uuid::new_v5(&event_uuid, b"report").to_string(),
                "name": self.title(),
                "content": content,
                "distribution": "5", // As the event.
                "timestamp": timestamp,
            }],
        }});
        Some(document.to_string().into_bytes())
    }

    fn build_tags(&self) -> Vec<Value> {
        let labels = [self.tlp.label().to_lowercase(), self.pap.clone(), REPORT_TAG.to_owned()];
        let conditions = self.conditions.iter().map(|(name, value)| format!("cresset:{name}=\"{value}\""));
        labels.into_iter().chain(conditions).map(|name| json!({ "name": name })).collect()
    }

    /// Builds one attribute for the summary, and one for each exploited vulnerability.
    fn build_attributes(&self, event_uuid: &Uuid, timestamp: &str) -> Vec<Value> {
        let attribute = |type_name: &str, category: &str, value: &str| {
            let uuid = Uuid::new_v5(event_uuid, value.as_bytes()).to_string();
            json!({
                "uuid": uuid, "type": type_name, "category": category, "value": value, "to_ids": false,
                "distribution": "5", "timestamp": timestamp,
            })
        };

        let mut attributes = vec![attribute("text", "Other", &self.summarise_in_sentences().join(" "))];
        let exploited = self.vulnerabilities.iter().flat_map(|section| &section.entries);
        attributes.extend(exploited.map(|entry| attribute("vulnerability", "External analysis", &entry.id)));
        attributes
    }

    /// The text omits the TLP label, which the detectors would treat as a restriction. It also omits indicator values: recipients
    /// have them in the referenced objects, with their proper roles and markings.
    fn to_markdown(&self) -> String {
        let mut out = format!("# {}\n", self.title());
        self.write_first_page(&mut out);
        self.write_warnings_pins_and_bursts(&mut out);
        self.write_campaigns(&mut out);
        self.write_cross_country_values(&mut out);
        self.write_vulnerabilities(&mut out);
        self.write_newly_exploited(&mut out);
        self.write_counts_and_withdrawals(&mut out);

        let mut notes = vec!["This report draws only on objects that every hub was given.".to_owned()];
        notes.extend_from_slice(&self.notes);
        write_list(&mut out, "About this report", notes, "");
        out
    }

    /// Writes the key points, who is affected, the actions, the summary and the analyst's assessment.
    fn write_first_page(&self, out: &mut String) {
        // Recipients see the beginning first, so the analyst's words precede automatic key points.
        if self.suggests_key_points {
            write_section(out, "Assessment", &self.assessment);
        }
        write_list(out, &self.key_points_heading(), self.key_points.iter().map(format_key_point).collect(), "");
        self.write_affected_sectors(out);
        write_list(
            out,
            &self.actions_heading(),
            self.actions.iter().map(|action| escape_markdown(action)).collect(),
            "",
        );
        write_list(
            out,
            "In brief",
            self.summarise_in_sentences().iter().map(|sentence| escape_markdown(sentence)).collect(),
            "",
        );

        if !self.suggests_key_points {
            write_section(out, "Assessment", &self.assessment);
        }
    }

    /// Writes the sectors that the report names.
    fn write_affected_sectors(&self, out: &mut String) {
        let mut sectors = Vec::new();
        for sector in &self.affected.sectors {
            sectors.push(format!(
                "{}: named in {}{}",
                sector.name,
                sector.format_mentions(&Locale::default()),
                self.format_comment_on(&sector.entry)
            ));
        }
        write_list(out, "Who is affected", sectors, "");
    }

    /// Writes the open warnings, pinned objects and bursts.
    fn write_warnings_pins_and_bursts(&self, out: &mut String) {
        let warnings = self.warnings.entries.iter().map(|warning| self.format_warning(warning));
        write_list(out, "Open warnings", append_omitted_count(warnings, self.warnings.omitted_count()), "None.");

        let ended = self.ended_warnings.entries.iter().map(|warning| self.format_warning(warning));
        write_list(out, "All clear", append_omitted_count(ended, self.ended_warnings.omitted_count()), "");

        let pinned = self.reports.entries.iter().map(|development| format_citation(&development.object));
        write_list(out, "Pinned objects", pinned.collect(), "");

        let bursts = self.bursts.found.iter().map(|burst| self.format_burst(burst));
        write_list(out, "Bursts", bursts.collect(), &self.bursts.explain_empty_result());
    }

    /// Writes the campaigns that several countries report.
    fn write_campaigns(&self, out: &mut String) {
        let campaigns = self.campaigns.entries.iter().map(|campaign| {
            let comment = self.format_comment_on(&campaign.entry);
            let kind = match campaign.other_names.as_slice() {
                [] => campaign.kind.clone(),
                others => format!("{}, with {}", campaign.kind, escape_markdown(&others.join(", "))),
            };
            format!("{} ({}): {}{comment}", escape_markdown(&campaign.name), kind, format_occurrences(&campaign.spread))
        });
        write_list(
            out,
            "Campaigns that cross borders",
            append_omitted_count(campaigns, self.campaigns.omitted_count()),
            "None.",
        );
    }

    /// Writes how many values several countries have in common.
    fn write_cross_country_values(&self, out: &mut String) {
        let overlaps = self.overlaps.entries.iter().map(|overlap| {
            let comment = self.format_comment_on(&overlap.entry);
            format!(
                "{}: {}{comment}",
                text::format_count_with_noun(overlap.values.total, "value"),
                format_occurrences(&overlap.spread)
            )
        });
        write_list(out, "Values that several countries report", overlaps.collect(), "None.");
    }

    /// Writes the exploited vulnerabilities that the period's objects mention.
    fn write_vulnerabilities(&self, out: &mut String) {
        let Some(exploited) = &self.vulnerabilities else { return };
        let lines = exploited.entries.iter().map(|entry| {
            let comment = self.format_comment_on(&entry.id);
            format!("{} ({}): {}{comment}", entry.id, escape_markdown(&entry.remark), format_occurrences(&entry.spread))
        });
        write_list(out, "Exploited vulnerabilities", append_omitted_count(lines, exploited.omitted_count()), "None.");
    }

    /// Writes the vulnerabilities that public catalogues have added during the period.
    fn write_newly_exploited(&self, out: &mut String) {
        let added = self
            .newly_exploited
            .entries
            .iter()
            .map(|line| escape_markdown(line) + &self.format_comment_on(extract_cve_id(line)));
        write_list(
            out,
            "New in the public catalogues",
            append_omitted_count(added, self.newly_exploited.omitted_count()),
            "",
        );
    }

    /// Writes the counts by sector and country, and the withdrawals.
    fn write_counts_and_withdrawals(&self, out: &mut String) {
        write_list(out, "Sectors", self.sectors.iter().map(format_count_row).collect(), "No object names a sector.");
        write_list(out, "Countries", self.sources.iter().map(format_count_row).collect(), "None.");

        let withdrawals = self.withdrawals.iter().map(|withdrawal| {
            format!(
                "{}, {}: {}",
                withdrawal.day,
                withdrawal.object.source_country_name(&Locale::default()),
                withdrawal.object.uuid
            )
        });
        write_list(out, "Withdrawals", append_omitted_count(withdrawals, self.count_unlisted_withdrawals()), "None.");
    }

    fn format_warning(&self, warning: &ReportedAlert) -> String {
        let names = escape_markdown(&warning.format_affected_countries_and_sectors(&Locale::default()));
        let affected = if names.is_empty() { String::new() } else { format!("; concerns {names}") };
        let comment = self.format_comment_on(&warning.object.uuid);
        format!(
            "{}: {}{affected}{comment}",
            text::humanise_identifier(warning.severity),
            format_citation(&warning.object)
        )
    }

    fn format_burst(&self, burst: &Burst) -> String {
        let count = text::format_number(burst.objects.count);
        let comment = self.format_comment_on(&burst.entry_id());
        format!(
            "{}: {count} in the week to {}, usually {}{comment}",
            burst.format_label(),
            burst.week_ending,
            burst.usual
        )
    }

    /// The comment on an entry as a nested item, unless the key points have it.
    fn format_comment_on(&self, id: &str) -> String {
        format_comment(self.find_comment_unless_key_point(id))
    }
}

/// Writes a heading and its text, unless the text is empty.
fn write_section(out: &mut String, heading: &str, body: &str) {
    if !body.is_empty() {
        let _ = write!(out, "\n## {heading}\n\n{body}\n");
    }
}

/// Writes a section with a bulleted list, or with `placeholder` if there are no items.
fn write_list(out: &mut String, heading: &str, items: Vec<String>, placeholder: &str) {
    if items.is_empty() {
        write_section(out, heading, placeholder);
    } else {
        write_section(out, heading, &format!("- {}", items.join("\n- ")));
    }
}

fn format_key_point(point: &KeyPoint) -> String {
    match &point.detail {
        Some(detail) => format!(
            "{} ({}){}",
            escape_markdown(&point.text),
            escape_markdown(detail),
            format_comment(point.comment.as_deref())
        ),
        None => escape_markdown(&point.text),
    }
}

fn format_comment(comment: Option<&str>) -> String {
    comment.map_or_default(|comment| format!("\n  - Comment: {}", escape_markdown(&comment.replace('\n', " "))))
}

fn append_omitted_count(lines: impl Iterator<Item = String>, rest: usize) -> Vec<String> {
    lines.chain((rest > 0).then(|| format!("and {} more", text::format_number(rest)))).collect()
}

fn format_count_row(row: &CountRow) -> String {
    let change = row.format_percent_change(&Locale::default()).map(|change| format!(" ({change})"));
    format!("{}: {}{}", row.name, text::format_count_with_noun(row.figure.count, "object"), change.unwrap_or_default())
}

fn format_citation(object: &CitedObject) -> String {
    format!("{} ({}, {})", escape_markdown(&object.title), object.source_country_name(&Locale::default()), object.uuid)
}

fn format_occurrences(spread: &Occurrences) -> String {
    let examples: String = spread.examples.iter().map(|object| format!("\n  - {}", format_citation(object))).collect();
    format!(
        "{} from {}{examples}",
        text::format_count_with_noun(spread.objects.count, "object"),
        spread.format_reporters(&Locale::default())
    )
}

/// Escapes Markdown, so that untrusted text cannot create links, images or markup.
fn escape_markdown(text: &str) -> String {
    let backslash = |character: char| "\\`*_[]<>|#~&".contains(character).then_some('\\');
    text.chars().flat_map(|character| backslash(character).into_iter().chain([character])).collect()
}
