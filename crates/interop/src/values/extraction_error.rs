//! Why the text of a file cannot be extracted.

use minicbor::{Decode, Encode};
use thiserror::Error;

/// Why a file, or a part of it, could not be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error, Encode, Decode)]
#[cbor(index_only)]
#[non_exhaustive]
pub enum ExtractionError {
    /// It needs a password or a key.
    #[error("it is encrypted")]
    #[n(0)]
    Encrypted,
    /// A picture or a scan.
    #[error("it is an image, or has a page without text")]
    #[n(1)]
    Image,
    /// A PDF whose glyphs cannot be mapped to characters.
    #[error("it has a font that does not map to text")]
    #[n(2)]
    Font,
    /// 7z, RAR and the like.
    #[error("it is an archive of a kind that is not opened")]
    #[n(3)]
    Archive,
    /// An attachment, a macro or an embedded object.
    #[error("it has an embedded file that cannot be read")]
    #[n(4)]
    Embedded,
    /// Anything else that is not text.
    #[error("its format cannot be read")]
    #[n(5)]
    Binary,
    /// The file is malformed.
    #[error("it is damaged")]
    #[n(6)]
    Damaged,
    /// It exceeds a limit on size, count or depth.
    #[error("it is too large or nested too deeply to read")]
    #[n(7)]
    TooLarge,
    /// A ZIP archive with a compression method other than Deflate.
    #[error("its compression method is not supported")]
    #[n(8)]
    Compression,
    /// The parser process reached its limit on time or memory, or crashed.
    #[error("parsing it takes too much time or memory")]
    #[n(9)]
    ParserFailed,
    /// The parser process did not start. The file itself may be sound.
    #[error("the process that parses documents does not start")]
    #[n(10)]
    ParserUnavailable,
    /// Text in a code page that nothing names.
    #[error("it is not UTF-8 and names no encoding")]
    #[n(11)]
    Encoding,
}

impl ExtractionError {
    /// Whether the parser process gave no result, so that nothing is known about the file's content.
    pub const fn is_parser_fault(self) -> bool {
        matches!(self, Self::ParserFailed | Self::ParserUnavailable)
    }

    /// What to do with a list that cannot be read for this reason.
    pub(crate) const fn hint(self) -> &'static str {
        match self {
            Self::Encrypted => "decrypt it, and publish the result",
            Self::Encoding => "save it as UTF-8",
            Self::TooLarge => "publish it in parts",
            Self::Compression => "unpack it and publish the files",
            Self::ParserFailed => "if you trust the file, save it as text or CSV; otherwise do not open it",
            Self::ParserUnavailable => "run `cresset doctor`, and try again",
            _ => "check that it was saved or copied whole; `--format file --not-inspected` shares it unchanged",
        }
    }
}
