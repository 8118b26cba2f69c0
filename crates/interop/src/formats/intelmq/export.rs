//! Exports any object as IntelMQ events: the events of a batch, or else one event per indicator.
//!
//! The JSON parser of IntelMQ 3.5 aborts a whole download at the first invalid key or value. [`EventLineWriter::add_json_field`]
//! therefore moves such fields to `extra`, where IntelMQ accepts anything.

use std::borrow::Cow;
use std::collections::HashSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::coarser::CoarserForm;
use cresset_protocol::object::cti::{PathStep, UnitKind};
use cresset_protocol::object::marking::{Marking, Tlp};
use cresset_protocol::object::schema::FieldRoles;
use cresset_protocol::object::view::VerifiedView;
use data_encoding::BASE64;
use jiff::Timestamp;
use unicode_normalization::UnicodeNormalization;

use super::batch::{EVENTS, ObjectWriter};
use super::harmonization::{
    FEED, FieldType, HUB, HostRole, OBJECT, TAGS, TYPE, is_empty_or_placeholder, is_valid_intelmq_host_name,
    parse_integer,
};
use super::labels::write_labels;
use super::schema::{INTELMQ_MEDIA_TYPE, is_notification};
use crate::formats::format::RebuildError;
use crate::formats::indicator::{Indicator, indicators};
use crate::formats::registry::Formats;
use crate::values::fields::{parse_posix_seconds, texts};
use crate::values::json::{self, RebuiltMember, quote_json_string};
use crate::values::labelling::{format_condition_tags, to_four_level_tlp};
use crate::values::observable::Observable;

/// Emits each event of a view as one line of JSON, in a stable order, with the UUID of its [`Indicator`], if any. `hub` is the
/// origin, if it may be disclosed.
///
/// Returns the number of skipped indicators: those not meant for detection, and those without an IntelMQ field.
///
/// # Errors
/// The fields of a batch cannot be rebuilt into events.
pub fn export_identified(
    formats: &Formats,
    view: &VerifiedView,
    hub: Option<&str>,
    mut emit: impl FnMut(Option<ObjectUuid>, String),
) -> Result<usize, RebuildError> {
    let mut emit = |indicator: Option<ObjectUuid>, mut event: EventLineWriter| {
        event.add_string_field(OBJECT, &view.share().uuid.hyphenated());
        if let Some(hub) = hub {
            event.add_string_field(HUB, hub);
        }
        emit(indicator, event.finish());
    };

    // A batch holds IntelMQ events already, so none is skipped.
    let container = view.units().of_kind(UnitKind::Container).next();
    if view.share().media_type == INTELMQ_MEDIA_TYPE {
        let is_notification = container.as_deref().is_some_and(is_notification);
        json::each_member(view.units(), &[EVENTS], |member| {
            let uuid = if let PathStep::Uuid(uuid) = member.step { Some(ObjectUuid(uuid)) } else { None };
            emit(uuid, convert_stored_event(&member, is_notification)?);
            Ok(())
        })?;
        return Ok(0);
    }

    // Read only the container: a title in a separate unit can be marked more strictly than the exported event.
    let schema = formats.schema(&view.share().media_type);
    let [title, creator] =
        [FieldRoles::TITLE, FieldRoles::CREATOR_NAME].map(|role| texts(schema, container.as_deref()?, role).next());

    let mut skipped = 0;
    for indicator in indicators(schema, view) {
        let Some(mut event) = convert_indicator_to_event(&indicator) else {
            skipped += 1;
            continue;
        };
        if let Some(title) = &title {
            event.add_string_field("event_description.text", title);
        }
        if let Some(creator) = &creator {
            event.add_string_field(FEED, creator);
        }
        emit(Some(indicator.uuid), event);
    }
    Ok(skipped)
}

fn convert_stored_event(member: &RebuiltMember, is_notification: bool) -> Result<EventLineWriter, RebuildError> {
    let stored = json::parse(member.json.as_bytes())?;
    let mut event = EventLineWriter::default();
    for (key, value) in stored.fields() {
        // The hub sets these fields itself.
        if key != "tlp" && ![OBJECT, HUB].contains(&to_extra_key(key).as_str()) {
            event.add_json_field(key, value.raw);
        }
    }

    for (path, form, token) in &member.generalised {
        let Some(PathStep::Key(key)) = path.first() else { continue };
        let (key, token) = convert_generalised_field(key, *form, token);
        event.add_json_field(&key, &token);
    }
    event.add_string_field("tlp", choose_tlp_colour(&member.marking, is_notification));
    Ok(event)
}

/// The event's TLP. A notification must reach its victims, so its country restriction alone does not make it RED.
fn choose_tlp_colour(marking: &Marking, is_notification: bool) -> &'static str {
    let is_plain = marking.tlp == Tlp::Amber && marking.groups.is_none() && marking.releasable_to_hubs.is_none();
    if is_notification && is_plain { to_four_level_tlp(marking.tlp) } else { write_labels(marking).labels }
}

/// The key and JSON value for a field that is disclosed only in generalised form.
fn convert_generalised_field(key: &str, form: CoarserForm, token: &str) -> (String, String) {
    match (key.strip_suffix(".ip").filter(|side| ["source", "destination"].contains(side)), form) {
        (Some(side), CoarserForm::Network) => (format!("{side}.network"), token.to_owned()),
        (Some(side), CoarserForm::AutonomousSystem) => (format!("{side}.asn"), token.replacen("AS", "", 1)),
        (Some(side), CoarserForm::Country) => (format!("{side}.geolocation.cc"), token.to_owned()),
        _ => (to_extra_key(&format!("generalised.{key}")), token.to_owned()),
    }
}

/// Converts an indicator to an IntelMQ event. Returns `None` if it is not for detection, or IntelMQ has no field
/// for it.
fn convert_indicator_to_event(indicator: &Indicator) -> Option<EventLineWriter> {
    let fields: Vec<_> = indicator.observables.iter().flat_map(observable_to_fields).collect();
    if fields.is_empty() || !indicator.to_detect {
        return None;
    }

    let mut event = EventLineWriter::default();
    event.add_string_field("__type", "Event");
    event.add_string_field(TYPE, choose_classification(&indicator.marking, &fields));
    for (key, json) in fields {
        event.add_json_field(key, &json);
    }

    let texts = [
        ("time.source", format_utc_time(indicator.first_seen.unwrap_or(indicator.modified))),
        ("extra.valid_until", indicator.valid_until.and_then(format_utc_time)),
        ("comment", indicator.comment.clone()),
    ];
    for (key, text) in texts {
        if let Some(text) = text {
            event.add_string_field(key, &text);
        }
    }

    // IntelMQ has a field for TLP only, so PAP and other conditions become tags.
    let marking = &indicator.marking;
    event.add_string_field("tlp", write_labels(marking).labels);
    let tags = [marking.pap.label().to_owned()].into_iter().chain(format_condition_tags(marking));
    event.add_json_field(TAGS, &serde_json::Value::from_iter(tags).to_string());
    Some(event)
}

/// Chooses IntelMQ's `classification.type` for an indicator with these fields.
fn choose_classification(marking: &Marking, fields: &[(&str, String)]) -> &'static str {
    let has_only_hashes = fields.iter().all(|(key, _)| key.starts_with("malware."));
    if marking.exercise {
        "test"
    } else if has_only_hashes {
        "malware"
    } else {
        "blacklist"
    }
}

fn format_utc_time(seconds: u64) -> Option<String> {
    let time = Timestamp::from_second(seconds.try_into().ok()?).ok()?;
    Some(time.strftime("%Y-%m-%dT%H:%M:%S+00:00").to_string())
}

/// The IntelMQ fields for an observable, as keys and JSON values.
fn observable_to_fields(observable: &Observable) -> Vec<(&'static str, String)> {
    let written = observable.to_string();
    let key = match observable {
        Observable::Address(address) if !address.is_unspecified() => "source.ip",
        Observable::Network(_) => "source.network",
        Observable::Domain(_) => "source.fqdn",
        Observable::Url(url) if url.host().is_some() => "source.url",
        Observable::Mailbox(_) => "source.account",
        Observable::Digest(_) if written.len() == 32 => "malware.hash.md5",
        Observable::Digest(_) if written.len() == 40 => "malware.hash.sha1",
        Observable::Digest(_) if written.len() == 64 => "malware.hash.sha256",
        Observable::Service(host, port) => {
            let mut fields = observable_to_fields(&host.clone().into());
            if !fields.is_empty() {
                fields.push(("source.port", port.to_string()));
            }
            return fields;
        }
        _ => return Vec::new(),
    };
    vec![(key, quote_json_string(&written))]
}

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
struct EventLineWriter {
    fields: ObjectWriter,
    keys: HashSet<String>,
}

impl EventLineWriter {
    /// Adds a field, given as a JSON text.
    fn add_json_field(&mut self, key: &str, json: &str) {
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

    fn add_string_field(&mut self, key: &str, text: &str) {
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
fn to_extra_key(key: &str) -> String {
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
        return (json == "\"Event\"").then_some(json.into());
    }
    if field_type == FieldType::Any {
        return (json.matches(['[', '{']).count() <= OUTPUT_BRACKETS_MAX).then_some(json.into());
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
        FieldType::Address if text.parse::<IpAddr>().ok()? == Ipv4Addr::UNSPECIFIED => None,
        // Unlike the `ipnet` crate, Python refuses leading zeros.
        FieldType::Network if text.split('/').next()?.parse::<IpAddr>().is_err() => None,
        FieldType::Url if !is_url(text) => None,
        FieldType::Country if !is_string || !text.bytes().all(|byte| byte.is_ascii_alphanumeric()) => None,
        FieldType::Number if name == "accuracy" && !(0.0..=100.0).contains(&text.parse::<f64>().ok()?) => None,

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
