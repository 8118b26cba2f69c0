//! The meaning of each column of a table: by its header, by its content, by the other columns, or as the operator says.

mod inference;

use std::str::FromStr;

use super::attribute::RowState;
use super::cell::{is_blank_or_placeholder, sanitise_and_shorten_name};
use super::hint::{self, TypeHint, has_any_word, has_word, split_words};
use super::labels;
use super::report::ColumnUse;
use crate::formats::intake::IntakeError;
use crate::formats::intelmq::is_dotted_field;
use crate::formats::signs::{self, FieldKind};
use crate::values::labelling::escape_for_display;

pub(super) use self::inference::{TableSource, assign_known_columns, infer_columns, is_abuse_report, is_family_header};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ColumnMeaning {
    Values(TypeHint),
    /// The last address of a range, or its mask.
    RangeEnd,
    Type,
    Comment,
    Label,
    Distribution,
    /// Whether the row is for detection.
    Detection,
    /// Whether the row is marked as harmless.
    Benign,
    Victim,
    /// The kind of incident, which says whose hosts the row lists.
    Category,
    /// When the row was observed or reported.
    Date,
    FirstSeen,
    LastSeen,
    ValidUntil,
    /// Whether the source calls the row online, offline or removed.
    State,
    /// The date or flag of the row's removal from the list.
    Removed,
    /// The malware family.
    Malware,
    Confidence,
    /// Whether the row's host was hacked, and is not the attacker's own.
    Compromised,
    /// The port of the row's address.
    Port,
    /// Where the row's indicator is hosted. It is for detection only in a row without one.
    Hosting,
    /// The column is not shared, because its content is unknown.
    Ignore,
}

/// Each meaning, its `--column` name, and its headers in lower case without spaces or punctuation.
const MEANINGS: [(ColumnMeaning, &str, &str); 21] = [
    (
        ColumnMeaning::Type,
        "type",
        "type typ tipo indicatortype ioctype entitytype observabletype valuetype attributetype",
    ),
    (
        ColumnMeaning::Comment,
        "comment",
        "comment comments description descriptions context note notes remark remarks kommentar bemerkung beschreibung \
         commentaire comentario descripción descrizione opmerking omschrijving opis komentarz",
    ),
    (ColumnMeaning::Label, "label", ""),
    (ColumnMeaning::Distribution, "distribution", ""),
    (ColumnMeaning::Detection, "detection", "toids ids block malicious ismalicious"),
    (
        ColumnMeaning::Benign,
        "benign",
        "benign isbenign falsepositive fp whitelisted allowlisted allowed deleted revoked",
    ),
    (ColumnMeaning::Victim, "victim", ""),
    (
        ColumnMeaning::Category,
        "category",
        "category categories report reporttype classificationtype eventtype incidenttype threattype threatcategory abusetype \
         kategorie kategoria catégorie categoria categoría categorie",
    ),
    (
        ColumnMeaning::Date,
        "date",
        "date time timestamp datetime ts seen observed detected reported added dateadded updated lastupdated eventtime \
         eventdate timesource sourcetime datum zeit zeitpunkt zeitstempel fecha czas horodatage",
    ),
    (ColumnMeaning::FirstSeen, "first-seen", "firstseen firstobserved firstseendate datefirstseen validfrom gültigab"),
    (ColumnMeaning::LastSeen, "last-seen", "lastseen lastobserved lastseendate datelastseen lastonline"),
    (
        ColumnMeaning::ValidUntil,
        "valid-until",
        "validuntil validto validtill validthrough expires expireson expiresat expiry expirydate expiration expirationdate \
         expirationtime expirationdatetime indicatorexpirationdatetime gültigbis ablaufdatum",
    ),
    (ColumnMeaning::RangeEnd, "range-end", "endip ipend lastip toip ipto rangeend endaddress netmask mask subnetmask"),
    (ColumnMeaning::State, "state", ""),
    (ColumnMeaning::Removed, "removed", ""),
    (ColumnMeaning::Malware, "malware", ""),
    (ColumnMeaning::Confidence, "confidence", ""),
    (ColumnMeaning::Compromised, "compromised", ""),
    (ColumnMeaning::Port, "port", ""),
    (ColumnMeaning::Hosting, "hosting", ""),
    (ColumnMeaning::Ignore, "ignore", ""),
];
/// Headers of reports about vulnerable, exposed or infected hosts, such as Shadowserver's and those of scanners.
const SCAN_HEADERS: &str = "geo naics banner cvss plugin qid vulnerable vulnerability vulnerabilities vuln vulns infection \
                            patched exposed exposure schwachstelle botname defaced defacement defacer breach breached";
const AS_HEADERS: &str = "as asname asnum asnumber asnummer autonomoussystem originas sourceas srcas";
/// The value of `decided_by` for a meaning from the table of known feeds.
const BY_KNOWN_FEED: &str = "known feed";
const RECIPIENTS: &str = "recipient recipients rcpt empfänger destinataire";
const SOURCES: &str = "src source srcip ipsrc sender from";
const DESTINATIONS: &str = "dst dest destination dstip ipdst";

impl ColumnMeaning {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Values(hint) => hint.type_name(),
            _ => MEANINGS.iter().find(|(meaning, ..)| *meaning == self).map_or("", |(_, name, _)| name),
        }
    }

    /// Infers a column's meaning from its header alone.
    pub(super) fn from_header(header: &str) -> Option<Self> {
        let mut words = split_words(header);
        words.retain(|word| word != "utc");
        let joined = words.concat();
        if joined.is_empty() {
            return None;
        }

        if is_dotted_field(header) && !header.starts_with("extra.") {
            return Some(Self::from_intelmq_field(header));
        }

        // Columns that restrict sharing come first, so that no other meaning can hide them.
        if let Some(meaning) = Self::from_restricting_header(header, &words, &joined) {
            return Some(meaning);
        }
        if let Some(meaning) = Self::from_restricting_outer_key(header) {
            return Some(meaning);
        }
        if let Some((meaning, ..)) = MEANINGS.iter().find(|(.., headers)| has_word(headers, &joined)) {
            return Some(*meaning);
        }
        Self::from_type_words(&words)
    }

    /// Recognises a column of distributions, labels or victims. `joined` is the header's words without spaces.
    fn from_restricting_header(header: &str, words: &[String], joined: &str) -> Option<Self> {
        let ends_with_distribution = words.len() > 1 && joined.ends_with("distribution");
        if ends_with_distribution || joined == "distribution" || joined == "sharinggroupid" {
            return Some(Self::Distribution);
        }

        match signs::field_kind(header) {
            Some(FieldKind::Victim) => return Some(Self::Victim),
            // A header such as `Notes (TLP:AMBER)` labels its column; it does not mean that the cells are labels.
            Some(_) if signs::in_text(header).tlp.is_none() => return Some(Self::Label),
            None if labels::is_handling_header(words) => return Some(Self::Label),
            _ => {}
        }

        let is_recipient = joined == "to" || words.len() <= 3 && has_any_word(words, RECIPIENTS);
        let is_victim = signs::names_victim(header) || is_recipient || hint::mentions_victim_machines(words);
        is_victim.then_some(Self::Victim)
    }

    /// Recognises a nested key with a part that restricts, such as `tlp.name` or `target.geo.ip`.
    fn from_restricting_outer_key(header: &str) -> Option<Self> {
        if !header.contains('.') || header.contains(' ') {
            return None;
        }
        header.split('.').find_map(|key| {
            let words = split_words(key);
            Self::from_restricting_header(key, &words, &words.concat())
        })
    }

    /// The meaning of a header that names a type of indicator.
    fn from_type_words(words: &[String]) -> Option<Self> {
        let hint = TypeHint::from_header_words(words)?;

        // Such columns only describe an indicator, or link to a ticket.
        let is_description = matches!(hint, TypeHint::Name | TypeHint::Reference | TypeHint::Type("AS"));
        let is_about_values = has_any_word(words, "id status type size count country malware")
            && TypeHint::from_keywords(words) == Some(TypeHint::Any);
        if is_description || is_about_values { None } else { Some(Self::Values(hint)) }
    }

    fn from_intelmq_field(field: &str) -> Self {
        match field {
            "source.ip" => Self::Values(TypeHint::Address),
            "source.fqdn" => Self::Values(TypeHint::Host),
            "source.url" => Self::Values(TypeHint::Url),
            "malware.hash.md5" | "malware.hash.sha1" | "malware.hash.sha256" => Self::Values(TypeHint::Digest),
            "destination.ip" | "destination.fqdn" | "destination.url" | "destination.account" => Self::Victim,
            "classification.type" => Self::Category,
            "time.source" => Self::LastSeen,
            "time.observation" => Self::Date,
            _ => Self::Ignore,
        }
    }

    /// Whether the column describes the row's values, in a way that is shared as a tag or as a part of the value.
    pub(super) const fn is_detail(self) -> bool {
        matches!(self, Self::State | Self::Removed | Self::Malware | Self::Confidence | Self::Compromised | Self::Port)
    }

    pub(super) const fn is_indicator_value_column(self) -> bool {
        matches!(self, Self::Values(_))
    }
}

/// An operator's override of a column's meaning: `NAME=MEANING`, where `NAME` is the header or column number.
///
/// Restriction hints in the column still apply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ColumnChoice {
    pub(super) name: String,
    pub(super) meaning: ColumnMeaning,
    pub(super) origin: ChoiceOrigin,
}

/// Where a [`ColumnChoice`] comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ChoiceOrigin {
    Option,
    /// An option for an earlier edition of the feed.
    EarlierOption,
    /// What was inferred for an earlier edition.
    EarlierGuess,
    /// The same, for values that needed no review.
    EarlierIndicators,
}

impl FromStr for ColumnChoice {
    type Err = IntakeError;

    fn from_str(text: &str) -> Result<Self, IntakeError> {
        const HINT: &str = "write NAME=MEANING with indicator, type, comment, label, victim, detection, benign, reference, \
                            category, date, first-seen, last-seen, valid-until, state, removed, malware, confidence, \
                            compromised, port, hosting, range-end, ignore, or a type such as domain or ip-src";
        let invalid =
            |what: &str| IntakeError::new(format!("invalid column `{}`: {what}", escape_for_display(text)), HINT);
        let (name, meaning) = text.rsplit_once('=').ok_or_else(|| invalid("it has no `=`"))?;
        let known = MEANINGS.iter().find(|(_, name, _)| meaning.trim().eq_ignore_ascii_case(name));
        let meaning = known
            .map(|(meaning, ..)| *meaning)
            .or_else(|| TypeHint::from_type_name(meaning).map(ColumnMeaning::Values));
        Ok(Self {
            name: name.trim().to_owned(),
            meaning: meaning.ok_or_else(|| invalid("unknown meaning"))?,
            origin: ChoiceOrigin::Option,
        })
    }
}

impl ColumnChoice {
    pub(super) fn matches_column(&self, number: usize, header: &str) -> bool {
        // A number from an edition without a header says nothing about a table that has one.
        let may_count = self.origin == ChoiceOrigin::Option || header.is_empty();
        may_count && self.name.parse() == Ok(number)
            || !header.is_empty() && self.name.to_lowercase() == header.to_lowercase()
    }

    /// Whether a header is the choice's name, apart from case, spaces and punctuation.
    pub(super) fn matches_header(&self, header: &str) -> bool {
        fn letters(text: &str) -> impl Iterator<Item = char> {
            text.chars().filter(|c| c.is_alphanumeric()).flat_map(char::to_lowercase)
        }
        letters(&self.name).eq(letters(header))
    }
}

pub(super) struct Column {
    pub(super) header: String,
    pub(super) meaning: ColumnMeaning,
    /// Whether the header attributes the values to the attacker, as `C2 address` does.
    pub(super) is_hostile: bool,
    /// Whether the header names a handling field, such as `TLP` or `Distribution`.
    pub(super) is_label_field: bool,
    /// Whether the cells are categories, even if `meaning` is overridden.
    pub(super) is_category: bool,
    /// Whether the cells quote an attacker's lure.
    pub(super) is_quotation: bool,
    pub(super) decided_by: &'static str,
    /// Whether earlier editions of the feed had their indicators in it.
    had_indicators: bool,
    words: Vec<String>,
}

impl Column {
    fn new(header: &str) -> Self {
        let meaning = ColumnMeaning::from_header(header);
        let words = split_words(header);
        Self {
            header: header.to_owned(),
            meaning: meaning.unwrap_or(ColumnMeaning::Ignore),
            is_hostile: hint::has_hostile_word(&words)
                && !is_dotted_field(header)
                && !has_any_word(&words, "indicator indicators ioc iocs"),
            is_label_field: matches!(meaning, Some(ColumnMeaning::Label | ColumnMeaning::Distribution)),
            is_category: meaning == Some(ColumnMeaning::Category),
            is_quotation: signs::is_lure_text_column_header(header),
            decided_by: if meaning.is_some() { "header" } else { "unknown" },
            had_indicators: false,
            words,
        }
    }

    fn set_meaning(&mut self, meaning: ColumnMeaning, decided_by: &'static str) {
        self.meaning = meaning;
        self.decided_by = decided_by;
    }

    fn holds_machines_or_mailboxes(&self) -> bool {
        matches!(self.meaning, ColumnMeaning::Values(hint) if hint.names_machine_or_mailbox())
    }

    /// Whether its header or the operator calls its values indicators.
    pub(super) fn is_declared_indicator(&self) -> bool {
        self.decided_by == "option" || hint::has_hostile_word(&self.words)
    }

    pub(super) fn is_destination(&self) -> bool {
        !self.is_hostile && has_any_word(&self.words, DESTINATIONS)
    }

    /// Whether it has mailboxes without saying whose. An API lists breached accounts in the same way as senders.
    pub(super) fn has_unattributed_mailboxes(&self) -> bool {
        self.meaning == ColumnMeaning::Values(TypeHint::Mailbox) && !self.is_source() && !self.is_declared_indicator()
    }

    fn is_source(&self) -> bool {
        has_any_word(&self.words, SOURCES)
    }

    /// Whether a known feed's entry says that the cells, such as brands or reporters, are no remarks about the row.
    pub(super) fn is_known_to_be_irrelevant(&self) -> bool {
        self.decided_by == BY_KNOWN_FEED && matches!(self.meaning, ColumnMeaning::Ignore | ColumnMeaning::Malware)
    }

    /// The states that "yes" and "no" mean under this header. Under `status`, 0 and 1 can mean anything.
    pub(super) fn state_of_flag(&self, is_set: bool) -> Option<RowState> {
        let has = |list| has_any_word(&self.words, list);
        match is_set {
            _ if has("state status") => None,
            true if has("offline") => Some(RowState::Offline),
            false if has("alive online") => Some(RowState::Offline),
            false if !has("offline") => Some(RowState::Removed),
            _ => Some(RowState::Listed),
        }
    }

    fn has_asn_header(&self) -> bool {
        self.words.iter().any(|word| word.ends_with("asn")) || has_word(AS_HEADERS, &self.words.concat())
    }

    pub(super) fn to_column_use(&self, at: usize) -> ColumnUse {
        use ColumnMeaning::{Comment, Date, FirstSeen, LastSeen, RangeEnd, Type, ValidUntil, Values};
        let Self { meaning, decided_by, .. } = *self;
        let shared =
            matches!(meaning, Values(_) | RangeEnd | Type | Comment | Date | FirstSeen | LastSeen | ValidUntil)
                || meaning == ColumnMeaning::Hosting
                || meaning.is_detail();
        ColumnUse {
            number: at + 1,
            name: sanitise_and_shorten_name(&self.header),
            meaning: meaning.name(),
            shared,
            decided_by,
        }
    }
}

/// Whether a header is typical of reports about vulnerable or infected hosts.
pub(super) fn is_scan_header(header: &str) -> bool {
    has_any_word(&split_words(header), SCAN_HEADERS)
}

/// Whether something is true of most cells of a column.
fn most_cells_match(sample: &[Vec<String>], at: usize, is: &dyn Fn(&str) -> bool) -> bool {
    2 * non_blank_cells(sample, at).filter(|cell| is(cell)).count() > non_blank_cells(sample, at).count()
}

fn non_blank_cells(sample: &[Vec<String>], at: usize) -> impl Iterator<Item = &String> {
    sample.iter().filter_map(move |row| row.get(at)).filter(|cell| !is_blank_or_placeholder(cell))
}
