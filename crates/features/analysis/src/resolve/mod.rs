//! The resolver: what a value or name is, how it matches, who has reported it, and whether the hub blocks it.
//!
//! The search box, pasted lists, logs, `cresset lookup` and assistants all ask here, so they agree. A value is tried as itself,
//! and then by its host and parent domains. A name is tried as a tag, and then as an entity of the catalogues.

mod blocking;
mod holders;
mod resolver;
mod response;

pub(crate) use self::holders::{Holder, shorten_comment};
pub use self::holders::{detect_type_and_search_terms, is_plain_text_value};
pub use self::resolver::decide_blocking;
pub(crate) use self::resolver::{Resolution, explain_benign, find_named_topics, resolve_values};
pub use self::response::{Blocking, IndirectMatch, MatchKind, ProfileVerdict};
