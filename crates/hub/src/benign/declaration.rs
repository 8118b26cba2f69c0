//! The object in which a hub declares its country's sites (`protocol-spec/21-declared-sites.md`).
//!
//! A declaration is an empty batch of sightings. Every release admits that format and extracts no indicator from it, and users
//! cannot upload it.

use std::collections::BTreeMap;
use std::sync::Arc;

use cresset_interop::benign::{SITES_MAX, SiteChecker};
use cresset_interop::fields;
use cresset_interop::observable::Observable;
use cresset_interop::sightings::{SIGHTINGS_MEDIA_TYPE, notice};
use cresset_protocol::ids::{Country, HubId, ObjectUuid, UnixSeconds};
use cresset_protocol::object::cti::{Attribute, CtiObject, PathStep};
use cresset_protocol::object::marking::Tlp;
use cresset_protocol::object::view::VerifiedView;
use cresset_provenance::StoreError;
use cresset_provenance::catalog::CatalogQuery;
use cresset_provenance::objects::ObjectRecord;

use super::entry::parse_value;
use crate::catalog::Catalog;
use crate::membership::MembershipSnapshot;

/// Lets declarations be found without an index. The rest of the UUID is random, so that nobody can claim it first.
const UUID_PREFIX: [u8; 6] = *b"sites\0";
const SITES_FIELD: &str = "sites";

/// The newest declaration of each hub.
pub(super) type SiteDeclarations = BTreeMap<HubId, Arc<SiteDeclaration>>;

pub(crate) struct SiteDeclaration {
    pub(crate) record: ObjectRecord,
    pub(crate) sites: Vec<Observable>,
    /// How many values break a rule or a limit.
    pub(super) invalid: usize,
}

impl SiteDeclaration {
    fn parse_from_view(record: ObjectRecord, view: &VerifiedView, country: Country) -> Self {
        let text = extract_public_sites_text(view).unwrap_or_default();
        let mut checker = SiteChecker::new(country);
        let values = text.split_whitespace().take(SITES_MAX).filter_map(|value| parse_value(value).ok());
        let sites: Vec<Observable> = values.filter(|site| checker.check(site).is_ok()).collect();
        Self { record, invalid: text.split_whitespace().count() - sites.len(), sites }
    }
}

/// The declared sites as text. `None` unless they are public, because every account can see why a value is treated as benign.
fn extract_public_sites_text(view: &VerifiedView) -> Option<String> {
    let marking = &view.share().marking;
    if marking.tlp != Tlp::Clear || marking.exercise || marking.not_before.is_some() {
        return None;
    }
    let container = view.units().first()?;
    let is_sites = |field: &&Attribute| matches!(field.path.as_slice(), [PathStep::Key(key)] if key == SITES_FIELD);
    container.attributes.iter().find(is_sites).and_then(fields::text).map(String::from)
}

pub(crate) fn generate_declaration_uuid() -> ObjectUuid {
    apply_declaration_uuid_prefix(uuid::Uuid::new_v4().into_bytes())
}

fn apply_declaration_uuid_prefix(mut bytes: [u8; 16]) -> ObjectUuid {
    bytes.iter_mut().zip(UUID_PREFIX).for_each(|(byte, prefix)| *byte = prefix);
    ObjectUuid(bytes)
}

pub(crate) fn build_declaration_object(uuid: ObjectUuid, version: u64, sites: &[String]) -> CtiObject {
    notice(uuid, UnixSeconds(version), "Declared sites: not indicators", &[(SITES_FIELD, &sites.join(" "))])
}

/// Reads the declarations; `None` if they are still the `known` ones.
pub(super) fn read_if_changed(
    catalog: &Catalog,
    membership: &MembershipSnapshot,
    known: &SiteDeclarations,
) -> Result<Option<SiteDeclarations>, StoreError> {
    let mut declarations = SiteDeclarations::new();
    let mut has_new = false;
    for (origin, record) in find_newest_record_per_hub(catalog, membership)? {
        // A declaration whose record is unchanged need not be opened again.
        if let Some(same) = known.get(&origin).filter(|known| known.record == record) {
            declarations.insert(origin, same.clone());
        } else if let Some(hub) = membership.roster.hub(&origin)
            && let Some(view) = catalog.open_if_readable(&record.object)?
        {
            let declaration = SiteDeclaration::parse_from_view(record, &view, hub.country);
            let sites = declaration.sites.len();
            tracing::info!(hub = hub.domain, sites, invalid = declaration.invalid, "loaded a hub's declared sites");

            declarations.insert(origin, Arc::new(declaration));
            has_new = true;
        }
    }

    let has_changed = has_new || declarations.len() != known.len();
    Ok(has_changed.then_some(declarations))
}

fn find_newest_record_per_hub(
    catalog: &Catalog,
    membership: &MembershipSnapshot,
) -> Result<BTreeMap<HubId, ObjectRecord>, StoreError> {
    let query = CatalogQuery {
        format: Some(SIGHTINGS_MEDIA_TYPE.to_owned()),
        uuids: apply_declaration_uuid_prefix([0; 16])..=apply_declaration_uuid_prefix([u8::MAX; 16]),
        ..CatalogQuery::default()
    };

    let mut newest = BTreeMap::<HubId, ObjectRecord>::new();
    for record in catalog.store.catalog.scan(query)? {
        let record = record?;
        let is_newer = newest.get(&record.origin).is_none_or(|known| known.object.version < record.object.version);
        // An importer publishes a partner's objects in its own log. Those do not declare the sites of its own country.
        if is_newer && catalog.describe_import_origin(membership, &record)?.is_none() {
            newest.insert(record.origin, record);
        }
    }
    Ok(newest)
}
