//! Text that is not Unicode. Excel saves CSV in the code page of its country, and the file does not say which that is.

use std::collections::{BTreeSet, HashSet};
use std::fmt;
use std::str::{FromStr, from_utf8};

use chardetng::{EncodingDetector, Iso2022JpDetection, Utf8Detection};
use encoding_rs::{Encoding, WINDOWS_1252};
use minicbor::{Decode, Decoder, Encode, Encoder, decode, encode};

use crate::formats::intake::IntakeError;

/// Maximum size of the non-ASCII sample that is decoded in every code page. Detection is reliable at this size.
const SAMPLE_BYTES_MAX: usize = 64 << 10;
/// The Windows code pages of the EU, each with a top-level domain that makes the detector expect it.
const WINDOWS: [(&str, &str); 5] =
    [("cp1252", "fr"), ("cp1250", "cz"), ("cp1257", "lt"), ("cp1251", "bg"), ("cp1253", "gr")];
/// Text is also decoded in these code pages, so that a wrong guess cannot hide a word such as "confidential".
const OTHERS: &str = "iso-8859-2 iso-8859-3 iso-8859-4 iso-8859-5 iso-8859-7 iso-8859-15 iso-8859-16 koi8-u macintosh \
                      x-mac-cyrillic cp866 cp737 cp775 cp850 cp852";
/// The upper halves of the code pages of Excel's "CSV (MS-DOS)" that `encoding_rs` lacks.
const DOS: [(&str, &str); 4] = [
    (
        "cp737",
        "ΑΒΓΔΕΖΗΘΙΚΛΜΝΞΟΠΡΣΤΥΦΧΨΩαβγδεζηθικλμνξοπρσςτυφχψ░▒▓│┤╡╢╖╕╣║╗╝╜╛┐\
         └┴┬├─┼╞╟╚╔╩╦╠═╬╧╨╤╥╙╘╒╓╫╪┘┌█▄▌▐▀ωάέήϊίόύϋώΆΈΉΊΌΎΏ±≥≤ΪΫ÷≈°∙·√ⁿ²■\u{a0}",
    ),
    (
        "cp775",
        "ĆüéāäģåćłēŖŗīŹÄÅÉæÆōöĢ¢ŚśÖÜø£Ø×¤ĀĪóŻżź”¦©®¬½¼Ł«»░▒▓│┤ĄČĘĖ╣║╗╝ĮŠ┐\
         └┴┬├─┼ŲŪ╚╔╩╦╠═╬Žąčęėįšųūž┘┌█▄▌▐▀ÓßŌŃõÕµńĶķĻļņĒŅ’\u{ad}±“¾¶§÷„°∙·¹³²■\u{a0}",
    ),
    (
        "cp850",
        "ÇüéâäàåçêëèïîìÄÅÉæÆôöòûùÿÖÜø£Ø×ƒáíóúñÑªº¿®¬½¼¡«»░▒▓│┤ÁÂÀ©╣║╗╝¢¥┐\
         └┴┬├─┼ãÃ╚╔╩╦╠═╬¤ðÐÊËÈıÍÎÏ┘┌█▄¦Ì▀ÓßÔÒõÕµþÞÚÛÙýÝ¯´\u{ad}±‗¾¶§÷¸°¨·¹³²■\u{a0}",
    ),
    (
        "cp852",
        "ÇüéâäůćçłëŐőîŹÄĆÉĹĺôöĽľŚśÖÜŤťŁ×čáíóúĄąŽžĘę¬źČş«»░▒▓│┤ÁÂĚŞ╣║╗╝Żż┐\
         └┴┬├─┼Ăă╚╔╩╦╠═╬¤đĐĎËďŇÍÎě┘┌█▄ŢŮ▀ÓßÔŃńňŠšŔÚŕŰýÝţ´\u{ad}˝˛ˇ˘§÷¸°¨˙űŘř■\u{a0}",
    ),
];
/// The small letters outside ASCII of each European language in Latin script.
const ALPHABETS: &str = "äöüßé àâæçéèêëîïôœùûü áéíñóúüºª áàâãçéêíóôõúºª àèéìíòóùúïüç áéèëïóöü æøåé åäöéšž áðéíóúýþæö ąćęłńóśźż \
                         áčďéěíňóřšťúůýž áäčďéíľňóôšťúýž áéíóöőúüű ăâîşţșț čćđšž ąčęėįšųūž āčēģīķļņšūž äõöüšž çğıöşü";
/// Rare letter sequences that reveal a wrong code page: misread Spanish `ñ`, French `ès` and Cyrillic `а`.
const UNLIKELY: [&str; 5] = ["ńa", "ńe", "ńo", "čs", "ΰ"];
const PUNCTUATION: &str = "\u{a0}\u{ad}–—‘’‚“”„«»…•·€£§©®™°´№";

/// A character encoding by its usual name: `windows-1250`, `1250`, `iso-8859-2`, `cp852`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CodePage(CodePageTable);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CodePageTable {
    Standard(&'static Encoding),
    Dos { name: &'static str, upper_half: &'static str },
}

impl FromStr for CodePage {
    type Err = IntakeError;

    fn from_str(name: &str) -> Result<Self, IntakeError> {
        let name = name.trim().to_ascii_lowercase();
        let name = if name.parse::<u16>().is_ok() { format!("cp{name}") } else { name };
        if let Some((name, upper_half)) = DOS.into_iter().find(|(known, _)| *known == name) {
            return Ok(Self(CodePageTable::Dos { name, upper_half }));
        }

        if let Some(encoding) = Encoding::for_label(name.as_bytes())
            && encoding.is_ascii_compatible()
            && encoding != encoding_rs::UTF_8
        {
            return Ok(Self(CodePageTable::Standard(encoding)));
        }

        let hint = "name one such as windows-1250 or iso-8859-2; UTF-8 and UTF-16 need no option";
        Err(IntakeError::new(format!("unknown code page `{}`", name.escape_debug()), hint))
    }
}

impl fmt::Display for CodePage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self.0 {
            CodePageTable::Standard(encoding) => encoding.name(),
            CodePageTable::Dos { name, .. } => name,
        })
    }
}

/// The parser process gets a code page by its name.
impl<C> Encode<C> for CodePage {
    fn encode<W: encode::Write>(&self, encoder: &mut Encoder<W>, _: &mut C) -> Result<(), encode::Error<W::Error>> {
        encoder.str(&self.to_string())?.ok()
    }
}

impl<'b, C> Decode<'b, C> for CodePage {
    fn decode(decoder: &mut Decoder<'b>, _: &mut C) -> Result<Self, decode::Error> {
        decoder.str()?.parse().map_err(decode::Error::message)
    }
}

impl CodePage {
    pub(crate) fn windows_1252() -> Self {
        Self(CodePageTable::Standard(WINDOWS_1252))
    }

    /// Lines that are valid UTF-8 stay as they are: a file that was edited on two systems has both encodings.
    pub(crate) fn decode(self, bytes: &[u8]) -> String {
        let mut text = String::with_capacity(bytes.len());
        for line in bytes.split_inclusive(|byte| *byte == b'\n') {
            match (from_utf8(line), self.0) {
                (Ok(line), _) => text.push_str(line),
                (_, CodePageTable::Standard(encoding)) => text.push_str(&encoding.decode_without_bom_handling(line).0),
                (_, CodePageTable::Dos { upper_half, .. }) => text.extend(line.iter().map(|byte| {
                    let upper = byte.checked_sub(0x80).and_then(|at| upper_half.chars().nth(at.into()));
                    upper.unwrap_or(char::from(*byte))
                })),
            }
        }
        text
    }
}

/// The distinct cells and clauses of a text that are not UTF-8.
pub(crate) struct LegacyText<'b>(Vec<&'b [u8]>);

pub(crate) struct CodePageGuess {
    pub(crate) code_page: CodePage,
    /// Another code page that is about as likely, and decodes differently.
    pub(crate) rival: Option<CodePage>,
}

impl<'b> LegacyText<'b> {
    /// `None` for UTF-8.
    pub(crate) fn from_bytes(bytes: &'b [u8]) -> Option<Self> {
        from_utf8(bytes).err()?;
        let mut seen = HashSet::new();
        let mut room = SAMPLE_BYTES_MAX;
        let fragments = bytes
            .split(|byte| b"\r\n\t;,|:=<>\"".contains(byte))
            .flat_map(|fragment| fragment.chunks(SAMPLE_BYTES_MAX))
            .filter(|fragment| from_utf8(fragment).is_err() && seen.insert(*fragment))
            .take_while(|fragment| {
                let has_room = room > 0;
                room = room.saturating_sub(fragment.len());
                has_room
            });
        Some(Self(fragments.collect()))
    }

    /// Guesses the code page. Statistics are unreliable for few words, so the result must also fit a European alphabet.
    pub(crate) fn detect_code_page(&self) -> CodePageGuess {
        let sample = self.0.join(&b'\n');
        let mut detector = EncodingDetector::new(Iso2022JpDetection::Deny);
        detector.feed(&sample, true);
        let guess = |domain: &str| {
            CodePage(CodePageTable::Standard(detector.guess(Some(domain.as_bytes()), Utf8Detection::Deny)))
        };

        // The detector favours the code page of a domain's country, so ask it without a country, then for each
        // region.
        let generic = guess("com");
        let guesses = [generic].into_iter().chain(WINDOWS.map(|(_, domain)| guess(domain)));
        let candidates = list_plausible_code_pages(&sample, guesses, generic);

        let code_page = candidates.first().copied().unwrap_or(generic);
        let text = code_page.decode(&sample);
        let rival = candidates.into_iter().find(|page| page.decode(&sample) != text);
        CodePageGuess { code_page, rival }
    }

    /// Both decodings of the first fragment on which two code pages differ.
    pub(crate) fn find_first_difference(&self, pages: [CodePage; 2]) -> [String; 2] {
        let mut readings = self.0.iter().map(|fragment| pages.map(|page| page.decode(fragment)));
        readings.find(|[one, other]| one != other).unwrap_or_default()
    }

    /// Each fragment decoded in the chosen code page, with its plausible decodings in other code pages.
    pub(crate) fn decode_with_alternatives(
        &self,
        chosen: CodePage,
    ) -> impl Iterator<Item = (String, BTreeSet<String>)> {
        let names = WINDOWS.into_iter().map(|(name, _)| name).chain(OTHERS.split_whitespace());
        let pages: Vec<CodePage> = names.filter_map(|name| name.parse().ok()).collect();
        self.0.iter().map(move |fragment| {
            let text = decode_omitting_tlp_and_pap(chosen, fragment);
            let others = list_other_plausible_decodings(fragment, &pages, &text);
            (text, others)
        })
    }
}

/// Decodes a fragment in each code page, and keeps the plausible results that differ from `chosen`.
fn list_other_plausible_decodings(fragment: &[u8], pages: &[CodePage], chosen: &str) -> BTreeSet<String> {
    let decodings = pages.iter().map(|page| decode_omitting_tlp_and_pap(*page, fragment));
    decodings.filter(|text| text != chosen && has_no_symbol_beside_letter(text)).collect()
}

/// Leaves out `TLP` and `PAP`: in a wrong code page, `TLP GRÜN` would look like a label with an unknown colour.
fn decode_omitting_tlp_and_pap(page: CodePage, fragment: &[u8]) -> String {
    ["TLP", "tlp", "PAP"].iter().fold(page.decode(fragment), |text, scheme| text.replace(scheme, ""))
}

/// Lists the guesses that yield a European alphabet, or else the Windows code pages that do, or else fallbacks.
fn list_plausible_code_pages(
    sample: &[u8],
    guesses: impl Iterator<Item = CodePage>,
    generic: CodePage,
) -> Vec<CodePage> {
    let is_plausible = |page: &CodePage| page.decode(sample).lines().all(is_plausible_european_text);
    let mut candidates: Vec<CodePage> = guesses.filter(is_plausible).collect();
    if candidates.is_empty() {
        candidates.extend(WINDOWS.iter().filter_map(|(name, _)| name.parse().ok()).filter(is_plausible));
    }
    if !candidates.is_empty() {
        return candidates;
    }

    // A wrong multi-byte encoding would swallow ASCII letters.
    match generic.0 {
        CodePageTable::Standard(encoding) if encoding.is_single_byte() => vec![generic, CodePage::windows_1252()],
        _ => vec![CodePage::windows_1252(), generic],
    }
}

/// Whether the text has no symbol next to a letter, which suggests a wrong code page (`Fa³szywa`).
fn has_no_symbol_beside_letter(text: &str) -> bool {
    let is_symbol = |c: char| !c.is_ascii() && !c.is_alphabetic() && !PUNCTUATION.contains(c);
    let mut pairs = text.chars().zip(text.chars().skip(1));
    !pairs.any(|(a, b)| a.is_alphabetic() && is_symbol(b) || is_symbol(a) && b.is_alphabetic() && !"¿¡".contains(a))
}

fn is_plausible_european_text(text: &str) -> bool {
    let is_greek_or_cyrillic = |c: char| matches!(c, 'Ά'..='ώ' | 'Ѐ'..='ґ');
    let is_word = |word: &str| match word.contains(|c: char| c.is_ascii()) {
        true => !word.contains(is_greek_or_cyrillic),
        false => word.chars().all(is_greek_or_cyrillic) || word.chars().nth(3).is_none(),
    };

    let lowercase = text.to_lowercase();
    let accented = || lowercase.chars().filter(|c| c.is_alphabetic() && !c.is_ascii() && !is_greek_or_cyrillic(*c));
    let has_inner_capital =
        text.chars().zip(text.chars().skip(1)).any(|(a, b)| a.is_lowercase() && b.is_uppercase() && !b.is_ascii());

    has_no_symbol_beside_letter(text)
        && !has_inner_capital
        && !UNLIKELY.iter().any(|letters| lowercase.contains(letters))
        && text.split(|c: char| !c.is_alphabetic()).all(is_word)
        && ALPHABETS.split_whitespace().any(|alphabet| accented().all(|c| alphabet.contains(c)))
}
