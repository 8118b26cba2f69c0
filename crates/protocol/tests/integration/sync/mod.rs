//! Announcements and the sync engine: what must be accepted, and one test per way of being wrong.

mod announcement;
mod engine;
mod forks;
mod harness;
