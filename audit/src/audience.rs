//! Checks that the key of each view (an object as filtered for some recipients) went to exactly the hubs that policy permitted.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;

use cresset_protocol::envelope::{Addressing, EnvelopeHeader, KeyGrantShare, RelayScope};
use cresset_protocol::ids::{AudienceId, ConsortiumId, HubId, LogId};

use crate::facts::intern_hub_set;
use crate::finding::Findings;
use crate::formatting::format_error;
use crate::verdict::Verdict;
use crate::views::PermittedView;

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

        let members = share.members.into_iter().filter(|hub| Some(*hub) != self.origin).collect();
        let members = intern_hub_set(&mut self.interned, members);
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

        let possible_recipients =
            intern_hub_set(&mut self.interned, permitted.iter().flat_map(|view| &view.hubs).copied().collect());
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

        let Some(decided) = view.permitted.iter().find(|permitted| permitted.hubs == **members) else {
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
                let message = format!("NOT-REPLAYED: its audience cannot be checked: {}", format_error(&error));
                findings.of_leaf(Verdict::Incomplete, &self.log, index, message);
                None
            }
        }
    }
}
