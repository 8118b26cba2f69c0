//! The filter of an indicator table. Its text is a search term, so addresses have it encrypted.

use cresset_interop::indicator::Indicator;
use cresset_ui::{FormFields, PageError, Pivot, Viewer};

const TEXT_BYTES_MAX: usize = 2_000;

/// A text that an indicator's value, type or comment must contain. The empty filter accepts all.
#[derive(Clone, Debug, Default)]
pub struct IndicatorFilter {
    /// The text as it was typed.
    pub text: String,
    /// The text for the parameter `filter`; empty if there is no filter.
    pub token: String,
    needle: String,
}

impl IndicatorFilter {
    /// Reads the typed field `find`, or else the encrypted field `filter`.
    pub fn from_request(viewer: &Viewer, fields: &FormFields) -> Result<Self, PageError> {
        let codec = viewer.pivot_link_codec();
        let text = match (fields.optional_text("find"), fields.optional_text("filter")) {
            (Some(text), _) => text,
            (None, None) => return Ok(Self::default()),
            (None, Some(token)) => match codec.decrypt_token(&token) {
                Some(Pivot::Name(text)) => text,
                _ => return Err(PageError::not_found().with_hint("The link is incomplete, or from another hub.")),
            },
        };
        if text.len() > TEXT_BYTES_MAX {
            return Err(PageError::bad_request(format!("The filter has more than {TEXT_BYTES_MAX} bytes.")));
        }

        let url = codec.encode_url(&Pivot::Name(text.clone()));
        let token = url.rsplit('/').next().unwrap_or_default().to_owned();
        Ok(Self { needle: normalise(&text), text, token })
    }

    /// Whether it accepts everything.
    pub fn is_empty(&self) -> bool {
        self.needle.is_empty()
    }

    pub fn accepts(&self, indicator: &Indicator) -> bool {
        let texts = [&indicator.value, &indicator.type_name].into_iter().chain(&indicator.comment);
        self.is_empty() || texts.map(String::as_str).any(|text| self.accepts_text(text))
    }

    /// Whether a text contains it, whatever the case, defanged or not.
    pub fn accepts_text(&self, text: &str) -> bool {
        normalise(text).contains(&self.needle)
    }

    /// The address of the table at `path` with this filter.
    pub fn to_address(&self, path: &str) -> String {
        if self.is_empty() { path.to_owned() } else { format!("{path}?filter={}", self.token) }
    }
}

fn normalise(text: &str) -> String {
    text.to_lowercase().replace("[.]", ".").replace("hxxp", "http")
}
