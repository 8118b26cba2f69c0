//! The steps of a sequence, and their text form: one line each, as a failure prints them and `--replay` reads them.

use std::fmt;
use std::str::FromStr;

use anyhow::{Error, Result, bail};
use clap::ValueEnum;

/// AT is the origin of every object, LU is the recipient that is disturbed, and PT joins late.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
#[value(rename_all = "UPPER")]
pub(super) enum Member {
    At,
    Lu,
    Ee,
    Pt,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(super) enum Format {
    Misp,
    /// A MISP event whose values are inside MISP objects, which carry their labels.
    MispObjects,
    Stix,
    /// A list whose versions are the editions of a feed.
    List,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(super) enum Size {
    Small,
    /// Large enough for later versions to travel as patches.
    Patched,
}

/// How the origin's people act.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(super) enum Channel {
    Command,
    /// An account's HTTPS requests, which name no recipients.
    Api,
    /// The console for corrections and withdrawals, and commands for the rest.
    Console,
}

/// The labels of the first version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(super) enum FirstLabel {
    Green,
    /// TLP:GREEN, with one TLP:AMBER value for the partner alone.
    Mixed,
    Amber,
    Red,
    /// TLP:AMBER without recipients, which stays at the origin.
    Kept,
    /// TLP:AMBER for the sharing group.
    Group,
}

/// An object of AT. No two have a value in common, so one consortium can carry many.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Object {
    pub(super) number: u32,
    pub(super) format: Format,
    pub(super) size: Size,
    pub(super) channel: Channel,
    pub(super) first_label: FirstLabel,
    /// The recipient that stays when there are fewer. It writes the texts and reports false positives.
    pub(super) partner: Member,
}

impl Object {
    pub(super) fn uses_misp_api(&self) -> bool {
        (self.channel, self.format) == (Channel::Api, Format::Misp)
    }

    /// The other recipient. It lists the same values, and erases from its copy.
    pub(super) fn other_recipient(&self) -> Member {
        if self.partner == Member::Lu { Member::Ee } else { Member::Lu }
    }
}

/// What people do with an object. Actions on one value take its first, so that they meet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Action {
    /// The first version, or the last file again.
    Publish,
    /// The next version or edition, with one value dropped and one added.
    Edit,
    /// An edit whose new value is TLP:RED.
    EditWithRed,
    /// An edit that states neither recipients nor a destroy-by time, and so inherits them.
    EditUnaddressed,
    /// Likewise, a version that raises one value. Its recipients get nothing stricter than they have had.
    RaiseUnaddressed,
    /// The bystander's own feed lists the first value and those that were dropped.
    Share,
    Note,
    CaseEntry,
    /// A pin and a comment in the draft of the situation report.
    Comment,
    /// The same version for both recipients.
    AddRecipient,
    RaiseObject,
    RaiseToRed,
    RaiseValue,
    FewerRecipients,
    RemoveValue,
    FalsePositive,
    WithdrawError,
    WithdrawPersonal,
    Erase,
    EraseAtRecipient,
    /// The origin erases a name from the description of the object's joint case.
    EraseFromCase,
    Embargo,
    Expire,
    /// A person at LU confirms a withdrawal of personal data.
    ConfirmDestruction,
    Sighting,
    /// The partner asks about the first value, and the origin answers all holders. Both quote it.
    Inquiry,
    Alert,
    AllClear,
    /// An advisory under embargo, which the origin releases by itself.
    Advisory,
}

impl Action {
    /// An erasure reads every object of its hub, so it costs far more than other actions.
    pub(super) fn is_erasure(self) -> bool {
        matches!(self, Self::Erase | Self::EraseAtRecipient | Self::EraseFromCase)
    }

    pub(super) const CHANGES: [Self; 7] =
        [Self::Publish, Self::Edit, Self::Share, Self::Note, Self::CaseEntry, Self::Comment, Self::Inquiry];
    pub(super) const RESTRICTIONS: [Self; 12] = [
        Self::RaiseObject,
        Self::RaiseToRed,
        Self::RaiseValue,
        Self::FewerRecipients,
        Self::RemoveValue,
        Self::FalsePositive,
        Self::WithdrawError,
        Self::WithdrawPersonal,
        Self::Erase,
        Self::EraseAtRecipient,
        Self::Embargo,
        Self::Expire,
    ];
    /// Actions that need one other action, and are not paired with every restriction.
    pub(super) const SEQUELS: [[Self; 2]; 4] = [
        [Self::WithdrawPersonal, Self::ConfirmDestruction],
        [Self::Alert, Self::AllClear],
        [Self::Publish, Self::Sighting],
        [Self::Publish, Self::Advisory],
    ];
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Disturbance {
    StopOrigin,
    StopRecipient,
    CrashOrigin,
    CrashRecipient,
    // All hubs are off for 40 minutes, and AT starts first. It cannot sign until the others are back.
    UnsignedOrigin,
    // These begin with a backup, and end with a lost disk, a restore and a recovery.
    RestoreOrigin,
    RestoreRecipient,
    // The disk is lost before the hub has backed up its last private openings at its peers.
    RestoreOriginEarly,
    // The restored hub first runs for a while with no peer in reach, and so without a recovery.
    RestoreRecipientAlone,
    // Like a restore, but the token is lost with the disk.
    DeadTokenOrigin,
    DeadTokenRecipient,
    // One hub's wall clock is 40 days ahead.
    ClockJumpOrigin,
    ClockJumpRecipient,
    // Another program has taken all free space.
    FullDiskOrigin,
    FullDiskRecipient,
    // LU's policy holds or refuses all above TLP:GREEN. At the end, LU releases what it has held.
    Review,
    Refusal,
    // Like a review, but LU drops what it has held.
    Rejection,
    // AT's policy demands a second person for all above TLP:GREEN. At the end, AT crashes, and that person approves.
    Approval,
    // Like an approval, but AT is restored from a backup that it has just made.
    ApprovalAfterRestore,
    // Like an approval, but the second person rejects all.
    Denial,
    // AT's operators put all that they publish on hold. At the end, AT crashes, and they send it early.
    Hold,
    // AT's policy keeps all above TLP:GREEN from LU. At the end, AT recalls what LU got before.
    Recall,
    // AT's policy gives LU up to TLP:AMBER of what has no recipients. At the end, AT shares what it had kept.
    StandingRule,
    // The origin has stopped all releases, and can only withdraw.
    EmergencyStop,
    BlockOrigin,
    BlockRecipient,
    // LU sets aside what AT sends from now on.
    QuarantineOrigin,
    // Just before the end, the other of the two hubs sets aside what this one has sent since the beginning.
    BreachOrigin,
    BreachRecipient,
    SuspendOrigin,
    SuspendRecipient,
    // A new roster suspends AT, and another reinstates it.
    QuorumSuspendOrigin,
    RotateOrigin,
    RotateRecipient,
    LateMember,
    // One recipient leaves the sharing group, and the other joins it.
    Regroup,
    // Embargoes end, objects expire, and withdrawn copies are destroyed.
    DaysPass,
}

impl Disturbance {
    /// Whether the origin acts between its beginning and its end.
    pub(super) fn allows_origin_actions_meanwhile(self) -> bool {
        use Disturbance::*;
        !matches!(
            self,
            StopOrigin
                | CrashOrigin
                | ClockJumpOrigin
                | SuspendOrigin
                | QuorumSuspendOrigin
                | RotateOrigin
                | RotateRecipient
                | LateMember
                | Regroup
                | DaysPass
        )
    }

    /// The hub that it happens to.
    pub(super) fn affected_member(self) -> Member {
        use Disturbance::*;
        match self {
            StopOrigin | CrashOrigin | RestoreOrigin | RestoreOriginEarly | BlockOrigin | SuspendOrigin
            | QuorumSuspendOrigin | RotateOrigin | EmergencyStop | DaysPass | DeadTokenOrigin | ClockJumpOrigin
            | FullDiskOrigin | QuarantineOrigin | BreachOrigin | Hold | Approval | ApprovalAfterRestore | Denial
            | Recall | StandingRule | UnsignedOrigin | Regroup => Member::At,
            StopRecipient
            | CrashRecipient
            | RestoreRecipient
            | Review
            | Refusal
            | Rejection
            | BlockRecipient
            | SuspendRecipient
            | RotateRecipient
            | DeadTokenRecipient
            | ClockJumpRecipient
            | FullDiskRecipient
            | BreachRecipient
            | RestoreRecipientAlone => Member::Lu,
            LateMember => Member::Pt,
        }
    }

    /// Whether it is over as soon as it has begun.
    pub(super) fn is_instant(self) -> bool {
        matches!(self, Self::RotateOrigin | Self::RotateRecipient | Self::LateMember | Self::Regroup | Self::DaysPass)
    }

    pub(super) fn is_crash(self) -> bool {
        matches!(self, Self::CrashOrigin | Self::CrashRecipient)
    }

    /// Whether its hub does not run.
    pub(super) fn is_outage(self) -> bool {
        self.is_crash() || matches!(self, Self::StopOrigin | Self::StopRecipient)
    }

    /// Whether it keeps this hub from running.
    pub(super) fn stops(self, member: Member) -> bool {
        if self == Self::UnsignedOrigin {
            member != Member::At
        } else {
            self.is_outage() && self.affected_member() == member
        }
    }

    pub(super) fn is_clock_jump(self) -> bool {
        matches!(self, Self::ClockJumpOrigin | Self::ClockJumpRecipient)
    }

    pub(super) fn is_suspension(self) -> bool {
        matches!(self, Self::SuspendOrigin | Self::SuspendRecipient | Self::QuorumSuspendOrigin)
    }

    pub(super) fn is_block(self) -> bool {
        matches!(self, Self::BlockOrigin | Self::BlockRecipient)
    }

    /// Whether some hubs have no session with each other while it lasts.
    pub(super) fn cuts_connections(self) -> bool {
        self.is_outage()
            || self.is_clock_jump()
            || self.is_suspension()
            || self.is_block()
            || self == Self::UnsignedOrigin
    }

    /// Whether it is a policy by which LU admits less.
    pub(super) fn limits_admission(self) -> bool {
        matches!(self, Self::Review | Self::Refusal | Self::Rejection)
    }

    /// Whether a hub keeps new versions out of its outputs while it lasts.
    pub(super) fn sets_versions_aside(self) -> bool {
        self.has_quarantine() || self.is_full_disk()
    }

    pub(super) fn needs_second_person(self) -> bool {
        matches!(self, Self::Approval | Self::ApprovalAfterRestore | Self::Denial)
    }

    pub(super) fn lets_versions_wait(self) -> bool {
        self.needs_second_person() || self == Self::Hold
    }

    pub(super) fn has_national_rules(self) -> bool {
        self.lets_versions_wait() || matches!(self, Self::Recall | Self::StandingRule)
    }

    /// Whether the hub loses what has happened since the beginning.
    pub(super) fn is_restore(self) -> bool {
        use Disturbance::*;
        matches!(self, RestoreOrigin | RestoreRecipient | RestoreOriginEarly | RestoreRecipientAlone)
            || self.is_dead_token()
    }

    pub(super) fn is_dead_token(self) -> bool {
        matches!(self, Self::DeadTokenOrigin | Self::DeadTokenRecipient)
    }

    pub(super) fn is_full_disk(self) -> bool {
        matches!(self, Self::FullDiskOrigin | Self::FullDiskRecipient)
    }

    pub(super) fn is_breach(self) -> bool {
        matches!(self, Self::BreachOrigin | Self::BreachRecipient)
    }

    pub(super) fn has_quarantine(self) -> bool {
        self == Self::QuarantineOrigin || self.is_breach()
    }
}

/// A step that makes no sense in its place is skipped, so every part of a sequence is a sequence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Act(Object, Action),
    /// Ends the disturbances before it, if any.
    Begin(Disturbance),
    /// Begins a second disturbance while the first lasts.
    Meanwhile(Disturbance),
    /// Ends the disturbance that began last.
    End,
    /// Ends the first of two disturbances, while the second lasts.
    EndFirst,
}

impl Step {
    /// The disturbance that it begins.
    pub(super) fn begun(self) -> Option<Disturbance> {
        if let Self::Begin(disturbance) | Self::Meanwhile(disturbance) = self { Some(disturbance) } else { None }
    }
}

/// The word for a value in the text form.
pub(super) fn to_word(value: &impl ValueEnum) -> String {
    value.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
}

fn from_word<T: ValueEnum>(word: &str) -> Result<T> {
    T::from_str(word, false).map_err(Error::msg)
}

impl fmt::Display for Object {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { number, format, size, channel, first_label, partner } = self;
        write!(
            f,
            "{number} {} {} {} {} {}",
            to_word(format),
            to_word(size),
            to_word(channel),
            to_word(first_label),
            to_word(partner)
        )
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Act(object, action) => write!(f, "{} {object}", to_word(action)),
            Self::Begin(disturbance) => write!(f, "begin {}", to_word(disturbance)),
            Self::Meanwhile(disturbance) => write!(f, "meanwhile {}", to_word(disturbance)),
            Self::End => write!(f, "end"),
            Self::EndFirst => write!(f, "end-first"),
        }
    }
}

impl FromStr for Step {
    type Err = Error;

    fn from_str(line: &str) -> Result<Self> {
        match Vec::from_iter(line.split_whitespace())[..] {
            ["end"] => Ok(Self::End),
            ["end-first"] => Ok(Self::EndFirst),
            ["meanwhile", disturbance] => Ok(Self::Meanwhile(from_word(disturbance)?)),
            ["begin", disturbance] => Ok(Self::Begin(from_word(disturbance)?)),
            [action, number, format, size, channel, first_label, partner] => {
                let object = Object {
                    number: number.parse()?,
                    format: from_word(format)?,
                    size: from_word(size)?,
                    channel: from_word(channel)?,
                    first_label: from_word(first_label)?,
                    partner: from_word(partner)?,
                };
                Ok(Self::Act(object, from_word(action)?))
            }
            _ => bail!("`{line}` is not a step"),
        }
    }
}
