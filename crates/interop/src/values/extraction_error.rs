//! Why the text of a file cannot be extracted.

use thiserror::Error;

/// Why a file, or a part of it, could not be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ExtractionError {
    /// It needs a password or a key.
    #[error("it is encrypted")]
    Encrypted,
    /// A picture or a scan.
    #[error("it is an image, or has a page without text")]
    Image,
    /// A PDF whose glyphs cannot be mapped to characters.
    #[error("it has a font that does not map to text")]
    Font,
    /// ZIP, gzip and the like.
    #[error("it is an archive")]
    Archive,
    /// An attachment, a macro or an embedded object.
    #[error("it has an embedded file that cannot be read")]
    Embedded,
    /// Anything else that is not text.
    #[error("its format cannot be read")]
    Binary,
    /// The file is malformed.
    #[error("it is damaged")]
    Damaged,
    /// It exceeds a limit on size, count or depth.
    #[error("it is too large or nested too deeply to read")]
    TooLarge,
    /// A ZIP archive with a compression method other than Deflate.
    #[error("its compression method is not supported")]
    Compression,
}
