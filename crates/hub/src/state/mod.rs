//! What a hub keeps outside its database: the small files of the data directory, and the clock.

pub mod clock;
pub mod data_dir;
pub mod orders;
mod past_suspensions;
pub mod software_keys;
