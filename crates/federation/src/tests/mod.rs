//! Files from a made-up consortium, whose signatures are keyed hashes. `protocol-spec/tests` reads one with real signatures.

mod files;
mod fixture;
mod origins;
mod partners;
