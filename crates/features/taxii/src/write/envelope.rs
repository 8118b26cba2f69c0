//! Splits an envelope into its objects, so that invalid objects can be rejected individually.

use cresset_hub::error::ServiceError;
use cresset_hub::order::PublishParameters;
use cresset_interop::{json, stix};
use cresset_protocol::object::marking::Tlp;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use utoipa::ToSchema;

/// Maximum envelope size after decompression, enough for all of Enterprise ATT&CK.
pub(crate) const ENVELOPE_BYTES_MAX: usize = 64 << 20;
const OBJECTS_MAX: usize = 50_000;
/// Longest id, version and message in a status.
const DETAIL_CHARS_MAX: usize = 300;

/// The status of one object.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = TaxiiStatusDetail)]
pub(crate) struct ObjectStatusDetail {
    /// The object's id; empty if it has none.
    pub(crate) id: String,
    /// Its `modified` or `created`, or else the time of the request.
    pub(super) version: String,
    /// The reason for a failure, or a warning for the author.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) message: Option<String>,
}

impl ObjectStatusDetail {
    fn with_message(self, message: &str) -> Self {
        Self { message: Some(truncate_detail(message)), ..self }
    }
}

#[derive(Clone)]
pub(super) struct PostedObject<'e> {
    pub(super) detail: ObjectStatusDetail,
    pub(super) json: &'e str,
    /// `false` once the index has shown that no document has its id.
    pub(super) may_be_stored: bool,
}

/// The objects of an envelope while they are checked.
pub(super) struct EnvelopeValidation<'e> {
    /// The objects that have passed all checks so far.
    pub(super) objects: Vec<PostedObject<'e>>,
    pub(super) failures: Vec<ObjectStatusDetail>,
    /// The default label for objects without a TLP.
    pub(super) label: Option<Tlp>,
    /// The source and recipients of the objects.
    pub(super) parameters: PublishParameters,
}

impl<'e> EnvelopeValidation<'e> {
    /// Moves the objects for which `cause` returns a reason to `failures`.
    pub(super) fn refuse_matching<C: AsRef<str>>(&mut self, cause: impl Fn(&PostedObject<'e>) -> Option<C>) {
        self.objects.retain(|object| {
            let Some(cause) = cause(object) else { return true };
            self.failures.push(object.detail.clone().with_message(cause.as_ref()));
            false
        });
    }
}

/// A TAXII envelope, or a bundle, which some clients send in its place.
#[derive(Deserialize)]
pub(crate) struct Envelope<'e> {
    #[serde(default, deserialize_with = "deserialize_more")]
    pub(crate) more: bool,
    #[serde(default, deserialize_with = "deserialize_next")]
    pub(crate) next: Option<String>,
    #[serde(default, borrow, deserialize_with = "deserialize_objects")]
    pub(crate) objects: Vec<&'e RawValue>,
}

impl<'e> Envelope<'e> {
    pub(crate) fn parse(body: &'e [u8]) -> Result<Self, ServiceError> {
        let body = body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(body);
        // serde would also read a struct from a list.
        if !body.trim_ascii_start().starts_with(b"{") {
            return Err(ServiceError::usage_error("invalid envelope: expected a JSON object with `objects`"));
        }
        serde_json::from_slice(body).map_err(|error| ServiceError::usage_error(format!("invalid envelope: {error}")))
    }

    /// Returns the valid objects and the failures. `now` is the version of objects that have none.
    pub(super) fn partition_valid_objects(&self, now: &str) -> (Vec<PostedObject<'e>>, Vec<ObjectStatusDetail>) {
        let mut valid = Vec::new();
        let mut failures = Vec::new();
        for (position, raw) in self.objects.iter().enumerate() {
            let parsed = json::parse(raw.get().as_bytes());
            let text = |key| Some(truncate_detail(&parsed.as_ref().ok()?.get(key)?.text()?));
            let version = text("modified").or_else(|| text("created")).unwrap_or_else(|| now.to_owned());
            let detail = ObjectStatusDetail { id: text("id").unwrap_or_default(), version, message: None };

            let checked = parsed.as_ref().map_err(ToString::to_string);
            match checked.and_then(|object| stix::validate(object).map_err(|invalid| invalid.to_string())) {
                Ok(()) => valid.push(PostedObject { detail, json: raw.get(), may_be_stored: true }),
                Err(cause) => failures.push(detail.with_message(&format!("objects[{position}]: {cause}"))),
            }
        }
        (valid, failures)
    }
}

/// `more`, which some servers write as a string or as `null`.
fn deserialize_more<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<bool, D::Error> {
    match <&RawValue>::deserialize(deserializer)?.get().trim_matches('"') {
        "true" => Ok(true),
        "false" | "null" => Ok(false),
        _ => Err(serde::de::Error::custom("`more` must be true or false")),
    }
}

/// `next`, which some servers write as a number.
fn deserialize_next<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Option<String>, D::Error> {
    let text = <&RawValue>::deserialize(deserializer)?.get();
    if text.starts_with(|first: char| first == '-' || first.is_ascii_digit()) {
        return Ok(Some(text.to_owned()));
    }
    serde_json::from_str(text).map_err(|_| serde::de::Error::custom("`next` must be a string or a number"))
}

/// Deserialises the `objects` list of a TAXII request, leaving each object as unparsed JSON so that it can be
/// rejected on its own. `null` is an empty list. Fails as soon as there are more than `OBJECTS_MAX` items: a
/// hostile list such as `[1,1,1]` would otherwise need eight times its size in memory.
fn deserialize_objects<'de: 'e, 'e, D: serde::Deserializer<'de>>(
    deserializer: D,
) -> Result<Vec<&'e RawValue>, D::Error> {
    struct ObjectListVisitor;

    impl<'de> serde::de::Visitor<'de> for ObjectListVisitor {
        type Value = Vec<&'de RawValue>;

        fn expecting(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            formatter.write_str("a list of STIX objects")
        }

        fn visit_unit<E: serde::de::Error>(self) -> Result<Self::Value, E> {
            Ok(Vec::new())
        }

        fn visit_seq<A: serde::de::SeqAccess<'de>>(self, mut list: A) -> Result<Self::Value, A::Error> {
            let mut objects = Vec::new();
            while let Some(object) = list.next_element()? {
                if objects.len() == OBJECTS_MAX {
                    return Err(serde::de::Error::custom(format!("more than {OBJECTS_MAX} objects")));
                }
                objects.push(object);
            }
            Ok(objects)
        }
    }

    // Let the input choose the method: `visit_unit` for `null`, and `visit_seq` for a list.
    deserializer.deserialize_any(ObjectListVisitor)
}

fn truncate_detail(text: &str) -> String {
    text.chars().take(DETAIL_CHARS_MAX).collect()
}
