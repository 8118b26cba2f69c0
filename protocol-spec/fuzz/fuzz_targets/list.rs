#![no_main]

use cresset_interop::intake::IntakeContext;
use cresset_interop::{ColumnChoice, FileImportOptions, Formats};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| {
    // A first line such as `2=comment` is the operator's choice of a column.
    let first = data.split(|byte| *byte == b'\n').next().unwrap_or_default();
    let choice = std::str::from_utf8(first).ok().and_then(|text| text.parse::<ColumnChoice>().ok());
    let file = if choice.is_some() { &data[first.len()..] } else { data };
    let formats = Formats::default();
    let about = FileImportOptions { format: Some("list"), ..FileImportOptions::default() };
    if let Ok((list, layout)) = formats.import_with_columns(file.to_vec(), about, choice.as_slice(), 1 << 24) {
        let layout = layout.expect("a list has a layout");
        assert!(!layout.line_rows().is_empty() && layout.column_rows().len() == layout.columns.len());
        assert!(layout.lines.iter().all(|run| run.first <= run.last));
        let event = list.format.normalise(list.document, &IntakeContext { secret: &[0; 32], groups: &[] });
        list.format.parse(&event.expect("the event is valid").document).expect("the event parses");
    }
});
