//! Keys for an ordered index, in which related values share a prefix.

use std::net::IpAddr;

use data_encoding::HEXLOWER;
use ipnet::IpNet;
use sha2::{Digest as _, Sha256};

use super::{Host, Observable};

/// Longer keys are truncated, and end in a digest of the whole key in lower case, so that an index can ignore case.
const KEY_BYTES_MAX: usize = 300;

impl Observable {
    /// The observable's key in an ordered index.
    ///
    /// Addresses are hexadecimal and names are reversed, so that a network, or a domain with its subdomains, is one key range.
    pub fn key(&self) -> String {
        let key = match self {
            Self::Address(address) => key_prefix_for_ip_family(*address, "ip") + &address_to_hex(*address),
            Self::Network(network) => format_network_lookup_key(network),
            Self::Service(Host::Address(address), port) => format!("port:{}:{port}", address_to_hex(*address)),
            Self::Service(Host::Domain(name), port) => format!("port:{}:{port}", name.reverse_labels()),
            Self::Domain(name) => format!("{DOMAIN}{}", name.reverse_labels()),
            Self::Url(url) => format!("url:{url}"),
            Self::Digest(digest) => format!("hash:{digest}"),
            Self::FuzzyHash(text) => format!("ssdeep:{text}"),
            Self::Mailbox(mailbox) => format!("mail:{mailbox}"),
            Self::FileName(text) => format!("file:{text}"),
            Self::AutonomousSystem(number) => format!("as:{number}"),
            Self::Vulnerability(id) => format!("cve:{id}"),
            Self::Text(text) => format!("text:{text}"),
        };
        shorten_long_key_with_digest(key)
    }
}

pub(super) const DOMAIN: &str = "domain:";

pub(super) fn format_network_lookup_key(network: &IpNet) -> String {
    format!(
        "{}{}/{}",
        key_prefix_for_ip_family(network.addr(), "net"),
        address_to_hex(network.addr()),
        network.prefix_len()
    )
}

/// Key prefixes of the addresses and networks in a network: up to eight each if its length is not a multiple of four.
pub(super) fn list_key_prefixes_in_network(network: &IpNet) -> impl Iterator<Item = String> {
    let length = usize::from(network.prefix_len());
    let whole = length / DIGIT_BITS;
    let rest = length % DIGIT_BITS;

    let digits = address_to_hex(network.addr());
    let head = digits.get(..whole).unwrap_or_default().to_owned();
    let first = digits.get(whole..=whole).and_then(|digit| u8::from_str_radix(digit, 16).ok()).unwrap_or(0);
    let next: Vec<String> = match rest {
        0 => vec![String::new()],
        rest => (0..1_u8 << (DIGIT_BITS - rest)).map(|low| format!("{:x}", first | low)).collect(),
    };

    let kinds = [key_prefix_for_ip_family(network.addr(), "ip"), key_prefix_for_ip_family(network.addr(), "net")];
    kinds.into_iter().flat_map(move |kind| {
        let head = head.clone();
        next.clone().into_iter().map(move |digit| format!("{kind}{head}{digit}"))
    })
}

const DIGIT_BITS: usize = 4;

fn key_prefix_for_ip_family(address: IpAddr, kind: &str) -> String {
    format!("{kind}{}:", if address.is_ipv4() { 4 } else { 6 })
}

fn address_to_hex(address: IpAddr) -> String {
    match address {
        IpAddr::V4(address) => format!("{:08x}", address.to_bits()),
        IpAddr::V6(address) => format!("{:032x}", address.to_bits()),
    }
}

fn shorten_long_key_with_digest(key: String) -> String {
    if key.len() <= KEY_BYTES_MAX {
        return key;
    }
    let head = key.get(..key.floor_char_boundary(KEY_BYTES_MAX - 2 * Sha256::output_size())).unwrap_or_default();
    format!("{head}{}", HEXLOWER.encode(&Sha256::digest(key.to_lowercase())))
}
