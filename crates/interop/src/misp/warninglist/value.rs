//! A value in the forms in which entries are compared with it.

use ipnet::IpNet;

use crate::observable::{DomainName, Host, Observable};

/// Longer values are compared as a whole only.
const SEARCHED_BYTES_MAX: usize = 8 << 10;

/// One of the values of an attribute.
#[derive(Debug)]
pub(super) struct Value {
    /// In small letters, and as its one form.
    pub(super) texts: [String; 2],
    /// As it was written: expressions tell large letters from small ones.
    pub(super) written: String,
    /// The host that it is or names.
    pub(super) host: Option<DomainName>,
    /// The network that it is.
    pub(super) network: Option<IpNet>,
}

impl Value {
    /// The values of an attribute: types with `|` have two.
    pub(super) fn of(type_name: &str, value: &str) -> Vec<Self> {
        match value.split_once('|').filter(|_| type_name.contains('|') || type_name == "malware-sample") {
            Some((first, second)) => vec![Self::untyped(first), Self::untyped(second)],
            None => vec![Self::untyped(value)],
        }
    }

    pub(super) fn untyped(value: &str) -> Self {
        let read = Observable::read(value);
        let (host, network) = match &read {
            Observable::Address(address) => (None, Some((*address).into())),
            Observable::Network(network) => (None, Some(*network)),
            Observable::Domain(name) => (Some(name.clone()), None),
            Observable::Service(host, _) => parts(Some(host.clone())),
            Observable::Url(url) => parts(url.host()),
            _ => (None, None),
        };
        let written = value.trim().to_owned();
        Self { texts: [written.to_lowercase(), read.to_string()], written, host, network }
    }

    /// A value in canonical form, without its host or network.
    pub(super) fn text(text: String) -> Self {
        Self { texts: [text.to_lowercase(), text], written: String::new(), host: None, network: None }
    }

    /// Its texts, if they are short enough to be looked through.
    pub(super) fn searchable(&self) -> impl Iterator<Item = &str> {
        let texts = self.texts.iter().chain([&self.written]).map(String::as_str);
        texts.filter(|text| (1..=SEARCHED_BYTES_MAX).contains(&text.len()))
    }
}

fn parts(host: Option<Host>) -> (Option<DomainName>, Option<IpNet>) {
    match host {
        Some(Host::Domain(name)) => (Some(name), None),
        Some(Host::Address(address)) => (None, Some(address.into())),
        None => (None, None),
    }
}
