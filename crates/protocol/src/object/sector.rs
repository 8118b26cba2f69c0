//! Finds the sectors that an object is about, for policy and search alike. Taxonomies, galaxies and STIX each have words of their
//! own for them (`protocol-spec/06-policy.md`).

use minicbor::{Decode, Encode};

use super::schema::{FieldRoles, Schema};
use super::unit::{Attribute, Unit, UnitKind};

/// The sectors of NIS2 (Directive 2022/2555, annexes I and II) as policies name them, and `undersea` for cables and pipelines.
pub const SECTORS: [&str; 19] = [
    "energy",
    "transport",
    "banking",
    "financial-market",
    "health",
    "drinking-water",
    "waste-water",
    "digital-infrastructure",
    "ict-services",
    "public-administration",
    "space",
    "postal",
    "waste",
    "chemicals",
    "food",
    "manufacturing",
    "digital-providers",
    "research",
    "undersea",
];

/// A sector of Directive (EU) 2022/2555 (NIS2), annexes I and II.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cbor(index_only)]
pub enum Sector {
    #[n(0)]
    Energy,
    #[n(1)]
    Transport,
    #[n(2)]
    Banking,
    /// Financial market infrastructures.
    #[n(3)]
    FinancialMarket,
    #[n(4)]
    Health,
    #[n(5)]
    DrinkingWater,
    #[n(6)]
    WasteWater,
    #[n(7)]
    DigitalInfrastructure,
    /// ICT service management between businesses.
    #[n(8)]
    IctServices,
    #[n(9)]
    PublicAdministration,
    #[n(10)]
    Space,
    /// Postal and courier services.
    #[n(11)]
    Postal,
    /// Waste management.
    #[n(12)]
    Waste,
    #[n(13)]
    Chemicals,
    #[n(14)]
    Food,
    #[n(15)]
    Manufacturing,
    #[n(16)]
    DigitalProviders,
    #[n(17)]
    Research,
}

impl Sector {
    /// The names that policies use, in the order of the variants.
    pub const NAMES: &'static [&'static str] = SECTORS.split_at(Self::Research as usize + 1).0;

    /// The sector's name in policies.
    pub fn name(self) -> &'static str {
        Self::NAMES.get(self as usize).copied().unwrap_or_default()
    }

    /// Parses one of [`Self::NAMES`].
    pub fn from_name(name: &str) -> Option<Self> {
        WORDS.iter().map(|(_, sector, _)| *sector).find(|sector| sector.name() == name)
    }
}

/// Each of [`SECTORS`], the sector as which policy reads it, and beginnings of the words that name it. The first row that matches
/// counts, so "waste water" precedes "water" and "waste".
#[rustfmt::skip] // A table.
const WORDS: [(&str, Sector, &[&str]); 19] = [
    ("undersea", Sector::DigitalInfrastructure, &["undersea", "submarine"]),
    ("waste-water", Sector::WasteWater, &["waste water", "wastewater", "sewage"]),
    ("drinking-water", Sector::DrinkingWater, &["water"]),
    ("waste", Sector::Waste, &["waste"]),
    ("energy", Sector::Energy, &["energy", "electric", "oil", "gas", "nuclear", "hydrogen", "heating"]),
    ("transport", Sector::Transport, &["transport", "aviation", "air ", "rail", "road", "maritime", "shipping", "logistic"]),
    ("financial-market", Sector::FinancialMarket, &["financial market", "trading", "investment"]),
    ("banking", Sector::Banking, &["bank", "financ", "payment"]),
    ("health", Sector::Health, &["health", "hospitals", "pharma"]),
    ("digital-infrastructure", Sector::DigitalInfrastructure,
        &["digital infrastructure", "digitalinfrastructure", "telecom", "communications", "dns", "trust and", "cloud"]),
    ("digital-providers", Sector::DigitalProviders, &["digital", "social network", "ecommerce", "online market", "dsp"]),
    ("ict-services", Sector::IctServices, &["ict", "managed service", "information technology", "technology"]),
    ("public-administration", Sector::PublicAdministration, &["public administration", "government"]),
    ("space", Sector::Space, &["space", "satellite"]),
    ("postal", Sector::Postal, &["postal", "courier"]),
    ("chemicals", Sector::Chemicals, &["chemical"]),
    ("food", Sector::Food, &["food", "agricultur"]),
    ("manufacturing", Sector::Manufacturing, &["manufactur", "automotive", "medical devices", "electronic optical", "machine tool"]),
    ("research", Sector::Research, &["research", "academi", "universit"]),
];

/// Names in which those words mislead, with the sectors that they mean.
const AMBIGUOUS: [(&[&str], &[Sector]); 3] = [
    (
        &["finance", "financial", "financial services", "financial subsector"],
        &[Sector::Banking, Sector::FinancialMarket],
    ),
    (&["water transport"], &[Sector::Transport]),
    (
        &[
            "electrical equipment subsector",
            "electrical equipment manufacturing",
            "other transport equipment subsector",
            "other transport manufacturing",
        ],
        &[Sector::Manufacturing],
    ),
];

/// A set of [`SECTORS`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Sectors(u32);

impl Sectors {
    /// Adds the sectors named in a tag such as `misp-galaxy:sector="Energy"`, in a field or MISP object attribute called `sector`
    /// or `sectors`, or in the note of an advisory in which CISA lists them.
    pub fn add_unit(&mut self, schema: &dyn Schema, unit: &Unit) {
        let names_sector = |key: &str| matches!(key, "sector" | "sectors");
        let fields = unit.attributes.iter();
        match unit.kind {
            UnitKind::Tag => {
                let tags = fields.filter(|field| schema.roles(unit, field).has(FieldRoles::LABEL));
                tags.for_each(|tag| self.add_tag(text_of(tag)));
            }
            UnitKind::Attribute => {
                if unit.type_name == "text"
                    && names_sector(find_text(unit, "object_relation"))
                    && !schema.is_deleted(unit)
                {
                    self.add_by_name(find_text(unit, "value"));
                }
            }
            _ if is_cisa_sector_list(unit) => self.add_list(find_text(unit, "text")),
            _ => fields.filter(|field| names_sector(field.last_key())).for_each(|name| self.add_by_name(text_of(name))),
        }
    }

    /// The sectors in it, named as in alerts.
    pub fn iter(self) -> impl Iterator<Item = &'static str> {
        self.rows().map(|(name, ..)| *name)
    }

    /// The sectors in it, as policy reads them.
    pub fn for_policy(self) -> impl Iterator<Item = Sector> {
        self.rows().map(|(_, sector, _)| *sector)
    }

    /// The sectors whose names satisfy `is_wanted`.
    pub fn named(is_wanted: impl Fn(&str) -> bool) -> Self {
        Self(WORDS.iter().enumerate().map(|(bit, (name, ..))| u32::from(is_wanted(name)) << bit).sum())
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

    fn rows(self) -> impl Iterator<Item = &'static (&'static str, Sector, &'static [&'static str])> {
        WORDS.iter().enumerate().filter(move |(bit, _)| self.0 >> bit & 1 == 1).map(|(_, row)| row)
    }

    fn add_tag(&mut self, tag: &str) {
        let Some((kind, name)) = tag.split_once('=').or_else(|| tag.split_once(':')) else { return };
        let kind = kind.to_lowercase();

        // NIS2 lists "water" among the means of transport.
        if kind == "nis2:impact-subsectors-impacted" && normalise(name) == " water " {
            self.add_by_name("transport");
        } else if kind.contains("sector") || kind == "nis2:important-entities" {
            self.add_by_name(name);
        }
    }

    fn add_list(&mut self, list: &str) {
        // "Nuclear Reactors, Materials, and Waste" is one sector, while "Water and Wastewater" is two in NIS2.
        let list = list.to_lowercase().replace(" and ", ",").replace("\\n", ",");
        let names = list.split([',', ';', '/']).map(str::trim);
        names.filter(|name| !(*name == "waste" && list.contains("nuclear"))).for_each(|name| self.add_by_name(name));
    }

    fn add_by_name(&mut self, name: &str) {
        let name = normalise(name);
        let begins_word = |word: &&str| {
            name.match_indices(word).any(|(at, _)| name.as_bytes().get(at.wrapping_sub(1)) == Some(&b' '))
        };

        if let Some((_, sectors)) = AMBIGUOUS.iter().find(|(names, _)| names.contains(&name.trim())) {
            *self = self.union(sectors.iter().copied().collect());
        } else if let Some(bit) = WORDS.iter().position(|(.., words)| words.iter().any(begins_word)) {
            self.0 |= 1 << bit;
        }
    }
}

impl FromIterator<Sector> for Sectors {
    fn from_iter<I: IntoIterator<Item = Sector>>(sectors: I) -> Self {
        sectors.into_iter().map(|sector| Self::named(|name| name == sector.name())).fold(Self::default(), Self::union)
    }
}

/// The words of a name in lower case, with a space before and after each.
fn normalise(name: &str) -> String {
    let words = name.split(|c: char| !c.is_alphanumeric()).filter(|word| !word.is_empty());
    format!(" {} ", Vec::from_iter(words).join(" ").to_lowercase())
}

/// Whether a unit is a CSAF note with the title "Critical infrastructure sectors".
fn is_cisa_sector_list(unit: &Unit) -> bool {
    unit.type_name == "note" && normalise(find_text(unit, "title")).starts_with(" critical infrastructure sector")
}

/// The text of the first field with this last key; empty if there is none.
fn find_text<'u>(unit: &'u Unit, key: &str) -> &'u str {
    unit.find_field(key).map_or("", text_of)
}

/// A string without its quotes. It is not unescaped, because only plain words are looked for.
fn text_of(field: &Attribute) -> &str {
    field.value.trim_matches('"')
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of_tag(tag: &str) -> Sectors {
        let mut sectors = Sectors::default();
        sectors.add_tag(tag);
        sectors
    }

    #[test]
    fn every_sector_is_found_by_its_own_name() {
        for name in SECTORS {
            let found = of_tag(&format!("sector:{name}"));
            assert_eq!(Vec::from_iter(found.iter()), [name]);

            let for_policy = Sector::from_name(name).unwrap_or(Sector::DigitalInfrastructure);
            assert_eq!(Vec::from_iter(found.for_policy()), [for_policy]);
        }
        assert_eq!(Sector::from_name("undersea"), None);
    }

    #[test]
    fn tags_name_sectors_in_the_words_of_their_taxonomies() {
        for (tag, expected) in [
            (r#"misp-galaxy:sector="Government, Administration""#, "public-administration"),
            (r#"misp-galaxy:sector="DNS service provider""#, "digital-infrastructure"),
            (r#"misp-galaxy:sector="Online marketplace""#, "digital-providers"),
            (r#"dhs-ciip-sectors:DHS-critical-sectors="financial-services""#, "financial-market banking"),
            (r#"eu-nis-sector-and-subsectors:eu-nis-oes="digitalinfrastructure""#, "digital-infrastructure"),
            (r#"eu-nis-sector-and-subsectors:eu-nis-oes="water""#, "drinking-water"),
            (r#"eu-nis-sector-and-subsectors:eu-nis-oes-transport="water-transport""#, "transport"),
            (r#"nis:impact-sectors-impacted="trust-and-identification-services""#, "digital-infrastructure"),
            (r#"nis2:impact-sectors-impacted="financial""#, "financial-market banking"),
            (r#"nis2:impact-subsectors-impacted="electricity""#, "energy"),
            (r#"nis2:impact-subsectors-impacted="air""#, "transport"),
            (r#"nis2:impact-subsectors-impacted="water""#, "transport"),
            (r#"nis2:impact-subsectors-impacted="electrical-equipment-subsector""#, "manufacturing"),
            (r#"nis2:important-entities="postal""#, "postal"),
            (r#"misp-galaxy:threat-actor="Energetic Bear""#, ""),
            (r#"misp-galaxy:tool="Health""#, ""),
            ("sector:aerospace", ""),
            ("sector:hospitality", ""),
            ("energy", ""),
        ] {
            assert_eq!(Vec::from_iter(of_tag(tag).iter()).join(" "), expected, "{tag}");
        }
    }
}
