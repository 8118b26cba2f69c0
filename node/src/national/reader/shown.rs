//! An event as one caller sees it.

use std::borrow::Cow;

use cresset_interop::RebuildError;
use cresset_interop::misp::server::{IndexEntry, Portions, ServedEvent};
use cresset_protocol::ids::ObjectUuid;
use serde_json::Value;

/// What policy lets the caller see of an event, with what its organisation has written on it. Comes in portions: of a large event only one is
/// in memory at a time.
pub(in crate::national) enum Shown {
    /// One portion, which is made already.
    Small(Box<ServedEvent>),
    /// Portions that are made anew each time.
    Large(Box<Large>),
}

pub(in crate::national) struct Large {
    portions: Portions,
    /// Tags of the caller's organisation.
    local_tags: Vec<String>,
    /// How far it has come, if it is not out.
    standing: Option<Value>,
    /// What the caller's organisation works on under the same UUID, and what is said of that.
    own: Option<(ServedEvent, Value)>,
}

impl Shown {
    pub(super) fn of(portions: Portions) -> Result<Self, RebuildError> {
        let only = if portions.is_one() { portions.iter().next().transpose()? } else { None };
        Ok(match only {
            Some(event) => Self::from(event),
            None => Self::Large(Box::new(Large { portions, local_tags: Vec::new(), standing: None, own: None })),
        })
    }

    pub(super) fn with_local_tags<'t>(mut self, tags: impl Iterator<Item = &'t str>) -> Self {
        match &mut self {
            Self::Small(event) => event.add_local_tags(tags),
            Self::Large(event) => event.local_tags.extend(tags.map(str::to_owned)),
        }
        self
    }

    /// The same event, not published; `standing` says why.
    pub(in crate::national) fn into_draft(self, standing: Value) -> Self {
        match self {
            Self::Small(event) => event.into_draft(standing).into(),
            Self::Large(event) => Self::Large(Box::new(Large { standing: Some(standing), ..*event })),
        }
    }

    /// This event, which somebody else published under the UUID of one that the caller's organisation works on.
    pub(in crate::national) fn in_place_of(self, own: &Self, standing: Value) -> Self {
        let are_small = matches!((&self, own), (Self::Small(_), Self::Small(_)));
        let Some(mut own) = own.readable().next().map(Cow::into_owned) else { return self };
        if !are_small {
            // It goes along with every portion.
            own.retain_metadata();
        }
        match self {
            Self::Small(event) => event.in_place_of(own, standing).into(),
            Self::Large(event) => Self::Large(Box::new(Large { own: Some((own, standing)), ..*event })),
        }
    }

    /// Its identity everywhere.
    pub(in crate::national) fn uuid(&self) -> &ObjectUuid {
        match self {
            Self::Small(event) => event.uuid(),
            Self::Large(event) => event.portions.uuid(),
        }
    }

    /// Its portions, as [`Portions::iter`] makes them.
    pub(in crate::national) fn portions(&self) -> impl Iterator<Item = Result<Cow<'_, ServedEvent>, RebuildError>> {
        let (small, large) = match self {
            Self::Small(event) => (Some(Ok(Cow::Borrowed(event.as_ref()))), None),
            Self::Large(event) => (None, Some(event.made())),
        };
        small.into_iter().chain(large.into_iter().flatten())
    }

    /// Its portions, to be looked at: up to one that cannot be made.
    pub(in crate::national) fn readable(&self) -> impl Iterator<Item = Cow<'_, ServedEvent>> {
        self.portions().map_while(Result::ok)
    }

    /// All of it at once. A large one takes a great deal of memory.
    pub(in crate::national) fn whole(&self) -> Option<ServedEvent> {
        ServedEvent::joined(self.portions().map(|portion| portion.map(Cow::into_owned))).ok().flatten()
    }

    /// Its line in the index.
    pub(super) fn entry(&self) -> Option<IndexEntry> {
        IndexEntry::of(self.portions()).ok()
    }
}

impl From<ServedEvent> for Shown {
    fn from(event: ServedEvent) -> Self {
        Self::Small(Box::new(event))
    }
}

impl Large {
    fn made(&self) -> impl Iterator<Item = Result<Cow<'_, ServedEvent>, RebuildError>> {
        self.portions.iter().map(|portion| {
            let mut portion = portion.map_err(|error| unmade(self.portions.uuid(), error))?;
            portion.add_local_tags(self.local_tags.iter().map(String::as_str));
            if let Some((own, standing)) = &self.own {
                portion = portion.in_place_of(own.clone(), standing.clone());
            }
            Ok(Cow::Owned(match &self.standing {
                Some(standing) => portion.into_draft(standing.clone()),
                None => portion,
            }))
        })
    }
}

/// One document that cannot be written must not take others with it: the operator hears of it, and callers see nothing.
pub(super) fn unmade(event: &ObjectUuid, error: RebuildError) -> RebuildError {
    tracing::warn!(object = %event.hyphenated(), %error, "an object makes no MISP event: not served");
    error
}
