//! A format that exists only here, and shares no key with MISP:
//!
//! ```json
//! { "id": "UUID", "revision": 1, "headline": "...", "issuer": "...", "handling": "TLP:GREEN", "anonymous": true,
//!   "findings": [{ "id": "UUID", "sort": "address", "indicator": "...", "remark": "...", "handling": "TLP:AMBER" }] }
//! ```

use cresset_interop::json::DocumentBuilder;
use cresset_interop::{Format, Loss, ParseError, ParsedObject, RebuildError};
use cresset_protocol::domain::NATIVE;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_protocol::object::cti::{Attribute, CtiObject, ObjectKind, PathStep, Unit, UnitKind};
use cresset_protocol::object::marking::{HandlingRules, Marking, Tlp};
use cresset_protocol::object::schema::{FieldRoles, Schema, ValueKind, ValueType};
use cresset_protocol::object::view::VerifiedView;
use serde_json::Value;

pub(super) const MEDIA_TYPE: &str = "application/vnd.example.bulletin+json";

pub(super) struct Bulletin;

impl Schema for Bulletin {
    fn roles(&self, _: &Unit, field: &Attribute) -> FieldRoles {
        let path = field.coarser_of().map_or(field.path.as_slice(), |(path, _)| path);
        let Some(PathStep::Key(key)) = path.last() else { return FieldRoles::NONE };
        match key.as_str() {
            "id" | "revision" | "sort" | "handling" | "anonymous" => FieldRoles::STRUCTURE | FieldRoles::VOCABULARY,
            "headline" => FieldRoles::TITLE | FieldRoles::FREE_TEXT,
            "issuer" => FieldRoles::ATTRIBUTION | FieldRoles::CREATOR_NAME,
            "indicator" => FieldRoles::VALUE,
            "remark" => FieldRoles::FREE_TEXT | FieldRoles::PROSE | FieldRoles::COMMENT,
            _ => FieldRoles::NONE,
        }
    }

    fn value_type(&self, unit: &Unit) -> Option<ValueType> {
        match unit.type_name.as_str() {
            "address" => Some(ValueType::of(ValueKind::IpAddress)),
            "host" => Some(ValueType::of(ValueKind::HostName)),
            _ => None,
        }
    }
}

impl Format for Bulletin {
    fn media_type(&self) -> &'static str {
        MEDIA_TYPE
    }

    fn schema(&self) -> &dyn Schema {
        self
    }

    fn parse_all(&self, native: &[u8]) -> Result<Vec<ParsedObject>, ParseError> {
        let document: Value = serde_json::from_slice(native).unwrap();
        let container = unit(UnitKind::Container, "bulletin", &document, &[], &Marking::new(Tlp::Clear));
        let uuid = id(&document);
        let marking = container.marking.clone();
        let findings = document["findings"].as_array().into_iter().flatten().map(|finding| {
            let place = [PathStep::Key("findings".into()), PathStep::Uuid(id(finding).0)];
            unit(UnitKind::Attribute, finding["sort"].as_str().unwrap(), finding, &place, &marking)
        });
        let object = CtiObject {
            uuid,
            version: ObjectVersion(document["revision"].as_u64().unwrap()),
            media_type: MEDIA_TYPE.to_owned(),
            kind: ObjectKind::Intelligence,
            source: None,
            units: std::iter::once(container).chain(findings).collect(),
            marking,
            native_digest: NATIVE.digest(&[native]),
        };
        Ok(vec![ParsedObject { object, warnings: Vec::new() }])
    }

    fn rebuild(&self, view: &VerifiedView) -> Result<Vec<u8>, RebuildError> {
        let mut document = DocumentBuilder::default();
        for unit in view.units().iter() {
            let mut fields = unit.attributes.iter().filter(|field| field.coarser_of().is_none());
            fields.try_for_each(|field| document.insert(&field.path, &field.value))?;
        }
        Ok(document.finish().unwrap_or_else(|| b"{}".to_vec()))
    }

    fn losses(&self, _: &VerifiedView) -> Vec<Loss> {
        Vec::new()
    }
}

fn id(element: &Value) -> ObjectUuid {
    ObjectUuid::parse_hyphenated(element["id"].as_str().unwrap()).unwrap()
}

/// The scalar members of an element, marked by its own label and the one around it.
fn unit(kind: UnitKind, type_name: &str, element: &Value, place: &[PathStep], around: &Marking) -> Unit {
    let tlp = Tlp::ALL.into_iter().find(|tlp| element["handling"] == tlp.label()).unwrap_or(around.tlp);
    let own =
        Marking::stated(HandlingRules { strip_attribution: element["anonymous"] == true, ..HandlingRules::new(tlp) });
    let scalars = element.as_object().unwrap().iter().filter(|(_, value)| !value.is_array());
    let attributes = scalars.map(|(key, value)| Attribute {
        path: [place, &[PathStep::Key(key.into())]].concat(),
        value: value.to_string(),
    });
    Unit {
        kind,
        type_name: type_name.to_owned(),
        uuid: Some(id(element)),
        marking: own.unwrap().merge(around),
        attributes: attributes.collect(),
    }
}
