//! The built-in formats.

use std::sync::{Arc, LazyLock};

use cresset_protocol::object::view::VerifiedView;

use super::alert::{AlertFormat, MessageFormat};
use super::attachment::AttachmentFormat;
use super::csaf::CsafFormat;
use super::files::{FileFormat, FileKind};
use super::format::FormatCategory;
use super::intelmq::IntelMqFormat;
use super::matching::MatchFormat;
use super::misp::MispFormat;
use super::registry::Formats;
use super::sightings::SightingsFormat;
use super::stix::StixFormat;
use crate::values::error::RebuildError;

impl Default for Formats {
    fn default() -> Self {
        Self(Arc::new([]))
            .with(MispFormat)
            .with(SightingsFormat)
            .with(StixFormat)
            .with(IntelMqFormat)
            .with(CsafFormat)
            .with(AlertFormat)
            .with(MessageFormat)
            .with(MatchFormat)
            .with(AttachmentFormat)
            .with(FileFormat(FileKind::Yara))
            .with(FileFormat(FileKind::Sigma))
            .with(FileFormat(FileKind::File))
    }
}

/// [`Formats::category`] with the built-in formats.
pub fn category(media_type: &str) -> FormatCategory {
    static FORMATS: LazyLock<Formats> = LazyLock::new(Formats::default);
    FORMATS.category(media_type)
}

/// [`Formats::rebuild`] with the built-in formats.
pub fn rebuild(view: &VerifiedView) -> Result<Vec<u8>, RebuildError> {
    Formats::default().rebuild(view)
}

/// [`Formats::check`] with the built-in formats.
pub fn check(view: &VerifiedView) -> Result<(), RebuildError> {
    Formats::default().check(view)
}
