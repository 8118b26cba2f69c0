//! What included source files import from crates that would also build the database. None of it parses anything.
//!
//! A target imports these items at its root, and gives itself the name of the crate with `extern crate self`.

#![allow(dead_code, reason = "each target uses a part")]

/// Of `cresset_hub`.
pub mod access {
    use cresset_interop::headline::HeadlineQuery;
    use cresset_interop::observable::SearchValue;
    use cresset_interop::topic::Topic;
    use cresset_interop::words::Phrase;
    use cresset_protocol::ids::{ObjectUuid, UnixSeconds};

    #[derive(Clone, Debug, PartialEq, Eq)]
    pub enum SearchTerm {
        Value(SearchValue),
        Tag(String),
        Element(ObjectUuid),
        Words(Phrase),
        Headline(HeadlineQuery),
        Topic(Topic),
    }

    #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
    pub struct TimePosition {
        pub stored: UnixSeconds,
        pub uuid: ObjectUuid,
    }

    pub trait Memo {
        fn heap_bytes(&self) -> usize;
    }
}

/// Of `cresset_hub`.
pub mod catalog {
    pub const PREFIX_CHARS_MIN: usize = 3;
}

/// Of `cresset_analysis`.
pub mod error {
    use std::fmt::Display;

    #[derive(Debug)]
    pub struct QueryError {
        pub field: &'static str,
        pub position: Option<usize>,
        pub reason: String,
    }

    impl QueryError {
        pub fn new(field: &'static str, reason: impl Into<String>) -> Self {
            Self { field, position: None, reason: reason.into() }
        }

        pub fn unexpected_value(field: &'static str, _value: &str, expected: impl Display) -> Self {
            Self::new(field, expected.to_string())
        }
    }

    pub fn quote_input(text: &str) -> String {
        text.to_owned()
    }
}

/// Of `cresset_gateway`.
#[derive(Debug)]
pub struct HttpError;

impl HttpError {
    pub fn new(_status: axum::http::StatusCode, _message: impl Into<String>) -> Self {
        Self
    }

    pub fn bad_request(_message: impl Into<String>) -> Self {
        Self
    }
}

impl axum::response::IntoResponse for HttpError {
    fn into_response(self) -> axum::response::Response {
        axum::http::StatusCode::BAD_REQUEST.into_response()
    }
}
