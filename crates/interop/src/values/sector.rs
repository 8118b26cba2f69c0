//! The sectors that an object names. Taxonomies, galaxies and STIX each have words of their own for them.

use std::borrow::Cow;

use cresset_protocol::object::cti::{Unit, UnitKind};
use cresset_protocol::object::schema::{FieldRoles, Schema};

use super::fields::{find_field_by_key, text, texts};
use super::json::keys;

/// Beginnings of words in a sector's name. The first row that matches counts, so "waste water" precedes "water" and "waste".
const WORDS: [(&str, &[&str]); 19] = [
    ("undersea", &["undersea", "submarine"]),
    ("waste-water", &["waste water", "wastewater", "sewage"]),
    ("drinking-water", &["water"]),
    ("waste", &["waste"]),
    ("energy", &["energy", "electric", "oil", "gas", "nuclear", "hydrogen", "heating"]),
    ("transport", &["transport", "aviation", "rail", "maritime", "shipping", "logistic"]),
    ("financial-market", &["financial market", "trading", "investment"]),
    ("banking", &["bank", "financ", "payment"]),
    ("health", &["health", "hospitals", "pharma"]),
    ("digital-infrastructure", &["digital infrastructure", "telecom", "communications"]),
    ("digital-providers", &["digital", "social network", "ecommerce"]),
    ("ict-services", &["ict", "managed service", "information technology", "technology"]),
    ("public-administration", &["public administration", "government"]),
    ("space", &["space", "satellite"]),
    ("postal", &["postal", "courier"]),
    ("chemicals", &["chemical"]),
    ("food", &["food", "agricultur"]),
    ("manufacturing", &["manufactur", "automotive"]),
    ("research", &["research", "academi", "universit"]),
];

/// A set of sectors.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Sectors(u32);

impl Sectors {
    /// Adds the sectors named in a tag such as `misp-galaxy:sector="Energy"`, in a field called `sector` or `sectors`, or in
    /// the note of an advisory in which CISA lists them.
    pub fn add_unit(&mut self, schema: &dyn Schema, unit: &Unit) {
        if unit.kind == UnitKind::Tag {
            texts(schema, unit, FieldRoles::LABEL).for_each(|tag| self.add_tag(&tag));
        } else if let Some(list) = find_cisa_sector_list(unit) {
            self.add_list(&list);
        } else if unit.kind != UnitKind::Attribute {
            let fields =
                unit.attributes.iter().filter(|field| matches!(keys(field).next_back(), Some("sector" | "sectors")));
            fields.filter_map(text).for_each(|name| self.add_by_name(&name));
        }
    }

    /// The sectors in it, named as in alerts.
    pub fn iter(self) -> impl Iterator<Item = &'static str> {
        WORDS.iter().enumerate().filter(move |(bit, _)| self.0 >> bit & 1 == 1).map(|(_, (sector, _))| *sector)
    }

    /// The sectors whose names satisfy `is_wanted`.
    pub fn named(is_wanted: impl Fn(&str) -> bool) -> Self {
        Self(WORDS.iter().enumerate().map(|(bit, (sector, _))| u32::from(is_wanted(sector)) << bit).sum())
    }

    /// The set as a number, for storage. Bits follow the list of sectors, which therefore only grows at its end.
    pub fn to_bits(self) -> u32 {
        self.0
    }

    /// Reverses [`Self::to_bits`].
    pub fn from_bits(bits: u32) -> Self {
        Self(bits)
    }

    /// The sectors in either set.
    #[must_use]
    pub fn union(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// Whether a sector is in both sets.
    pub fn intersects(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }

    fn add_tag(&mut self, tag: &str) {
        if let Some((kind, name)) = tag.split_once('=').or_else(|| tag.split_once(':'))
            && kind.to_lowercase().contains("sector")
        {
            self.add_by_name(name);
        }
    }

    fn add_list(&mut self, list: &str) {
        // "Nuclear Reactors, Materials, and Waste" is one sector, while "Water and Wastewater" is two in NIS2.
        let list = list.to_lowercase().replace(" and ", ",");
        let names = list.split([',', ';', '/', '\n']).map(str::trim);
        names.filter(|name| !(*name == "waste" && list.contains("nuclear"))).for_each(|name| self.add_by_name(name));
    }

    fn add_by_name(&mut self, name: &str) {
        let name = format!(" {}", name.to_lowercase().replace(|c: char| !c.is_alphanumeric(), " "));
        let has = |word: &&str| {
            name.match_indices(word).any(|(at, _)| name.as_bytes().get(at.wrapping_sub(1)) == Some(&b' '))
        };
        if let Some(bit) = WORDS.iter().position(|(_, words)| words.iter().any(has)) {
            self.0 |= 1 << bit;
        }
    }
}

/// The text of a CSAF note with the title "Critical infrastructure sectors".
fn find_cisa_sector_list(unit: &Unit) -> Option<Cow<'_, str>> {
    if unit.type_name != "note" {
        return None;
    }

    let title = text(find_field_by_key(unit, "title")?)?;
    if !title.trim().to_lowercase().starts_with("critical infrastructure sector") {
        return None;
    }
    text(find_field_by_key(unit, "text")?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Format;
    use crate::formats::csaf::CsafFormat;

    fn of_tag(tag: &str) -> Vec<&'static str> {
        let mut sectors = Sectors::default();
        sectors.add_tag(tag);
        sectors.iter().collect()
    }

    #[test]
    fn every_sector_is_found_by_its_own_name() {
        for name in crate::formats::alert::SECTORS {
            assert_eq!(of_tag(&format!("sector:{name}")), [name]);
        }
    }

    #[test]
    fn an_advisory_names_the_sectors_in_its_note_about_them() {
        let title = "Critical infrastructure sectors";
        for (title, list, expected) in [
            (title, "Water and Wastewater Systems", "waste-water drinking-water"),
            (title, "Critical Manufacturing, Energy; Food and Agriculture", "energy food manufacturing"),
            (title, "Nuclear Reactors, Materials, and Waste", "energy"),
            (title, "Multiple", ""),
            ("Summary", "Energy", ""),
        ] {
            let sample = include_str!("../../../../testnet/samples/advisory.json");
            let mut advisory: serde_json::Value = serde_json::from_str(sample).unwrap();
            advisory["document"]["notes"] = serde_json::json!([{ "category": "other", "title": title, "text": list }]);
            let object = CsafFormat.parse(advisory.to_string().as_bytes()).unwrap();
            let mut sectors = Sectors::default();
            object.units.iter().for_each(|unit| sectors.add_unit(&CsafFormat, &unit));
            assert_eq!(Vec::from_iter(sectors.iter()).join(" "), expected, "{list}");
        }
    }

    #[test]
    fn only_tags_about_sectors_count() {
        assert_eq!(of_tag(r#"misp-galaxy:sector="Government, Administration""#), ["public-administration"]);
        assert_eq!(of_tag(r#"dhs-ciip-sectors:DHS-critical-sectors="financial-services""#), ["banking"]);
        for other in
            [r#"misp-galaxy:threat-actor="Energetic Bear""#, "sector:aerospace", "sector:hospitality", "energy"]
        {
            assert!(of_tag(other).is_empty(), "{other}");
        }
    }
}
