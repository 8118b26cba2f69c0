#![no_main]

use std::collections::BTreeMap;

use cresset_interop::Formats;
use cresset_interop::signs::{self, RestrictionSigns};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| {
    let text = String::from_utf8_lossy(data);
    let whole = signs::in_text(&text);
    assert!(whole.label <= whole.tlp);
    assert_eq!(signs::by_line(&text).into_values().fold(RestrictionSigns::default(), RestrictionSigns::and), whole);
    let (name, value) = text.split_once('=').unwrap_or((&text, ""));
    let _ = (signs::in_cell(&text), signs::in_field(name, value));

    // `restrict` must not drop a field or loosen a marking.
    let formats = Formats::default();
    let Some(format) = formats.recognise(data) else { return };
    for mut parsed in format.parse_all(data).unwrap_or_default() {
        let fields = parsed.object.units.values();
        let marking = parsed.object.marking.clone();
        if signs::restrict(format, &mut parsed, &BTreeMap::new()).is_ok() {
            assert_eq!(parsed.object.units.values(), fields);
            assert!(parsed.object.marking.at_least_as_strict_as(&marking));
        }
    }
});
