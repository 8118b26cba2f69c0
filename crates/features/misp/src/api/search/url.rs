//! Parameters that a URL gives by their position, as in `/events/restSearch/csv`, and MISP's older names for some.

use cresset_interop::misp::served::{Fields, is_true};
use cresset_misp_events::RestSearchScope;
use serde_json::json;

use crate::api::error::{ApiError, Result};
use crate::api::params::MispParams;

/// The order of MISP's positional parameters after `restSearch`.
pub(super) fn positional_parameter_names(scope: RestSearchScope) -> &'static str {
    match scope {
        RestSearchScope::Events => {
            "returnFormat value type category org tags searchall from to last eventid withAttachments metadata uuid \
             publish_timestamp timestamp event_timestamp event_tags published enforceWarninglist sgReferenceOnly limit page"
        }
        RestSearchScope::Attributes => {
            "returnFormat value value1 value2 type category org tags from to last eventid withAttachments uuid publish_timestamp \
             published timestamp enforceWarninglist to_ids deleted includeEventUuid event_timestamp threat_level_id includeEventTags"
        }
        RestSearchScope::Objects => {
            "returnFormat value type category org tags first_seen last_seen from to last eventid withAttachments uuid \
             publish_timestamp published timestamp enforceWarninglist to_ids deleted includeEventUuid event_timestamp"
        }
    }
}

/// Collects all request parameters by name. `positions` is the space-separated list of names for positional parameters.
pub(super) fn collect_parameters(params: MispParams, positions: &str) -> Result<Fields> {
    let mut fields = params.fields;
    let mut names = positions.split_whitespace();
    for value in params.positional {
        let too_many =
            || ApiError::bad_request("The URL has too many parameters without a name. Write them as `name:value`.");
        let name = names.next().ok_or_else(too_many)?;
        // Placeholders for omitted parameters.
        if !["", "0", "null", "false"].contains(&value.to_ascii_lowercase().as_str()) {
            fields.insert(name.to_owned(), value.into());
        }
    }

    rename_old_parameters(&mut fields);
    relax_filters_by_flags(&mut fields);
    Ok(fields)
}

/// Renames the parameters for which older versions of MISP have other names.
fn rename_old_parameters(fields: &mut Fields) {
    for (alias, name) in
        [("eventId", "eventid"), ("id", "eventid"), ("withAttachment", "withAttachments"), ("continue", "headerless")]
    {
        if let Some(value) = fields.remove(alias) {
            fields.insert(name.to_owned(), value);
        }
    }
}

/// Applies the flags that lift filters, by making those accept both 0 and 1.
fn relax_filters_by_flags(fields: &mut Fields) {
    let widening: [(&str, &[&str]); 3] =
        [("ignore", &["to_ids", "published"]), ("allowNonIDS", &["to_ids"]), ("allowNotPublished", &["published"])];
    for (flag, filters) in widening {
        if is_true(fields.remove(flag).as_ref()) {
            for filter in filters {
                fields.insert((*filter).to_owned(), json!([0, 1]));
            }
        }
    }
}
