//! One warning, report or advisory as the page shows it, in the reader's language.

use cresset_hub::text::escape_untrusted;
use cresset_messages::Locale;
use cresset_protocol::object::marking::Tlp;

use crate::item::ObjectHead;
use crate::reason::{AssetMatchReason, list_actions};
use crate::warnings::WarningConcern;

/// Maximum number of asset matches shown per card.
const REASONS_MAX: usize = 200;

pub(super) struct Card {
    pub(super) uuid: String,
    pub(super) title: String,
    pub(super) tlp: Tlp,
    /// What stands out before the title, such as a warning's severity.
    pub(super) badges: Vec<String>,
    /// The date and the sender.
    pub(super) facts: Vec<String>,
    pub(super) paragraphs: Vec<String>,
    pub(super) reasons: Vec<ReasonLine>,
    pub(super) actions: Vec<String>,
    /// Only an opened entry has them.
    pub(super) indicators: Option<IndicatorTable>,
}

pub(super) struct ReasonLine {
    pub(super) is_exploited: bool,
    pub(super) text: String,
    pub(super) fixes: Vec<String>,
}

#[derive(Default)]
pub(super) struct IndicatorTable {
    /// The defanged value, its type, and what it may be used for.
    pub(super) rows: Vec<(String, String, String)>,
    pub(super) total: usize,
}

impl Card {
    /// `reported` is the author's date, if the object has one.
    pub(super) fn from_object(
        object: &ObjectHead,
        reasons: &[AssetMatchReason],
        reported: Option<u64>,
        locale: &Locale,
    ) -> Self {
        // Many formats state only a day, which a time zone must not move.
        let dated = reported.map(|time| locale.format_day(Locale::default().to_local_day(time)));
        let date = dated.unwrap_or_else(|| describe_arrival(object.stored, locale));
        Self {
            uuid: object.uuid.clone(),
            title: choose_title(&object.title, locale),
            tlp: object.parse_tlp_or_red(),
            badges: Vec::new(),
            facts: std::iter::once(date)
                .chain(object.from.as_deref().map(|hub| describe_sender(hub, locale)))
                .collect(),
            paragraphs: Vec::new(),
            reasons: describe_reasons(&Vec::from_iter(reasons), locale),
            actions: list_actions(reasons, locale),
            indicators: None,
        }
    }

    pub(super) fn from_warning(warning: &WarningConcern, locale: &Locale) -> Self {
        let WarningConcern { entry, alert, .. } = warning;
        let state = if entry.cleared { locale.text("page-cleared") } else { locale.term("severity", alert.severity) };
        let exercise = entry.exercise.then(|| locale.text("exercise"));

        let mut facts = vec![describe_arrival(entry.stored, locale)];
        if !entry.from.country.is_empty() {
            facts.push(describe_sender(&format!("{} {}", entry.from.country, entry.from.domain), locale));
        }
        if !alert.countries.is_empty() {
            let names = Vec::from_iter(alert.countries.iter().map(|code| sanitise_line(&locale.term("country", code))));
            facts.push(locale.message("report-concerns").with("whom", names.join(", ")).to_string());
        }

        let lines = alert.note.lines().chain(alert.description.lines()).filter(|line| !line.trim().is_empty());
        let sector = warning.describe_sector(locale).map(ReasonLine::from_text);
        Self {
            uuid: entry.id.clone(),
            title: choose_title(&alert.title, locale),
            tlp: warning.strictest_tlp(),
            badges: exercise.into_iter().chain([state]).collect(),
            facts,
            paragraphs: lines.map(sanitise_line).collect(),
            reasons: sector
                .into_iter()
                .chain(describe_reasons(&Vec::from_iter(warning.iter_reasons()), locale))
                .collect(),
            actions: if entry.cleared { Vec::new() } else { warning.list_actions(locale) },
            indicators: None,
        }
    }
}

impl ReasonLine {
    fn from_text(text: String) -> Self {
        Self { is_exploited: false, text, fixes: Vec::new() }
    }
}

fn describe_reasons(reasons: &[&AssetMatchReason], locale: &Locale) -> Vec<ReasonLine> {
    let mut lines = Vec::from_iter(reasons.iter().take(REASONS_MAX).map(|reason| ReasonLine {
        is_exploited: reason.is_exploited(),
        text: sanitise_line(&reason.describe(locale)),
        fixes: reason.fixes.iter().map(|fix| sanitise_line(&fix.describe(locale))).collect(),
    }));
    if reasons.len() > REASONS_MAX {
        lines.push(ReasonLine::from_text(locale.message("page-more-reasons").with_count(reasons.len()).to_string()));
    }
    lines
}

fn describe_arrival(stored: u64, locale: &Locale) -> String {
    locale.message("page-received").with("time", locale.format_time(stored)).to_string()
}

fn describe_sender(hub: &str, locale: &Locale) -> String {
    locale.message("page-from").with("hub", hub).to_string()
}

fn choose_title(title: &str, locale: &Locale) -> String {
    if title.trim().is_empty() { locale.text("page-untitled") } else { sanitise_line(title) }
}

/// Puts untrusted text on one line and escapes its control characters.
pub(super) fn sanitise_line(text: &str) -> String {
    escape_untrusted(&text.replace(['\r', '\n', '\t'], " "))
}
