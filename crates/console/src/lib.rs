//! The web console of a hub.
