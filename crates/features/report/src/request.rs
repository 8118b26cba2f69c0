//! Report requests and their validation.

use cresset_gateway::accounts::Accounts;
use cresset_hub::access::AccountId;
use cresset_hub::error::ServiceError;
use cresset_messages::Locale;
use cresset_protocol::ids::SECONDS_PER_DAY;
use cresset_protocol::object::marking::Tlp;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::activity::HISTORY_DAYS;
use crate::audience::ReportAudience;

/// The longest period.
pub const DAYS_MAX: u64 = 90;
/// The longest assessment: some twenty pages.
pub const ASSESSMENT_BYTES_MAX: usize = 64 << 10;
/// The longest request as JSON, in which a character may take six bytes.
pub const REQUEST_BYTES_MAX: usize = 10 * ASSESSMENT_BYTES_MAX;

/// The parameters of a report.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ReportRequest {
    /// The length of the period in days, from 1 to 90; 7 by default.
    pub days: u64,
    /// The last day of the period in UTC, such as `2027-03-07`; today by default.
    pub until: Option<String>,
    /// Exclude data above this label: `clear`, `green`, `amber` or `amber+strict`.
    pub max_tlp: Option<String>,
    /// Use only objects that every hub received.
    pub shared: bool,
    /// A person's assessment, as plain text.
    pub assessment: String,
    /// The TLP of the assessment; `green` by default, or `clear` if `max_tlp` is `clear`.
    pub label: Option<String>,
    /// Use the hub's stored draft. Only for the hub's own staff.
    pub draft: bool,
    /// The language, such as `de`; by default that of the account. A report for other hubs is always in English.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub language: Option<String>,
}

pub(crate) struct ValidatedReportRequest {
    /// Days since 1970.
    pub(crate) first_day: u64,
    pub(crate) last_day: u64,
    pub(crate) audience: ReportAudience,
    pub(crate) assessment: String,
    pub(crate) label: Tlp,
    pub(crate) locale: Locale,
}

impl Default for ReportRequest {
    fn default() -> Self {
        Self {
            days: 7,
            until: None,
            max_tlp: None,
            shared: false,
            assessment: String::new(),
            label: None,
            draft: false,
            language: None,
        }
    }
}

impl ReportRequest {
    /// Checks the period and the assessment, and resolves the defaults. Fails if the assessment's label is stricter
    /// than the report may be.
    pub(crate) fn validate(
        &self,
        now: u64,
        accounts: &Accounts,
        reader: &AccountId,
    ) -> Result<ValidatedReportRequest, ServiceError> {
        let (first_day, last_day) = self.resolve_period(now)?;

        if self.assessment.len() > ASSESSMENT_BYTES_MAX {
            return Err(ServiceError::usage_error(format!(
                "the assessment is longer than {ASSESSMENT_BYTES_MAX} bytes"
            ))
            .with_hint("shorten it, and share the rest as a file of its own"));
        }
        let assessment = normalise_text(&self.assessment);

        let ceiling = match &self.max_tlp {
            Some(name) => parse_report_tlp(name)?,
            None => Tlp::AmberStrict,
        };
        let label = self.resolve_label(&assessment, ceiling)?;

        let audience = ReportAudience { ceiling, is_shared: self.shared };
        let locale = self.resolve_locale(accounts, reader)?;
        Ok(ValidatedReportRequest { first_day, last_day, audience, assessment, label, locale })
    }

    /// Returns the language that was asked for or else the reader's, with the reader's time zone.
    fn resolve_locale(&self, accounts: &Accounts, reader: &AccountId) -> Result<Locale, ServiceError> {
        let catalogues = accounts.catalogues();
        let asked = self.language.as_deref().map(|tag| catalogues.resolve_language(tag)).transpose();
        let asked = asked.map_err(|error| ServiceError::usage_error(error.to_string()))?;
        if self.shared {
            return Ok(Locale::default());
        }

        let account = accounts.snapshot().get(reader).cloned();
        let language = asked.or_else(|| account.as_ref()?.language.clone());
        Ok(catalogues.locale(language.as_deref(), account.as_ref().and_then(|account| account.time_zone.as_deref())))
    }

    /// Returns the period's first and last day, which must be within the history that is kept.
    fn resolve_period(&self, now: u64) -> Result<(u64, u64), ServiceError> {
        let today = now / SECONDS_PER_DAY;
        if !(1..=DAYS_MAX).contains(&self.days) {
            return Err(ServiceError::usage_error(format!("a report covers 1 to {DAYS_MAX} days, not {}", self.days)));
        }
        let last_day = match &self.until {
            Some(date) => parse_day(date)?,
            None => today,
        };
        let first_day = (last_day + 1).saturating_sub(self.days);
        if last_day > today || first_day + HISTORY_DAYS < today {
            return Err(ServiceError::usage_error(format!("the period must be within the last {HISTORY_DAYS} days")));
        }
        Ok((first_day, last_day))
    }

    /// Returns the assessment's TLP, which must not be stricter than `ceiling`.
    fn resolve_label(&self, assessment: &str, ceiling: Tlp) -> Result<Tlp, ServiceError> {
        let mut label = match &self.label {
            Some(name) => parse_report_tlp(name)?,
            None if assessment.is_empty() => Tlp::Clear,
            None => Tlp::Green.min(ceiling),
        };

        // Readers rely on the report's label, so raise it to any TLP label stated in the assessment.
        if let Some(stated) = cresset_interop::signs::in_text(assessment).tlp {
            label = label.max(stated);
        }
        if label > ceiling {
            let problem = format!("the assessment is {label}, but the report may be {ceiling} at most");
            let hint = "raise the report's maximum TLP label, or write an assessment for this audience";
            return Err(ServiceError::usage_error(problem).with_hint(hint));
        }
        Ok(label)
    }
}

fn parse_day(text: &str) -> Result<u64, ServiceError> {
    let start = format!("{text}T00:00:00Z").parse::<jiff::Timestamp>().ok();
    let seconds = start.and_then(|start| u64::try_from(start.as_second()).ok());
    let invalid = || ServiceError::usage_error("the last day is not a date").with_hint("write it as 2027-03-07");
    Ok(seconds.ok_or_else(invalid)? / SECONDS_PER_DAY)
}

/// A text as the report keeps it: trimmed, and with Unix line ends.
pub(crate) fn normalise_text(text: &str) -> String {
    text.trim_start_matches('\u{feff}').trim().replace("\r\n", "\n")
}

pub(crate) fn parse_report_tlp(text: &str) -> Result<Tlp, ServiceError> {
    Tlp::from_user_input(text).filter(|tlp| *tlp != Tlp::Red).ok_or_else(|| {
        ServiceError::usage_error("invalid TLP label for a report").with_hint("use clear, green, amber or amber+strict")
    })
}
