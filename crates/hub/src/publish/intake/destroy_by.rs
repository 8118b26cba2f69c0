//! Sets an object's destroy-by time from the publish options or a retention class. The time becomes part of the marking, so
//! recipients enforce it without knowing the class.

use std::collections::BTreeMap;

use cresset_interop::fields::labels;
use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::object::cti::CtiObject;
use cresset_protocol::object::marking::{HandlingRules, Marking, Pap, Tlp};
use cresset_protocol::object::schema::FieldRoles;
use jiff::Timestamp;
use jiff::civil::Date;
use jiff::tz::TimeZone;

use crate::catalog::ownership::{load_own_versions, load_release_table};
use crate::config::RetentionPeriod;
use crate::error::ServiceError;
use crate::order::{PublishParameters, Terms, find_destruction_deadline};
use crate::publish::{PublishError, Publisher};

/// The seconds of a retention class: one that the configuration names, or a period such as `90d`.
pub(in crate::publish) fn resolve_retention_class(
    classes: &BTreeMap<String, RetentionPeriod>,
    class: &str,
) -> Result<u64, PublishError> {
    let named = classes.iter().find(|(name, _)| name.eq_ignore_ascii_case(class)).map(|(_, period)| *period);
    let period = named.or_else(|| RetentionPeriod::try_from(class.to_owned()).ok());
    period.map(|period| period.0).ok_or_else(|| {
        let mut known: Vec<&str> = classes.keys().map(String::as_str).collect();
        known.push("a period such as 90d");
        let class = class.escape_debug();
        PublishError::Retention(format!("unknown retention class `{class}`; use {}", known.join(", or ")))
    })
}

/// Reads `--destroy-by`: an RFC 3339 time, or a date, which means its start in UTC.
pub(in crate::publish) fn parse_future_time(text: &str, now: UnixSeconds) -> Result<UnixSeconds, ServiceError> {
    let start_of_day =
        || Some(Date::strptime("%Y-%m-%d", text).ok()?.to_zoned_datetime(TimeZone::UTC).ok()?.timestamp());
    let time = text.parse::<Timestamp>().ok().or_else(start_of_day).ok_or_else(|| {
        ServiceError::usage_error("invalid destroy-by time")
            .with_hint("use a form like 2027-06-30 or 2027-06-30T12:00:00Z")
    })?;
    let time = u64::try_from(time.as_second()).ok().filter(|time| *time > now.0);
    time.map(UnixSeconds).ok_or_else(|| ServiceError::usage_error("the destroy-by time has passed already"))
}

/// Whether a document gives an object a destroy-by time or a retention class.
pub(in crate::publish) fn states_own_limit(service: &Publisher, object: &CtiObject) -> Result<bool, PublishError> {
    Ok(object.marking.destroy_by.is_some() || resolve_shortest_tagged_retention(service, object)?.is_some())
}

/// Marks all units with the earliest destroy-by time from the terms, the saved plan and the retention tags.
pub(in crate::publish) fn apply_earliest_destroy_by(
    service: &Publisher,
    object: &mut CtiObject,
    parameters: &PublishParameters,
    terms: &Terms,
) -> Result<(), PublishError> {
    // The hub's own follow-ups do not restart a period.
    let (time, retain_s) = match parameters.source {
        Some(_) => (terms.destroy_by, terms.retain_s),
        None => (parameters.destroy_by, parameters.retain_s),
    };

    let period = resolve_shortest_tagged_retention(service, object)?.into_iter().chain(retain_s).min();
    let by_class = period.map(|seconds| compute_retention_end(service, object, seconds)).transpose()?;
    let planned = parameters.amendments.get(&(object.uuid, object.version)).and_then(|amended| amended.destroy_by);
    let destroy_by = [by_class, planned, time].into_iter().flatten().min();

    if destroy_by.is_some_and(|time| object.marking.destroy_by.is_none_or(|stated| time < stated)) {
        let limit = Marking::stated(HandlingRules { destroy_by, pap: Pap::Clear, ..HandlingRules::new(Tlp::Clear) });
        let limit = limit.map_err(|error| PublishError::Parse(error.into()))?;
        object.marking = object.marking.merge(&limit);
        object.units.change(|unit| unit.marking = unit.marking.merge(&limit));
    }
    Ok(())
}

fn resolve_shortest_tagged_retention(service: &Publisher, object: &CtiObject) -> Result<Option<u64>, PublishError> {
    let classes = |role| -> Vec<String> {
        let tags = labels(service.catalog.formats.schema(&object.media_type), &object.units, role);
        tags.iter().filter_map(|tag| parse_retention_tag(tag)).map(str::to_owned).collect()
    };
    let all = classes(FieldRoles::LABEL);
    if !all.is_empty() && classes(FieldRoles::OBJECT_LABEL).len() < all.len() {
        let message = "a retention class applies to a whole object; tag a part of it with `cresset:destroy-by` instead";
        return Err(PublishError::Retention(message.to_owned()));
    }

    let periods = all.iter().map(|class| resolve_retention_class(&service.retention_classes, class));
    Ok(periods.collect::<Result<Vec<_>, _>>()?.into_iter().min())
}

/// The class in `cresset:retention="CLASS"`. As in the other tags, letter case, quotes and spaces do not matter.
fn parse_retention_tag(tag: &str) -> Option<&str> {
    let (namespace, rest) = tag.split_once(':')?;
    let (predicate, class) = rest.split_once('=').unwrap_or((rest, ""));
    let is_class =
        namespace.trim().eq_ignore_ascii_case("cresset") && predicate.trim().eq_ignore_ascii_case("retention");
    is_class.then(|| class.trim().trim_matches('"').trim())
}

/// A version has one marking, so publishing it again does not restart the period. A period that ends sooner gives an earlier time.
fn compute_retention_end(service: &Publisher, object: &CtiObject, seconds: u64) -> Result<UnixSeconds, PublishError> {
    let now = service.log.now();
    let versions = load_own_versions(&service.catalog, &object.uuid)?;
    let Some(record) = versions.iter().find(|record| record.object.version == object.version) else {
        return Ok(UnixSeconds(now.0.saturating_add(seconds)));
    };

    // A clock that was set back must not make the same period look shorter.
    let end = UnixSeconds(now.max(record.stored).0.saturating_add(seconds));
    let published = load_release_table(&service.catalog, record)?.and_then(|table| find_destruction_deadline(&table));
    Ok(published.map_or(end, |published| published.min(end)))
}
