//! Finds a data subject's identifier in a text and its decoded forms. It matches by keyed digest, so an erased value
//! can be found without being stored.

use std::borrow::Cow;
use std::cell::Cell;
use std::collections::{BTreeSet, HashMap, VecDeque};
use std::hash::Hasher;
use std::ops::Range;
use std::time::{Duration, Instant};

use aws_lc_rs::hmac;
use cresset_interop::extract::{self, ExtractionError};
use cresset_interop::fields::text;
use cresset_interop::observable::{Observable, Token, TokenKind, is_file_extension, strip_quotes, tokens};
use cresset_protocol::object::cti::{Attribute, PathStep, Unit};
use data_encoding::BASE64_MIME;
use minicbor::{Decode, Encode};

use crate::error::ServiceError;

/// Shorter values match too much to be erased safely.
const CHARS_MIN: usize = 3;
const CHARS_MAX: usize = 512;
/// Tokens after a mailbox in which the extension of a file name is looked for.
const TAIL_TOKENS_MAX: usize = 32;

/// Shortest text that may be an attachment in Base64.
const ATTACHMENT_CHARS_MIN: usize = 16;
/// After this time, no further document of a received object is parsed.
const OBJECT_PARSE_TIME_MAX: Duration = Duration::from_secs(300);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub(super) struct ValueSpelling {
    /// The digest of all its tokens.
    #[n(0)]
    pub(super) digest: KeyedDigest,
    /// The [`SuppressionKey::short_digest`] of its first token.
    #[n(1)]
    start: u16,
    #[n(2)]
    tokens: usize,
    #[n(3)]
    context: SpellingContext,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
enum SpellingContext {
    #[n(0)]
    Anywhere,
    /// Anywhere except inside a longer e-mail address.
    #[n(1)]
    Mailbox,
    #[n(2)]
    FileName,
}

/// The spellings of a value that differ in their tokens, the canonical one first. Errors do not repeat the value.
pub(super) fn derive_spellings(key: &SuppressionKey, value: &str) -> Result<Vec<ValueSpelling>, ServiceError> {
    let value = strip_quotes(value);
    if !(CHARS_MIN..=CHARS_MAX).contains(&value.chars().count()) || !value.contains(char::is_alphanumeric) {
        return Err(ServiceError::usage_error(format!(
            "the value must have {CHARS_MIN} to {CHARS_MAX} characters, with a letter or digit among them"
        )));
    }

    let mut spellings = Vec::new();
    for (text, context) in list_written_forms(value) {
        spellings.extend(digest_spelling(key, &text, context));
    }
    spellings.dedup();
    Ok(spellings)
}

/// The ways in which a value may be written, each with where it counts.
fn list_written_forms(value: &str) -> Vec<(String, SpellingContext)> {
    let observable = Observable::read(value);
    let canonical = observable.to_string();
    let context = if canonical.contains('@') { SpellingContext::Mailbox } else { SpellingContext::Anywhere };
    let mut texts = vec![(canonical.clone(), context), (value.to_owned(), context)];
    if matches!(observable, Observable::Mailbox(_)) {
        // File names often spell the `@` of an address like this.
        texts.extend(["_", "_at_"].map(|at| (canonical.replace('@', at), SpellingContext::FileName)));
    }
    texts
}

/// Reduces a written form to digests. `None` if it has no tokens.
fn digest_spelling(key: &SuppressionKey, text: &str, context: SpellingContext) -> Option<ValueSpelling> {
    let tokens: Vec<Token> = tokens(text).collect();
    let start = key.short_digest(&tokens.first()?.text);
    Some(ValueSpelling { digest: digest_tokens(key, tokens.iter()), start, tokens: tokens.len(), context })
}

fn digest_tokens<'t>(key: &SuppressionKey, tokens: impl Iterator<Item = &'t Token>) -> KeyedDigest {
    key.digest("tokens", tokens.flat_map(|token| [token.text.as_str(), "\0"]).collect::<String>().as_bytes())
}

/// The result of a search, in ascending order of precedence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum SearchOutcome {
    Absent,
    /// Not found, but the parser process failed on an embedded file, which may have the value.
    Incomplete,
    Found,
}

impl SearchOutcome {
    /// The outcome for a whole, from those of its parts. Stops at the first that has the value.
    pub(crate) fn combine(parts: impl Iterator<Item = Self>) -> Self {
        let mut whole = Self::Absent;
        for part in parts {
            whole = whole.max(part);
            if whole == Self::Found {
                break;
            }
        }
        whole
    }
}

/// Matches values as whole words, in every spelling that search knows. It has no `Debug`, so that it cannot be logged.
///
/// For the `is_in_` methods, an embedded file on which the parser fails has every value, so that no erasure leaves it behind.
#[derive(Clone)]
pub struct SubjectValueMatcher {
    key: SuppressionKey,
    /// The spellings' lengths in tokens, by the filter of their first token.
    lengths: HashMap<u16, BTreeSet<usize>>,
    contexts: HashMap<KeyedDigest, SpellingContext>,
}

impl SubjectValueMatcher {
    /// Builds a matcher for one value. Errors do not quote the value.
    pub fn new(value: &str) -> Result<Self, ServiceError> {
        // These digests are never stored, so the key need not be secret.
        let key = SuppressionKey::derive(b"needle");
        Ok(Self::from_spellings(&key, derive_spellings(&key, value)?))
    }

    pub(super) fn from_spellings(key: &SuppressionKey, spellings: impl IntoIterator<Item = ValueSpelling>) -> Self {
        let mut matcher = Self { key: key.clone(), lengths: HashMap::new(), contexts: HashMap::new() };
        for spelling in spellings {
            matcher.lengths.entry(spelling.start).or_default().insert(spelling.tokens);
            matcher.contexts.entry(spelling.digest).or_insert(spelling.context);
        }
        matcher
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.contexts.is_empty()
    }

    /// Whether `text` contains a value.
    pub fn is_in_text(&self, text: &str) -> bool {
        self.find_occurrences(text).next().is_some()
    }

    /// Whether a document contains a value: literally, in an escaped JSON string, or in an attachment.
    pub fn is_in_document(&self, document: &[u8]) -> bool {
        let document = String::from_utf8_lossy(document);
        self.is_in_text(&document)
            || split_quoted_spans(&document).any(|token| match token.contains('\\') {
                true => serde_json::from_str(token).is_ok_and(|text: String| self.is_in_content(&text)),
                false => self.search_decoded_forms(token.trim_matches('"')) != SearchOutcome::Absent,
            })
    }

    /// Whether a unit contains the value.
    pub fn is_in_unit(&self, unit: &Unit) -> bool {
        self.search_unit(unit) != SearchOutcome::Absent
    }

    pub(crate) fn search_unit(&self, unit: &Unit) -> SearchOutcome {
        SearchOutcome::combine(unit.attributes.iter().map(|field| self.search_field(field)))
    }

    pub(crate) fn is_in_field(&self, field: &Attribute) -> bool {
        self.search_field(field) != SearchOutcome::Absent
    }

    fn search_field(&self, field: &Attribute) -> SearchOutcome {
        if self.is_in_path(field) {
            return SearchOutcome::Found;
        }
        text(field).map_or(SearchOutcome::Absent, |text| self.search_content(&text))
    }

    /// Whether a key or tag name in a field's path contains a value.
    pub(crate) fn is_in_path(&self, field: &Attribute) -> bool {
        path_names(field).any(|name| self.is_in_text(name))
    }

    /// Whether `text` contains a value, literally or once decoded.
    pub(crate) fn is_in_content(&self, text: &str) -> bool {
        self.search_content(text) != SearchOutcome::Absent
    }

    fn search_content(&self, text: &str) -> SearchOutcome {
        if self.is_in_text(text) {
            return SearchOutcome::Found;
        }
        self.search_decoded_forms(text)
    }

    fn search_decoded_forms(&self, text: &str) -> SearchOutcome {
        let forms = DecodedForms::new(text);
        if forms.texts.iter().any(|text| self.is_in_text(text)) {
            SearchOutcome::Found
        } else if forms.is_incomplete {
            SearchOutcome::Incomplete
        } else {
            SearchOutcome::Absent
        }
    }

    /// The digests of the spellings that occur in a unit.
    pub(super) fn find_digests_in_unit(&self, unit: &Unit) -> BTreeSet<KeyedDigest> {
        let mut found = BTreeSet::new();
        let mut search = |text: &str| found.extend(self.find_occurrences(text).map(|(_, digest)| digest));
        for field in &unit.attributes {
            let content = text(field).unwrap_or_default();
            path_names(field).chain([&*content]).for_each(&mut search);
            DecodedForms::new(&content).texts.iter().for_each(|text| search(text));
        }
        found
    }

    pub(crate) fn replace<'t>(&self, text: &'t str, replacement: &str) -> Cow<'t, str> {
        let mut replaced = String::new();
        let mut consumed = 0;
        for (found, _) in self.find_occurrences(text) {
            // An occurrence may overlap the one before.
            if let Some(between) = text.get(consumed..found.start) {
                replaced.push_str(between);
                replaced.push_str(replacement);
            }
            consumed = consumed.max(found.end);
        }
        if consumed == 0 { text.into() } else { (replaced + text.get(consumed..).unwrap_or_default()).into() }
    }

    /// The longest spelling at each token that starts one.
    fn find_occurrences(&self, text: &str) -> impl Iterator<Item = (Range<usize>, KeyedDigest)> {
        let mut rest = tokens(text);
        let mut ahead = VecDeque::new();
        let mut behind: [Option<Token>; 2] = [None, None];

        std::iter::from_fn(move || {
            loop {
                let first = ahead.pop_front().or_else(|| rest.next())?;
                let found = self.match_longest(&first, &behind, &mut ahead, &mut rest);
                behind = [behind[1].take(), Some(first)];
                if found.is_some() {
                    return found;
                }
            }
        })
    }

    /// Looks for erased personal data, such as a name, that starts at the token `first` of a text. Returns the
    /// range and digest of the longest match. The hub keeps only keyed digests of such values, so each possible
    /// length is hashed in turn. `behind` has the tokens before `first`, and `ahead` buffers those after it, which
    /// come from `rest`.
    fn match_longest(
        &self,
        first: &Token,
        behind: &[Option<Token>; 2],
        ahead: &mut VecDeque<Token>,
        rest: &mut impl Iterator<Item = Token>,
    ) -> Option<(Range<usize>, KeyedDigest)> {
        // Look up how many tokens the values that start like this have. For most tokens there are none.
        let lengths = self.lengths.get(&self.key.short_digest(&first.text))?;

        for length in lengths.iter().rev() {
            // Read far enough ahead, and split that into the rest of the candidate and the `tail` after it. If the
            // text ends too early, try a shorter length.
            let missing = (length + TAIL_TOKENS_MAX).saturating_sub(ahead.len());
            ahead.extend(rest.by_ref().take(missing));
            let Some((others, tail)) = ahead.make_contiguous().split_at_checked(length.saturating_sub(1)) else {
                continue;
            };

            // It matches if its digest is known, and the tokens around it allow a match in this place.
            let digest = digest_tokens(&self.key, std::iter::once(first).chain(others));
            if self.contexts.get(&digest).is_some_and(|context| context.allows_match_between(behind, tail)) {
                let last = others.last().unwrap_or(first);
                return Some((first.range.start..last.range.end, digest));
            }
        }
        None
    }
}

impl SpellingContext {
    /// Whether a spelling between these tokens counts as a match.
    fn allows_match_between(self, behind: &[Option<Token>; 2], tail: &[Token]) -> bool {
        let joiner = find_preceding_joiner(behind);
        let last_word = find_last_joined_word(tail);

        // In `mail_ann@x.example_2026.eml` the underscores separate. `jo.ann@x.example.eml` is about somebody else.
        match (self, last_word) {
            (Self::Anywhere, _) => true,
            (Self::Mailbox, None) => joiner.is_none(),
            (Self::FileName, None) => false,
            (Self::Mailbox | Self::FileName, Some(word)) => is_file_extension(&word.text) && joiner != Some("."),
        }
    }
}

/// The joiner, such as `.` or `_`, that attaches a match to the word before it.
fn find_preceding_joiner(behind: &[Option<Token>; 2]) -> Option<&str> {
    let [Some(word), Some(joiner)] = behind else { return None };
    (word.kind == TokenKind::Word && joiner.kind == TokenKind::Joiner).then_some(joiner.text.as_str())
}

/// The last of the words that are attached to the end of a match, up to the next separator.
fn find_last_joined_word(tail: &[Token]) -> Option<&Token> {
    if tail.first()?.kind != TokenKind::Joiner {
        return None;
    }

    let joined = tail.iter().take_while(|token| token.kind != TokenKind::Separator);
    joined.filter(|token| token.kind == TokenKind::Word).last()
}

fn path_names(field: &Attribute) -> impl Iterator<Item = &str> {
    field.path.iter().filter_map(|step| match step {
        PathStep::Key(name) | PathStep::Tag(name) => Some(name.as_str()),
        _ => None,
    })
}

/// Every span between two quotes, inclusive. Spans between JSON strings count too, since binary data may precede the JSON.
fn split_quoted_spans(mut rest: &str) -> impl Iterator<Item = &str> {
    std::iter::from_fn(move || {
        rest = rest.get(rest.find('"')?..)?;
        let mut is_escaped = false;
        let length = rest.bytes().skip(1).position(|byte| {
            let ends = byte == b'"' && !is_escaped;
            is_escaped = byte == b'\\' && !is_escaped;
            ends
        })?;
        let token = rest.get(..length + 2)?;
        rest = rest.get(length + 1..)?;
        Some(token)
    })
}

thread_local! {
    /// Inside [`limit_parsing`], the time from which documents count as unreadable.
    static PARSE_DEADLINE: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// Runs the searches of one received object. The parser's limits are for one file, and an object can have thousands, so the rest
/// count as unreadable after the first failure or [`OBJECT_PARSE_TIME_MAX`].
pub(crate) fn limit_parsing<T>(search: impl FnOnce() -> T) -> T {
    /// Lifts the limit even after a panic, because the thread is reused.
    struct ResetGuard;
    impl Drop for ResetGuard {
        fn drop(&mut self) {
            PARSE_DEADLINE.set(None);
        }
    }

    PARSE_DEADLINE.set(Some(Instant::now() + OBJECT_PARSE_TIME_MAX));
    let _reset = ResetGuard;
    search()
}

/// The decoded forms of a text: as a Base64 file, without transfer encoding or markup, or as a canonical URL.
#[derive(Default)]
struct DecodedForms {
    texts: Vec<String>,
    /// Whether the parser process failed on the file.
    is_incomplete: bool,
}

impl DecodedForms {
    fn new(text: &str) -> Self {
        let mut forms = Self::default();
        if let Some(file) = find_embedded_file(text) {
            forms.add_text_of_file(&file);
        }
        if text.contains("//") && !text.contains(char::is_whitespace) {
            forms.texts.push(Observable::read(text).to_string());
        }

        forms.texts.retain(|form| form != text.trim_end());
        forms
    }

    fn add_text_of_file(&mut self, file: &[u8]) {
        let deadline = PARSE_DEADLINE.get();
        if deadline.is_some_and(|deadline| Instant::now() >= deadline) && extract::needs_parser_process(file) {
            self.is_incomplete = true;
            return;
        }

        let extracted = extract::read(file);
        self.is_incomplete = extracted.unread.is_some_and(ExtractionError::is_parser_fault);
        if self.is_incomplete && deadline.is_some() {
            PARSE_DEADLINE.set(Some(Instant::now()));
        }
        self.texts.extend(extracted.pieces.into_iter().map(|piece| piece.text));
    }
}

/// Whether a search of this unit needs the parser process, and so may take long.
pub(crate) fn has_embedded_document(unit: &Unit) -> bool {
    let is_document = |text: &str| find_embedded_file(text).is_some_and(|file| extract::needs_parser_process(&file));
    unit.attributes.iter().filter_map(text).any(|text| is_document(&text))
}

/// The file that a text has in Base64, or the text itself if it may have transfer encoding or markup.
fn find_embedded_file(text: &str) -> Option<Cow<'_, [u8]>> {
    let is_base64 = |byte: &u8| byte.is_ascii_alphanumeric() || b"+/=".contains(byte);
    let may_be_file = text.as_bytes().get(..ATTACHMENT_CHARS_MIN).is_some_and(|start| start.iter().all(is_base64))
        && !text.bytes().all(|byte| byte.is_ascii_hexdigit());
    if may_be_file && let Ok(file) = BASE64_MIME.decode(text.as_bytes()) {
        return Some(file.into());
    }

    (text.contains('=') || text.contains("</")).then(|| text.as_bytes().into())
}

/// A truncated MAC. Nobody without the key can search for a collision, so 64 bits suffice.
pub(crate) type KeyedDigest = u64;

/// Computes keyed digests, which reveal nothing without access to the HSM token.
#[derive(Clone)]
pub(crate) struct SuppressionKey {
    mac: hmac::Key,
    filter: (u64, u64),
    values: (u64, u64),
}

impl SuppressionKey {
    pub(crate) fn derive(secret: &[u8]) -> Self {
        let derived = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret), b"cresset/suppression/1\n");
        let key = Self { mac: hmac::Key::new(hmac::HMAC_SHA256, derived.as_ref()), filter: (0, 0), values: (0, 0) };
        let subkey = |purpose: &str| (key.digest(purpose, &[0]), key.digest(purpose, &[1]));
        Self { filter: subkey("filter"), values: subkey("values"), ..key }
    }

    /// The keyed digest of `bytes`, with `purpose` as the domain separator.
    pub(crate) fn digest(&self, purpose: &str, bytes: &[u8]) -> KeyedDigest {
        let tag = hmac::sign(&self.mac, &[purpose.as_bytes(), b"\0", bytes].concat());
        tag.as_ref().first_chunk().copied().map_or(0, u64::from_be_bytes)
    }

    /// A digest that is cheap enough for every word of a document, and too short to identify one.
    fn short_digest(&self, word: &str) -> u16 {
        siphash(self.filter, word) as u16
    }

    /// A digest that identifies a value, and is cheap enough for every row of a block list.
    pub(crate) fn value_digest(&self, value: &str) -> KeyedDigest {
        siphash(self.values, value)
    }
}

#[expect(deprecated, reason = "`DefaultHasher` takes no key, and its results may change with Rust's version")]
fn siphash(key: (u64, u64), text: &str) -> u64 {
    let mut hasher = std::hash::SipHasher::new_with_keys(key.0, key.1);
    hasher.write(text.as_bytes());
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use data_encoding::BASE64;

    use super::*;
    use crate::suppression::{SearchOutcome, SubjectValueMatcher};

    #[test]
    fn it_matches_the_subject_and_nobody_else() {
        let cases = [
            ("ann@x.example", "Write to ANN@X.example.", true),
            ("ann@x.example", "ann[at]x[.]example", true),
            ("ann{at}x(dot)example", "mailto:ann@x.example", true),
            ("ann@x.example", "https://h.example/?to=ann%40x.example&y", true),
            ("ann@x.example", "joann@x.example, jo.ann@x.example, jo_ann@x.example, ann@x.example.org", false),
            ("ann@x.example", "jo.ann@x.example, ann@x.example", true),
            ("ann@x.example", "C:\\mail\\ann@x.example.pst", true),
            ("ann@x.example", "invoice_ann@x.example_2026-03.zip", true),
            ("ann@x.example", "ann_x.example.eml", true),
            ("ann@x.example", "jo.ann@x.example.eml, or ask Ann x.example", false),
            ("ann@bücher.example", "ann@xn--bcher-kva.example", true),
            ("xn--bcher-kva.example", "www.Bücher.example", true),
            ("192.0.2.4", "192.0.2.4:443", true),
            ("192.0.2.4", "192.0.2.45 and 192x0x2x4", false),
            ("2001:db8::7", "from [2001:0DB8:0000:0000:0000:0000:0000:0007]:25", true),
            ("2001:db8:0:0:0:0:0:7", "from 2001:db8::7.", true),
            ("2001:db8::7", "2001:db8::7:1 and 2001:db8::71", false),
            ("Zoë  Müller", "by ZOË\nMÜLLER's account", true),
            ("Zoë Müller", "CV_Zoe\u{308}_Mu\u{308}ller.docx", true),
            ("Zoe\u{308} Mu\u{308}ller", "Zoë Mül\u{200b}ler", true),
            ("Zoe", "Zoe\u{308}", false),
            ("+43 1 234", "tel:+43 1 234", true),
            ("山田太郎", "被害者は山田太郎です", true),
        ];
        for (value, text, expected) in cases {
            assert_eq!(SubjectValueMatcher::new(value).unwrap().is_in_text(text), expected, "{value} in {text}");
        }
        for value in [" ab ", "...", &"a".repeat(CHARS_MAX + 1)] {
            let Err(error) = SubjectValueMatcher::new(value) else { panic!("accepted `{value}`") };
            assert_eq!(error.message, "the value must have 3 to 512 characters, with a letter or digit among them");
        }
        assert!(SubjectValueMatcher::new(&"ſ.".repeat(CHARS_MAX / 2)).is_ok());
    }

    #[test]
    fn it_sees_through_escapes_and_attachments() {
        let needle = SubjectValueMatcher::new("Zoë Müller").unwrap();
        let utf16 = |bytes: fn(u16) -> [u8; 2]| Vec::from_iter("From: Zoë Müller".encode_utf16().flat_map(bytes));
        let files = [
            "From: Zoë Müller".as_bytes().to_vec(),
            [vec![0xff, 0xfe], utf16(u16::to_le_bytes)].concat(),
            utf16(u16::to_be_bytes),
            b"From: Zo\xeb M\xfcller".to_vec(),
            b"From: Zo=C3=AB M=C3=BCl=\r\nler".to_vec(),
            b"From: Zo=EB M=FCller".to_vec(),
        ];
        for file in files {
            let attachment = format!(r#"{{"a":"\\","data":"{}"}}"#, BASE64.encode(&file));
            assert!(needle.is_in_document(attachment.as_bytes()), "{file:?}");
        }
        assert!(needle.is_in_content("Dear Zo=C3=AB M=C3=BCller,"));
        assert!(needle.is_in_document(br#"plan"{"x":"\"","comment":"a\nZo\u00eb M\u00fcller"}"#));
        assert!(!needle.is_in_document(b"{\"comment\":\"Zo\xff\\"));
        assert_eq!(needle.replace("Zoë Müller, zoe\u{308} müller; Zoë Müllers", "X"), "X, X; Zoë Müllers");
        assert!(
            SubjectValueMatcher::new("https://x.example/~ann").unwrap().is_in_content("hxxps://X.example:443/%7Eann")
        );
    }

    #[test]
    fn a_document_that_is_not_parsed_may_have_any_value() {
        let matcher = SubjectValueMatcher::new("jane.doe@mail.example").unwrap();
        let document = BASE64.encode(b"%PDF-1.7 without any name\n%%EOF\n");
        assert!(!limit_parsing(|| matcher.is_in_content(&document)));

        limit_parsing(|| {
            PARSE_DEADLINE.set(Some(Instant::now()));
            assert_eq!(matcher.search_content(&document), SearchOutcome::Incomplete);
            assert!(matcher.is_in_content(&document));
            assert!(matcher.is_in_document(format!(r#"{{"data":"{document}"}}"#).as_bytes()));
            assert!(!matcher.is_in_content("a=3Db, in plain text"));
        });
        assert!(!matcher.is_in_content(&document));
    }
}
