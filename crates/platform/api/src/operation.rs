//! The declaration of a control operation, from which its route, its client call and its reference entry follow.
//!
//! Declare each as a constant. `.ci/reference` copies the `Request:` and `Response:` of its comment into the manual.

use std::borrow::Cow;
use std::marker::PhantomData;

use cresset_hub::error::ServiceError;
use cresset_protocol::log::events::ActionKind;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::DeserializeOwned;

use crate::error::ApiError;

/// Largest JSON body of an operation that names no limit of its own.
const REQUEST_BYTES_MAX: usize = 64 << 10;

/// Something that a command asks of the running hub.
pub struct Operation<Request, Response> {
    pub(crate) route: Route,
    pub(crate) parse_body: fn(&[u8]) -> Result<Request, ApiError>,
    response: PhantomData<fn() -> Response>,
}

/// The part of a declaration that does not depend on its types.
#[derive(Clone)]
pub(crate) struct Route {
    pub(crate) path: Cow<'static, str>,
    pub(crate) shape: Shape,
    /// What auditors count a call as; `None` if it changes nothing.
    pub(crate) recorded_as: Option<ActionKind>,
    pub(crate) obeys_dry_run: bool,
    /// The member of the JSON body that the record names.
    pub(crate) target_member: Option<&'static str>,
    pub(crate) has_deadline: bool,
}

/// How a request travels.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Shape {
    Get,
    PostQuery,
    PostJson { bytes_max: usize },
}

impl<Request: DeserializeOwned, Response> Operation<Request, Response> {
    /// A `GET`, whose request is the query string.
    pub const fn get(path: &'static str) -> Self {
        Self::new(path, Shape::Get).reading()
    }

    /// A `POST`, whose request is the JSON body.
    pub const fn post(path: &'static str) -> Self {
        Self::new(path, Shape::PostJson { bytes_max: REQUEST_BYTES_MAX })
    }

    /// A `POST`, whose request is the query string. If it takes a file, its handler reads that from the body.
    pub const fn post_query(path: &'static str) -> Self {
        Self::new(path, Shape::PostQuery)
    }

    /// Every call counts as a change until the declaration says otherwise, so none escapes the record by an oversight.
    const fn new(path: &'static str, shape: Shape) -> Self {
        let route = Route {
            path: Cow::Borrowed(path),
            shape,
            recorded_as: Some(ActionKind::OtherChange),
            obeys_dry_run: false,
            target_member: None,
            has_deadline: true,
        };
        Self { route, parse_body: parse_json, response: PhantomData }
    }

    /// Takes a JSON body of up to this size.
    pub const fn up_to(mut self, bytes_max: usize) -> Self {
        self.route.shape = Shape::PostJson { bytes_max };
        self
    }

    pub const fn parsed_by(mut self, parse_body: fn(&[u8]) -> Result<Request, ApiError>) -> Self {
        self.parse_body = parse_body;
        self
    }

    /// Keeps its calls out of `cresset audit orders`, because they change nothing.
    pub const fn reading(mut self) -> Self {
        self.route.recorded_as = None;
        self
    }

    /// Keeps calls with `dry_run=true` in the query off the record. Other operations may ignore that parameter.
    pub const fn with_dry_run(mut self) -> Self {
        self.route.obeys_dry_run = true;
        self
    }

    pub const fn recorded_as(mut self, kind: ActionKind) -> Self {
        self.route.recorded_as = Some(kind);
        self
    }

    /// Adds a member of the JSON body to the record, as in `backup /var/backups/cresset`.
    pub const fn naming(mut self, member: &'static str) -> Self {
        self.route.target_member = Some(member);
        self
    }

    /// Lets the command wait however long it takes, because the work grows with the data.
    pub const fn without_deadline(mut self) -> Self {
        self.route.has_deadline = false;
        self
    }

    /// Fills in the next `{placeholder}` of the path, for a call.
    pub fn at(mut self, value: impl ToString) -> Self {
        if let Some((before, rest)) = self.route.path.split_once('{')
            && let Some((_, after)) = rest.split_once('}')
        {
            self.route.path = format!("{before}{}{after}", percent_encode(&value.to_string())).into();
        }
        self
    }

    /// Adds the one query parameter that a call has beside its JSON body.
    pub fn with_parameter(mut self, name: &str, value: impl ToString) -> Self {
        self.route.path = format!("{}?{name}={}", self.route.path, percent_encode(&value.to_string())).into();
        self
    }
}

impl<Request, Response> Clone for Operation<Request, Response> {
    fn clone(&self) -> Self {
        Self { route: self.route.clone(), ..*self }
    }
}

fn parse_json<T: DeserializeOwned>(body: &[u8]) -> Result<T, ApiError> {
    Ok(serde_json::from_slice(body).map_err(ServiceError::usage_error)?)
}

/// Percent-encodes all characters except the unreserved ones (RFC 3986 section 2.3).
fn percent_encode(text: &str) -> String {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
    utf8_percent_encode(text, ESCAPED).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_stays_within_its_part_of_the_path() {
        let operation = Operation::<(), ()>::post("/v1/misp/{name}/withdraw/{event}");
        let call = operation.at("a/{b}?ü").at(7).with_parameter("q", "x&y");
        assert_eq!(call.route.path, "/v1/misp/a%2F%7Bb%7D%3F%C3%BC/withdraw/7?q=x%26y");
    }
}
