//! A read-only Model Context Protocol endpoint for an analyst's assistant.
//!
//! The crate is internal to the node: its API may change in any release.

mod arguments;
mod gateway;
#[cfg(test)]
mod tests;
mod tools;
mod unit_pages;

pub use gateway::McpGateway;
