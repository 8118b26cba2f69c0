//! Signing in.

mod link;
mod oidc;
mod routes;
#[cfg(test)]
mod tests;

pub(crate) use link::issue as issue_link;
pub(crate) use oidc::Provider;
pub(crate) use routes::{SignIn, routes};
