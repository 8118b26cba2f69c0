//! The object format in which an importing hub distributes a partner's roster chain (`protocol-spec/18-transfers.md`).

use std::collections::BTreeMap;
use std::sync::Arc;

use cresset_federation::{CachingVerifier, Partners};
use cresset_interop::{Format, FormatCategory, ParseError, ParsedObject, RebuildError, fields};
use cresset_protocol::domain::NATIVE;
use cresset_protocol::ids::{ConsortiumId, HubId, ObjectUuid, ObjectVersion, RosterDigest};
use cresset_protocol::membership::{RosterChain, RosterFile};
use cresset_protocol::object::cti::{Attribute, CtiObject, ObjectKind, PathStep, Unit, UnitKind};
use cresset_protocol::object::marking::{Marking, Tlp};
use cresset_protocol::object::schema::{FieldRoles, Schema, ValueType};
use cresset_protocol::object::view::VerifiedView;
use cresset_provenance::objects::ObjectRef;
use data_encoding::BASE64;
use parking_lot::Mutex;
use serde_json::{Map, Value};

pub(crate) const MEDIA_TYPE: &str = "application/vnd.cresset.partner-rosters+json";
const CONSORTIUM: &str = "consortium";
const ROSTERS: &str = "rosters";

/// Increment for versions that this hub assigns. It leaves a number free for the "superseded" notice to hubs that miss the new one.
pub(crate) const VERSION_STEP: u64 = 2;

/// Caches the verification state that all objects from one partner share.
#[derive(Default)]
pub(super) struct OriginCache {
    pub(super) partners: Mutex<Option<(RosterDigest, Partners)>>,
    pub(super) chains: Mutex<BTreeMap<ConsortiumId, CachedPartnerChain>>,
    pub(super) verifier: CachingVerifier,
}

/// A partner's roster chain and the object it was read from. `chain` is `None` if verification failed.
pub(super) struct CachedPartnerChain {
    pub(super) from: ObjectRef,
    pub(super) chain: Option<Arc<RosterChain>>,
}

/// The format of partner roster objects, which only hubs create.
pub(crate) struct PartnerRosters;

impl Schema for PartnerRosters {
    /// Rosters are signed as a whole and contain no incident data, so obligations never remove their fields.
    fn roles(&self, _: &Unit, _: &Attribute) -> FieldRoles {
        FieldRoles::STRUCTURE | FieldRoles::PUBLIC
    }

    fn value_type(&self, _: &Unit) -> Option<ValueType> {
        None
    }
}

impl Format for PartnerRosters {
    fn media_type(&self) -> &'static str {
        MEDIA_TYPE
    }

    fn category(&self) -> FormatCategory {
        FormatCategory::Internal
    }

    fn schema(&self) -> &dyn Schema {
        self
    }

    fn parse_all(&self, _: &[u8]) -> Result<Vec<ParsedObject>, ParseError> {
        Err(ParseError::NotThisFormat {
            format: "publishable",
            reason: "partner rosters can only be imported from transfer files",
        })
    }

    fn rebuild(&self, view: &VerifiedView) -> Result<Vec<u8>, RebuildError> {
        let members = [CONSORTIUM, ROSTERS]
            .into_iter()
            .filter_map(|key| Some((key.to_owned(), find_text_field(view, key)?.into())));
        Ok(Value::Object(members.collect::<Map<String, Value>>()).to_string().into_bytes())
    }
}

pub(crate) fn derive_roster_object_uuid(importer: &HubId, partner: &ConsortiumId) -> ObjectUuid {
    let name = format!("cresset:partner-rosters/{importer}/{partner}");
    ObjectUuid(uuid::Uuid::new_v5(&uuid::Uuid::NAMESPACE_URL, name.as_bytes()).into_bytes())
}

/// Wraps a partner's whole roster chain in an object, so that the importing hub can publish it. A longer chain is a
/// later version.
pub(crate) fn build_roster_object(importer: &HubId, chain: &RosterChain) -> CtiObject {
    let partner = chain.founding().consortium();
    let file = chain.to_file();
    let marking = Marking::new(Tlp::Green);
    let id = derive_roster_object_uuid(importer, &partner);
    let bytes = file.to_bytes();

    // There are two units with one JSON string each: the partner's id, and its rosters in Base64.
    let units = vec![
        Unit { uuid: Some(id), ..build_text_unit(UnitKind::Container, CONSORTIUM, &partner.to_string(), &marking) },
        build_text_unit(UnitKind::Other, ROSTERS, &BASE64.encode(&bytes), &marking),
    ];

    CtiObject {
        uuid: id,
        version: ObjectVersion(file.rosters.len() as u64 * VERSION_STEP),
        media_type: MEDIA_TYPE.to_owned(),
        kind: ObjectKind::Intelligence,
        source: None,
        marking,
        units: units.into(),
        native_digest: NATIVE.digest(&[&bytes]),
    }
}

/// A unit whose only attribute is a JSON string. `text` must need no escaping.
fn build_text_unit(kind: UnitKind, key: &str, text: &str, marking: &Marking) -> Unit {
    let attribute = Attribute { path: vec![PathStep::Key(key.into())], value: format!("\"{text}\"") };
    Unit { kind, type_name: key.to_owned(), uuid: None, marking: marking.clone(), attributes: vec![attribute] }
}

/// Decodes the rosters in a view without verifying them.
pub(super) fn decode_roster_file(view: &VerifiedView) -> Option<RosterFile> {
    RosterFile::from_bytes(&BASE64.decode(find_text_field(view, ROSTERS)?.as_bytes()).ok()?).ok()
}

fn find_text_field(view: &VerifiedView, key: &str) -> Option<String> {
    let has_key = |field: &&Attribute| matches!(field.path.as_slice(), [PathStep::Key(name)] if name == key);
    view.units().iter().find_map(|unit| unit.attributes.iter().find(has_key).and_then(fields::text).map(String::from))
}
