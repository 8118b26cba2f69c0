#![no_main]

use cresset_interop::observable::{KeyRange, Observable, SearchValue};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|text: &str| {
    let read = Observable::read(text);
    assert_eq!(Observable::read(&read.to_string()), read);
    // A search for the text must cover the index key of the value parsed from it.
    let sought = SearchValue::read(text);
    if sought.accepts(&read) {
        let key = read.key();
        assert!(sought.keys().iter().any(|range| match range {
            KeyRange::Exactly(exact) => *exact == key,
            KeyRange::Prefix(prefix) => key.starts_with(prefix.as_str()),
        }));
    }
});
