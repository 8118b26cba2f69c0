//! Searches over several requests, through the API.

mod hub;
mod pages;
mod polling;
