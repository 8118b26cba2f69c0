#![no_main]

mod seeds;

use cresset_interop::misp::warninglist::WarningList;
use libfuzzer_sys::fuzz_target;
use serde_json::json;

fuzz_target!(init: seeds::write("warninglist", &build_seeds()), |data: &[u8]| {
    if let Ok(list) = WarningList::parse(data) {
        let _ = list.find("ip-dst", "198.51.100.7");
        let _ = list.find("url", "http://evil.example/a");
    }
});

fn build_seeds() -> Vec<Vec<u8>> {
    let entries = [
        ("string", "evil.example"),
        ("substring", "evil"),
        ("hostname", ".example"),
        ("cidr", "198.51.100.0/24"),
        ("regex", "/^http:.*[a-z]+$/i"),
    ];
    let mut seeds = Vec::new();
    for (kind, entry) in entries {
        let types = ["ip-dst", "url"];
        let list = json!({ "name": "n", "version": 3, "type": kind, "list": [entry], "matching_attributes": types });
        seeds.push(list.to_string().into());
    }
    seeds
}
