//! Reads one table of a test case key by key, and rejects keys that were never read.

use std::collections::BTreeSet;
use std::str::FromStr;

use cresset_protocol::ids::{Country, GroupId, HubId, UnixSeconds};
use serde_json::{Map, Value};

use super::CaseError;
use crate::input::CONTRIBUTION_TIER_MAX;
use crate::input::words::PolicyEnum;
use crate::obligation::Obligation;

pub(super) struct CaseTableReader<'a> {
    /// The key prefix for error messages, such as `resource.`.
    prefix: String,
    values: Option<&'a Map<String, Value>>,
    known_keys: Vec<&'static str>,
}

impl<'a> CaseTableReader<'a> {
    pub(super) fn new(values: &'a Map<String, Value>) -> Self {
        Self { prefix: String::new(), values: Some(values), known_keys: Vec::new() }
    }

    /// Returns a nested table, treating a missing one as empty.
    pub(super) fn read_table(&mut self, key: &'static str) -> Result<Self, CaseError> {
        let values = self.read_value_with(key, "a table", Value::as_object)?;
        Ok(Self { prefix: format!("{key}."), values, known_keys: Vec::new() })
    }

    /// Fails if the table has a key that was never read.
    pub(super) fn reject_unknown_keys(self) -> Result<(), CaseError> {
        let Some(values) = self.values else { return Ok(()) };
        match values.keys().find(|key| !self.known_keys.contains(&key.as_str())) {
            Some(key) => Err(CaseError::Unknown { name: self.qualify_key(key), known: self.known_keys.join(", ") }),
            None => Ok(()),
        }
    }

    pub(super) fn missing_key_error(&self, key: &str) -> CaseError {
        CaseError::Missing { name: self.qualify_key(key) }
    }

    pub(super) fn read_text(&mut self, key: &'static str) -> Result<Option<String>, CaseError> {
        self.read_value_with(key, "text", |value| value.as_str().map(str::to_owned))
    }

    pub(super) fn read_flag(&mut self, key: &'static str) -> Result<bool, CaseError> {
        Ok(self.read_optional_flag(key)?.unwrap_or_default())
    }

    pub(super) fn read_optional_flag(&mut self, key: &'static str) -> Result<Option<bool>, CaseError> {
        self.read_value_with(key, "true or false", Value::as_bool)
    }

    pub(super) fn read_tier(&mut self, key: &'static str) -> Result<Option<u64>, CaseError> {
        let known = format!("a tier from 0 to {CONTRIBUTION_TIER_MAX}");
        self.read_value_with(key, &known, |value| {
            value.as_u64().filter(|tier| *tier <= u64::from(CONTRIBUTION_TIER_MAX))
        })
    }

    pub(super) fn read_time(&mut self, key: &'static str) -> Result<Option<UnixSeconds>, CaseError> {
        Ok(self.read_value_with(key, "a time", Value::as_u64)?.map(UnixSeconds))
    }

    pub(super) fn read_country(&mut self, key: &'static str) -> Result<Option<Country>, CaseError> {
        self.read_value_with(key, COUNTRY, |value| Country::parse(value.as_str()?).ok())
    }

    pub(super) fn read_countries(&mut self, key: &'static str) -> Result<Option<BTreeSet<Country>>, CaseError> {
        self.read_value_with(key, COUNTRY, |value| parse_set(value, |text| Country::parse(text).ok()))
    }

    pub(super) fn read_hub(&mut self, key: &'static str) -> Result<Option<HubId>, CaseError> {
        self.read_value_with(key, ID, |value| HubId::from_str(value.as_str()?).ok())
    }

    pub(super) fn read_hubs(&mut self, key: &'static str) -> Result<Option<BTreeSet<HubId>>, CaseError> {
        self.read_value_with(key, ID, |value| parse_set(value, |text| HubId::from_str(text).ok()))
    }

    pub(super) fn read_groups(&mut self, key: &'static str) -> Result<Option<BTreeSet<GroupId>>, CaseError> {
        self.read_value_with(key, ID, |value| parse_set(value, |text| GroupId::from_str(text).ok()))
    }

    pub(super) fn read_string_set(&mut self, key: &'static str) -> Result<BTreeSet<String>, CaseError> {
        Ok(self
            .read_value_with(key, "a list of strings", |value| parse_set(value, |text| Some(text.to_owned())))?
            .unwrap_or_default())
    }

    pub(super) fn read_obligations(&mut self, key: &'static str) -> Result<Option<BTreeSet<Obligation>>, CaseError> {
        let known = Obligation::ALL.map(Obligation::name).join(", ");
        self.read_value_with(key, &known, |value| parse_set(value, Obligation::from_name))
    }

    pub(super) fn read_enum<T: PolicyEnum>(&mut self, key: &'static str) -> Result<Option<T>, CaseError> {
        self.read_value_with(key, &T::WORDS.join(", "), |value| T::from_word(value.as_str()?))
    }

    pub(super) fn read_enum_set<T: PolicyEnum + Ord>(&mut self, key: &'static str) -> Result<BTreeSet<T>, CaseError> {
        Ok(self.read_value_with(key, &T::WORDS.join(", "), |value| parse_set(value, T::from_word))?.unwrap_or_default())
    }

    fn read_value_with<T>(
        &mut self,
        key: &'static str,
        expected: &str,
        read: impl FnOnce(&'a Value) -> Option<T>,
    ) -> Result<Option<T>, CaseError> {
        self.known_keys.push(key);
        let Some(value) = self.values.and_then(|values| values.get(key)) else { return Ok(None) };
        match read(value) {
            Some(parsed) => Ok(Some(parsed)),
            None => Err(CaseError::Value {
                name: self.qualify_key(key),
                value: value.to_string(),
                expected: expected.to_owned(),
            }),
        }
    }

    fn qualify_key(&self, key: &str) -> String {
        format!("{}{key}", self.prefix)
    }
}

const COUNTRY: &str = "a two-letter upper-case country code";
const ID: &str = "an id of 32 hexadecimal digits";

fn parse_set<T: Ord>(value: &Value, read: impl Fn(&str) -> Option<T>) -> Option<BTreeSet<T>> {
    value.as_array()?.iter().map(|member| read(member.as_str()?)).collect()
}
