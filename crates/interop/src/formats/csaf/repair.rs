//! Makes a redacted advisory valid again, so that its readers' tools accept it.

use cresset_protocol::object::view::VerifiedView;
use serde_json::{Value, json};

use super::{CsafVersion, Violation, validate, write_labels};
use crate::values::json::parse;
use crate::values::timestamps;

/// Placeholder for a mandatory text that is withheld.
const WITHHELD: &str = "Withheld";
/// Each round removes one level of empty or dangling members.
const ROUNDS_MAX: usize = 80;

/// Leaves a valid document unchanged, so that a withheld note leaves no trace. Otherwise fills mandatory metadata with
/// placeholders, removes references to withheld parts, and falls back to the base profile if necessary.
pub(super) fn repair_redacted_advisory(text: Vec<u8>, view: &VerifiedView) -> Vec<u8> {
    let violations = |text: &[u8]| parse(text).map_or_default(|parsed| validate(&parsed));
    if violations(&text).is_empty() {
        return text;
    }

    let Ok(mut document) = serde_json::from_slice(&text) else { return text };
    fill_mandatory_metadata(&mut document, view);

    let mut text = document.to_string();
    for _ in 0..ROUNDS_MAX {
        let found = violations(text.as_bytes());
        if found.is_empty() {
            break;
        }
        remove_faults_or_downgrade_profile(&mut document, &found);
        if std::mem::replace(&mut text, document.to_string()) == text {
            break;
        }
    }
    text.into_bytes()
}

fn is_root_document_or_tracking(pointer: &str) -> bool {
    matches!(pointer, "" | "/document") || pointer.starts_with("/document/tracking")
}

/// Fills in the mandatory metadata that a redacted advisory lacks, with placeholders and with values from its
/// share.
fn fill_mandatory_metadata(document: &mut Value, view: &VerifiedView) {
    let is_2_1 = document.pointer("/document/csaf_version").is_some_and(|version| version == "2.1");
    let standard = if is_2_1 { CsafVersion::V2_1 } else { CsafVersion::V2_0 };
    fill_defaults(document, build_default_metadata(view, standard));

    // Each revision needs a summary, which policy may have withheld.
    let history = document.pointer_mut("/document/tracking/revision_history").and_then(Value::as_array_mut);
    let Some(revisions) = history else { return };
    for revision in revisions {
        fill_defaults(revision, json!({ "summary": WITHHELD }));
    }
}

/// Builds stand-ins for the metadata that every CSAF security advisory must have, such as its title and publisher.
/// Sharing policy may remove the originals from a recipient's copy (`view`), and the recipient's tools would then
/// reject the advisory as invalid.
fn build_default_metadata(view: &VerifiedView, standard: CsafVersion) -> Value {
    // The id and the times come from the shared object. Everything else is a placeholder.
    let share = view.share();
    let time = timestamps::format_iso_time(share.version.0);
    let mut defaults = json!({ "document": {
        "category": "csaf_base",
        "publisher": { "category": "other", "name": WITHHELD, "namespace": "https://withheld.invalid" },
        "title": WITHHELD,
        "tracking": {
            "id": share.uuid.hyphenated(), "status": "final", "version": "1",
            "current_release_date": time, "initial_release_date": time,
            "revision_history": [{ "date": time, "number": "1" }],
        },
    }});

    // Since CSAF 2.1, a document must name its schema.
    if standard == CsafVersion::V2_1 {
        fill_defaults(&mut defaults, json!({ "$schema": standard.schema_url() }));
    }

    // State the advisory's TLP level. The first part of a view carries the handling rules of the whole.
    if let Some(container) = view.units().first() {
        let label = write_labels(&container.marking, standard).labels.tlp;
        fill_defaults(&mut defaults, json!({ "document": { "distribution": { "tlp": { "label": label } } } }));
    }

    defaults
}

/// Adds the members of `defaults` that an object lacks, at any depth.
pub(super) fn fill_defaults(value: &mut Value, defaults: Value) {
    let (Value::Object(members), Value::Object(defaults)) = (value, defaults) else { return };
    for (key, default) in defaults {
        match members.get_mut(&key) {
            Some(member) => fill_defaults(member, default),
            None => drop(members.insert(key, default)),
        }
    }
}

/// Removes the values that `violations` point to. If none can be removed, falls back to the base profile.
fn remove_faults_or_downgrade_profile(document: &mut Value, violations: &[Violation]) {
    let faults = violations.iter().filter(|violation| {
        !violation.test.starts_with("6.1.27.") && !is_root_document_or_tracking(&violation.pointer)
    });
    // Remove the whole statement, because without `product_ids` it would apply to all products.
    let pointers: Vec<&str> = faults.map(|violation| violation.pointer.trim_end_matches("/product_ids")).collect();
    if pointers.is_empty()
        && let Some(category) = document.pointer_mut("/document/category")
    {
        *category = "csaf_base".into();
    }

    remove_values(document, pointers);
}

/// Removes the values at these JSON pointers.
fn remove_values(document: &mut Value, mut pointers: Vec<&str>) {
    // Remove in reverse order, so that the remaining array indices stay valid.
    pointers.sort_by_cached_key(|pointer| pointer.split('/').map(|step| (step.len(), step)).collect::<Vec<_>>());
    pointers.dedup();
    for (parent, last) in pointers.iter().rev().filter_map(|pointer| pointer.rsplit_once('/')) {
        match (document.pointer_mut(parent), last.parse::<usize>()) {
            (Some(Value::Array(items)), Ok(index)) if index < items.len() => drop(items.remove(index)),
            (Some(Value::Object(members)), _) => drop(members.remove(last)),
            _ => {}
        }
    }
}
