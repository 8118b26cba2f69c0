//! What a hub keeps outside its database: the small files of the data directory, and the clock.

pub mod backend;
pub mod clock;
pub mod data_dir;
pub mod disk_reserve;
pub mod escrow;
pub mod folder;
pub mod journal;
pub mod orders;
mod recovery_files;
pub mod roster_chain;
pub mod shared_keys;
pub mod software_keys;
mod wrapped_secrets;
