//! A TLP:GREEN sample of every format, and seeded ways to write further text into it.

use cresset_interop::{FileImportOptions, Formats};
use cresset_protocol::ids::ObjectUuid;
use serde_json::Value;

use crate::order::PublishParameters;
use crate::publish::api::file;
use crate::publish::request::{Lane, PublishQuery};
use crate::startup::fixture::TestHub;

/// By the name of the format: a document whose `NNNNNNNNNNNN` makes it distinct, and, unless it is JSON, how a remark begins.
const SAMPLES: [(&str, &str, Option<&str>); 10] = [
    ("misp", include_str!("samples/misp.json"), None),
    ("stix", include_str!("samples/stix.json"), None),
    ("intelmq", include_str!("samples/intelmq.json"), None),
    ("csaf", include_str!("samples/csaf.json"), None),
    ("alert", include_str!("samples/alert.json"), None),
    ("message", include_str!("samples/message.json"), None),
    ("yara", include_str!("samples/yara.yar"), Some("// ")),
    ("sigma", include_str!("samples/sigma.yml"), Some("# ")),
    ("file", include_str!("samples/file.txt"), Some("")),
    ("list", include_str!("samples/list.txt"), Some("# ")),
];

/// SplitMix64.
pub(super) struct Random(pub(super) u64);

impl Random {
    pub(super) fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((mixed ^ (mixed >> 31)) % bound as u64) as usize
    }

    pub(super) fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len())]
    }
}

/// The names of all formats that can be published, and `list`.
pub(super) fn format_names() -> Vec<&'static str> {
    // Sightings and manifests are made by the hub itself.
    Formats::default().names().filter(|name| !["sightings", "attachment"].contains(name)).chain(["list"]).collect()
}

/// A document that is being written to.
#[derive(Clone, Debug)]
pub(super) struct Document {
    pub(super) format: &'static str,
    pub(super) text: String,
    remark: Option<&'static str>,
    /// Selects the JSON strings to which text may be appended.
    takes_text: fn(&Value) -> bool,
}

impl Document {
    pub(super) fn sample(format: &'static str, number: usize) -> Self {
        let sample = SAMPLES.iter().find(|(name, ..)| *name == format);
        let (_, text, remark) = sample.unwrap_or_else(|| panic!("add a sample of the format `{format}` to `SAMPLES`"));
        Self {
            format,
            text: text.replace("NNNNNNNNNNNN", &format!("{number:012}")),
            remark: *remark,
            takes_text: Value::is_string,
        }
    }

    /// Appends text only to sentences. In a label or a type, any extra word would get the element held for review.
    pub(super) fn only_in_prose(self) -> Self {
        let is_prose = |value: &Value| {
            value.as_str().is_some_and(|text| text.starts_with(char::is_uppercase) && text.contains(' '))
        };
        Self { takes_text: is_prose, ..self }
    }

    /// Appends to any string of JSON, or inserts a remark between any two lines.
    pub(super) fn write(&mut self, random: &mut Random, text: &str) {
        let Some(remark) = self.remark else {
            return self.change(random, self.takes_text, |string| {
                *string = format!("{} - {text}", string.as_str().unwrap()).into()
            });
        };
        let mut lines: Vec<String> = self.text.lines().map(str::to_owned).collect();
        lines.insert(random.below(lines.len() + 1), format!("{remark}{text}"));
        self.text = lines.join("\n") + "\n";
    }

    /// Adds a field to any object of JSON, and the text to a string of the same object. Other formats get both as a remark.
    pub(super) fn add_field(&mut self, random: &mut Random, (name, value): (&str, &str), text: &str) {
        if self.remark.is_some() {
            return self.write(random, &format!("{name}: {value}, {text}"));
        }
        let has_string =
            |value: &Value| value.as_object().is_some_and(|members| members.values().any(Value::is_string));
        let choice = random.below(1 << 16);
        self.change(random, has_string, |object| {
            let mut strings: Vec<_> =
                object.as_object_mut().unwrap().values_mut().filter(|it| it.is_string()).collect();
            let string = strings.swap_remove(choice % strings.len());
            *string = format!("{} - {text}", string.as_str().unwrap()).into();
            object[name] = value.into();
        });
    }

    /// Adds the text as an indicator, where remarks are not shared.
    pub(super) fn write_value(&mut self, random: &mut Random, text: &str) {
        if self.format == "list" { self.text.insert_str(0, &format!("{text}\n")) } else { self.write(random, text) }
    }

    fn change(&mut self, random: &mut Random, fits: fn(&Value) -> bool, change: impl FnOnce(&mut Value)) {
        let mut document: Value = serde_json::from_str(&self.text).unwrap();
        let mut pointers = Vec::new();
        collect_pointers(&document, String::new(), fits, &mut pointers);
        change(document.pointer_mut(&pointers[random.below(pointers.len())]).unwrap());
        self.text = document.to_string();
    }

    /// Publishes the document with `--label green`. Returns its objects, or the error.
    pub(super) async fn publish(&self, hub: &TestHub) -> Result<Vec<ObjectUuid>, String> {
        let publisher = &hub.services.publisher;
        let formats = Formats::default();
        let about = FileImportOptions { format: Some(self.format), ..FileImportOptions::default() };
        let imported =
            file::import(&formats, self.text.clone().into_bytes(), about).map_err(|error| error.to_string())?;
        let media_type = imported.stated_media_type().map(str::to_owned);
        if self.format == "message" {
            let order = PublishParameters { media_type, urgent: true, ..PublishParameters::default() };
            let planned =
                publisher.plan_with_minimum_marking(&imported.document, None, &order).map_err(|error| error.message)?;
            let uuid = planned.plan.object;
            cresset_tasks::block_in_place(|| publisher.release_now(planned)).map_err(|error| error.message)?;
            return Ok(vec![uuid]);
        }

        // The samples of a format resemble each other, and would otherwise wait as versions of one list.
        let label = Some("green".to_owned());
        let query = PublishQuery { media_type, label, new: true, lane: Lane::Urgent, ..PublishQuery::default() };
        let answer = publisher.publish(Some(1_001), imported.document, query).await.map_err(|error| error.message)?;
        Ok(answer.objects.iter().map(|object| ObjectUuid::parse_hyphenated(&object.uuid).unwrap()).collect())
    }
}

fn collect_pointers(value: &Value, pointer: String, fits: fn(&Value) -> bool, found: &mut Vec<String>) {
    for (key, member) in value.as_object().into_iter().flatten() {
        collect_pointers(member, format!("{pointer}/{key}"), fits, found);
    }
    for (index, member) in value.as_array().into_iter().flatten().enumerate() {
        collect_pointers(member, format!("{pointer}/{index}"), fits, found);
    }
    found.extend(fits(value).then_some(pointer));
}
