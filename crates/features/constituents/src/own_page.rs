//! A constituent's own page, `/feeds/mine/page`, in the reader's language.
//!
//! The overview has open warnings, then infections, then advisories, then exploited vulnerabilities. Each entry opens in full, with the
//! indicators that the account may read.

use askama::Template;
use cresset_analysis::exploited::Day;
use cresset_gateway::accounts::Account;
use cresset_hub::access::{AuthorisedView, ObjectHandle, Reader};
use cresset_hub::error::ServiceError;
use cresset_hub::text::escape_untrusted;
use cresset_interop::csaf::CSAF_MEDIA_TYPE;
use cresset_interop::indicator::indicators;
use cresset_interop::intelmq::INTELMQ_MEDIA_TYPE;
use cresset_messages::Locale;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::marking::Tlp;
use cresset_provenance::StoreError;
use cresset_ui::text::defang;
use serde::Deserialize;

use crate::audience::{MATCHED_MEDIA_TYPES, NEWS_DAYS, WarningConcern, list_related_ids};
use crate::exploited::{ExploitedConcern, ExploitedEntry};
use crate::feed::{Candidates, ConcernItem, ConcernSelection, ObjectHead};
use crate::reason::{AssetMatchReason, list_actions};
use crate::service::ConcernService;

/// Maximum number of asset matches shown per card.
const REASONS_MAX: usize = 200;

struct Card {
    uuid: String,
    title: String,
    tlp: Tlp,
    /// What stands out before the title, such as a warning's severity.
    badges: Vec<String>,
    /// The date and the sender.
    facts: Vec<String>,
    paragraphs: Vec<String>,
    reasons: Vec<ReasonLine>,
    actions: Vec<String>,
    /// Only an opened entry has them.
    indicators: Option<IndicatorTable>,
}

struct ReasonLine {
    is_exploited: bool,
    text: String,
    fixes: Vec<String>,
}

#[derive(Default)]
struct IndicatorTable {
    /// The defanged value, its type, and what it may be used for.
    rows: Vec<(String, String, String)>,
    total: usize,
}

impl Card {
    /// `reported` is the author's date, if the object has one.
    fn from_object(object: &ObjectHead, reasons: &[AssetMatchReason], reported: Option<u64>, locale: &Locale) -> Self {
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

    fn from_warning(warning: &WarningConcern, locale: &Locale) -> Self {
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
fn sanitise_line(text: &str) -> String {
    escape_untrusted(&text.replace(['\r', '\n', '\t'], " "))
}

#[derive(Template)]
#[template(path = "page.html")]
pub(crate) struct OwnPage {
    locale: Locale,
    title: String,
    hub: String,
    assets: Vec<String>,
    /// Whether this is the first page of the overview, to which all others link.
    is_start: bool,
    /// Whether it shows one entry in full.
    is_entry: bool,
    /// Why there is little or nothing to show.
    remark: Option<String>,
    sections: Vec<Section>,
    /// The recently listed vulnerabilities of each product, and the others, which are folded.
    exploited: Vec<String>,
    older_exploited: Vec<String>,
    older_exploited_heading: String,
}

struct Section {
    heading: String,
    cards: Vec<Card>,
    /// The query string of its next page.
    older: Option<String>,
}

impl OwnPage {
    /// A page without content.
    fn new(concerns: &ConcernService, account: &Account) -> Self {
        let locale = concerns.locale_of(account);
        let title = locale.message("page-title").with("organisation", &account.organisation.name).to_string();
        Self {
            locale,
            title,
            hub: concerns.hub.name(),
            assets: Vec::new(),
            is_start: false,
            is_entry: false,
            remark: None,
            sections: Vec::new(),
            exploited: Vec::new(),
            older_exploited: Vec::new(),
            older_exploited_heading: String::new(),
        }
    }

    /// Adds a section under the message `heading`, unless it is empty.
    fn add_section(&mut self, heading: &str, cards: Vec<Card>, older: Option<String>) {
        if !cards.is_empty() {
            self.sections.push(Section { heading: self.locale.text(heading), cards, older });
        }
    }

    /// At least TLP:GREEN, because the page names the organisation's assets, which are not public.
    fn strictest_label(&self) -> &'static str {
        self.sections.iter().flat_map(|section| &section.cards).map(|card| card.tlp).fold(Tlp::Green, Tlp::max).label()
    }
}

const ITEMS_PER_SECTION: usize = 20;

/// A section that has further pages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum PageSection {
    /// Objects that name one of the organisation's hosts, by arrival.
    Infections,
    /// Objects that name only its products, by their own date.
    Advisories,
}

impl ConcernService {
    /// Builds the first page or, with a `cursor`, a further page of `only` that section or of both.
    pub(crate) fn build_overview(
        &self,
        reader: &Reader<'_>,
        account: &Account,
        only: Option<PageSection>,
        cursor: Option<String>,
    ) -> Result<OwnPage, ServiceError> {
        let mut page = OwnPage::new(self, account);
        page.assets = account.assets.iter().flat_map(|assets| assets.entries()).map(ToString::to_string).collect();
        page.is_start = only.is_none() && cursor.is_none();

        if page.is_start {
            let warnings = self.list_warnings(reader, account)?;
            for (heading, is_cleared) in [("page-warnings", false), ("page-cleared", true)] {
                let listed = warnings.iter().filter(|warning| warning.entry.cleared == is_cleared);
                let cards = listed.map(|warning| Card::from_warning(warning, &page.locale)).collect();
                page.add_section(heading, cards, None);
            }
            self.add_exploited(&mut page, account)?;
        }

        let candidates = self.find_candidates(reader, account, 0, u64::MAX)?;
        let selection = ConcernSelection { since: 0, cursor, limit: ITEMS_PER_SECTION };
        for section in [PageSection::Infections, PageSection::Advisories] {
            if only.is_none_or(|only| only == section) {
                self.add_objects(&mut page, reader, account, section, &candidates, &selection)?;
            }
        }

        if page.assets.is_empty() {
            page.remark = Some(page.locale.text("page-no-assets"));
        } else if page.sections.is_empty() && page.exploited.is_empty() && page.older_exploited.is_empty() {
            page.remark = Some(page.locale.text("page-nothing"));
        }
        Ok(page)
    }

    fn add_objects(
        &self,
        page: &mut OwnPage,
        reader: &Reader<'_>,
        account: &Account,
        section: PageSection,
        candidates: &Candidates,
        selection: &ConcernSelection,
    ) -> Result<(), ServiceError> {
        let ordered = order_candidates(reader, section, candidates)?;
        let is_in_section = |item: &ConcernItem| {
            item.reasons.iter().any(AssetMatchReason::is_about_host) == (section == PageSection::Infections)
        };
        let found = self.match_newest_candidates(reader, account, &ordered, selection, is_in_section)?;

        let mut cards = Vec::new();
        for ConcernItem { object, reasons, .. } in &found.items {
            let Ok(id) = ObjectUuid::parse_hyphenated(&object.uuid) else { continue };
            let Some(handle) = reader.current_handle(&id)? else { continue };
            cards.push(Card::from_object(object, reasons, find_reported_time(reader, &handle)?, &page.locale));
        }

        let (heading, name) = match section {
            PageSection::Infections => ("page-infections", "infections"),
            PageSection::Advisories => ("page-advisories", "advisories"),
        };
        page.add_section(heading, cards, found.more.then(|| format!("section={name}&cursor={}", found.cursor)));
        Ok(())
    }

    fn add_exploited(&self, page: &mut OwnPage, account: &Account) -> Result<(), StoreError> {
        let Some(assets) = account.assets.as_deref() else { return Ok(()) };
        let products = self.load_exploited_products()?;
        let today = Day::from_unix_seconds(self.hub.now());
        let is_recent = |entry: &ExploitedEntry| today.days_since(entry.added) <= NEWS_DAYS;
        let recent = products.list_exploited_entries_for_assets(assets, is_recent);
        let older = products.list_exploited_entries_for_assets(assets, |entry| !is_recent(entry));

        let count: usize = older.iter().map(|concern| concern.reason.vulnerabilities.len()).sum();
        let heading =
            page.locale.message("page-older-exploited").with_number("days", NEWS_DAYS).with_count(count).to_string();
        page.older_exploited_heading = heading;
        page.exploited = describe_exploited(&recent, &page.locale);
        page.older_exploited = describe_exploited(&older, &page.locale);
        Ok(())
    }

    /// Builds the page of a warning with its related objects, or of one report or advisory. `None` if it is hidden or absent.
    pub(crate) fn build_entry_page(
        &self,
        reader: &Reader<'_>,
        account: &Account,
        id: &ObjectUuid,
    ) -> Result<Option<OwnPage>, ServiceError> {
        let mut page = OwnPage::new(self, account);
        page.is_entry = true;

        let Some(entry) = self.alerts.find_entry(reader, id)? else {
            let Some(card) = self.open_object(reader, account, id, &page.locale)? else { return Ok(None) };
            page.add_section("page-entry", vec![card], None);
            return Ok(Some(page));
        };
        let Some(warning) = self.match_warning(reader, account, entry)? else { return Ok(None) };

        // A related object that the account may not read is left out without a trace.
        let mut related = Vec::new();
        for related_id in list_related_ids(&warning.alert) {
            related.extend(self.open_object(reader, account, &related_id, &page.locale)?);
        }
        let card = Card::from_warning(&warning, &page.locale);
        page.add_section("page-warning", vec![card], None);
        page.add_section("page-related", related, None);
        Ok(Some(page))
    }

    fn open_object(
        &self,
        reader: &Reader<'_>,
        account: &Account,
        id: &ObjectUuid,
        locale: &Locale,
    ) -> Result<Option<Card>, ServiceError> {
        // Other formats, such as the messages between hubs, are not for constituents.
        let Some(handle) = reader.current_handle(id)? else { return Ok(None) };
        if !handle.media_type().is_some_and(|format| MATCHED_MEDIA_TYPES.contains(&format)) {
            return Ok(None);
        }

        // The label is read after the content, so that it also covers a part whose embargo ends in between.
        let Some(opened) = reader.open(&handle)? else { return Ok(None) };
        let reasons = self.match_object(reader, account, &handle)?.map_or_default(|item| item.reasons);
        let Some(object) = self.read_object_metadata(reader, &handle)? else { return Ok(None) };
        let card = Card::from_object(&object, &reasons, find_reported_time(reader, &handle)?, locale);
        let badges = Vec::from_iter(opened.grant().shows_exercise().then(|| locale.text("exercise")));
        Ok(Some(Card { badges, indicators: Some(self.list_indicators(&opened, locale)), ..card }))
    }

    fn list_indicators(&self, opened: &AuthorisedView, locale: &Locale) -> IndicatorTable {
        let view = opened.view();
        let schema = self.access.formats().schema(&view.share().media_type);

        let mut table = IndicatorTable::default();
        for indicator in indicators(schema, view).filter(|indicator| !indicator.observables.is_empty()) {
            table.total += 1;
            if table.rows.len() < INDICATORS_MAX {
                let purpose = if indicator.to_detect { "page-indicator-detect" } else { "page-indicator-context" };
                let mut usage = format!("{}, {}", locale.text(purpose), indicator.marking.pap);
                if indicator.marking.exercise {
                    usage = format!("{}, {usage}", locale.text("exercise"));
                }
                table.rows.push((defang(&indicator.value), sanitise_line(&indicator.type_name), usage));
            }
        }
        table
    }
}

/// Keeps the candidates whose format can belong to the section, under the time by which it is sorted.
fn order_candidates(reader: &Reader<'_>, section: PageSection, all: &Candidates) -> Result<Candidates, StoreError> {
    let mut ordered = Candidates::new();
    for (&(stored, id), handle) in all.iter().take_while(|_| !reader.is_cancelled()) {
        let time = match (section, handle.media_type()) {
            (PageSection::Infections, Some(CSAF_MEDIA_TYPE)) | (PageSection::Advisories, Some(INTELMQ_MEDIA_TYPE)) => {
                continue;
            }
            (PageSection::Infections, _) => stored,
            (PageSection::Advisories, _) => find_reported_time(reader, handle)?.unwrap_or(stored),
        };
        ordered.insert((time, id), handle.clone());
    }
    Ok(ordered)
}

/// The author's date, if the object has one that the reader may see.
fn find_reported_time(reader: &Reader<'_>, handle: &ObjectHandle) -> Result<Option<u64>, StoreError> {
    let Some(grant) = reader.resolve_visibility(handle)?.grant() else { return Ok(None) };
    let times = reader.load_times(handle, &grant)?;
    Ok((!times.is_undated).then_some(times.reported))
}

fn describe_exploited(concerns: &[ExploitedConcern], locale: &Locale) -> Vec<String> {
    let describe = |ExploitedConcern { reason, .. }: &ExploitedConcern| {
        let text = locale.label(&reason.value, reason.join_vulnerability_ids());
        sanitise_line(&locale.message("reason-registered").with("text", text).with("asset", &reason.asset).to_string())
    };
    concerns.iter().map(describe).collect()
}

/// Maximum number of indicators shown per object.
const INDICATORS_MAX: usize = 1_000;
