//! The arguments of an MCP tool, and the search text and cursor among them, which the API and the console also take.
#![no_main]

extern crate self as cresset_analysis;
extern crate self as cresset_hub;
extern crate self as rmcp;

#[allow(dead_code, reason = "the hub uses the rest")]
#[path = "../../../crates/features/mcp/src/arguments.rs"]
mod arguments;
#[allow(dead_code, reason = "the hub uses the rest")]
#[path = "../../../crates/features/analysis/src/pasted.rs"]
mod pasted;
mod seeds;
mod stand_ins;

use arguments::ToolParameterType::{Choice, Count, Text, Texts};
use arguments::{ToolArguments, ToolParameter, optional_parameter, required_parameter};
use libfuzzer_sys::fuzz_target;
use stand_ins::error::QueryError;
use stand_ins::{access, catalog, error};

/// Stands in for that of `cresset_analysis`.
mod resolve {
    pub fn is_plain_text_value(value: &str) -> bool {
        cresset_interop::observable::SearchValue::read(value).kind() == "text"
    }
}

/// Stands in for that of `rmcp`.
mod model {
    pub type JsonObject = serde_json::Map<String, serde_json::Value>;
}

#[allow(dead_code, reason = "the hub uses the rest")]
#[path = "../../../crates/features/analysis/src/search"]
mod search {
    mod cursor;
    mod text;

    pub fn is_valid_text(text: &str) -> bool {
        let Ok(groups) = text::parse_search_text(text) else { return false };
        assert!(groups.iter().flatten().count() <= text::CONDITIONS_MAX);
        for condition in groups.iter().flatten() {
            assert!(!condition.to_search_terms(Some(4)).is_empty());
            condition.to_entity_name();
        }
        true
    }

    pub fn is_valid_cursor(text: &str) -> bool {
        cursor::ObjectSearchCursor::decode(text).is_ok()
    }
}

const VALUES_MAX: usize = 3;
const LIMIT_MAX: usize = 50;
/// One parameter of each type.
const PARAMETERS: [ToolParameter; 5] = [
    required_parameter("text", Text, ""),
    optional_parameter("cursor", Text, ""),
    optional_parameter("values", Texts(VALUES_MAX), ""),
    optional_parameter("order", Choice(&["newest", "best"]), ""),
    optional_parameter("limit", Count(LIMIT_MAX as u64), ""),
];

const SEEDS: [&str; 2] = [
    r#"{"text":"(ransom* OR „wet steppe“) AND a[.]example 192.0.2.0/24","values":["a","b"],"order":"best","limit":10,
"cursor":"0000000006ab13b8007070707070707070707070707070707"}"#,
    r#"{"text":"*.example \"two words\" 07070707-0707-0707-0707-070707070707 CVE-2025-90000","order":"","limit":null,
"cursor":"1.1..0.300.1790000000.000000006ab13b8007070707070707070707070707070707"}"#,
];

fuzz_target!(init: seeds::write("mcp_parameters", &build_seeds()), |data: &[u8]| {
    is_accepted(data);
});

fn build_seeds() -> Vec<Vec<u8>> {
    assert!(SEEDS.iter().all(|seed| is_accepted(seed.as_bytes())), "the seeds are valid");
    SEEDS.map(Vec::from).into()
}

fn is_accepted(input: &[u8]) -> bool {
    let Ok(object) = serde_json::from_slice(input) else { return false };
    let Ok(arguments) = ToolArguments::validate(&PARAMETERS, object) else { return false };
    assert!(arguments.get_texts("values").len() <= VALUES_MAX);
    assert!(arguments.get_count("limit").is_none_or(|limit| (1..=LIMIT_MAX).contains(&limit)));

    let is_valid_text = search::is_valid_text(&arguments.get_text("text").expect("it is required"));
    let is_valid_cursor = arguments.get_text("cursor").is_none_or(|cursor| search::is_valid_cursor(&cursor));
    is_valid_text && is_valid_cursor
}
