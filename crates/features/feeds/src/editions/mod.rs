//! Editions of named feeds that come over HTTPS or from a URL.

pub(crate) mod connector;
#[cfg(test)]
mod tests;
pub(crate) mod upload;
