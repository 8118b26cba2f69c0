//! The formats that a hub knows, by media type.

use std::fmt;
use std::sync::Arc;

use cresset_protocol::object::schema::{NoRoles, Schema};
use cresset_protocol::object::view::VerifiedView;

use super::format::{Format, FormatCategory, RebuildError};
use super::intake::FileSample;
use super::misp::MispFormat;

/// A registry of formats. The default holds the built-in ones; clones are cheap.
#[derive(Clone)]
pub struct Formats(pub(crate) Arc<[Arc<dyn Format + Send + Sync>]>);

impl Formats {
    /// Adds a format, in place of any with the same media type.
    #[must_use]
    pub fn with(self, format: impl Format + Send + Sync + 'static) -> Self {
        let mut formats = self.0.to_vec();
        formats.retain(|known| known.media_type() != format.media_type());
        formats.push(Arc::new(format));
        Self(formats.into())
    }

    pub fn media_types(&self) -> impl Iterator<Item = &'static str> {
        self.0.iter().map(|format| format.media_type())
    }

    /// The media types of the formats whose objects are [content](FormatCategory::Content).
    pub fn content_types(&self) -> impl Iterator<Item = &'static str> {
        self.0.iter().filter(|format| format.category() == FormatCategory::Content).map(|format| format.media_type())
    }

    /// The names of all formats but the [internal](FormatCategory::Internal) ones.
    pub fn names(&self) -> impl Iterator<Item = &'static str> {
        self.0.iter().filter(|format| format.category() != FormatCategory::Internal).map(|format| format.name())
    }

    /// The category of an object, by its media type. In an unknown format it is content.
    pub fn category(&self, media_type: &str) -> FormatCategory {
        self.get(media_type).map_or(FormatCategory::Content, |format| format.category())
    }

    /// The format with this name or media type, in any case, unless it is internal.
    pub fn named(&self, name: &str) -> Option<&(dyn Format + Send + Sync)> {
        let is_it = |known: &str| known.eq_ignore_ascii_case(name);
        let found = self.0.iter().find(|format| is_it(format.name()) || is_it(format.media_type()));
        found.filter(|format| format.category() != FormatCategory::Internal).map(Arc::as_ref)
    }

    /// The first format that recognises a decoded file.
    pub fn recognise(&self, text: &[u8]) -> Option<&(dyn Format + Send + Sync)> {
        // Fast path: a MISP event can have hundreds of megabytes, and its first key identifies it.
        let inside = text.trim_ascii_start().strip_prefix(b"{");
        if inside.is_some_and(|rest| rest.trim_ascii_start().starts_with(b"\"Event\"")) {
            return self.get(MispFormat.media_type()).ok();
        }
        let sample = FileSample::of(text);
        self.0.iter().find(|format| format.recognises(&sample)).map(Arc::as_ref)
    }

    /// Looks up a format by an object's media type.
    ///
    /// # Errors
    /// [`RebuildError::MediaType`] if none is registered.
    pub fn get(&self, media_type: &str) -> Result<&(dyn Format + Send + Sync), RebuildError> {
        let format = self.0.iter().find(|format| format.media_type() == media_type);
        format.map(Arc::as_ref).ok_or_else(|| RebuildError::MediaType(media_type.to_owned()))
    }

    /// The format of a submitted document, by its `Content-Type`. A document without a registered media type is MISP.
    pub fn for_document(&self, content_type: Option<&str>) -> &(dyn Format + Send + Sync) {
        let essence = content_type.and_then(|stated| stated.split(';').next()).unwrap_or_default().trim();
        let format = self.0.iter().find(|format| format.media_type().eq_ignore_ascii_case(essence));
        format.map_or(&MispFormat, Arc::as_ref)
    }

    /// The schema of an object. In an unknown format no field has a role.
    pub fn schema(&self, media_type: &str) -> &dyn Schema {
        self.get(media_type).map_or(&NoRoles, |format| format.schema())
    }

    /// Rebuilds the document of a view in the format that its share names.
    ///
    /// # Errors
    /// As [`Formats::get`] and [`Format::rebuild`].
    pub fn rebuild(&self, view: &VerifiedView) -> Result<Vec<u8>, RebuildError> {
        self.get(&view.share().media_type)?.rebuild(view)
    }

    /// Checks that [`Formats::rebuild`] would succeed.
    ///
    /// # Errors
    /// As [`Formats::get`] and [`Format::check`].
    pub fn check(&self, view: &VerifiedView) -> Result<(), RebuildError> {
        self.get(&view.share().media_type)?.check(view)
    }
}

impl fmt::Debug for Formats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.media_types()).finish()
    }
}
