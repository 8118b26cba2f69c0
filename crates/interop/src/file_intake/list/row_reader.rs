//! Reads the cells of one table row, each according to the meaning of its column.

use cresset_protocol::object::marking::Tlp;

use super::attribute::{ParsedRow, RowState};
use super::cell::{self, is_blank_or_placeholder, parse_flag};
use super::column::{Column, ColumnMeaning};
use super::entry::ListValue;
use super::hint::{self, AMBIGUOUS, TypeHint, has_word, is_victim_category, parse_host_role, split_words};
use super::labels::find_restrictions_in_remark;
use super::line::{self, ROLE_WORDS_MAX};
use super::record::COLUMNS_MAX;
use super::section::SectionContext;
use super::{labels, prose};
use crate::formats::signs::{self, RestrictionSigns};
use crate::values::classification::HostRole;

/// Plausible lengths of a victim's name. Shorter cells are codes, and longer ones are prose.
const VICTIM_BYTES: std::ops::RangeInclusive<usize> = 4..=200;

/// A row of a table, and a cell of it that was left out.
pub(super) struct TableRow {
    pub(super) row: ParsedRow,
    pub(super) unread: Option<String>,
}

/// The cells that say something, with their indices.
pub(super) fn filled_cells<'r>(columns: &'r [Column], cells: &'r [String]) -> impl Iterator<Item = (usize, &'r str)> {
    cells.iter().map(String::as_str).enumerate().filter(|(index, cell)| {
        // In a label column such as `Sharing`, "None" is an instruction and not a blank.
        let is_label = columns.get(*index).is_some_and(|column| column.is_label_field);
        !(is_blank_or_placeholder(cell) || *cell == "/") || (is_label && cell.eq_ignore_ascii_case("none"))
    })
}

fn column_meaning(columns: &[Column], index: usize) -> ColumnMeaning {
    columns.get(index).map_or(ColumnMeaning::Ignore, |column| column.meaning)
}

pub(super) struct RowReader<'r> {
    columns: &'r [Column],
    cells: &'r [String],
    section: &'r SectionContext,
    is_abuse_report: bool,
    host_role: Option<HostRole>,
    stated_type: StatedRowType,
    /// Whether the row has more cells than the table has columns.
    is_shifted: bool,

    row: ParsedRow,
    unread: Option<String>,
    victims: Vec<ListValue>,
    port: Option<u16>,
    /// A state, family, confidence or port that is not understood.
    unread_detail: Option<String>,
    /// Texts that may describe the values. They are applied once all values are known.
    remarks: Vec<String>,
}

impl<'r> RowReader<'r> {
    /// Prepares to read one table row, by finding what applies to all of its cells: whether its hosts are attackers
    /// or victims, which type it states for its values, and whether its cells have slipped out of their columns.
    /// `section` is what the headings above say. In an abuse report, any host may be a victim unless the row says
    /// otherwise.
    pub(super) fn new(
        columns: &'r [Column],
        cells: &'r [String],
        section: &'r SectionContext,
        is_abuse_report: bool,
    ) -> Self {
        // Without a category column, a heading such as "C2 servers" says whose hosts these are.
        let has_category = columns.iter().any(|column| column.is_category);
        let host_role = match infer_host_role(columns, cells, is_abuse_report) {
            Some(HostRole::Unknown) if !has_category && section.is_of_attackers => None,
            role => role,
        };

        Self {
            columns,
            cells,
            section,
            is_abuse_report,
            host_role,
            stated_type: find_stated_type(columns, cells),
            is_shifted: has_more_cells_than_columns(columns, cells),
            row: ParsedRow::default(),
            unread: None,
            victims: Vec::new(),
            port: None,
            unread_detail: None,
            remarks: Vec::new(),
        }
    }

    /// Reads each cell for restrictions and for its content, and then applies what the row says about its values.
    pub(super) fn read_cells(mut self) -> TableRow {
        for (index, cell) in filled_cells(self.columns, self.cells) {
            self.apply_cell_restrictions(index, cell);
            self.read_cell_by_column_meaning(index, cell);
            if cell.contains("misp:should-not-sync") {
                self.row.distribution = Some(0);
            }
        }

        self.apply_remarks();
        self.mark_victim_or_informational_values();
        if let Some(port) = self.port {
            self.row.add_port(port);
        }
        if self.row.entries.iter().any(|entry| !entry.is_victim()) {
            self.unread = self.unread.or(self.unread_detail);
        }
        self.row.entries.extend(self.victims);
        TableRow { row: self.row, unread: self.unread }
    }

    /// Applies what the remarks say about the row. A word in a path or a mailbox does not describe it.
    fn apply_remarks(&mut self) {
        for remark in &self.remarks {
            if remark.contains(char::is_alphabetic) && !remark.contains(['/', '\\', '@']) {
                line::reclassify_values_by_remark(&mut self.row, remark);
            }
        }
    }

    /// Marks the values as victims, or as not for detection, if the row as a whole calls for that.
    fn mark_victim_or_informational_values(&mut self) {
        // In a shifted row, any value could have come from the victim column.
        let has_victim_column = self.columns.iter().any(|column| column.meaning == ColumnMeaning::Victim);
        if self.stated_type.is_third_party || (self.is_shifted && has_victim_column) {
            self.row.mark_as_victims();
        }
        if self.host_role == Some(HostRole::Informational) {
            self.row.to_ids.get_or_insert(false);
        }
    }

    fn merge_row_restrictions(&mut self, signs: RestrictionSigns) {
        self.row.signs = self.row.signs.and(signs);
    }

    /// Applies a cell's labels and distribution to the row, and records text that a person has to read.
    fn apply_cell_restrictions(&mut self, index: usize, cell: &str) {
        let column = self.columns.get(index);
        let meaning = column_meaning(self.columns, index);
        let mut signs = find_cell_restrictions(column, cell);

        if column.is_some_and(|column| column.is_quotation) {
            // "Confidential" in a lure is the attacker's word. A classification mark still needs review.
            signs.suspected = signs.suspected.filter(|tlp| *tlp == Tlp::Red);
        } else if (meaning == ColumnMeaning::Ignore || meaning.is_detail())
            && !column.is_some_and(Column::is_known_to_be_irrelevant)
            && signs.is_empty()
            && prose::remark_needs_review(cell)
        {
            self.row.unread.push(cell.to_owned());
        }

        if let Some(column) = column
            && is_distribution_column(column)
        {
            signs = self.narrow_row_distribution(column, cell, signs);
        }

        if is_label_with_remark(column, cell, signs) {
            self.row.unread.push(cell.to_owned());
        }
        self.merge_row_restrictions(signs);
    }

    /// Narrows the row's distribution to the cell's, and returns those of the cell's `signs` that still apply.
    fn narrow_row_distribution(&mut self, column: &Column, cell: &str, signs: RestrictionSigns) -> RestrictionSigns {
        let level = parse_distribution(cell, is_sharing_group_id_header(&column.header));
        self.row.distribution = self.row.distribution.into_iter().chain(level).min();

        // A cell that is understood as a distribution level is not also an unclear restriction.
        let is_unlimited = UNLIMITED_DISTRIBUTIONS.contains(&cell.to_lowercase().as_str());
        let is_understood = (level.is_some() && signs.tlp.is_none()) || is_unlimited || cell.parse::<f64>().is_ok();
        if is_understood { RestrictionSigns::default() } else { signs }
    }

    fn read_cell_by_column_meaning(&mut self, index: usize, cell: &str) {
        use ColumnMeaning::{
            Category, Confidence, Date, FirstSeen, Ignore, Label, LastSeen, Malware, Port, Removed, State, Type,
            ValidUntil,
        };
        let Some(column) = self.columns.get(index) else { return self.add_short_remark(cell) };

        match column.meaning {
            ColumnMeaning::Values(hint) => self.read_values(index, column, cell, hint),
            ColumnMeaning::Comment => self.read_comment(cell),
            ColumnMeaning::Victim => self.read_victim(column, cell),
            ColumnMeaning::Detection => self.row.to_ids = parse_flag(cell).or(self.row.to_ids),
            ColumnMeaning::Hosting => self.read_hosting(index, column, cell),
            ColumnMeaning::Compromised => self.row.details.is_compromised |= parse_flag(cell) == Some(true),
            State | Removed | Malware | Confidence | Port => self.read_detail(column, cell),
            // `deleted` and `revoked` have either flags or dates.
            ColumnMeaning::Benign if cell::parse_time(cell).is_some() => self.row.details.add_state(RowState::Removed),
            ColumnMeaning::Benign => self.row.is_benign |= parse_flag(cell) == Some(true),
            Date | FirstSeen | LastSeen | ValidUntil => self.read_date(column.meaning, cell),
            Ignore if column.is_known_to_be_irrelevant() => {}
            Label if column.decided_by != "header" => self.merge_row_restrictions(signs::in_field("TLP", cell)),
            Category | Type | Ignore | Label => self.add_short_remark(cell),
            ColumnMeaning::RangeEnd | ColumnMeaning::Distribution => {}
        }
    }

    /// Adds the values in a cell to the row, as victims if the row's category or the section's heading says so.
    fn read_values(&mut self, index: usize, column: &Column, cell: &str, hint: TypeHint) {
        let range_end = match column_meaning(self.columns, index + 1) {
            ColumnMeaning::RangeEnd => self.cells.get(index + 1).filter(|end| !is_blank_or_placeholder(end)),
            _ => None,
        };
        let (entries, remark) = parse_values(cell, range_end, hint, self.stated_type, self.section.hint());
        if entries.is_empty() && self.stated_type.exact != Some(TypeHint::Reference) {
            self.unread = Some(cell.to_owned());
        } else if !entries.is_empty() && self.unread.is_none() {
            // It may be a further indicator or the imitated site, so it is named and not shared.
            self.unread = cell::find_indicator_in_remark(&remark).map(str::to_owned);
        }

        self.read_value_remark(cell, &entries, remark);
        self.add_values(column, entries);
    }

    /// Adds a host or an address that other sites may share with the row's indicator.
    fn read_hosting(&mut self, index: usize, column: &Column, cell: &str) {
        let has_indicator = filled_cells(self.columns, self.cells)
            .any(|(at, _)| column_meaning(self.columns, at).is_indicator_value_column());
        let earlier = self.row.entries.len();
        self.read_values(index, column, cell, TypeHint::Host);
        self.row.entries.iter_mut().skip(earlier).for_each(|entry| entry.is_hosting = has_indicator);
    }

    /// Reads a state, family, confidence or port. Like any other cell, it can also say "victim" or "harmless".
    fn read_detail(&mut self, column: &Column, cell: &str) {
        let details = &mut self.row.details;
        let is_understood = match column.meaning {
            ColumnMeaning::State | ColumnMeaning::Removed => {
                let state = parse_state(column, cell);
                details.add_state(state.unwrap_or_default());
                state.is_some() || hint::states_benign_verdict(&split_words(cell))
            }
            // In a shifted row this may be the text of another column.
            _ if self.is_shifted => false,
            ColumnMeaning::Malware => details.read_families(cell),
            ColumnMeaning::Confidence => details.read_confidence(cell),
            _ => {
                self.port = cell.trim_end_matches(".0").parse().ok().filter(|port| *port != 0);
                self.port.is_some()
            }
        };

        if !is_understood {
            self.unread_detail = Some(cell.to_owned());
        }
        if !column.is_known_to_be_irrelevant() {
            self.add_short_remark(cell);
        }
    }

    /// Reads the restrictions in a cell of values, and keeps the remark that follows them.
    fn read_value_remark(&mut self, cell: &str, entries: &[ListValue], remark: String) {
        // A file can be called `Confidential report.docx`, so only clear labels count inside a value.
        if !entries.is_empty() && remark.is_empty() && cell.contains(' ') {
            self.merge_row_restrictions(RestrictionSigns { suspected: None, ..signs::in_cell(cell) });
        } else {
            self.merge_row_restrictions(find_restrictions_in_remark(&remark));
        }
        if !entries.is_empty() && prose::remark_needs_review(&remark) {
            self.row.unread.push(remark.clone());
        }
        self.remarks.push(remark);
    }

    /// Adds values to the row, in the role that its category or the section's heading gives them.
    fn add_values(&mut self, column: &Column, entries: Vec<ListValue>) {
        for mut entry in entries {
            if let Some(role) = self.host_role {
                entry = apply_host_role(role, column, entry, self.is_abuse_report);
            }
            if !column.is_hostile {
                entry = self.section.assign_role(entry);
            }
            self.row.entries.push(entry);
        }
    }

    fn read_comment(&mut self, cell: &str) {
        // In a shifted row this may be the text of another column, so it is not shared.
        if self.is_shifted {
            return self.merge_row_restrictions(find_restrictions_in_remark(cell));
        }

        self.row.comment_signs = self.row.comment_signs.and(find_restrictions_in_remark(cell));
        if !self.row.comment.is_empty() {
            self.row.comment.push_str("; ");
        }
        self.row.comment.push_str(cell);
        self.remarks.push(cell.to_owned());
    }

    /// Reads a cell that either names a victim, or says with "yes" that the row's values are a victim's.
    fn read_victim(&mut self, column: &Column, cell: &str) {
        if parse_flag(cell) == Some(true) && !cell.starts_with('1') {
            self.remarks.push("victim".to_owned());
            return;
        }

        // Skip the destination of an infected host: it is a sinkhole or the attacker's server, not another victim.
        let has_infected_host = self.host_role == Some(HostRole::Victim) && !self.row.entries.is_empty();
        if !(has_infected_host && column.is_destination()) {
            self.victims.extend(parse_victims(cell));
        }
    }

    fn read_date(&mut self, meaning: ColumnMeaning, cell: &str) {
        let row = &mut self.row;
        match (cell::parse_time(cell), meaning) {
            // The time of day, beside a column with the day.
            (None, _) if cell.chars().all(|c| c.is_ascii_digit() || c == ':') && cell.contains(':') => {}
            (None, _) if cell.contains(|c: char| c.is_ascii_digit()) => row.unread.push(cell.to_owned()),
            (time, ColumnMeaning::Date) => row.date = row.date.max(time),
            (time, ColumnMeaning::FirstSeen) => row.first_seen = time,
            (time, ColumnMeaning::ValidUntil) => {
                row.valid_until = time.map(|time| cell::extend_date_to_day_end(cell, time))
            }
            (time, _) => row.last_seen = row.last_seen.into_iter().chain(time).min(),
        }
    }

    fn add_short_remark(&mut self, cell: &str) {
        if cell.split_whitespace().nth(ROLE_WORDS_MAX).is_some() {
            return;
        }

        // MISP's category for victims.
        let remark = if cell.eq_ignore_ascii_case("Targeting data") { "victim" } else { cell };
        self.remarks.push(remark.to_owned());
    }
}

/// Whether a label cell, such as `Amber (Austria only)`, may restrict more than its TLP level does.
fn is_label_with_remark(column: Option<&Column>, cell: &str, signs: RestrictionSigns) -> bool {
    let is_label = column.is_some_and(|column| column.is_label_field);
    is_label && signs.tlp >= Some(Tlp::Amber) && prose::remark_needs_review(cell)
}

/// Reads the first filled cell in a column of types.
fn find_stated_type(columns: &[Column], cells: &[String]) -> StatedRowType {
    let type_cell =
        filled_cells(columns, cells).find(|(index, _)| column_meaning(columns, *index) == ColumnMeaning::Type);
    StatedRowType::from_cell(type_cell.map_or("", |(_, cell)| cell))
}

/// Whether a row is too wide. With an unquoted separator in a cell, every later cell is in the wrong column.
fn has_more_cells_than_columns(columns: &[Column], cells: &[String]) -> bool {
    let has_header = columns.iter().any(|column| !column.header.is_empty());
    let width = if has_header { columns.len() } else { COLUMNS_MAX.max(columns.len()) };
    cells.iter().skip(width).any(|cell| !cell.is_empty())
}

fn find_cell_restrictions(column: Option<&Column>, cell: &str) -> RestrictionSigns {
    match column {
        // `C2` is also a level of confidentiality.
        Some(column) if column.is_category && cell.eq_ignore_ascii_case("c2") => RestrictionSigns::default(),
        Some(column)
            if column.is_label_field
                && !(is_sharing_group_id_header(&column.header) && is_blank_or_placeholder(cell)) =>
        {
            labels::find_restrictions_in_handling_cell(&column.header, cell)
        }
        // These are searched when their content is read.
        Some(Column { meaning: ColumnMeaning::Values(_) | ColumnMeaning::Comment, .. }) => RestrictionSigns::default(),
        _ => find_restrictions_in_remark(cell),
    }
}

fn is_distribution_column(column: &Column) -> bool {
    (column.is_label_field && column.header.to_lowercase().contains("distrib"))
        || is_sharing_group_id_header(&column.header)
        || column.meaning == ColumnMeaning::Distribution
}

#[derive(Clone, Copy, Default)]
struct StatedRowType {
    exact: Option<TypeHint>,
    /// The type that it mentions among other words.
    topic: Option<TypeHint>,
    is_third_party: bool,
}

impl StatedRowType {
    fn from_cell(cell: &str) -> Self {
        if cell.is_empty() {
            return Self::default();
        }
        let exact = TypeHint::from_type_name(cell);
        let words = split_words(cell);
        Self {
            exact,
            topic: exact.or_else(|| TypeHint::from_keywords(&words)),
            is_third_party: hint::has_third_party_word(&words),
        }
    }
}

/// Parses the values of a cell, and returns them with the text after them.
fn parse_values(
    cell: &str,
    range_end: Option<&String>,
    column_hint: TypeHint,
    stated: StatedRowType,
    heading_hint: TypeHint,
) -> (Vec<ListValue>, String) {
    let hint = refine_column_hint(column_hint, stated);

    // JSON has the number of an autonomous system without its prefix.
    if hint == TypeHint::Type("AS") && cell.parse::<u32>().is_ok() {
        return (Vec::from_iter(ListValue::from_word(&format!("AS{cell}"), hint)), String::new());
    }

    // An address range can span this cell and the next.
    if let Some(end) = range_end {
        return (cell::parse_range_in_cells(cell, end, hint).unwrap_or_default(), String::new());
    }

    let text = line::normalise_spacing(cell);
    let values = parse_values_with_narrowed_type(&text, hint, stated.topic.unwrap_or(heading_hint));

    // A column of certificates can also name their subjects.
    let entries = values.entries.into_iter().filter(|entry| hint != TypeHint::Certificate || entry.is_digest());
    let announced = entries.map(|entry| ListValue { is_announced: true, ..entry });
    (announced.collect(), values.rest.to_owned())
}

/// Narrows the type of a column to the type that the row states.
fn refine_column_hint(column_hint: TypeHint, stated: StatedRowType) -> TypeHint {
    match (column_hint, stated.exact) {
        (TypeHint::Any, Some(stated)) => stated,
        (TypeHint::Digest | TypeHint::Address, Some(stated)) if stated != TypeHint::File => stated,
        _ => column_hint,
    }
}

/// Parses values of the type `hint`. If that is vague, the topic of the row or heading narrows it.
fn parse_values_with_narrowed_type(text: &str, hint: TypeHint, topic: TypeHint) -> cell::LeadingValues<'_> {
    match (hint, topic) {
        // A URL in the indicator column is an indicator, whatever the heading says.
        (TypeHint::Any, TypeHint::Reference) => cell::parse_leading_values(text, TypeHint::Any),
        (TypeHint::Any, _) | (TypeHint::Digest, TypeHint::Certificate | TypeHint::Type(_)) => {
            cell::parse_leading_values(text, topic)
        }
        _ => cell::parse_typed_values(text, hint),
    }
}

/// Reads a victim cell. Victims are added to the event, so that the detectors also find them in comments.
pub(super) fn parse_victims(cell: &str) -> Vec<ListValue> {
    let mut entries = cell::parse_leading_values(cell, TypeHint::Any).entries;
    entries.retain(|entry| !entry.is_digest());
    let may_be_name = VICTIM_BYTES.contains(&cell.len()) && cell.contains(char::is_alphabetic);
    if entries.is_empty() && may_be_name && parse_flag(cell).is_none() {
        entries.push(ListValue::new("text", cell.to_owned()));
    }
    entries.into_iter().map(ListValue::into_victim).collect()
}

const UNLIMITED_DISTRIBUTIONS: [&str; 4] = ["3", "5", "all communities", "inherit event"];

fn parse_state(column: &Column, cell: &str) -> Option<RowState> {
    let flag = parse_flag(cell);
    if column.meaning == ColumnMeaning::State {
        return flag.map_or_else(|| RowState::from_text(cell), |is_set| column.state_of_flag(is_set));
    }

    // Databases write a missing date in these ways.
    let is_unset = ["0000-", "0001-", "1970-01-01", "9999-", "never", "NaN", "NaT", "\\N"]
        .iter()
        .any(|start| cell.starts_with(start));
    Some(if is_unset || flag == Some(false) { RowState::Listed } else { RowState::Removed })
}

fn is_sharing_group_id_header(header: &str) -> bool {
    header.eq_ignore_ascii_case("sharing_group_id")
}

/// The MISP distribution level, if it restricts. A sharing group id is meaningless outside its server, so it maps to 0.
fn parse_distribution(cell: &str, is_group_id: bool) -> Option<u8> {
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

/// Categories that name malware. Outside abuse reports, they never mean that the row's host is a victim.
const MALWARE_KINDS: &str = "backdoor ransomware";

/// The role of a row's hosts. In an abuse report, the default is [`HostRole::Unknown`].
fn infer_host_role(columns: &[Column], cells: &[String], is_abuse_report: bool) -> Option<HostRole> {
    let categories = select_cells(columns, cells, |column| column.is_category);
    let remarks = select_cells(columns, cells, is_remark_column);

    // Any sign of a victim wins. Outside abuse reports, a word such as "backdoor" may only name the malware.
    let mut victim_categories = categories.iter().filter(|name| parse_host_role(name) == Some(HostRole::Victim));
    if victim_categories.any(|name| is_abuse_report || !may_name_malware(name, columns, cells)) {
        return Some(HostRole::Victim);
    }
    if remarks.iter().any(|remark| is_victim_category(remark)) && has_address(columns, cells) {
        return Some(HostRole::Victim);
    }

    if !is_abuse_report {
        return None;
    }
    // A feed with `type` and `threat type` may fill only the first.
    if !categories.is_empty() && categories.iter().all(|name| is_blank_or_placeholder(name)) {
        let types = select_cells(columns, cells, |column| column.meaning == ColumnMeaning::Type);
        return Some(find_stated_role(types, Vec::new()));
    }
    Some(find_stated_role(categories, remarks))
}

/// Returns a row's cells in the selected columns.
fn select_cells<'c>(columns: &[Column], cells: &'c [String], is_selected: fn(&Column) -> bool) -> Vec<&'c str> {
    // As a family, "Malware" does not say whether the host spreads it or suffers from it.
    let is_placeholder =
        |column: &Column, cell: &str| column.meaning == ColumnMeaning::Malware && cell.eq_ignore_ascii_case("malware");
    let selected =
        columns.iter().zip(cells).filter(|(column, cell)| is_selected(column) && !is_placeholder(column, cell));
    selected.map(|(_, cell)| cell.as_str()).collect()
}

fn is_remark_column(column: &Column) -> bool {
    let is_text = matches!(column.meaning, ColumnMeaning::Ignore | ColumnMeaning::Comment | ColumnMeaning::Type);
    (is_text || column.meaning.is_detail()) && !column.is_known_to_be_irrelevant()
}

/// Returns the role that a row's categories state, or its remarks if it has no category.
fn find_stated_role(categories: Vec<&str>, remarks: Vec<&str>) -> HostRole {
    let stated = if categories.is_empty() {
        remarks.into_iter().filter(|remark| !remark.contains(['.', ':'])).find_map(parse_host_role)
    } else {
        categories.into_iter().filter_map(parse_host_role).find(|role| *role != HostRole::Unknown)
    };
    stated.unwrap_or(HostRole::Unknown)
}

fn may_name_malware(category: &str, columns: &[Column], cells: &[String]) -> bool {
    let malware_words = if has_address(columns, cells) { MALWARE_KINDS } else { AMBIGUOUS };
    has_word(malware_words, &category.to_lowercase())
}

fn has_address(columns: &[Column], cells: &[String]) -> bool {
    columns.iter().zip(cells).any(|(column, cell)| {
        (column.meaning.is_indicator_value_column() || column.meaning == ColumnMeaning::Hosting)
            && cell::starts_with_address_or_network(cell)
    })
}

fn apply_host_role(role: HostRole, column: &Column, entry: ListValue, is_abuse_report: bool) -> ListValue {
    match role {
        _ if column.is_hostile => entry,
        // Treat the hash as victim data: sharing it would export the row's comment, and a certificate hash identifies its host.
        HostRole::Victim if is_abuse_report && entry.is_digest() => ListValue { type_name: "target-external", ..entry },
        HostRole::Victim => entry.into_victim(),
        HostRole::Attacker if entry.type_name == "ip-dst" && column.header == "source.ip" => {
            ListValue { type_name: "ip-src", ..entry }
        }
        HostRole::Unknown => {
            ListValue { has_unknown_role: !entry.is_hash_or_defanged() && !column.is_declared_indicator(), ..entry }
        }
        _ => entry,
    }
}
