//! Runs a document of any registered format through intake, the detectors, and a receiving hub's processing. `FORMAT=stix` selects
//! a format; otherwise it is detected from the content.
#![no_main]

use cresset_interop::intake::{IntakeContext, decode};
use cresset_interop::{Format, Formats, convert, indicator, observable};
use cresset_policy::detectors::Detectors;
use cresset_protocol::object::attribute_tree::{AttributeSeed, AttributeTree};
use cresset_protocol::object::cti::CtiObject;
use cresset_protocol::object::publish_share::{PublishShare, PublishedObject};
use cresset_protocol::object::view::read;
use cresset_protocol::suite::Suite;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| {
    let formats = Formats::default();
    let Ok(text) = decode(data.to_vec(), usize::MAX) else { return };
    let format = match std::env::var("FORMAT") {
        Ok(name) => Some(formats.named(&name).expect("FORMAT names a registered format")),
        Err(_) => formats.recognise(&text),
    };
    let Some(format) = format else { return };
    let Ok((document, _)) = format.wrap(text, "title") else { return };
    // Another hub need not have normalised or validated what it sends.
    let normalised = format.normalise(document.clone(), &IntakeContext { secret: &[0; 32], groups: &[] });
    let document = normalised.map_or(document, |normalised| normalised.document);
    for parsed in format.parse_all(&document).unwrap_or_default() {
        share(&formats, format, parsed.object);
    }
});

fn share(formats: &Formats, format: &dyn Format, mut object: CtiObject) {
    if Detectors::default().examine_in(format.schema(), &mut object).is_err()
        || format.restrict_dependents(&mut object).is_err()
    {
        return;
    }
    let Ok(tree) = AttributeTree::build(&object, AttributeSeed::tree([0; 32])) else { return };
    let share = PublishShare::new(Suite::Hybrid2026, PublishedObject::new(&object, &tree), object.strictest_marking());
    let mut payload = Vec::new();
    tree.full_view().write_to(&mut payload).expect("writing to a Vec cannot fail");
    let Ok(view) = read(payload.as_slice(), &share) else { return };
    if format.check(&view).is_err() {
        return;
    }
    let _ = format.rebuild(&view);
    let _ = convert::to_misp(formats, &view);
    let _ = convert::to_stix(formats, &view);
    indicator::indicators(format.schema(), &view).for_each(drop);
    view.units().iter().for_each(|unit| drop(observable::of_unit_in(format.schema(), &unit)));
}
