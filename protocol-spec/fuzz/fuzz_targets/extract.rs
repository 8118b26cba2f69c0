#![no_main]

use cresset_interop::extract::{outside_cells, read};
use libfuzzer_sys::fuzz_target;

/// A page whose content, character map and metadata are the streams 2, 3 and 4.
const PAGE: &str = "%PDF-1.7\n1 0 obj <</Type /Page /Contents 2 0 R /Resources <</Font <</F <</ToUnicode 3 0 R>> >> >> >>\n";

fuzz_target!(|data: &[u8]| {
    let _ = (read(data), outside_cells(data), read(&[PAGE.as_bytes(), data].concat()));
    // Mutation hardly gets through ZIP's checksums, so the XML reader gets the data as a PDF's metadata.
    let mut file = PAGE.as_bytes().to_vec();
    for (number, members) in [(2, ""), (3, ""), (4, "/Type /Metadata")] {
        file.extend(format!("{number} 0 obj <<{members} /Length {}>> stream\n", data.len()).bytes());
        file.extend(data.iter().chain(b"\nendstream\n"));
    }
    let _ = read(&file);
});
