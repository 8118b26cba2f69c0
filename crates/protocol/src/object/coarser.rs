//! Coarser (generalised) forms of sensitive values, such as the network of an IP address or the day of a time stamp.
//!
//! The originator commits them as attributes beside the value, so that a copy that lacks the value and shows a coarser
//! form still verifies. Most are pure functions of the value's token; two need a table of networks and one a key that only
//! the originator has.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

pub use crate::object::unit::CoarserForm;
use crate::object::unit::{Attribute, PathStep, Unit};

impl CoarserForm {
    /// Every form.
    pub const ALL: [Self; 7] = [
        Self::Network,
        Self::AutonomousSystem,
        Self::Country,
        Self::MailDomain,
        Self::Hour,
        Self::Day,
        Self::Pseudonym,
    ];

    /// The name in policies, plans and rebuilt documents.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Network => "network",
            Self::AutonomousSystem => "as",
            Self::Country => "country",
            Self::MailDomain => "mail-domain",
            Self::Hour => "hour",
            Self::Day => "day",
            Self::Pseudonym => "pseudonym",
        }
    }

    /// Generalises a JSON token. Returns `None` if this form does not apply to the value, or needs a look-up table or key.
    ///
    /// A value that is already coarse enough is returned unchanged.
    pub fn of(self, value: &str) -> Option<String> {
        let text = unquote_json(value)?;
        let coarser = match self {
            Self::Network => generalise_to_network(&text),
            Self::MailDomain => extract_mail_domain(&text),
            Self::Hour => parse_date_hour_and_zone(&text).map(|(day, hour, zone)| format!("{day}T{hour}:00:00{zone}")),
            Self::Day => parse_date_hour_and_zone(&text).map(|(day, _, zone)| format!("{day}T00:00:00{zone}")),
            Self::AutonomousSystem | Self::Country | Self::Pseudonym => None,
        };
        coarser.map(|coarser| format!("\"{coarser}\""))
    }

    /// Whether `coarser` is this form of `value`. For forms that need a table or key, only the syntax can be checked.
    pub fn fits(self, value: &str, coarser: &str) -> bool {
        match self {
            Self::AutonomousSystem => address_of(value).is_some() && is_autonomous_system_number(coarser),
            Self::Country => address_of(value).is_some() && is_country(coarser),
            Self::Pseudonym => value.starts_with('"') && is_pseudonym(coarser),
            _ => self.of(value).as_deref() == Some(coarser),
        }
    }
}

impl Attribute {
    /// If this attribute generalises another (a /24 for an address), returns the original's path and the kind of generalisation.
    pub fn coarser_of(&self) -> Option<(&[PathStep], CoarserForm)> {
        match self.path.split_last() {
            Some((PathStep::Coarser(form), path)) => Some((path, *form)),
            _ => None,
        }
    }
}

/// Extracts the IP address from a JSON value, plain or in MISP's `address|port` form, for look-ups in a table of networks.
pub fn address_of(value: &str) -> Option<IpAddr> {
    let text = unquote_json(value)?;
    strip_port(&text).parse().ok().map(|address: IpAddr| address.to_canonical())
}

/// Whether the generalised values among the attributes of a unit (one part of a shared document) are valid.
///
/// An exact value, such as an IP address, may be followed by coarser forms of it, such as its /24 network, for
/// readers who may not see the value itself. Each form must fit the exact value, and they must come in
/// `CoarserForm` order.
pub(crate) fn are_generalised_values_valid(unit: &Unit, value_needed: ValueNeeded) -> bool {
    // A coarser form has the path of its exact value plus one special step, which is invalid anywhere else.
    if unit.attributes.iter().any(|attribute| has_misplaced_coarser_step(&attribute.path)) {
        return false;
    }

    unit.attributes.is_sorted_by(are_forms_in_order) && do_forms_match_originals(&unit.attributes, value_needed)
}

/// Whether `next` may follow `previous`. The forms of one value must strictly ascend, which also rules out duplicates.
fn are_forms_in_order(previous: &Attribute, next: &Attribute) -> bool {
    let Some((previous_path, previous_form)) = previous.coarser_of() else { return true };
    let Some((next_path, next_form)) = next.coarser_of() else { return true };
    previous_path != next_path || previous_form < next_form
}

/// Whether each coarser form fits the latest exact value before it.
fn do_forms_match_originals(attributes: &[Attribute], value_needed: ValueNeeded) -> bool {
    let mut latest_exact: Option<&Attribute> = None;
    for attribute in attributes {
        let Some((path, form)) = attribute.coarser_of() else {
            latest_exact = Some(attribute);
            continue;
        };

        let is_valid = match latest_exact.filter(|exact| exact.path == path) {
            Some(original) => form.fits(&original.value, &attribute.value),
            // A redacted copy may show the generalised value alone.
            None => value_needed == ValueNeeded::No,
        };
        if !is_valid {
            return false;
        }
    }
    true
}

/// Whether a step other than the last selects a generalised form.
fn has_misplaced_coarser_step(path: &[PathStep]) -> bool {
    path.iter().rev().skip(1).any(|step| matches!(step, PathStep::Coarser(_)))
}

/// Whether a generalised value, such as an address's /24, is valid only together with the exact value.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ValueNeeded {
    /// A redacted copy may omit the value.
    No,
    /// A full copy must include the value.
    Yes,
}

/// Prefix lengths of generalised addresses. 6to4 addresses (RFC 3056) embed an IPv4 address from bit 16 on.
const IPV4_BITS: u8 = 24;
const IPV6_BITS: u8 = 48;
const SIX_TO_FOUR_BITS: u8 = 16 + IPV4_BITS;

/// Unquotes a JSON string. Supports only the escape `\/`, because these kinds of value need no other.
fn unquote_json(token: &str) -> Option<String> {
    let text = token.strip_prefix('"')?.strip_suffix('"')?.replace("\\/", "/");
    if text.contains(['\\', '"']) { None } else { Some(text) }
}

/// Widens an IP address or network to its /24 (IPv4) or /48 (IPv6), in CIDR notation. A wider network keeps its
/// prefix length.
fn generalise_to_network(text: &str) -> Option<String> {
    let (address_text, stated_prefix) = match text.split_once('/') {
        Some((address, prefix)) => (address, Some(prefix.parse::<u8>().ok()?)),
        None => (strip_port(text), None),
    };
    let parsed: IpAddr = address_text.parse().ok()?;
    let address = parsed.to_canonical();

    let (address_bits, mut prefix_bits) = address_and_prefix_bits(address);
    if let Some(stated_prefix) = stated_prefix {
        // The prefix length of an IPv4-mapped address does not apply to its canonical IPv4 form.
        if stated_prefix > address_bits || parsed != address {
            return None;
        }
        prefix_bits = prefix_bits.min(stated_prefix);
    }

    let first_address = clear_low_bits(address, u32::from(address_bits - prefix_bits));
    Some(format!("{first_address}/{prefix_bits}"))
}

/// The length of an address in bits, and how many of them its generalised form keeps.
fn address_and_prefix_bits(address: IpAddr) -> (u8, u8) {
    match address {
        IpAddr::V4(_) => (32, IPV4_BITS),
        // The /48 of a 6to4 address (2002::/16) would reveal the whole IPv4 address in it.
        IpAddr::V6(v6) if v6.segments().first() == Some(&0x2002) => (128, SIX_TO_FOUR_BITS),
        IpAddr::V6(_) => (128, IPV6_BITS),
    }
}

fn clear_low_bits(address: IpAddr, bits: u32) -> IpAddr {
    match address {
        IpAddr::V4(v4) => Ipv4Addr::from_bits(v4.to_bits() & u32::MAX.checked_shl(bits).unwrap_or(0)).into(),
        IpAddr::V6(v6) => Ipv6Addr::from_bits(v6.to_bits() & u128::MAX.checked_shl(bits).unwrap_or(0)).into(),
    }
}

fn strip_port(text: &str) -> &str {
    match text.split_once('|') {
        Some((address, port)) if port.parse::<u16>().is_ok() => address,
        _ => text,
    }
}

fn extract_mail_domain(text: &str) -> Option<String> {
    let (mailbox, domain) = text.rsplit_once('@')?;

    let is_domain_char = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-');
    if !domain.chars().all(is_domain_char) || domain.split('.').any(str::is_empty) {
        return None;
    }

    // Require a letter in the last label, to exclude IP addresses.
    let (_, last_label) = domain.rsplit_once('.')?;
    if !last_label.contains(|c: char| c.is_ascii_alphabetic()) {
        return None;
    }

    // Reject text that is more than one e-mail address, such as `a@b@c.example` or `https://evil.example/?to=a@b.example`.
    let is_mailbox = |c: char| c.is_alphanumeric() || matches!(c, '.' | '_' | '%' | '+' | '\'' | '-');
    if mailbox.is_empty() || !mailbox.chars().all(is_mailbox) {
        return None;
    }

    Some(domain.to_ascii_lowercase())
}

/// Splits an RFC 3339 time stamp into date, hour and zone.
fn parse_date_hour_and_zone(text: &str) -> Option<(&str, &str, &str)> {
    let (day, time) = text.split_once('T')?;
    let (hour, rest) = time.split_once(':')?;
    let (minute, rest) = rest.split_once(':')?;
    let second = rest.get(..2)?;
    let rest = rest.get(2..)?;
    let zone = match rest.strip_prefix('.') {
        Some(fraction) => fraction.trim_start_matches(|c: char| c.is_ascii_digit()),
        None => rest,
    };

    let matches_form = matches_template(day, "0000-00-00")
        && [hour, minute, second].into_iter().all(|two| matches_template(two, "00"))
        && (zone == "Z" || matches_template(zone, "+00:00") || matches_template(zone, "-00:00"));
    matches_form.then_some((day, hour, zone))
}

/// Matches `text` against a template such as `0000-00-00`, in which `0` stands for any digit.
fn matches_template(text: &str, form: &str) -> bool {
    let same = |(c, f): (u8, u8)| if f == b'0' { c.is_ascii_digit() } else { c == f };
    text.len() == form.len() && text.bytes().zip(form.bytes()).all(same)
}

fn is_autonomous_system_number(token: &str) -> bool {
    let digits = unquote_json(token).and_then(|text| Some(text.strip_prefix("AS")?.to_owned()));
    digits.is_some_and(|digits| digits.parse::<u32>().is_ok_and(|number| number.to_string() == digits))
}

fn is_pseudonym(token: &str) -> bool {
    let shown = unquote_json(token).and_then(|text| Some(text.strip_prefix("pseudonym-")?.to_owned()));
    shown.is_some_and(|hex| hex.len() == 32 && hex.bytes().all(|c| matches!(c, b'0'..=b'9' | b'a'..=b'f')))
}

fn is_country(token: &str) -> bool {
    unquote_json(token).is_some_and(|text| crate::ids::Country::parse(&text).is_ok())
}
