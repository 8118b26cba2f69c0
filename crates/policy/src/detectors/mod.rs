//! Detects victims, personal data and classification marks in an object, before any policy decision or log entry.
//!
//! Only detectors see values; rules see the resulting markings. A field that identifies a protected person is split into its own
//! unit, so a victim named in a title withholds only the title. An attacker's identifiers are unrestricted, a victim's are
//! withheld, and those of unknown role are held for review.
//!
//! A unit that repeats a value of a more restricted unit inherits its restrictions, so the copy never reaches more recipients.
//!
//! Detectors are pure functions, and their cost depends only on the object's size.

mod assets;
mod classified;
mod examine;
mod field;
mod findings;
mod pseudonym;
mod repeats;
mod role_detector;
mod text;
mod values;

use std::sync::Arc;

use cresset_protocol::object::units::Units;
use thiserror::Error;

use repeats::VALUES_MAX;

pub use assets::{AssetIndex, Holder, InternalAssetError, NetworkTable, NetworkTableError};
pub use classified::ClassificationAuthority;
pub use examine::answering_element;
pub use field::FileTexts;
pub use findings::{NationalSources, Victims, findings_in, stated_kind_in};
pub use pseudonym::PseudonymKey;

/// The detector version recorded with each release. Findings can be reproduced only by someone who has the values.
pub const DETECTORS_VERSION: &str = "cresset-detectors/4";

/// Whether a text has a mailbox, a phone number, an address or payment data.
pub fn has_identifier(text: &str) -> bool {
    text::decode_variants(text).any(|reading| text::scan_identifiers(&reading, &mut |_| true))
}

/// The detectors of one hub. Clones share the tables.
#[derive(Clone, Debug, Default)]
pub struct Detectors {
    /// The internal networks and domains and those of constituents, which identify victims.
    pub assets: Arc<AssetIndex>,
    /// Maps IP addresses to an AS number and country, for generalisation.
    pub networks: NetworkTable,
    /// The hub's pseudonym key. Without it, no pseudonyms are created.
    pub pseudonyms: Option<PseudonymKey>,
    /// Sources of telemetry and victim notifications, whose objects are not shared with other hubs by default.
    pub sources: NationalSources,
}

/// The units of an object that repeat a restricted value. Holds no values.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RepeatedValueReport {
    /// The first units that repeat a restricted value, in document order.
    pub listed: Vec<RepeatedValue>,
    /// The number of further such units, beyond those in `listed`.
    pub further: usize,
}

/// A unit that inherited another unit's restrictions because it repeats that unit's value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RepeatedValue {
    /// Its position in the examined object.
    pub unit: u32,
    pub type_name: String,
    /// The position of the unit that has the value.
    pub source: u32,
    /// The restrictions, in a few words.
    pub restriction: String,
}

/// Rejects classified content. After an error, the caller must keep no copy of the object in any store, queue or log.
///
/// # Errors
/// [`DetectorError::Classified`] for the first mark found.
pub fn refuse_classified(units: &Units) -> Result<(), DetectorError> {
    for unit in units.iter() {
        // A label may use a code that the text search would miss: `nato:classification="NS"`.
        if let Some(scheme) = unit.marking.classifications.first() {
            let place = format!("a label of a unit of type `{}`", unit.type_name);
            return Err(DetectorError::classified_error(ClassificationAuthority::from_scheme(scheme), &place));
        }

        for attribute in unit.attributes.iter().filter(|attribute| classified::may_have_mark(&attribute.value)) {
            if let Some(authority) =
                field::decode_text(attribute).and_then(|text| classified::find_classification_authority(&text))
            {
                let place = format!("`{}` of a unit of type `{}`", attribute.last_key(), unit.type_name);
                return Err(DetectorError::classified_error(authority, &place));
            }
        }
    }
    Ok(())
}

fn refuse_classified_file(text: &str) -> Result<(), DetectorError> {
    match classified::find_classification_authority(text) {
        Some(authority) => Err(DetectorError::classified_error(authority, "a file")),
        None => Ok(()),
    }
}

/// Maximum length of the location in an error.
const PLACE_CHARS_MAX: usize = 120;

/// Why the detectors rejected an object.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum DetectorError {
    /// It carries a classification mark.
    #[error("{authority} classification mark in {place}: this network is not approved for classified information")]
    Classified {
        /// The authority that defines the mark.
        authority: ClassificationAuthority,
        /// Field and type, never a value.
        place: String,
    },
    /// The object has more restricted values than the leak check can search for.
    #[error("more than {VALUES_MAX} restricted values to check for leaks; hint: publish the object in parts")]
    TooManyIdentifiers,
}

impl DetectorError {
    fn classified_error(authority: ClassificationAuthority, place: &str) -> Self {
        Self::Classified { authority, place: place.chars().filter(|c| !c.is_control()).take(PLACE_CHARS_MAX).collect() }
    }
}
