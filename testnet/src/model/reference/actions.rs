//! What each action does to an object. `None` means that it is not possible in this state or format.

use std::collections::{BTreeMap, BTreeSet};

use clap::ValueEnum;

use super::operation::Operation;
use super::state::{Admission, Content, Destruction, FalsePositive, ObjectState, Situation, Text};
use super::version::{Indicator, Label, Reader, TERM_S, Version, Visibility};
use crate::model::marker::Marker;
use crate::model::step::{Action, Channel, Disturbance, FirstLabel, Format, Member, Object};

const FIRST_VALUES: usize = 4;
/// A STIX bundle is the next version only if it keeps half of its objects.
const VALUES_MIN: usize = 2;

impl ObjectState {
    /// Models the first publish of an object. Returns `None` if its channel cannot send its format or labels.
    pub(super) fn create_by_first_publish(object: Object, situation: &Situation) -> Option<(Self, Operation)> {
        let is_possible = match (object.channel, object.format) {
            (Channel::Api, Format::Misp | Format::List) => object.first_label == FirstLabel::Green,
            (Channel::Command, Format::List) => object.first_label != FirstLabel::Mixed,
            (Channel::Command, _) | (Channel::Console, Format::Misp) => true,
            (Channel::Api | Channel::Console, _) => false,
        };
        some_if(is_possible)?;

        // Unshared STIX and feeds keep all their readers.
        let can_be_kept =
            object.channel == Channel::Command && matches!(object.format, Format::Misp | Format::MispObjects);
        some_if(can_be_kept || object.first_label != FirstLabel::Kept)?;

        let can_be_for_group = object.channel == Channel::Command && situation.can_release_to_group();
        some_if(can_be_for_group || object.first_label != FirstLabel::Group)?;

        let mut version = build_empty_version(object, situation.now);
        let mut state = Self::new(object, &version);

        for position in 0..FIRST_VALUES {
            let is_stricter = object.first_label == FirstLabel::Mixed && position == 1;
            let label = if is_stricter { Label::Amber } else { version.label };
            state.add_value(&mut version, label);
        }

        let operation = state.publish(version, situation);
        Some((state, operation))
    }

    fn new(object: Object, version: &Version) -> Self {
        Self {
            object,
            markers: BTreeMap::new(),
            current: version.clone(),
            last_file: version.clone(),
            sent_at: version.time,
            is_withdrawn: false,
            holders: BTreeSet::new(),
            is_record_lost: false,
            admission: Admission::Admitted,
            is_kept_out_of_lu: false,
            destruction: Destruction::NotAsked,
            is_file_forgotten: false,
            may_have_lost_version: false,
            left_out: BTreeSet::new(),
            texts: BTreeMap::new(),
            case_name: None,
            shared: Default::default(),
            earlier_shared: Default::default(),
            fallback: None,
            waiting: None,
            is_kept: object.first_label == FirstLabel::Kept,
            erased: BTreeSet::new(),
            false_positives: BTreeMap::new(),
            sightings: BTreeMap::new(),
            notices: BTreeMap::new(),
        }
    }

    /// Applies a test action, such as editing or withdrawing, to the model that predicts what hubs should serve of
    /// one object. Returns the operation that does the same at the real hubs, so that both can be compared. Returns
    /// `None` if the action is not possible now; the state may then be half changed, and must be discarded.
    pub(super) fn apply_action(&mut self, action: Action, situation: &Situation) -> Option<Operation> {
        some_if(self.can_attempt(action, situation) && self.fits_national_rules(action, situation))?;
        some_if(self.fits_group(action, situation))?;

        // All actions on one value take the first, so that they affect each other.
        let first = *self.current.values.keys().next()?;

        match action {
            // These may be tried even after a withdrawal.
            Action::Publish => Some(self.publish_again(situation)),
            Action::Edit => self.replace_last_value_and_publish(self.current.label, situation),
            Action::EditWithRed => self.publish_edit_with_red_value(situation),
            Action::Share => self.add_values_to_shared_feed(first, situation),
            Action::ConfirmDestruction => self.confirm_destruction(situation),
            Action::Alert => self.send_alert(situation),
            Action::AllClear => self.clear_alert(situation),
            Action::Advisory => self.publish_advisory(situation),

            // The remaining actions need an object that is not withdrawn.
            _ if self.is_withdrawn => None,
            Action::EditUnaddressed | Action::RaiseUnaddressed => self.publish_without_terms(action, first, situation),
            Action::AddRecipient => self.republish_with_added_recipient(situation),
            Action::Note => self.record_partner_text(Content::Note, Some(first), situation).map(Operation::Note),
            Action::Comment => {
                self.record_partner_text(Content::Comment, Some(first), situation).map(Operation::Comment)
            }
            Action::CaseEntry => self.add_to_case(first, situation),
            Action::FalsePositive => self.report_false_positive(first, situation),
            Action::Sighting => self.report_sighting(first, situation),
            Action::Inquiry => self.ask_and_answer(first, situation),

            // Taking content back: the whole object, for the given reason, or one value in it.
            Action::WithdrawError => self.withdraw("error", situation),
            Action::WithdrawPersonal => {
                self.schedule_destruction(situation);
                self.withdraw("personal-data", situation)
            }
            Action::Erase => self.erase_at_origin(first, situation),
            Action::EraseAtRecipient => self.erase_at_recipient(first, situation),
            Action::EraseFromCase => self.erase_from_case(situation),

            // Each of these publishes a new version with one more restriction.
            Action::RaiseObject
            | Action::RaiseToRed
            | Action::RaiseValue
            | Action::FewerRecipients
            | Action::RemoveValue
            | Action::Embargo
            | Action::Expire => self.publish_stricter_version(action, first, situation),
        }
    }

    /// Whether the object has not expired, and its owner still has what the action needs.
    fn can_attempt(&self, action: Action, situation: &Situation) -> bool {
        if self.current.has_expired(situation.now) {
            return false;
        }

        // MISP's API edits the stored event, and says so if a restore has lost some of it.
        let can_edit = !self.object.uses_misp_api() || self.holders.contains(&Member::At);

        // An erasure withdraws the earlier editions. If the edition with the rest is lost without a trace, the feed
        // counts as withdrawn (`docs/guides/recovery.md`).
        let is_lost_without_trace = self.is_record_lost && self.holders.is_empty();
        let has_erasure = self.erased.iter().any(|(member, _)| *member == Member::At);
        let has_feed_ended = self.object.format == Format::List && is_lost_without_trace && has_erasure;

        (can_edit && !has_feed_ended)
            || matches!(action, Action::WithdrawError | Action::WithdrawPersonal | Action::Share)
    }

    /// Makes a version with a new TLP:RED value.
    fn publish_edit_with_red_value(&mut self, situation: &Situation) -> Option<Operation> {
        some_if(self.object.format != Format::List && self.object.channel != Channel::Api)?;
        // A hub that loses or refuses this version cannot tell the new value from a raised one.
        self.stop_requiring_quotes_and_reports();
        self.replace_last_value_and_publish(Label::Red, situation)
    }

    fn add_value(&mut self, version: &mut Version, label: Label) {
        let marker = self.register_new_marker(Content::Value, version.time);
        version.values.insert(marker, Indicator { label, modified: version.time });
    }

    fn next_version(&self, situation: &Situation) -> Version {
        // A file has a MISP object only for each of its values.
        Version { time: situation.now, emptied_label: None, inherited_ceiling: None, ..self.current.clone() }
    }

    fn publish(&mut self, mut version: Version, situation: &Situation) -> Operation {
        self.address_group(&mut version, situation);
        let needs_recipients = version.to.is_empty() && version.labels().any(|label| label > Label::Green);
        if needs_recipients && self.object.channel != Channel::Api && self.object.first_label != FirstLabel::Kept {
            version.to = [Member::Lu, Member::Ee].into();
        }

        let corrects_lost_version = self.is_withdrawn && self.may_have_lost_version;
        self.is_record_lost &= version.time == self.current.time;
        self.is_file_forgotten &= version.time == self.current.time;
        self.last_file = version.clone();
        self.set_current_version_and_holders(version.clone(), situation);
        if corrects_lost_version { Operation::CorrectLostVersion(version) } else { Operation::Publish(version) }
    }

    /// Makes a version the current one, and decides which hubs must get it.
    fn set_current_version_and_holders(&mut self, mut version: Version, situation: &Situation) {
        self.apply_national_rules(&mut version, situation);

        // A report without the label of a comment leaves it out (`docs/guides/console.md`).
        if version.strictest_label_at(self.object.partner) < self.current.strictest_label_at(self.object.partner) {
            self.stop_requiring_texts_of_kind(Content::Comment);
        }

        // LU is the recipient that is disturbed. The policy that it then adopts admits nothing above TLP:GREEN.
        let is_filtered = version.strictest_label_at(Member::Lu) > Some(Label::Green);
        self.admission = match situation.ongoing[..] {
            _ if !is_filtered || !situation.has_any(Disturbance::limits_admission) => Admission::Admitted,
            [(Disturbance::Review, _)] => Admission::Held,
            _ => Admission::Refused,
        };
        let is_new = version.time == situation.now;
        self.is_kept_out_of_lu =
            is_new && self.admission != Admission::Admitted && situation.can_admit_from_origin(Member::Lu);
        self.holders = Self::find_required_recipient_hubs(&version, situation, is_filtered);

        self.current = version;
        self.sent_at = situation.now;
        self.is_withdrawn = false;
        self.destruction = Destruction::NotAsked;
    }

    /// The hubs that must get a new version. `is_filtered` says that LU's stricter policy would not admit it.
    fn find_required_recipient_hubs(version: &Version, situation: &Situation, is_filtered: bool) -> BTreeSet<Member> {
        // A hub is sent what it has missed, but never TLP:RED.
        let is_shut_out = situation.has(Disturbance::BlockRecipient) || situation.has(Disturbance::SuspendRecipient);
        let is_missed = is_shut_out && version.strictest_label_at(Member::Lu) == Some(Label::Red);
        let is_refused = is_filtered && situation.has_any(Disturbance::limits_admission);
        let reaches_lu = !is_missed && !is_refused;

        let members = Member::value_variants().iter().copied();
        members
            .filter(|member| version.strictest_label_at(*member).is_some() && (reaches_lu || *member != Member::Lu))
            .collect()
    }

    fn publish_again(&mut self, situation: &Situation) -> Operation {
        let file = self.last_file.clone();

        // The file may become a next version, about which LU decides afresh.
        self.is_kept_out_of_lu &= !self.is_file_forgotten && file == self.current;

        // A list with an erased value becomes a new edition without it, which a hub with a full disk has to wait for.
        let has_erased_value = file.values.keys().any(|value| self.erased.contains(&(Member::At, *value)));
        if has_erased_value && self.object.format == Format::List && situation.has_full_disk(Member::Lu) {
            self.sent_at = situation.now;
        }

        // Like MISP, the API refuses an edit that is not newer.
        let needs_newer = self.object.uses_misp_api();
        if self.is_withdrawn || needs_newer || file != self.current || !self.holders.contains(&Member::At) {
            return Operation::PublishStale(file);
        }

        // A hub that has lost or missed the version gets it now. One that has refused it does not decide again.
        // A file that the origin has forgotten is a new version, which meets the disturbance like any other.
        let states_no_version = matches!(self.object.format, Format::List | Format::Stix);
        let is_new_version = std::mem::take(&mut self.is_file_forgotten) && states_no_version;
        let is_delivered = situation.ongoing.is_empty() || is_new_version;
        if is_delivered && !self.is_refused() && self.object.channel != Channel::Api {
            self.set_current_version_and_holders(file.clone(), situation);
        }
        Operation::Publish(file)
    }

    fn is_refused(&self) -> bool {
        self.admission == Admission::Refused
    }

    fn replace_last_value_and_publish(&mut self, new_label: Label, situation: &Situation) -> Option<Operation> {
        // A withdrawn event can be corrected, but a withdrawn feed has ended (`docs/guides/feeds.md`).
        some_if(!self.is_withdrawn || (self.object.format != Format::List && self.object.channel != Channel::Api))?;

        let mut version = self.next_version(situation);
        let last = *version.values.keys().next_back()?;
        version.drop_value(last);
        if self.is_withdrawn {
            self.left_out.extend(version.dropped.keys());
        }
        self.add_value(&mut version, new_label);
        Some(self.publish(version, situation))
    }

    /// A version that states no terms inherits them, and never widens (`docs/reference/publishing.md`).
    fn publish_without_terms(&mut self, action: Action, first: Marker, situation: &Situation) -> Option<Operation> {
        let ceiling = self.find_ceiling()?;
        let mut version = if action == Action::RaiseUnaddressed {
            self.stop_requiring_quotes_and_reports();
            self.build_stricter_version(Action::RaiseValue, first, situation)?
        } else {
            let mut version = self.next_version(situation);
            version.drop_value(*version.values.keys().next_back()?);
            self.add_value(&mut version, self.current.label);
            version
        };

        version.inherited_ceiling = Some(ceiling);
        Some(self.publish(version, situation))
    }

    /// The strictest label that the named hubs have had. `None` unless all of them surely hold it in this version.
    fn find_ceiling(&self) -> Option<Label> {
        let version = &self.current;
        some_if(self.holders.is_superset(&version.to) && self.holders.contains(&Member::At) && !self.is_record_lost)?;

        let ceiling = version.strictest_label_at(*version.to.first()?)?;
        some_if(self.erased.is_empty() && version.dropped.values().all(|value| value.label <= ceiling))?;
        Some(ceiling)
    }

    fn republish_with_added_recipient(&mut self, situation: &Situation) -> Option<Operation> {
        let mut version = self.current.clone();
        some_if(
            version == self.last_file && self.holders.contains(&Member::At) && self.object.channel != Channel::Api,
        )?;
        some_if(situation.ongoing.is_empty() && !self.is_refused())?;
        some_if(version.embargo_until.is_none() && version.labels().any(|label| label > Label::Green))?;
        some_if(version.inherited_ceiling.is_none())?;
        some_if(!version.only && version.to.insert(self.object.other_recipient()))?;
        Some(self.publish(version, situation))
    }

    /// Makes the stricter version that `action` asks for, or returns `None` if it is not possible. `first` is the
    /// object's first value.
    fn publish_stricter_version(&mut self, action: Action, first: Marker, situation: &Situation) -> Option<Operation> {
        let version = self.build_stricter_version(action, first, situation)?;

        // A system's account has no access to TLP:RED.
        some_if(self.object.channel != Channel::Api || version.labels().all(|label| label < Label::Red))?;

        if action != Action::RemoveValue {
            self.stop_requiring_quotes_and_reports();
        }
        if self.can_correct_in_console(action, situation) {
            self.set_current_version_and_holders(version.clone(), situation);
            return Some(Operation::Correct(version));
        }
        Some(self.publish(version, situation))
    }

    /// The console's editor makes only some changes, and needs the origin's copy and its record of the recipients.
    fn can_correct_in_console(&self, action: Action, situation: &Situation) -> bool {
        let has_rules = situation.has_any(Disturbance::has_national_rules);
        if has_rules || self.current.is_limited || self.current.inherited_ceiling.is_some() {
            return false;
        }

        let fits_editor = matches!(action, Action::RaiseObject | Action::RaiseToRed | Action::RemoveValue);
        let has_origin_copy = !self.is_record_lost && self.holders.contains(&Member::At);
        self.object.channel == Channel::Console && fits_editor && has_origin_copy
    }

    /// Builds the next version of a test object with one more restriction, to check that hubs stop serving what it
    /// no longer allows. Actions on a single value apply to `first`. Returns `None` if the restriction is in place
    /// already, or if the object's format or the channel through which it is published cannot express it.
    fn build_stricter_version(&self, action: Action, first: Marker, situation: &Situation) -> Option<Version> {
        let Object { format, channel, partner, .. } = self.object;
        let is_misp = matches!(format, Format::Misp | Format::MispObjects);
        let mut version = self.next_version(situation);

        match action {
            // A stricter TLP label, for the whole object or for one value.
            Action::RaiseObject => version.raise_label(version.label.next_stricter()?),
            Action::RaiseToRed if version.label != Label::Red => version.raise_label(Label::Red),
            Action::RaiseValue if format != Format::List => {
                let label = version.values[&first].label.next_stricter()?;
                version.values.insert(first, Indicator { label, modified: version.time });
            }

            // Fewer readers (only the hub `partner`), or less to read.
            Action::FewerRecipients if !version.only && channel != Channel::Api => {
                version.only = true;
                version.is_for_group = false;
                version.to = [partner].into();
                // Touch one value, because a STIX bundle with unchanged content would count as the same version.
                version.values.get_mut(&first)?.modified = version.time;
            }
            Action::RemoveValue if version.values.len() > VALUES_MIN => version.drop_value(first),

            // Limits in time: not to be released before a date, or to be destroyed by one.
            Action::Embargo if is_misp && version.embargo_until.is_none() => {
                version.embargo_until = Some(situation.now + TERM_S);
            }
            Action::Expire if version.destroy_by.is_none() && channel != Channel::Api => {
                version.destroy_by = Some(situation.now + TERM_S);
            }
            _ => return None,
        }
        Some(version)
    }

    /// After a restriction, texts about the object and reports on its values need not stay.
    pub(super) fn stop_requiring_quotes_and_reports(&mut self) {
        for text in self.texts.values_mut().filter(|text| text.quoted.is_some()) {
            text.holders.clear();
        }
        self.false_positives.values_mut().for_each(|report| *report = FalsePositive::Uncertain);
        self.sightings.clear();
    }

    fn stop_requiring_texts_of_kind(&mut self, content: Content) {
        for (_, text) in self.texts.iter_mut().filter(|(marker, _)| self.markers[marker].0 == content) {
            text.holders.clear();
        }
    }

    fn withdraw(&mut self, class: &'static str, situation: &Situation) -> Option<Operation> {
        // What is only queued goes to nobody, so nobody need give a receipt.
        if situation.is_queued(self.sent_at) {
            self.holders.retain(|holder| *holder == Member::At);
        }
        if let Some(waiting) = &self.waiting {
            self.holders = waiting.holders.iter().copied().chain([Member::At]).collect();
        }
        some_if(!self.holders.is_empty())?;
        self.is_withdrawn = true;
        self.stop_requiring_quotes_and_reports();
        Some(Operation::Withdraw { class })
    }

    fn erase_at_origin(&mut self, value: Marker, situation: &Situation) -> Option<Operation> {
        some_if(self.holders.contains(&Member::At) && self.current.values.len() > VALUES_MIN)?;

        let mut version = self.next_version(situation);
        version.inherited_ceiling = self.current.inherited_ceiling;
        let erased_label = version.values.remove(&value).map(|indicator| indicator.label);
        if self.object.format == Format::MispObjects {
            version.emptied_label = self.current.emptied_label.max(erased_label);
        }
        self.set_current_version_and_holders(version, situation);
        self.stop_requiring_former_member(situation);
        self.erased.insert((Member::At, value));
        self.stop_requiring_quotes_and_reports();
        Some(Operation::Erase(Member::At, value))
    }

    fn erase_at_recipient(&mut self, value: Marker, situation: &Situation) -> Option<Operation> {
        let member = self.object.other_recipient();
        some_if(self.can_read(member, value, Label::Red, situation) && !self.shared.values.contains(&value))?;
        self.erased.insert((member, value));
        Some(Operation::Erase(member, value))
    }

    fn erase_from_case(&mut self, situation: &Situation) -> Option<Operation> {
        let name = self.case_name?;
        some_if(situation.can_admit_from_origin(Member::Lu) && self.erased.insert((Member::At, name)))?;
        // Other hubs are not told the name, so all entries go. The plan says so (`docs/guides/personal-data.md`).
        self.stop_requiring_texts_of_kind(Content::CaseEntry);
        Some(Operation::Erase(Member::At, name))
    }

    fn report_false_positive(&mut self, value: Marker, situation: &Situation) -> Option<Operation> {
        some_if(self.can_read(self.object.partner, value, Label::Amber, situation))?;
        let label = self.current.values[&value].label;
        self.false_positives.insert(value, FalsePositive::Reported { time: situation.now, label });
        Some(Operation::FalsePositive(value))
    }

    fn add_values_to_shared_feed(&mut self, first: Marker, situation: &Situation) -> Option<Operation> {
        let member = self.object.other_recipient();
        some_if(situation.is_active(member) && !situation.has_full_disk(member))?;

        // A value of its own keeps the feed from being a copy of the object, or empty after an erasure.
        let own = self.register_new_marker(Content::Value, situation.now);
        let mut values = BTreeSet::from([first, own]);
        values.extend(self.current.dropped.keys());
        values.retain(|value| !self.erased.contains(&(member, *value)) && !self.left_out.contains(value));
        self.shared.values.extend(values);

        self.shared.holders = [member].into();
        if situation.can_receive_from_origin(Member::Lu) {
            self.shared.holders.extend(Member::value_variants());
        }
        Some(Operation::Share(self.shared.values.clone()))
    }

    pub(super) fn can_read(&self, member: Member, value: Marker, ceiling: Label, situation: &Situation) -> bool {
        let reader = Reader {
            member,
            ceiling,
            sees_kept: Visibility::Must,
            may_read_embargoed: true,
            is_for_detection: false,
            finds_leftovers: false,
        };
        let is_up_to_date = situation.can_admit_from_origin(member) || self.sent_at < situation.since;
        situation.is_active(member)
            && is_up_to_date
            && !self.erased.contains(&(member, value))
            && self.decide_visibility_in_current_version(value, reader, situation) == Visibility::Must
    }

    pub(super) fn record_partner_text(
        &mut self,
        content: Content,
        quoted: Option<Marker>,
        situation: &Situation,
    ) -> Option<String> {
        let author = self.object.partner;
        let label = self.current.strictest_label_at(author)?;
        some_if(label < Label::Red && situation.can_admit_from_origin(author))?;
        some_if(quoted.is_none_or(|value| self.can_read(author, value, Label::Amber, situation)))?;

        let holders = if content == Content::Comment { [author].into() } else { [author, Member::At].into() };
        if content == Content::Comment {
            // An entry of the draft has one comment.
            self.stop_requiring_texts_of_kind(Content::Comment);
        }
        let marker = self.register_new_marker(content, situation.now);
        self.texts.insert(marker, Text { author, quoted, label, written_at: situation.now, holders });
        Some(marker.to_remark(quoted))
    }

    fn add_to_case(&mut self, first: Marker, situation: &Situation) -> Option<Operation> {
        let text = self.record_partner_text(Content::CaseEntry, Some(first), situation)?;
        if self.case_name.is_some() {
            return Some(Operation::CaseEntry { text, new_case: None });
        }

        let name = self.register_new_marker(Content::CaseName, situation.now);
        self.case_name = Some(name);
        let plain_text = self.record_partner_text(Content::CaseEntry, None, situation)?;
        Some(Operation::CaseEntry { text, new_case: Some((name, plain_text)) })
    }
}

/// The first version of an object with its label and recipients, but no values yet.
fn build_empty_version(object: Object, time: i64) -> Version {
    let (label, to) = match object.first_label {
        FirstLabel::Green => (Label::Green, BTreeSet::new()),
        FirstLabel::Mixed => (Label::Green, [object.partner].into()),
        FirstLabel::Amber => (Label::Amber, [Member::Lu, Member::Ee].into()),
        FirstLabel::Kept | FirstLabel::Group => (Label::Amber, BTreeSet::new()),
        FirstLabel::Red => (Label::Red, [Member::Lu, Member::Ee].into()),
    };
    Version {
        time,
        label,
        values: BTreeMap::new(),
        dropped: BTreeMap::new(),
        emptied_label: None,
        to,
        only: false,
        is_for_group: object.first_label == FirstLabel::Group,
        inherited_ceiling: None,
        is_limited: false,
        has_standing_rule: false,
        embargo_until: None,
        destroy_by: None,
    }
}

fn some_if(condition: bool) -> Option<()> {
    condition.then_some(())
}
