//! The services of a hub: publishing, ingest, replication and authorised reads. This crate is internal to the node.
//!
//! A module imports only modules listed before it. A test enforces this.
//!
//! | Module | Job |
//! |---|---|
//! | [`text`], [`duration`], [`http`], [`error`], [`inputs`], [`order`], [`compressed`], `parallel`, `counted_lock` | Small shared types and helpers |
//! | [`tables`] | What is kept beside objects and logs, and how it is erased and restored |
//! | [`jobs`] | Runs background jobs, and lists those that fail |
//! | [`supervisor`] | Watches background tasks |
//! | [`config`] | The hub's sections of the configuration file |
//! | [`state`] | The data directory, the journal and the clock |
//! | [`activity`] | Who read, wrote and changed what |
//! | [`membership`] | Roster, suspensions, revocation list |
//! | [`log`] | Appending to the local log |
//! | [`policy`] | The policy bundles in force |
//! | [`catalog`] | Stored objects: versions, search, changes |
//! | [`suppression`] | What must not be published again |
//! | [`benign`] | Values that must not be blocked |
//! | [`review`] | Review queue and quality checks |
//! | [`serving`] | Whether a stored copy is served |
//! | [`publish`] | Plan, hold, release |
//! | [`withdrawal`] | Withdrawals, destruction, legal holds |
//! | [`quarantine`] | Setting aside what another hub has sent |
//! | `cleanup` | What else goes when a version is erased |
//! | [`retention`] | Destroy-by times |
//! | [`access`] | Reads for one principal |
//! | [`sightings`] | Recording and forwarding sightings |
//! | [`sites`] | Declaring this country's sites |
//! | [`detection`] | Whether a value is blocked or detected, and its score |
//! | [`subject`] | Requests of data subjects |
//! | [`imports`] | Publishing and withdrawing what came by transfer |
//! | [`ingest`] | Open, admit, store |
//! | [`sync`] | Replication |
//! | [`lifecycle`] | Enrol, rotate, recover, leave |
//! | [`history`] | Earlier objects for new members |
//! | [`missed`] | Updates for hubs that were blocked or suspended |
//! | `migrate` | One-time repairs of what earlier releases stored |
//! | [`startup`] | Builds the services and lists their background tasks |

pub mod access;
pub mod activity;
pub mod benign;
pub mod catalog;
mod cleanup;
pub mod compressed;
pub mod config;
mod counted_lock;
pub mod detection;
pub mod duration;
pub mod error;
pub mod history;
pub mod http;
pub mod imports;
pub mod ingest;
pub mod inputs;
pub mod jobs;
pub mod lifecycle;
pub mod log;
pub mod membership;
mod migrate;
pub mod missed;
pub mod order;
pub mod parallel;
pub mod policy;
pub mod publish;
pub mod quarantine;
pub mod retention;
pub mod review;
pub mod serving;
pub mod sightings;
pub mod sites;
pub mod startup;
pub mod state;
pub mod subject;
pub mod supervisor;
pub mod suppression;
pub mod sync;
pub mod tables;
pub mod text;
pub mod withdrawal;

pub use cresset_protocol::states;
