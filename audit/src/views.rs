//! Checks that the views of a RELEASE (the object as filtered for some recipients) were published as policy permitted,
//! and that the key of each went to exactly the permitted hubs.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;

use cresset_policy::ReleaseAudit;
use cresset_protocol::envelope::{Addressing, EnvelopeHeader, KeyGrantShare, RelayScope};
use cresset_protocol::ids::{AudienceId, ConsortiumId, HubId, LeafIndex, LogId};
use cresset_protocol::log::leaf::LeafKind;
use cresset_protocol::log::private::{PublishAudit, ReleaseShare};
use cresset_protocol::object::marking::{Pap, Tlp};
use cresset_protocol::object::publish_share::PublishShare;

use crate::facts::intern;
use crate::formatting::format_error;
use crate::verdict::{Findings, Verdict};

#[derive(Clone)]
pub(crate) struct PermittedView {
    tlp: Tlp,
    pap: Pap,
    /// The widest set of hubs that may relay the encrypted view.
    relay: RelayScope,
    hubs: Arc<BTreeSet<HubId>>,
}

impl PermittedView {
    fn list_from_decision_table(table: &ReleaseAudit) -> Vec<Self> {
        let view = |classes: Vec<u32>, hubs: Vec<HubId>| {
            let markings = classes.iter().filter_map(|class| table.classes.get(*class as usize));
            let (tlp, pap) =
                markings.map(|class| (class.tlp, class.pap)).reduce(|a, b| (a.0.max(b.0), a.1.max(b.1)))?;
            let relay = classes.iter().filter_map(|class| table.relay.get(*class as usize)).min()?;
            Some(Self { tlp, pap, relay: (*relay).into(), hubs: Arc::new(hubs.into_iter().collect()) })
        };
        let groups = table.groups_of_recipients().into_iter();
        groups.filter_map(|(classes, hubs)| view(classes.into_keys().collect(), hubs)).collect()
    }

    /// TLP:RED views go directly to named hubs and are logged as PRIVATE leaves. All others use an audience key.
    fn leaf_kind(&self) -> LeafKind {
        if self.tlp == Tlp::Red { LeafKind::Private } else { LeafKind::Publish }
    }
}

fn collect_hubs(views: &[PermittedView]) -> Cow<'_, BTreeSet<HubId>> {
    match views {
        [only] => Cow::Borrowed(&only.hubs),
        _ => Cow::Owned(views.iter().flat_map(|view| view.hubs.iter().copied()).collect()),
    }
}

/// A RELEASE whose PUBLISH leaves are still to come.
pub(crate) struct OpenRelease {
    pub(crate) index: LeafIndex,
    pub(crate) share: ReleaseShare,
    /// `None` if the bundle lacks the decision table.
    views: Option<Vec<PermittedView>>,
    /// The hubs that receive any of them.
    pub(crate) recipients: Option<BTreeSet<HubId>>,
    /// The number of views seen so far.
    published: u32,
    /// How many of those views were logged as PRIVATE leaves.
    direct: u32,
}

impl OpenRelease {
    pub(crate) fn new(index: LeafIndex, share: ReleaseShare, table: Option<&ReleaseAudit>) -> Self {
        let views = table.map(PermittedView::list_from_decision_table);
        let recipients = views.as_deref().map(|views| collect_hubs(views).into_owned());
        Self { index, share, views, recipients, published: 0, direct: 0 }
    }

    /// Counts one PUBLISH and returns the permitted views that it matches. Empty if the decision table is missing.
    pub(crate) fn count_and_match_publish(
        &mut self,
        share: &PublishShare,
        audit: &PublishAudit,
        kind: LeafKind,
    ) -> Result<Vec<PermittedView>, &'static str> {
        self.increment_published_view_counts(kind);

        if (share.uuid, share.version) != (self.share.uuid, self.share.version) {
            return Err("its RELEASE is for another object");
        }
        if share.marking.tlp > audit.strictest.tlp || share.marking.pap > audit.strictest.pap {
            return Err("the view is marked more strictly than its object");
        }
        self.find_permitted_views(share, kind)
    }

    /// Returns the permitted views that have the marking of `share`, if they belong in this `kind` of leaf.
    fn find_permitted_views(&self, share: &PublishShare, kind: LeafKind) -> Result<Vec<PermittedView>, &'static str> {
        let Some(views) = &self.views else { return Ok(Vec::new()) };
        let has_same_marking = |view: &&PermittedView| (view.tlp, view.pap) == (share.marking.tlp, share.marking.pap);
        let permitted: Vec<PermittedView> = views.iter().filter(has_same_marking).cloned().collect();

        // Views with the same marking need the same kind of leaf, so the first stands for all.
        match permitted.first() {
            None => Err("its RELEASE permits no view of this marking"),
            Some(view) if view.leaf_kind() == kind => Ok(permitted),
            Some(_) if kind == LeafKind::Publish => Err("a TLP:RED view was published under an audience key"),
            Some(_) => Err("a view below TLP:RED is logged as a PRIVATE leaf, which hides its audience"),
        }
    }

    /// Counts an undisclosed leaf as a PUBLISH if the release still expects one of this kind. Returns the candidate views.
    pub(crate) fn count_and_match_unopened_view(&mut self, kind: LeafKind) -> Option<Vec<PermittedView>> {
        if self.count_outstanding_views() == 0 {
            return None;
        }

        let views = self.views.as_ref()?;
        let permitted: Vec<PermittedView> = views.iter().filter(|view| view.leaf_kind() == kind).cloned().collect();
        let seen = if kind == LeafKind::Private { self.direct } else { self.published - self.direct };
        if permitted.len() <= seen as usize {
            return None;
        }

        self.increment_published_view_counts(kind);
        Some(permitted)
    }

    pub(crate) fn count_outstanding_views(&self) -> u32 {
        self.share.views.saturating_sub(self.published)
    }

    fn increment_published_view_counts(&mut self, kind: LeafKind) {
        self.published = self.published.saturating_add(1);
        self.direct = self.direct.saturating_add(u32::from(kind == LeafKind::Private));
    }
}

/// The permitted recipients of each view, by leaf index. `None` means unknown; a separate finding then reports why.
pub(crate) type RecipientsByView = BTreeMap<u64, Option<Rc<BTreeSet<HubId>>>>;

pub(crate) struct AudienceChecker {
    consortium: ConsortiumId,
    log: LogId,
    /// `None` if no roster lists the log.
    origin: Option<HubId>,
    /// The members of each audience (the hubs that share one encryption key), excluding the log's own hub.
    grants: BTreeMap<AudienceId, Rc<BTreeSet<HubId>>>,
    /// PUBLISH records that were logged before their KEYGRANT, as urgent ones can be. They are checked at the end of the log.
    before_grant: Vec<AudienceView>,
    recipients: RecipientsByView,
    /// Deduplicated hub sets: a million views share only a handful of audiences.
    interned: BTreeSet<Rc<BTreeSet<HubId>>>,
    confirmed: u64,
}

/// A per-recipient view, encrypted with a key that all its recipients (the audience) share.
struct AudienceView {
    index: u64,
    audience: AudienceId,
    relay: RelayScope,
    permitted: Vec<PermittedView>,
}

impl AudienceChecker {
    pub(crate) fn new(consortium: ConsortiumId, log: LogId, origin: Option<HubId>) -> Self {
        Self {
            consortium,
            log,
            origin,
            grants: BTreeMap::new(),
            before_grant: Vec::new(),
            recipients: RecipientsByView::new(),
            interned: BTreeSet::new(),
            confirmed: 0,
        }
    }

    pub(crate) fn check_and_record_key_grant(
        &mut self,
        index: u64,
        header: Option<&[u8]>,
        share: KeyGrantShare,
        findings: &mut Findings,
    ) {
        let Some(header) = header.and_then(|wire| self.decode_header_or_report(index, wire, findings)) else { return };
        if !matches!(header.terms().addressing, Addressing::Grant { audience, .. } if audience == share.audience) {
            let message = "KEYGRANT and its header name different audiences";
            return findings.of_leaf(Verdict::Invalid, &self.log, index, message);
        }

        let members: BTreeSet<HubId> = share.members.into_iter().filter(|hub| Some(*hub) != self.origin).collect();
        let members = intern(&mut self.interned, members);
        if *self.grants.entry(share.audience).or_insert_with(|| members.clone()) != members {
            findings.of_leaf(Verdict::Invalid, &self.log, index, "an audience key is granted again, to other hubs");
        }
    }

    /// Records that a leaf publishes a per-recipient view, with its recipients still unknown.
    pub(crate) fn record_view(&mut self, index: u64) {
        self.recipients.insert(index, None);
    }

    /// Checks that a view matches one of `permitted`. TLP:RED views have no header in the log, so only receipts can check them.
    pub(crate) fn check_and_record_view(
        &mut self,
        index: u64,
        header: Option<&[u8]>,
        permitted: Vec<PermittedView>,
        findings: &mut Findings,
    ) {
        if permitted.is_empty() || self.origin.is_none() {
            return;
        }

        let hubs = collect_hubs(&permitted);
        let possible_recipients =
            self.interned.get(&*hubs).cloned().unwrap_or_else(|| intern(&mut self.interned, hubs.into_owned()));
        self.recipients.insert(index, Some(possible_recipients));

        if let Some(header) = header {
            self.check_or_defer_view_audience(index, header, permitted, findings);
        }
    }

    /// Checks the audience in a view's envelope header, or defers that until the audience's key grant is seen.
    fn check_or_defer_view_audience(
        &mut self,
        index: u64,
        wire: &[u8],
        permitted: Vec<PermittedView>,
        findings: &mut Findings,
    ) {
        let Some(header) = self.decode_header_or_report(index, wire, findings) else { return };
        let Addressing::Audience { audience } = header.terms().addressing else {
            let message = "the envelope header of this PUBLISH is not addressed to an audience";
            return findings.of_leaf(Verdict::Invalid, &self.log, index, message);
        };

        let view = AudienceView { index, audience, relay: header.terms().relay, permitted };
        if self.grants.contains_key(&audience) {
            self.check_and_record_audience(&view, findings)
        } else {
            self.before_grant.push(view)
        }
    }

    /// Checks views logged before their key grant. Returns each view's recipients, and how many audiences matched their decision.
    pub(crate) fn finish_checks_and_take_recipients(
        &mut self,
        period: &Range<u64>,
        findings: &mut Findings,
    ) -> (RecipientsByView, u64) {
        for view in std::mem::take(&mut self.before_grant) {
            // Outside the audited period, the bundle may omit the KEYGRANT record.
            if period.contains(&view.index) || self.grants.contains_key(&view.audience) {
                self.check_and_record_audience(&view, findings);
            }
        }
        (std::mem::take(&mut self.recipients), self.confirmed)
    }

    fn check_and_record_audience(&mut self, view: &AudienceView, findings: &mut Findings) {
        let mut report = |verdict, message: &str| findings.of_leaf(verdict, &self.log, view.index, message);
        let Some(members) = self.grants.get(&view.audience) else {
            return report(Verdict::Incomplete, "the KEYGRANT of this view is not shown, so its audience is unknown");
        };

        let Some(decided) = view.permitted.iter().find(|permitted| *permitted.hubs == **members) else {
            let surplus = members.iter().find(|hub| !view.permitted.iter().any(|view| view.hubs.contains(hub)));
            let message = match surplus {
                Some(hub) => format!("the view's audience includes hub {hub}, which its RELEASE does not permit"),
                None => "the view's audience is not the set of hubs that its RELEASE permits".to_owned(),
            };
            return report(Verdict::Invalid, &message);
        };

        if view.relay > decided.relay {
            return report(Verdict::Invalid, "the envelope header lets more hubs relay it than its RELEASE permits");
        }

        self.recipients.insert(view.index, Some(members.clone()));
        self.confirmed += 1;
    }

    fn decode_header_or_report(&self, index: u64, wire: &[u8], findings: &mut Findings) -> Option<EnvelopeHeader> {
        match EnvelopeHeader::from_wire(wire, &self.consortium, &self.log) {
            Ok(header) => Some(header),
            Err(error) => {
                let message = format!("NOT-REPLAYED: its audience cannot be checked: {}", format_error(error));
                findings.of_leaf(Verdict::Incomplete, &self.log, index, message);
                None
            }
        }
    }
}
