//! What the model remembers of the consortium and of each object.

use std::collections::{BTreeMap, BTreeSet};

use super::version::{Label, Version};
use crate::model::marker::Marker;
use crate::model::step::{Disturbance, Member, Object};

#[derive(Clone, Debug, Default)]
pub(in crate::model) struct Situation {
    pub(in crate::model) now: i64,
    /// The disturbances that last, each with the time of its beginning. At most two.
    pub(in crate::model) ongoing: Vec<(Disturbance, i64)>,
    /// The one of two disturbances that has ended, while the other lasts.
    pub(in crate::model) ended: Option<Disturbance>,
    /// When the first of them began.
    pub(super) since: i64,
    pub(super) has_late_member: bool,
    pub(super) is_regrouped: bool,
    /// Whether the restored LU runs with no peer in reach.
    pub(super) is_lu_alone: bool,
    /// The hubs that the officer has suspended so far.
    pub(super) once_suspended: BTreeSet<Member>,
}

impl Situation {
    pub(in crate::model) fn has(&self, disturbance: Disturbance) -> bool {
        self.has_any(|ongoing| ongoing == disturbance)
    }

    pub(in crate::model) fn has_any(&self, is_wanted: impl Fn(Disturbance) -> bool) -> bool {
        self.ongoing.iter().any(|(disturbance, _)| is_wanted(*disturbance))
    }

    /// Whether such a disturbance happens to this hub.
    pub(in crate::model) fn has_at(&self, member: Member, is_wanted: impl Fn(Disturbance) -> bool) -> bool {
        self.has_any(|disturbance| disturbance.affected_member() == member && is_wanted(disturbance))
    }

    /// Whether such a disturbance lasts, and began before `time`.
    pub(super) fn has_begun_before(&self, time: i64, is_wanted: impl Fn(Disturbance) -> bool) -> bool {
        self.ongoing.iter().any(|(disturbance, since)| is_wanted(*disturbance) && *since < time)
    }

    /// Whether a hub runs with the right time.
    pub(super) fn is_running(&self, member: Member) -> bool {
        let is_stopped = self.has_any(|disturbance| disturbance.stops(member));
        !is_stopped
            && !self.has_at(member, Disturbance::is_clock_jump)
            && (member != Member::Pt || self.has_late_member)
    }

    /// Whether a hub runs with the right time, and is a member in good standing.
    pub(super) fn is_active(&self, member: Member) -> bool {
        self.is_running(member) && !self.has_at(member, Disturbance::is_suspension)
    }

    /// Whether the model expects anything of a hub's outputs.
    pub(in crate::model) fn is_compared(&self, member: Member) -> bool {
        if self.ended.is_some() || self.is_lu_alone {
            return member == Member::Lu && self.is_running(member);
        }

        // The manual does not say what a hub serves of its queue.
        self.is_active(member) && !self.has(Disturbance::UnsignedOrigin)
    }

    /// Whether what the origin was given at `time` waits for its signature.
    pub(super) fn is_queued(&self, time: i64) -> bool {
        self.has_begun_before(time, |disturbance| disturbance == Disturbance::UnsignedOrigin)
    }

    /// Whether a hub can know what the origin has done.
    pub(super) fn can_receive_from_origin(&self, member: Member) -> bool {
        self.is_active(member) && !(self.has_any(Disturbance::is_block) && member == Member::Lu)
    }

    /// Whether a hub also admits the origin's new versions. If they wait, it still learns of restrictions.
    pub(super) fn can_admit_from_origin(&self, member: Member) -> bool {
        let defers = self.has(Disturbance::QuarantineOrigin) || self.has(Disturbance::FullDiskRecipient);
        self.can_receive_from_origin(member) && !(defers && member == Member::Lu)
    }

    pub(super) fn needs_second_person(&self) -> bool {
        self.has_any(Disturbance::needs_second_person)
    }

    pub(super) fn has_full_disk(&self, member: Member) -> bool {
        self.has_at(member, Disturbance::is_full_disk)
    }

    /// Whether `member` has put `sender` in quarantine by the time that outputs are compared.
    pub(super) fn has_quarantined(&self, member: Member, sender: Member) -> bool {
        self.has_at(sender, Disturbance::has_quarantine)
            && matches!((member, sender), (Member::Lu, Member::At) | (Member::At, Member::Lu))
    }

    /// Whether `member` serves at most what `sender` had sent before the disturbance.
    pub(super) fn uses_fallback(&self, member: Member, sender: Member) -> bool {
        self.has_quarantined(member, sender) || (self.has_full_disk(member) && member != sender)
    }

    /// Whether what was sent at `time` falls under a quarantine or a full disk.
    pub(super) fn sets_aside(&self, time: i64) -> bool {
        self.has_begun_before(time, Disturbance::sets_versions_aside)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::model) enum Content {
    Value,
    Note,
    CaseEntry,
    Comment,
    /// A name in the description of a joint case.
    CaseName,
    /// A request for information, or its answer.
    Message,
    /// The title of an alert.
    Alert,
    /// The title of an advisory.
    Advisory,
}

/// An alert or an advisory.
#[derive(Clone, Debug)]
pub(super) struct Notice {
    pub(super) changed_at: i64,
    pub(super) embargo_until: Option<i64>,
    pub(super) is_cleared: bool,
    pub(super) is_promised: bool,
}

/// What becomes of LU's copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Destruction {
    NotAsked,
    Scheduled,
    Confirmed,
}

/// A text about the object.
#[derive(Clone, Debug)]
pub(super) struct Text {
    pub(super) author: Member,
    pub(super) quoted: Option<Marker>,
    /// The strictest label of the object at that time.
    pub(super) label: Label,
    pub(super) written_at: i64,
    /// The hubs that must serve it.
    pub(super) holders: BTreeSet<Member>,
}

/// The bystander's own TLP:GREEN feed.
#[derive(Clone, Debug, Default)]
pub(super) struct SharedFeed {
    pub(super) values: BTreeSet<Marker>,
    /// The hubs that must serve it.
    pub(super) holders: BTreeSet<Member>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FalsePositive {
    /// It counts for those who may see the reported attribute, which has this label (`docs/guides/scores.md`).
    Reported { time: i64, label: Label },
    /// A restore or a restriction may have ended the report.
    Uncertain,
}

/// A version that is served in the place of a later one.
#[derive(Clone, Debug)]
pub(super) struct Fallback {
    pub(super) version: Version,
    /// Whether it must be served while the later ones are set aside, or wait.
    pub(super) is_promised: bool,
}

/// The newest version has not been released, because it needs a second person or is on hold.
#[derive(Clone, Debug)]
pub(super) struct WaitingVersion {
    /// The last one that did not wait. It has no values if there is none.
    pub(super) earlier: Fallback,
    /// The hubs that must serve that one.
    pub(super) holders: BTreeSet<Member>,
    pub(super) is_rejected: bool,
}

/// What LU's policy did with the current version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Admission {
    Admitted,
    Held,
    Refused,
}

#[derive(Clone, Debug)]
pub(in crate::model) struct ObjectState {
    pub(in crate::model) object: Object,
    /// What each marker stands for, and when it was made.
    pub(super) markers: BTreeMap<Marker, (Content, i64)>,
    pub(super) current: Version,
    /// The last version that was sent as a file. The console and an erasure make later ones.
    pub(super) last_file: Version,
    /// When a version was last sent.
    pub(super) sent_at: i64,
    pub(in crate::model) is_withdrawn: bool,
    /// The hubs that must serve their part of the current version. Others may, if it is meant for them.
    pub(in crate::model) holders: BTreeSet<Member>,
    /// Whether the origin may have lost its record of the recipients. The console's editor and history need that.
    pub(super) is_record_lost: bool,
    pub(super) admission: Admission,
    /// Whether LU has surely met the current version under its stricter policy, and nobody has released it since.
    pub(super) is_kept_out_of_lu: bool,
    pub(super) destruction: Destruction,
    /// Whether the origin has lost the digest of its last file, so that the same file may become the next version.
    pub(super) is_file_forgotten: bool,
    /// Whether the origin may have lost the content of any version, current or earlier.
    pub(super) may_have_lost_version: bool,
    /// What the correction of a withdrawn version has dropped. Hubs may refuse it (`docs/guides/withdraw.md`).
    pub(super) left_out: BTreeSet<Marker>,
    pub(super) texts: BTreeMap<Marker, Text>,
    pub(super) case_name: Option<Marker>,
    pub(super) shared: SharedFeed,
    /// That feed when the disturbance began.
    pub(super) earlier_shared: SharedFeed,
    /// The version that was current when the disturbance began. `None` if the object is newer, or it is withdrawn.
    pub(super) fallback: Option<Fallback>,
    pub(super) waiting: Option<WaitingVersion>,
    /// Whether no version has been meant for another hub, so that only the origin's own people read it.
    pub(super) is_kept: bool,
    pub(super) erased: BTreeSet<(Member, Marker)>,
    pub(super) false_positives: BTreeMap<Marker, FalsePositive>,
    /// The sightings that the origin must get, each with its time.
    pub(super) sightings: BTreeMap<Marker, i64>,
    pub(super) notices: BTreeMap<Marker, Notice>,
}

impl ObjectState {
    pub(super) fn register_new_marker(&mut self, content: Content, now: i64) -> Marker {
        let marker = Marker { object: self.object.number, serial: self.markers.len() as u32 };
        self.markers.insert(marker, (content, now));
        marker
    }

    pub(in crate::model) fn markers(&self) -> impl Iterator<Item = (Marker, Content)> {
        self.markers.iter().map(|(marker, (content, _))| (*marker, *content))
    }
}
