//! Responses as text.
