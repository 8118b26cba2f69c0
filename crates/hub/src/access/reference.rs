//! Tells published catalogues, such as a bundle of ATT&CK, from reports.

use cresset_interop::background::is_catalogue;

use super::cache::Memo;
use super::grant::ReadGrant;
use super::open::AuthorisedView;
use super::reader::Reader;

/// Cached for catalogues only, which are few, large and candidates for most topics.
struct CatalogueMark;

impl Memo for CatalogueMark {
    fn heap_bytes(&self) -> usize {
        0
    }
}

impl Reader<'_> {
    /// Whether an opened object is a catalogue, which never counts as a report. A partial view does not tell.
    pub fn detect_and_remember_catalogue(&self, authorised: &AuthorisedView) -> bool {
        if !authorised.is_partial()
            && !self.is_known_catalogue(authorised.grant())
            && is_catalogue(authorised.view().units())
        {
            self.memoise(authorised.grant(), || CatalogueMark);
            return true;
        }
        self.is_known_catalogue(authorised.grant())
    }

    /// Whether [`Self::detect_and_remember_catalogue`] has recognised this version before, so that it need not be opened again.
    pub fn is_known_catalogue(&self, grant: &ReadGrant) -> bool {
        self.is_memoised::<CatalogueMark>(grant)
    }
}
