//! The normalised forms of a value that list entries are compared with.

use ipnet::IpNet;

use crate::values::observable::{DomainName, Observable};

/// Longer values are compared as a whole only.
const SEARCHED_BYTES_MAX: usize = 8 << 10;

/// One of the values of an attribute.
#[derive(Debug)]
pub(super) struct ValueForms {
    /// The lower-case form and the canonical form.
    pub(super) texts: [String; 2],
    /// The original spelling, because regular expressions are case-sensitive.
    pub(super) original: String,
    /// The host name in the value, if any.
    pub(super) host: Option<DomainName>,
    /// The address or network in the value, if any.
    pub(super) network: Option<IpNet>,
}

impl ValueForms {
    /// The values of an attribute: types with `|` have two.
    pub(super) fn from_attribute(type_name: &str, value: &str) -> Vec<Self> {
        let is_composite = type_name.contains('|') || type_name == "malware-sample";
        if is_composite && let Some((first, second)) = value.split_once('|') {
            return vec![Self::from_untyped(first), Self::from_untyped(second)];
        }
        vec![Self::from_untyped(value)]
    }

    pub(super) fn from_untyped(value: &str) -> Self {
        let read = Observable::read(value);
        let machine = match &read {
            Observable::Service(..) | Observable::Url(_) => read.parts().pop(),
            other => Some(other.clone()),
        };
        let network = machine.as_ref().and_then(Observable::to_network);
        let host = if let Some(Observable::Domain(name)) = machine { Some(name) } else { None };
        let written = value.trim().to_owned();
        Self { texts: [written.to_lowercase(), read.to_string()], original: written, host, network }
    }

    /// A value in canonical form, without its host or network.
    pub(super) fn from_canonical_text(text: String) -> Self {
        Self { texts: [text.to_lowercase(), text], original: String::new(), host: None, network: None }
    }

    /// The forms that are short enough for substring and regex matching.
    pub(super) fn searchable_texts(&self) -> impl Iterator<Item = &str> {
        let texts = self.texts.iter().chain([&self.original]).map(String::as_str);
        texts.filter(|text| (1..=SEARCHED_BYTES_MAX).contains(&text.len()))
    }
}
