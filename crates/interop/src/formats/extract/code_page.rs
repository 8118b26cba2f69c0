//! The encoding of text that is not Unicode. It is never guessed, because a wrong guess can hide a classification stamp.

use std::fmt;
use std::str::{FromStr, from_utf8};

use encoding_rs::{Encoding, WINDOWS_1252};
use minicbor::{Decode, Decoder, Encode, Encoder, decode, encode};

use crate::formats::intake::IntakeError;

const OTHER_EUROPEAN: &str = "1250 1251 1253 1257 iso-8859-2 iso-8859-3 iso-8859-4 iso-8859-5 iso-8859-7 iso-8859-15 \
                              iso-8859-16 koi8-u macintosh x-mac-cyrillic cp866 cp737 cp775 cp850 cp852";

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
    pub(super) const WINDOWS_1252: Self = Self(CodePageTable::Standard(WINDOWS_1252));

    /// The other code pages in which text is saved in the EU.
    pub(super) fn list_other_european() -> impl Iterator<Item = Self> {
        OTHER_EUROPEAN.split(' ').filter_map(|name| name.parse().ok())
    }

    pub(crate) fn from_xml_declaration(file: &[u8]) -> Option<Self> {
        let declaration = file.strip_prefix(b"<?xml")?.split(|byte| *byte == b'>').next()?;
        let (_, value) = from_utf8(declaration).ok()?.split_once("encoding")?;
        value.split(['"', '\'']).nth(1)?.parse().ok()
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
