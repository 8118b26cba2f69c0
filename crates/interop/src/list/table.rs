//! Finds the header of a table, and reads its rows.

use cresset_protocol::object::marking::Tlp;

use super::cell::{self, is_blank};
use super::column::{Column, ColumnChoice, ColumnMeaning, columns, is_abuse_report};
use super::entry::ListValue;
use super::event::ParsedRow;
use super::hint::{self, TypeHint, is_in, words};
use super::labels::{in_remark, restricting};
use super::line::{self, ROLE_WORDS_MAX, is_comment};
use super::record::{COLUMNS_MAX, SEPARATORS, Separator, is_decoration};
use super::section::SectionContext;
use super::{date, handling, prose, range, row_category};
use crate::classification::HostRole;
use crate::intake::IntakeError;
use crate::intelmq::is_dotted_field;
use crate::signs::{self, RestrictionSigns};

/// How many rows are sampled to infer the columns.
const SAMPLED_ROWS: usize = 20;
const SAMPLED_LINES: usize = 60;
/// Longer lines are not sampled, so that no line is split many times.
const SAMPLED_BYTES_MAX: usize = 16 << 10;
const HEADER_BYTES_MAX: usize = 100;
/// Maximum words in an unrecognised column header.
const UNKNOWN_HEADER_WORDS_MAX: usize = 6;
/// Plausible lengths of a victim's name. Shorter cells are codes, and longer ones are prose.
const VICTIM_BYTES: std::ops::RangeInclusive<usize> = 4..=200;
const UNLIMITED_DISTRIBUTIONS: [&str; 4] = ["3", "5", "all communities", "inherit event"];
const YES: &str = "1 1.0 true yes y x ja j oui sí si wahr vrai tak";
const NO: &str = "0 0.0 false no n nein non nee nie falsch faux";

/// A line that can be a header.
pub(super) struct Header {
    separator: Separator,
    pub(super) cells: Vec<String>,
    /// The number of recognised cells.
    pub(super) known: usize,
    pub(super) names_victims: bool,
}

pub(super) struct Table {
    pub(super) separator: Separator,
    pub(super) columns: Vec<Column>,
    /// The number of recognised header cells.
    pub(super) known: usize,
    /// Which columns have had a filled cell.
    pub(super) filled: Vec<bool>,
    /// Whether its hosts may be victims unless a row says otherwise.
    is_abuse_report: bool,
}

/// A row of a table, and a cell of it that was left out.
pub(super) struct TableRow {
    pub(super) row: ParsedRow,
    pub(super) unread: Option<String>,
}

fn rows<'l>(lines: &'l [&str], separator: Separator) -> impl Iterator<Item = Vec<String>> + 'l {
    let is_row = |line: &&&str| line.len() <= SAMPLED_BYTES_MAX && !is_comment(line) && !is_decoration(line);
    let lines = lines.iter().take(SAMPLED_LINES).filter(is_row);
    let rows = lines.take_while(move |line| separator != Separator::Bars || !line.starts_with(['=', '[']));
    rows.map(move |line| if separator.divides(line) { separator.split(line) } else { vec![(*line).to_owned()] })
        .filter(|cells| cells.iter().any(|cell| !cell.is_empty()))
}

/// The restriction hints in cells that may be one sentence, split at its commas.
fn in_sentence<'c>(cells: impl Iterator<Item = &'c String>) -> RestrictionSigns {
    cells.fold(RestrictionSigns::default(), |all, cell| {
        let suspected = signs::in_list_cell(cell).suspected;
        all.and(signs::in_text(cell)).and(RestrictionSigns { suspected, ..RestrictionSigns::default() })
    })
}

fn is_sentence(text: &str) -> bool {
    text.trim_end().ends_with(['.', '!', '?']) && text.split_whitespace().nth(UNKNOWN_HEADER_WORDS_MAX).is_some()
}

impl Header {
    /// The first of these lines as a header, with the separator that gives the most known names.
    pub(super) fn of(lines: &[&str]) -> Option<Self> {
        let (first, below) = lines.split_first().filter(|(first, _)| first.len() <= SAMPLED_BYTES_MAX)?;
        // `#` can be the name of the first column.
        let is_commented = is_comment(first) && !first.get(1..).is_some_and(|rest| rest.starts_with([',', ';', '\t']));
        let text = if is_commented { first.trim_start_matches(['#', '/', ';', '!', ' ']) } else { first };
        let candidates = SEPARATORS.into_iter().rev().filter(|separator| separator.divides(text));
        let headers = candidates.filter_map(|separator| Self::with(text, below, separator, is_commented));
        headers.max_by_key(|header| (header.known, header.separator != Separator::Spaces, header.cells.len()))
    }

    fn with(text: &str, below: &[&str], separator: Separator, is_commented: bool) -> Option<Self> {
        let cells = separator.split(text);
        let filled = || cells.iter().filter(|cell| !cell.is_empty());
        let is_name = |cell: &String| {
            let is_dotted_name = || TypeHint::named(&words(cell)).is_some() && !cell.contains(['/', '[']);
            cell.len() <= HEADER_BYTES_MAX
                && (cell::leading(cell, TypeHint::Any).entries.is_empty()
                    || is_dotted_field(cell) && text.contains("source.")
                    || is_dotted_name() && !hint::is_hostile(&words(cell)))
        };
        let has_bars = separator == Separator::Bars;
        if filled().count() < 2 - usize::from(has_bars) || !filled().all(is_name) {
            return None;
        }
        let meanings: Vec<ColumnMeaning> = filled().filter_map(|cell| ColumnMeaning::of(cell)).collect();
        let names_victims = meanings.contains(&ColumnMeaning::Victim);
        let next = rows(below, separator).next()?;
        let fits = next.len() == cells.len();
        // A sentence such as "During the infection, victims are asked for their password." is not a header.
        let precedes_values = || rows(below, separator).take(3).flatten().any(|cell| cell::is_values(&cell));
        if is_sentence(text) && !has_bars && !precedes_values() {
            return None;
        }
        let is_header = if meanings.iter().any(|meaning| meaning.has_values()) || names_victims {
            let is_divided = || rows(below, separator).take(3).any(|row| row.len() != 1);
            let is_sure = meanings.len() == filled().count() && !is_commented && separator != Separator::Spaces;
            let is_mostly_known = names_victims || 2 * meanings.len() > filled().count();
            has_bars
                || fits
                || is_mostly_known && !is_commented && is_divided()
                || is_sure && meanings.contains(&ColumnMeaning::Comment)
        } else {
            let is_short = filled().all(|cell| words(cell).len() <= UNKNOWN_HEADER_WORDS_MAX);
            let has_values = || next.iter().any(|cell| cell::is_values(cell));
            let is_underlined = has_bars && below.first().is_some_and(|line| line.contains("--"));
            is_underlined || fits && is_short && !is_commented && has_values()
        };
        is_header.then_some(Self { separator, known: meanings.len(), names_victims, cells })
    }

    /// Header cells that need review, because the line may really be a sentence with commas.
    pub(super) fn unread(&self) -> impl Iterator<Item = &String> {
        let words_max = if self.known == 0 { 2 } else { ROLE_WORDS_MAX };
        let is_prose =
            move |cell: &str| prose::is_unread_remark(cell) || cell.split_whitespace().nth(words_max).is_some();
        self.cells.iter().filter(move |cell| is_prose(cell) && !prose::is_understood(cell, ""))
    }

    /// Restriction hints for the whole table, as in `Notes (TLP:AMBER)`. The names of label columns are ignored.
    pub(super) fn signs(&self) -> RestrictionSigns {
        let is_field = |cell: &&String| {
            matches!(ColumnMeaning::of(cell), Some(ColumnMeaning::Label | ColumnMeaning::Distribution))
        };
        in_sentence(self.cells.iter().filter(|cell| !is_field(cell)))
    }
}

impl Table {
    pub(super) fn new(header: &Header, below: &[&str], choices: &[ColumnChoice]) -> Result<Self, IntakeError> {
        let sample: Vec<_> = rows(below, header.separator)
            .filter(|row| row.len() > 1 || header.cells.len() == 1)
            .take(SAMPLED_ROWS)
            .collect();
        let columns = columns(&header.cells, &sample, choices)?;
        Ok(Self::of(header.separator, columns, header.known, &sample))
    }

    fn of(separator: Separator, columns: Vec<Column>, known: usize, sample: &[Vec<String>]) -> Self {
        let is_abuse_report = is_abuse_report(&columns, sample);
        Self { separator, filled: vec![false; columns.len()], columns, known, is_abuse_report }
    }

    /// Detects a headerless table at the start of `lines`: most lines must have the separator, and more than just values.
    pub(super) fn without_header(lines: &[&str], choices: &[ColumnChoice]) -> Result<Option<Self>, IntakeError> {
        let Some(first) = lines.first().filter(|first| first.len() <= SAMPLED_BYTES_MAX) else { return Ok(None) };
        let (first, _) = line::without_remark(first);
        for separator in SEPARATORS.into_iter().filter(|it| *it != Separator::Spaces && it.divides(first)) {
            let cells = separator.split(first);
            // `http://evil.example/?a=1,2` and `192.0.2.1|443` are single values.
            let is_one_value = cell::is_values(first)
                && (first.contains(['?', '|']) || cells.iter().all(|it| it.is_empty() || cell::is_values(it)));
            if !cells.iter().any(|cell| cell::is_values(cell)) || is_one_value && separator != Separator::Bars {
                continue;
            }
            let sample: Vec<_> = rows(lines, separator).take(SAMPLED_ROWS).collect();
            let divided: Vec<_> = sample.iter().filter(|row| row.len() > 1).cloned().collect();
            if separator == Separator::Bars || 2 * divided.len() > sample.len() {
                let width = divided.iter().map(Vec::len).max().unwrap_or(0).max(cells.len());
                let sample = if divided.is_empty() { &sample } else { &divided };
                let columns = columns(&vec![String::new(); width], sample, choices)?;
                let has_values = columns.iter().any(|column| column.meaning.has_values());
                return Ok(has_values.then(|| Self::of(separator, columns, 0, sample)));
            }
        }
        Ok(None)
    }

    pub(super) fn has(&self, meaning: ColumnMeaning) -> bool {
        self.columns.iter().any(|column| column.meaning == meaning)
    }

    pub(super) fn has_header(&self) -> bool {
        self.columns.iter().any(|column| !column.header.is_empty())
    }

    /// Reads a row below the headings of a section.
    pub(super) fn row(&mut self, cells: &[String], section: &SectionContext) -> TableRow {
        let has_category = self.columns.iter().any(|column| column.is_category);
        let source = row_category::of_row(&self.columns, cells, self.is_abuse_report)
            .filter(|source| *source != HostRole::Unknown || has_category || !section.is_of_attackers);
        let mut row = ParsedRow::default();
        let mut unread = None;
        let mut victims = Vec::new();
        let width = self.columns.iter().rposition(|column| !column.header.is_empty()).map_or(COLUMNS_MAX, |at| at + 1);
        // With an unquoted separator in a cell, every later cell is in the wrong column.
        let is_shifted = cells.iter().skip(width.max(self.columns.len())).any(|cell| !cell.is_empty());
        // In a label column such as `Sharing`, "None" is an instruction and not a blank.
        let is_label = |at: usize| self.columns.get(at).is_some_and(|column| column.is_label_field);
        let is_instruction = |at: usize, cell: &str| is_label(at) && cell.eq_ignore_ascii_case("none");
        let filled = || cells.iter().enumerate().filter(|(at, cell)| !is_blank(cell) || is_instruction(*at, cell));
        let meaning = |at: usize| self.columns.get(at).map_or(ColumnMeaning::Ignore, |column| column.meaning);
        let stated = filled().find(|(at, _)| meaning(*at) == ColumnMeaning::Type).map_or("", |(_, cell)| cell);
        let stated = StatedRowType::of(stated);
        let mut remarks = Vec::new();
        for (at, cell) in filled() {
            let column = self.columns.get(at);
            let mut signs = match column {
                Some(column) if column.is_category && cell.eq_ignore_ascii_case("c2") => RestrictionSigns::default(),
                Some(column) if column.is_label_field && !(is_group_id(&column.header) && is_blank(cell)) => {
                    handling::read(&column.header, cell)
                }
                _ if meaning(at).has_values() || meaning(at) == ColumnMeaning::Comment => RestrictionSigns::default(),
                _ => in_remark(cell),
            };
            if column.is_some_and(|column| column.is_quotation) {
                signs.suspected = signs.suspected.filter(|tlp| *tlp == Tlp::Red);
            } else if meaning(at) == ColumnMeaning::Ignore && signs.is_empty() && prose::is_unread_remark(cell) {
                row.unread.push(cell.clone());
            }
            if column.is_some_and(|column| {
                column.is_label_field && column.header.to_lowercase().contains("distrib") || is_group_id(&column.header)
            }) || meaning(at) == ColumnMeaning::Distribution
            {
                let level = distribution(cell, column.is_some_and(|column| is_group_id(&column.header)));
                row.distribution = row.distribution.into_iter().chain(level).min();
                let is_unlimited = UNLIMITED_DISTRIBUTIONS.contains(&cell.to_lowercase().as_str());
                let is_level = level.is_some() && signs.tlp.is_none() || is_unlimited || cell.parse::<f64>().is_ok();
                signs = if is_level { RestrictionSigns::default() } else { signs };
            }
            // A cell such as `Amber (Austria only)` restricts more than its TLP level does, so a person must read it.
            if is_label(at) && signs.tlp >= Some(Tlp::Amber) && prose::is_unread_remark(cell) {
                row.unread.push(cell.clone());
            }
            match meaning(at) {
                ColumnMeaning::Values(hint) => {
                    let end =
                        cells.get(at + 1).filter(|end| meaning(at + 1) == ColumnMeaning::RangeEnd && !is_blank(end));
                    let (mut entries, rest) = values(cell, end, hint, stated, section.hint());
                    if entries.is_empty() && stated.exact != Some(TypeHint::Reference) {
                        unread = Some(cell.clone());
                    }
                    signs = signs.and(match entries.first() {
                        // A file can be called `Confidential report.docx`.
                        Some(_) if rest.is_empty() && cell.contains(' ') => {
                            RestrictionSigns { suspected: None, ..signs::in_cell(cell) }
                        }
                        _ => in_remark(&rest),
                    });
                    row.unread.extend((!entries.is_empty() && prose::is_unread_remark(&rest)).then(|| rest.clone()));
                    if let Some((source, column)) = source.zip(column) {
                        let apply = |entry| row_category::apply(source, column, entry, self.is_abuse_report);
                        entries = entries.into_iter().map(apply).collect();
                    }
                    if section.is_of_victims() && !column.is_some_and(|column| column.is_hostile) {
                        entries = entries.into_iter().map(ListValue::of_victim).collect();
                    }
                    row.entries.extend(entries);
                    remarks.push(rest);
                }
                ColumnMeaning::Comment if is_shifted => signs = signs.and(in_remark(cell)),
                ColumnMeaning::Comment => {
                    row.comment_signs = row.comment_signs.and(in_remark(cell));
                    row.comment.extend([if row.comment.is_empty() { "" } else { "; " }, cell.as_str()]);
                    remarks.push(cell.clone());
                }
                ColumnMeaning::Label if column.is_some_and(|column| column.decided_by == "option") => {
                    signs = signs.and(signs::in_field("TLP", cell));
                }
                ColumnMeaning::Detection => row.to_ids = flag(cell).or(row.to_ids),
                ColumnMeaning::Benign => row.is_benign |= flag(cell) == Some(true),
                ColumnMeaning::Victim if flag(cell) == Some(true) && !cell.starts_with('1') => {
                    remarks.push("victim".to_owned())
                }
                // Skip the destination of an infected host: it is a sinkhole or the attacker's server, not another victim.
                ColumnMeaning::Victim
                    if source == Some(HostRole::Victim)
                        && !row.entries.is_empty()
                        && column.is_some_and(Column::is_destination) => {}
                ColumnMeaning::Victim => victims.extend(victim(cell)),
                ColumnMeaning::Date
                | ColumnMeaning::FirstSeen
                | ColumnMeaning::LastSeen
                | ColumnMeaning::ValidUntil => {
                    match date::read(cell) {
                        // The time of day, beside a column with the day.
                        None if cell.chars().all(|c| c.is_ascii_digit() || c == ':') && cell.contains(':') => {}
                        None if cell.contains(|c: char| c.is_ascii_digit()) => row.unread.push(cell.clone()),
                        time if meaning(at) == ColumnMeaning::Date => row.date = row.date.max(time),
                        time if meaning(at) == ColumnMeaning::FirstSeen => row.first_seen = time,
                        time if meaning(at) == ColumnMeaning::ValidUntil => {
                            row.valid_until = time.map(|time| date::end(cell, time))
                        }
                        time => row.last_seen = row.last_seen.into_iter().chain(time).min(),
                    }
                }
                ColumnMeaning::Category | ColumnMeaning::Type | ColumnMeaning::Ignore | ColumnMeaning::Label
                    if cell.split_whitespace().nth(ROLE_WORDS_MAX).is_none() =>
                {
                    // MISP's category for victims.
                    let is_target = cell.eq_ignore_ascii_case("Targeting data");
                    remarks.push(if is_target { "victim".to_owned() } else { cell.clone() });
                }
                _ => {}
            }
            if cell.contains("misp:should-not-sync") {
                row.distribution = Some(0);
            }
            row.signs = row.signs.and(signs);
        }
        let is_word = |remark: &&String| remark.contains(char::is_alphabetic) && !remark.contains(['/', '\\', '@']);
        remarks.iter().filter(is_word).for_each(|remark| line::describe(&mut row, remark));
        if stated.is_third_party || is_shifted && self.has(ColumnMeaning::Victim) {
            row.mark_as_victims();
        }
        if source == Some(HostRole::Informational) {
            row.to_ids.get_or_insert(false);
        }
        row.entries.extend(victims);
        if !row.entries.is_empty() {
            filled().for_each(|(at, _)| self.filled.get_mut(at).into_iter().for_each(|filled| *filled = true));
        }
        TableRow { row, unread }
    }

    /// The restrictions that a row without values imposes on other rows. The TLP cell of a mistyped indicator is ignored.
    pub(super) fn heading_signs(&self, cells: &[String]) -> RestrictionSigns {
        let filled: Vec<(usize, &String)> = cells.iter().enumerate().filter(|(_, cell)| !cell.is_empty()).collect();
        let is_words = !cells.iter().any(|cell| cell.contains(|c: char| c == '.' || c.is_ascii_digit()));
        let is_label = |at: usize| self.columns.get(at).is_some_and(|column| column.is_label_field);
        match filled.as_slice() {
            [(_, cell)] => signs::in_list_cell(cell),
            [(_, key), (at, value)] if is_words || !is_label(*at) => {
                let is_field = signs::field_kind(key).is_some();
                let pair = if is_field { signs::in_field(key, value) } else { signs::in_list_cell(key) };
                pair.and(signs::in_list_cell(value)).and(handling::in_line(key, value).unwrap_or_default())
            }
            _ => {
                let counted = filled.iter().filter(|(at, _)| is_words || !is_label(*at));
                restricting(in_sentence(counted.map(|(_, cell)| *cell)))
            }
        }
    }
}

#[derive(Clone, Copy, Default)]
struct StatedRowType {
    exact: Option<TypeHint>,
    /// The type that it mentions among other words.
    topic: Option<TypeHint>,
    is_third_party: bool,
}

impl StatedRowType {
    fn of(cell: &str) -> Self {
        if cell.is_empty() {
            return Self::default();
        }
        let exact = TypeHint::of_type(cell);
        let words = words(cell);
        Self { exact, topic: exact.or_else(|| TypeHint::topic(&words)), is_third_party: hint::is_third_party(&words) }
    }
}

/// The values of a cell, and the text after them.
fn values(
    cell: &str,
    end: Option<&String>,
    column: TypeHint,
    stated: StatedRowType,
    outer: TypeHint,
) -> (Vec<ListValue>, String) {
    let hint = match (column, stated.exact) {
        (TypeHint::Any, Some(stated)) => stated,
        (TypeHint::Digest | TypeHint::Address, Some(stated)) if stated != TypeHint::File => stated,
        _ => column,
    };
    if let Some(end) = end {
        return (range::of_cells(cell, end, hint).unwrap_or_default(), String::new());
    }
    let text = line::respaced(cell);
    let values = match (hint, stated.topic.unwrap_or(outer)) {
        (TypeHint::Digest, exact @ (TypeHint::Certificate | TypeHint::Type(_))) => cell::leading(&text, exact),
        // A URL in the indicator column is an indicator, whatever the heading says.
        (TypeHint::Any, TypeHint::Reference) => cell::leading(&text, TypeHint::Any),
        (TypeHint::Any, topic) => cell::leading(&text, topic),
        (hint, _) => cell::stated(&text, hint),
    };
    // A column of certificates can also name their subjects.
    let entries = values.entries.into_iter().filter(|entry| hint != TypeHint::Certificate || entry.is_digest());
    let announced = entries.map(|entry| ListValue { is_announced: true, ..entry });
    (announced.collect(), values.rest.to_owned())
}

/// Reads a victim cell. Victims are added to the event, so that the detectors also find them in comments.
pub(super) fn victim(cell: &str) -> Vec<ListValue> {
    let mut entries = cell::leading(cell, TypeHint::Any).entries;
    entries.retain(|entry| !entry.is_digest());
    let may_be_name = VICTIM_BYTES.contains(&cell.len()) && cell.contains(char::is_alphabetic);
    if entries.is_empty() && may_be_name && flag(cell).is_none() {
        entries.push(ListValue::new("text", cell.to_owned()));
    }
    entries.into_iter().map(ListValue::of_victim).collect()
}

fn flag(cell: &str) -> Option<bool> {
    let word = Some(words(cell).join(".")).filter(|word| !word.is_empty())?;
    if is_in(YES, &word) { Some(true) } else { is_in(NO, &word).then_some(false) }
}

fn is_group_id(header: &str) -> bool {
    header.eq_ignore_ascii_case("sharing_group_id")
}

/// The MISP distribution level, if it restricts. A sharing group id is meaningless outside its server, so it maps to 0.
fn distribution(cell: &str, is_group_id: bool) -> Option<u8> {
    match cell.to_lowercase().trim_end_matches(".0") {
        "0" | "none" if is_group_id => None,
        _ if is_group_id => Some(0),
        level if UNLIMITED_DISTRIBUTIONS.contains(&level) => None,
        "2" | "connected communities" => Some(2),
        "1" | "this community only" => Some(1),
        "your organisation only" | "your organization only" | "sharing group" => Some(0),
        other => other.parse::<i64>().is_ok().then_some(0),
    }
}
