//! One served event, written so that IntelMQ 3.5 parses it.
//!
//! IntelMQ's JSON parser aborts a whole download at the first invalid key or value. [`EventLineWriter::add_json_field`] therefore moves such fields to
//! `extra`, where IntelMQ accepts anything.

use std::borrow::Cow;
use std::collections::HashSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use data_encoding::BASE64;
use jiff::Timestamp;
use unicode_normalization::UnicodeNormalization;

use super::events::ObjectWriter;
use super::harmonization::{
    FieldType, HostRole, TYPE, is_empty_or_placeholder, is_valid_intelmq_host_name, parse_integer,
};
use crate::values::fields::parse_posix_seconds;
use crate::values::json;
use crate::values::json::quote_json_string;

/// Python refuses to read a longer integer.
const DIGITS_MAX: usize = 4_300;
/// Maximum number of arrays and objects in `output`, which Python parses recursively.
const OUTPUT_BRACKETS_MAX: usize = 500;
/// With the spellings of IntelMQ 2, which IntelMQ 3 still reads.
const TAXONOMIES: &str = "abusive-content,abusive content,availability,fraud,information-content-security,\
    information-gathering,information gathering,intrusion-attempts,intrusion attempts,intrusions,malicious-code,\
    malicious code,other,test,vulnerable";
const REGISTRIES: &str = "afrinic,apnic,arin,lacnic,ripe,ripencc,ripe-ncc";
const TRANSPORTS: &str = "tcp,udp,icmp,ip,igmp,ggp,ipencap,st2,cbt,egp,igp,bbn-rcc,nvp,nvp-ii,pup,argus,emcon,xnet,\
    chaos,mux,dcn,hmp,prm,xns-idp,trunk-1,trunk-2,leaf-1,leaf-2,rdp,irtp,iso-tp4,netblt,mfe-nsp,merit-inp,sep,3pc,idpr,\
    xtp,ddp,idpr-cmtp,tp++,il,ipv6,sdrp,ipv6-route,ipv6-frag,idrp,rsvp,gre,mhrp,bna,esp,ah,i-nlsp,swipe,narp,mobile,\
    tlsp,skip,ipv6-icmp,ipv6-nonxt,ipv6-opts,cftp,sat-expak,kryptolan,rvd,ippc,sat-mon,visa,ipcv,cpnx,cphb,wsn,pvp,\
    br-sat-mon,sun-nd,wb-mon,wb-expak,iso-ip,vmtp,secure-vmtp,vines,ttp,nsfnet-igp,dgp,tcf,eigrp,ospf,sprite-rpc,larp,\
    mtp,ax.25,ipip,micp,scc-sp,etherip,encap,gmtp,ifmp,pnni,pim,aris,scps,qnx,a/n,ipcomp,snp,compaq-peer,ipx-in-ip,vrrp,\
    pgm,l2tp,ddx,iatp,st,srp,uti,smp,sm,ptp,isis,fire,crtp,crdup,sscopmce,iplt,sps,pipe,sctp,fc,divert";

/// Writes one event. If a key is added twice, the first value wins.
#[derive(Default)]
pub(super) struct EventLineWriter {
    fields: ObjectWriter,
    keys: HashSet<String>,
}

impl EventLineWriter {
    /// Adds a field, given as a JSON text.
    pub(super) fn add_json_field(&mut self, key: &str, json: &str) {
        let has_long_number = !json.starts_with('"')
            && json.as_bytes().split(|byte| !byte.is_ascii_digit()).any(|digits| digits.len() > DIGITS_MAX);
        let json = if has_long_number { Cow::Owned(quote_json_string(json)) } else { Cow::Borrowed(json) };
        let (key, json) = match harmonise_field(key, &json) {
            Some(json) => (key.to_owned(), json),
            None => (to_extra_key(key), Cow::Borrowed(&*json)),
        };
        if !self.keys.contains(&key) {
            self.fields.write_raw_field(&key, &json);
            self.keys.insert(key);
        }
    }

    pub(super) fn add_string_field(&mut self, key: &str, text: &str) {
        self.add_json_field(key, &quote_json_string(text));
    }

    /// The text, without any character at which Python's `splitlines` splits.
    pub(super) fn finish(self) -> String {
        let mut line = self.fields.finish();
        // Strings have their control characters escaped, so `\n` and `\r` can only be white space.
        let breaks =
            [('\n', " "), ('\r', " "), ('\u{85}', "\\u0085"), ('\u{2028}', "\\u2028"), ('\u{2029}', "\\u2029")];
        for (character, replacement) in breaks {
            if line.contains(character) {
                line = line.replace(character, replacement);
            }
        }
        line
    }
}

/// A key below `extra` in the characters that IntelMQ allows.
pub(super) fn to_extra_key(key: &str) -> String {
    let allowed = |c: char| if c.is_ascii_alphanumeric() { c.to_ascii_lowercase() } else { '_' };
    let parts = key.strip_prefix("extra.").unwrap_or(key).split('.');
    let parts = parts.map(|part| if part.is_empty() { "_".to_owned() } else { part.chars().map(allowed).collect() });
    parts.fold("extra".to_owned(), |key, part| key + "." + &part)
}

/// The JSON value to write for a field outside `extra`; `None` if IntelMQ would reject the field.
fn harmonise_field<'j>(key: &str, json: &'j str) -> Option<Cow<'j, str>> {
    if key.starts_with("extra.") {
        return None;
    }
    let field_type = FieldType::from_key(key)?;
    let value = json::parse(json.as_bytes()).ok()?;

    if key == "__type" {
        return keep_json_if_valid(json == "\"Event\"", json);
    }
    if field_type == FieldType::Any {
        return keep_json_if_valid(json.matches(['[', '{']).count() <= OUTPUT_BRACKETS_MAX, json);
    }
    if is_empty_or_placeholder(&value) {
        return Some(Cow::Borrowed(json));
    }

    field_type.validate_value(&value).ok()?;
    let text = value.text_or_number().unwrap_or_default();
    harmonise_scalar(field_type, key, &text, json)
}

/// Returns a value as JSON that IntelMQ accepts for the field `key`, or `None` if there is no such spelling.
/// IntelMQ, a Python tool, validates each field of the events that it reads; a domain, for example, must be in
/// ASCII. `json` is the value as it was written, and `text` the same without quotes and escapes.
fn harmonise_scalar<'j>(field_type: FieldType, key: &str, text: &str, json: &'j str) -> Option<Cow<'j, str>> {
    // The last part of the key, such as `port` in `source.port`.
    let name = key.rsplit('.').next().unwrap_or_default();
    let is_string = json.starts_with('"');

    // Reuse the original JSON if the spelling has not changed.
    let to_json = |respelled: String| {
        if respelled == text { Cow::Borrowed(json) } else { Cow::Owned(quote_json_string(&respelled)) }
    };

    match field_type {
        // These are either valid as they are, or rejected.
        FieldType::Address => {
            let address: IpAddr = text.parse().ok()?;
            keep_json_if_valid(address != Ipv4Addr::UNSPECIFIED, json)
        }
        FieldType::Network => {
            // Unlike the `ipnet` crate, Python refuses leading zeros.
            let address = text.split('/').next()?;
            keep_json_if_valid(address.parse::<IpAddr>().is_ok(), json)
        }
        FieldType::Url => keep_json_if_valid(is_url(text), json),
        FieldType::Country => {
            keep_json_if_valid(is_string && text.bytes().all(|byte| byte.is_ascii_alphanumeric()), json)
        }
        FieldType::Number if name == "accuracy" => {
            let percent: f64 = text.parse().ok()?;
            keep_json_if_valid((0.0..=100.0).contains(&percent), json)
        }

        // These may need another spelling.
        FieldType::Domain => to_ascii_host_name(text).map(to_json),
        FieldType::Time => normalise_time(text).map(to_json),
        FieldType::Integer => harmonise_integer(name, text, json),
        FieldType::Text if !meets_text_field_constraints(key, name, text) => None,
        // IntelMQ cannot convert the number 0 to a string, nor any number to a lower-case string.
        FieldType::Text if !is_string => Some(Cow::Owned(quote_json_string(text))),

        _ => Some(Cow::Borrowed(json)),
    }
}

/// Checks the range of an integer, and drops a fraction such as `.0`. `name` is the last part of the key.
fn harmonise_integer<'j>(name: &str, text: &str, json: &'j str) -> Option<Cow<'j, str>> {
    let range = match name {
        "asn" => 1..=i64::from(u32::MAX),
        "port" => 0..=99_999,
        _ => i64::MIN..=i64::MAX,
    };
    let number = parse_integer(text).filter(|number| range.contains(number))?;
    Some(if text.contains('.') { Cow::Owned(number.to_string()) } else { Cow::Borrowed(json) })
}

fn keep_json_if_valid(is_valid: bool, json: &str) -> Option<Cow<'_, str>> {
    if is_valid { Some(Cow::Borrowed(json)) } else { None }
}

/// The lengths and patterns of IntelMQ's `harmonization.conf`. `name` is the last part of the key.
fn meets_text_field_constraints(key: &str, name: &str, text: &str) -> bool {
    let is_among = |words: &str| words.split(',').any(|word| word.eq_ignore_ascii_case(text));
    let is_printable = text.bytes().all(|byte| (b' '..=b'~').contains(&byte));
    match (key, name) {
        (TYPE, _) => HostRole::from_classification(text).is_some(),
        ("classification.taxonomy", _) => is_among(TAXONOMIES),
        ("protocol.transport", _) => is_among(TRANSPORTS),
        ("protocol.application", _) => is_printable && text.len() <= 100,
        ("malware.name" | "malware.version", _) => is_printable,
        ("feed.code", _) => text.chars().count() <= 100,
        ("event_hash", _) => text.len() <= 40 && text.chars().all(|c| c.is_ascii_hexdigit() || "./".contains(c)),
        ("raw", _) => BASE64.decode(text.replace(['\r', '\n'], "").as_bytes()).is_ok(),
        (_, "md5" | "sha1" | "sha256") => is_printable && text.len() <= 200,
        (_, "attribute_uuid" | "event_uuid") => text.len() == 36 && uuid::Uuid::try_parse(text).is_ok(),
        (_, "registry") => is_among(REGISTRIES),
        (_, "domain_suffix") => text.is_ascii() && to_ascii_host_name(text).is_some(),
        _ => true,
    }
}

/// Converts a host name to Punycode, because IntelMQ's own conversion follows IDNA 2003 and fails on newer names.
fn to_ascii_host_name(text: &str) -> Option<String> {
    let name = if text.is_ascii() { text.to_owned() } else { idna::domain_to_ascii(text).ok()? };
    is_valid_intelmq_host_name(name.trim_matches('.')).then_some(name)
}

/// Whether Python's `urlsplit` would find a valid host.
fn is_url(text: &str) -> bool {
    let Some((scheme, rest)) = text.split_once("://") else { return false };
    let is_scheme = scheme.starts_with(|first: char| first.is_ascii_alphabetic())
        && scheme.chars().all(|c| c.is_ascii_alphanumeric() || "+-.".contains(c));

    let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
    let is_host = match authority.strip_prefix('[').and_then(|inner| inner.split_once(']')) {
        Some((address, port)) => {
            let is_port = |port: &str| port.strip_prefix(':').is_some_and(|digits| digits.parse::<u16>().is_ok());
            address.parse::<Ipv6Addr>().is_ok() && (port.is_empty() || is_port(port))
        }
        None if authority.is_empty() => scheme == "file",
        None => {
            !authority.contains(|c: char| c.is_control() || "[]".contains(c))
                && !authority.chars().filter(|c| !c.is_ascii()).nfkc().any(|c| "/?#@:".contains(c))
        }
    };
    is_scheme && is_host
}

/// Normalises a time to UTC, because IntelMQ misreads or rejects some other forms. A UTC time is unchanged.
fn normalise_time(text: &str) -> Option<String> {
    let moment = Timestamp::from_second(parse_posix_seconds(text)?.try_into().ok()?).ok()?;
    let utc = moment.strftime("%Y-%m-%dT%H:%M:%S").to_string();

    let fraction = text.strip_prefix(&utc).and_then(|rest| rest.strip_suffix("+00:00").or(rest.strip_suffix('Z')));
    let is_digits = |digits: &str| digits.len() <= 9 && digits.parse::<u32>().is_ok() && !digits.starts_with('+');
    let is_utc = fraction.is_some_and(|it| it.is_empty() || it.strip_prefix('.').is_some_and(is_digits));
    Some(if is_utc { text.to_owned() } else { utc + "+00:00" })
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    /// `make test-clients` gives the same fields to IntelMQ.
    #[test]
    fn a_field_that_intelmq_refuses_is_respelled_or_moved() {
        for case in include_str!("../../../../../testnet/fixtures/intelmq-fields.ndjson").lines() {
            let case = serde_json::from_str::<Value>(case).unwrap();
            let mut line = EventLineWriter::default();
            for (key, value) in case["given"].as_object().unwrap() {
                line.add_json_field(key, &value.to_string());
            }
            let line = line.finish();
            assert!(!line.contains(['\n', '\u{85}', '\u{2028}', '\u{2029}']), "{line}");
            assert_eq!(serde_json::from_str::<Value>(&line).unwrap(), case["served"]);
        }
    }

    #[test]
    fn a_line_has_no_repeated_key_line_break_or_endless_number() {
        let mut line = EventLineWriter::default();
        let digits = "1".repeat(DIGITS_MAX + 1);
        line.add_json_field("extra.a", "[1,\n2]");
        line.add_json_field("extra.A", "3");
        line.add_json_field("extra.b", &digits);
        assert_eq!(line.finish(), format!(r#"{{"extra.a":[1, 2],"extra.b":"{digits}"}}"#));
    }
}
