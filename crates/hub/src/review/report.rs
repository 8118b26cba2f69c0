//! A report of unlabelled or unclear objects by source organisation, with a request to send to each.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use serde::{Deserialize, Serialize};

use super::Waiting;

/// Objects that a request lists; the others are counted.
const OBJECTS_LISTED: usize = 50;

/// One report per source, the one with most units first.
pub fn summarise_by_source(cases: &[Waiting]) -> Vec<SourceBacklog> {
    let mut sources: BTreeMap<&str, Vec<&Waiting>> = BTreeMap::new();
    cases.iter().for_each(|case| sources.entry(&case.source).or_default().push(case));
    let mut reports: Vec<SourceBacklog> =
        sources.into_iter().map(|(source, cases)| summarise_source(source, &cases)).collect();
    reports.sort_by_key(|report| std::cmp::Reverse(report.units));
    reports
}

fn summarise_source(source: &str, cases: &[&Waiting]) -> SourceBacklog {
    let mut rules: BTreeMap<&str, HeldByRule> = BTreeMap::new();
    for question in cases.iter().flat_map(|case| &case.questions) {
        let rule = rules.entry(&question.rule).or_insert_with(|| HeldByRule {
            rule: question.rule.clone(),
            words: question.words.clone(),
            objects: 0,
            units: 0,
        });
        rule.objects += 1;
        rule.units += question.units.len() as u64;
    }

    SourceBacklog {
        source: source.to_owned(),
        objects: cases.len() as u64,
        units: cases.iter().map(|case| case.questioned_units().len() as u64).sum(),
        oldest: cases.iter().map(|case| case.since.0).min().unwrap_or_default(),
        rules: rules.into_values().collect(),
        request: format_label_request(source, cases),
    }
}

/// Writes a letter that asks a source organisation to label its held objects.
fn format_label_request(source: &str, cases: &[&Waiting]) -> String {
    let mut text = format!("Subject: please label {} of your objects\n\n", cases.len());
    let affiliation = if source.is_empty() { String::new() } else { format!(" of {source}") };
    let _ = writeln!(text, "Dear colleagues{affiliation},\n");
    text.push_str("parts of these objects reach nobody, because nothing says how they may be shared or whose identifiers they hold:\n\n");

    // List cases in a letter. It leaves the hub, so it names objects by UUID and title only, never by a value.
    for case in cases.iter().take(OBJECTS_LISTED) {
        let _ = writeln!(text, "* {} {}", case.uuid.hyphenated(), case.title);
        for question in &case.questions {
            let _ = writeln!(text, "  {} elements: {}", question.units.len(), question.words);
        }
    }

    if cases.len() > OBJECTS_LISTED {
        let _ = writeln!(text, "* and {} more", cases.len() - OBJECTS_LISTED);
    }

    text.push_str(
        "\nPlease add to each what is missing and publish it again, or tell us:\n\n\
         * a TLP label, exactly `tlp:clear`, `tlp:green`, `tlp:amber`, `tlp:amber+strict` or `tlp:red`, in place of none or of one that\n  \
         cannot be read;\n\
         * on attributes that may name a person, and on the event for its title, the tag `cresset:identifier=\"attacker\"`, or `\"victim\"`\n  \
         or `\"bystander\"`.\n",
    );
    if cases.iter().any(|case| case.has_distribution_question()) {
        text.push_str("\nWhere the distribution is too narrow, please set \"Connected communities\" if other hubs may have the event.\n");
    }

    text
}

/// The open review cases of one source organisation.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SourceBacklog {
    /// Its name; empty where documents do not say.
    pub source: String,
    /// Number of held objects.
    pub objects: u64,
    /// Number of held units.
    pub units: u64,
    /// When the oldest case was opened, in POSIX seconds.
    pub oldest: u64,
    /// The counts per rule.
    pub rules: Vec<HeldByRule>,
    /// A ready-to-send message that asks the organisation for labels.
    pub request: String,
}

/// The objects and units of one source that one rule holds.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct HeldByRule {
    /// The rule's id.
    pub rule: String,
    /// The rule's text.
    pub words: String,
    /// Number of held objects.
    pub objects: u64,
    /// Number of held units.
    pub units: u64,
}

#[cfg(test)]
mod tests {
    use cresset_protocol::ids::{ObjectUuid, ObjectVersion, UnixSeconds};

    use super::*;
    use crate::order::PublishParameters;
    use crate::review::RuleQuestion;

    fn case(n: u8, source: &str, units: &[u32]) -> Waiting {
        let question = RuleQuestion {
            rule: "unlabelled-not-addressed".into(),
            words: "no TLP stated".into(),
            units: units.to_vec(),
        };
        let object = (ObjectUuid([n; 16]), ObjectVersion(1));
        Waiting {
            title: format!("Beacon {n}"),
            source: source.into(),
            questions: vec![question],
            ..Waiting::new(object, PublishParameters::default(), UnixSeconds(u64::from(n)))
        }
    }

    #[test]
    fn each_source_is_asked_about_its_own_objects() {
        let reports = summarise_by_source(&[case(1, "A", &[0]), case(2, "B", &[0, 1, 2]), case(3, "A", &[4])]);
        let counts: Vec<_> = reports.iter().map(|r| (r.source.as_str(), r.objects, r.units, r.oldest)).collect();
        assert_eq!(counts, [("B", 1, 3, 2), ("A", 2, 2, 1)]);
        assert_eq!((reports[1].rules.len(), reports[1].rules[0].objects), (1, 2));
        let request = &reports[1].request;
        assert!(
            request.contains("of A,") && request.contains("Beacon 3") && !request.contains("Beacon 2"),
            "{request}"
        );
    }

    #[test]
    fn a_long_request_says_how_many_more() {
        let cases: Vec<Waiting> = (0..60).map(|n| case(n, "", &[0])).collect();
        let request = &summarise_by_source(&cases)[0].request;
        assert!(request.contains("and 10 more") && request.contains("Dear colleagues,"), "{request}");
    }
}
