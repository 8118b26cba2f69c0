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
    known: Vec<&'static str>,
}

impl<'a> CaseTableReader<'a> {
    pub(super) fn of(values: &'a Map<String, Value>) -> Self {
        Self { prefix: String::new(), values: Some(values), known: Vec::new() }
    }

    /// Returns a nested table, treating a missing one as empty.
    pub(super) fn table(&mut self, key: &'static str) -> Result<Self, CaseError> {
        let values = self.read(key, "a table", Value::as_object)?;
        Ok(Self { prefix: format!("{key}."), values, known: Vec::new() })
    }

    /// Fails if the table has a key that was never read.
    pub(super) fn end(self) -> Result<(), CaseError> {
        let Some(values) = self.values else { return Ok(()) };
        match values.keys().find(|key| !self.known.contains(&key.as_str())) {
            Some(key) => Err(CaseError::Unknown { name: self.name(key), known: self.known.join(", ") }),
            None => Ok(()),
        }
    }

    pub(super) fn missing(&self, key: &str) -> CaseError {
        CaseError::Missing { name: self.name(key) }
    }

    pub(super) fn text(&mut self, key: &'static str) -> Result<Option<String>, CaseError> {
        self.read(key, "text", |value| value.as_str().map(str::to_owned))
    }

    pub(super) fn flag(&mut self, key: &'static str) -> Result<bool, CaseError> {
        Ok(self.optional_flag(key)?.unwrap_or_default())
    }

    pub(super) fn optional_flag(&mut self, key: &'static str) -> Result<Option<bool>, CaseError> {
        self.read(key, "true or false", Value::as_bool)
    }

    pub(super) fn tier(&mut self, key: &'static str) -> Result<Option<u64>, CaseError> {
        let known = format!("a tier from 0 to {CONTRIBUTION_TIER_MAX}");
        self.read(key, &known, |value| value.as_u64().filter(|tier| *tier <= u64::from(CONTRIBUTION_TIER_MAX)))
    }

    pub(super) fn seconds(&mut self, key: &'static str) -> Result<Option<UnixSeconds>, CaseError> {
        Ok(self.read(key, "a time", Value::as_u64)?.map(UnixSeconds))
    }

    pub(super) fn country(&mut self, key: &'static str) -> Result<Option<Country>, CaseError> {
        self.read(key, COUNTRY, |value| Country::parse(value.as_str()?).ok())
    }

    pub(super) fn countries(&mut self, key: &'static str) -> Result<Option<BTreeSet<Country>>, CaseError> {
        self.read(key, COUNTRY, |value| set(value, |text| Country::parse(text).ok()))
    }

    pub(super) fn hub(&mut self, key: &'static str) -> Result<Option<HubId>, CaseError> {
        self.read(key, ID, |value| HubId::from_str(value.as_str()?).ok())
    }

    pub(super) fn hubs(&mut self, key: &'static str) -> Result<Option<BTreeSet<HubId>>, CaseError> {
        self.read(key, ID, |value| set(value, |text| HubId::from_str(text).ok()))
    }

    pub(super) fn groups(&mut self, key: &'static str) -> Result<Option<BTreeSet<GroupId>>, CaseError> {
        self.read(key, ID, |value| set(value, |text| GroupId::from_str(text).ok()))
    }

    pub(super) fn texts(&mut self, key: &'static str) -> Result<BTreeSet<String>, CaseError> {
        Ok(self.read(key, "a list of strings", |value| set(value, |text| Some(text.to_owned())))?.unwrap_or_default())
    }

    pub(super) fn obligations(&mut self, key: &'static str) -> Result<Option<BTreeSet<Obligation>>, CaseError> {
        let known = Obligation::ALL.map(Obligation::name).join(", ");
        self.read(key, &known, |value| set(value, Obligation::from_name))
    }

    pub(super) fn word<T: PolicyEnum>(&mut self, key: &'static str) -> Result<Option<T>, CaseError> {
        self.read(key, &T::WORDS.join(", "), |value| T::from_word(value.as_str()?))
    }

    pub(super) fn words<T: PolicyEnum + Ord>(&mut self, key: &'static str) -> Result<BTreeSet<T>, CaseError> {
        Ok(self.read(key, &T::WORDS.join(", "), |value| set(value, T::from_word))?.unwrap_or_default())
    }

    fn read<T>(
        &mut self,
        key: &'static str,
        expected: &str,
        read: impl FnOnce(&'a Value) -> Option<T>,
    ) -> Result<Option<T>, CaseError> {
        self.known.push(key);
        let Some(value) = self.values.and_then(|values| values.get(key)) else { return Ok(None) };
        match read(value) {
            Some(parsed) => Ok(Some(parsed)),
            None => {
                Err(CaseError::Value { name: self.name(key), value: value.to_string(), expected: expected.to_owned() })
            }
        }
    }

    fn name(&self, key: &str) -> String {
        format!("{}{key}", self.prefix)
    }
}

const COUNTRY: &str = "a two-letter upper-case country code";
const ID: &str = "an id of 32 hexadecimal digits";

fn set<T: Ord>(value: &Value, read: impl Fn(&str) -> Option<T>) -> Option<BTreeSet<T>> {
    value.as_array()?.iter().map(|member| read(member.as_str()?)).collect()
}
