//! Tests of announcements and the sync engine with valid and invalid input.

mod announcement;
mod engine;
mod envelope_queue;
mod forks;
mod harness;
