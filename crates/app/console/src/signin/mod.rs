//! Signing in.

mod link;
mod oidc;
mod routes;
#[cfg(test)]
mod tests;

pub(crate) use link::issue_sign_in_link as issue_link;
pub(crate) use oidc::OidcProvider;
pub(crate) use routes::{SignInState, routes};
