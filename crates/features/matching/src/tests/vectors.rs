//! Checks `protocol-spec/vectors/matching.json`, which another implementation computed.

use data_encoding::HEXLOWER;
use serde_json::Value;

use crate::oprf::{Blind, Input, OprfKey, is_valid};
use crate::values::{self, ValueError, check_values, parse_distinct_values};

fn bytes(hex: &Value) -> Vec<u8> {
    HEXLOWER.decode(hex.as_str().unwrap().as_bytes()).unwrap()
}

fn array<const N: usize>(hex: &Value) -> [u8; N] {
    bytes(hex).try_into().unwrap()
}

fn vectors() -> (Value, OprfKey, Blind) {
    let path = cresset_test_support::repository_root().join("protocol-spec/vectors/matching.json");
    let all: Value = serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap();
    let key = OprfKey::derive(&array(&all["seed"]), Input::new(&bytes(&all["key_info"])).unwrap());
    let blind = Blind::from_bytes(array(&all["blind"])).unwrap();
    (all, key, blind)
}

#[test]
fn the_function_is_that_of_rfc_9497() {
    let (all, key, blind) = vectors();
    let cases = all["rfc_9497"].as_array().unwrap();
    assert_eq!(cases.len(), 2);
    for case in cases {
        let text = bytes(&case["input"]);
        let input = Input::new(&text).unwrap();
        let blinded = array::<32>(&case["blinded_element"]);
        let evaluated = array::<32>(&case["evaluation_element"]);
        let output = array::<64>(&case["output"]);
        assert_eq!(blind.blind(input), blinded);
        assert_eq!(key.blind_evaluate(&blinded), Some(evaluated));
        assert_eq!(blind.finalize(input, &evaluated), Some(output));
        assert_eq!(key.evaluate(input), output);
    }
    for element in all["invalid_elements"].as_array().unwrap().iter().map(array::<32>) {
        assert!(!is_valid(&element) && key.blind_evaluate(&element).is_none());
    }
}

#[test]
fn every_spelling_of_a_value_has_its_key_and_tag() {
    let (all, secret, blind) = vectors();
    for case in all["values"].as_array().unwrap() {
        let spellings: Vec<String> = serde_json::from_value(case["spellings"].clone()).unwrap();
        let keys = Vec::from_iter(parse_distinct_values(&spellings).unwrap().into_iter().map(|value| value.key));
        let key = case["key"].as_str().unwrap();
        let tag = u64::from_be_bytes(array(&case["tag"]));
        assert!(spellings.iter().all(|spelling| crate::values::infer_observable(spelling).key() == key), "{key}");
        // For a port, an asker sends the key of its host.
        assert_eq!(keys, [if key == "port:example.evil:443" { "domain:example.evil" } else { key }]);
        assert_eq!(values::compute_keyed_hash(&secret, key), tag);
        assert_eq!(values::blind_value(&blind, key), array::<32>(&case["blinded_element"]));
        assert_eq!(values::unblind_tag(&blind, key, &array(&case["evaluation_element"])), Some(tag));
    }
}

#[test]
fn what_is_not_one_exact_value_is_refused_with_its_position() {
    let check = |last: &str| check_values(&["# suspects", "", "evil.example", last].map(str::to_owned));
    assert_eq!(check("198.51.100[.]0/24"), Err(ValueError::Network(4)));
    for wildcard in ["*.evil.example", ".evil.example", "198.51.100.*"] {
        assert_eq!(check(wildcard), Err(ValueError::Wildcard(4)), "{wildcard}");
    }
    assert_eq!(check(&"a".repeat(9_000)), Err(ValueError::TooLong(4)));
    let many = Vec::from_iter((0..1_025).map(|number| format!("host{number}.example")));
    assert_eq!((check_values(&many[1..]), check_values(&many)), (Ok(()), Err(ValueError::TooMany(1_025))));
}
