//! Determines what may currently be sent, from the roster, the account and operator actions.

use cresset_api::reading::internal_principal;
use cresset_federation::{Partner, PartnerLinkKind, Partners, ReceivingHub};
use cresset_gateway::accounts::AccountIndex;
use cresset_gateway::connector::{AccountPin, AccountPinError};
use cresset_hub::access::{AccountId, Principal, TransferBoundary};
use cresset_hub::log::LocalLog;
use cresset_hub::text::format_utc_time;
use cresset_policy::{Client, ClientKind};
use cresset_protocol::diagnostic::{Diagnostic, Problem};
use cresset_protocol::membership::RosterChain;

use super::config::ExportConfig;
use super::ledger::ExportState;

pub(super) struct ExportPermissions {
    pub(super) principal: Principal,
    pub(super) boundary: TransferBoundary,
    pub(super) link: PartnerLinkKind,
    /// The roster's name for the receiver's consortium.
    pub(super) partner: Option<String>,
    /// Why only withdrawals are sent, if so.
    pub(super) paused: Option<String>,
    /// A problem that an operator must fix.
    pub(super) problem: Option<Problem>,
}

pub(super) struct PermissionInputs<'a> {
    pub(super) config: &'a ExportConfig,
    pub(super) receiver: &'a ReceivingHub,
    pub(super) log: &'a LocalLog,
    pub(super) chain: &'a RosterChain,
    pub(super) accounts: &'a AccountIndex,
    /// The reason if the receiver's own consortium has suspended or removed it.
    pub(super) receiver_suspension: Option<&'a str>,
}

impl PermissionInputs<'_> {
    /// Works out what may now be sent to another consortium, from two settings: the receiver's entry in the roster
    /// (our signed member list), which sets the boundary on what may cross, and the local account that reads the
    /// objects. Valid settings are remembered in `state`, so that withdrawals can still be sent if they later
    /// become invalid.
    pub(super) fn resolve_and_remember_permissions(
        &self,
        state: &mut ExportState,
    ) -> Result<ExportPermissions, Problem> {
        let roster = self.chain.effective();
        let hub = roster.hub(&self.log.me).ok_or_else(|| Problem::new("this hub is not in the roster"))?;

        // The link is either a bridge to a partner, or an air gap to an isolated network.
        let link = PartnerLinkKind::for_hub(hub);

        // The stored boundary changes only while the roster's entry is valid.
        let (partner, roster_problem) = match self.find_and_validate_partner(link, state) {
            Ok(partner) => {
                state.boundary = Some(choose_boundary(link, partner.as_ref()));
                (partner, None)
            }
            Err(problem) => (None, Some(problem)),
        };

        // The entry has never been valid, so there is nothing to fall back on.
        let Some(boundary) = state.boundary else {
            return Err(roster_problem.unwrap_or_default());
        };

        // Look up the account's access rights, and decide whether sending must pause.
        let (principal, account_problem) = self.resolve_and_pin_account(state)?;
        let problem = roster_problem.or(account_problem);
        let paused = self.find_pause_reason(partner.as_ref(), problem.as_ref());

        // Without an enabled account nothing may cross, so all that was sent gets withdrawn.
        Ok(ExportPermissions {
            boundary: if principal.is_some() { boundary } else { TransferBoundary::Closed },
            principal: principal.unwrap_or_else(unprivileged_principal),
            link,
            partner: partner.map(|partner| partner.name),
            paused,
            problem,
        })
    }

    /// Returns the most important reason why only withdrawals may be sent, if there is any.
    fn find_pause_reason(&self, partner: Option<&Partner>, problem: Option<&Problem>) -> Option<String> {
        let ended = partner.filter(|partner| !partner.is_in_force(self.log.now()));
        if let Err(halt) = self.log.check_release_allowed() {
            return Some(halt.to_string());
        }
        if let Some(problem) = problem {
            return Some(problem.message.clone());
        }
        if let Some(partner) = ended {
            return Some(format!("the agreement ended at {}", format_utc_time(partner.until.0)));
        }
        self.receiver_suspension.map(str::to_owned)
    }

    /// Returns the partner's roster entry. Settings cannot bypass it: an entry that names this hub is required if the hub is a
    /// bridge, if the transfer used to be a bridge transfer, or if the roster lists the receiver's consortium.
    fn find_and_validate_partner(
        &self,
        link: PartnerLinkKind,
        state: &ExportState,
    ) -> Result<Option<Partner>, Problem> {
        if self.receiver.consortium == self.log.consortium {
            return Err(Problem::hinted("the key belongs to a hub of this consortium", "use the receiver's key file"));
        }

        let hint = "the officers list partners with `cresset-pki roster next --partner`; check `partner`";
        let invalid = |error| Problem::hinted(error, hint);
        let partners = Partners::from_chain(self.chain).map_err(invalid)?;

        let is_needed = link == PartnerLinkKind::Bridge || matches!(state.boundary, Some(TransferBoundary::Bridge(_)));
        let listed = partners.find_by_consortium(&self.receiver.consortium).map(|partner| &partner.name);
        let name = self.config.partner.as_ref().or(is_needed.then_some(&self.config.name)).or(listed);
        let Some(name) = name else { return Ok(None) };

        let partner = Partners::find_usable_entry(self.chain, name, &self.log.me).map_err(invalid)?;
        if partner.consortium != self.receiver.consortium {
            let message =
                format!("the key belongs to consortium {}, which is not partner `{name}`", self.receiver.consortium);
            return Err(Problem::hinted(message, "use the key file of that partner's hub"));
        }
        Ok(Some(partner))
    }

    /// Resolves the account whose data is sent; `None` if it is revoked. An unknown name may be a typo, so it revokes nothing.
    fn resolve_and_pin_account(
        &self,
        state: &mut ExportState,
    ) -> Result<(Option<Principal>, Option<Problem>), Problem> {
        let pinned = state.account.clone().map(|(setting, id)| AccountPin { setting, id: Some(id) });
        let mut pin = pinned.unwrap_or_default();
        let problem =
            pin.resolve_and_pin(self.accounts, &self.config.account).err().as_ref().map(AccountPinError::problem);
        let Some(id) = pin.id else { return Err(problem.unwrap_or_default()) };

        let account =
            AccountId::parse(&id).and_then(|id| self.accounts.get(&id)).filter(|account| account.is_enabled());
        state.account = Some((pin.setting, id));

        let disabled = || {
            let message =
                format!("the account `{}` is disabled, so all objects sent for it are withdrawn", self.config.account);
            Problem::hinted(message, "enable it with `cresset account enable` to send them again")
        };
        Ok((account.map(|account| account.principal()), problem.or_else(|| account.is_none().then(disabled))))
    }
}

/// Returns the kind of link with the strictest TLP that may cross it.
fn choose_boundary(link: PartnerLinkKind, partner: Option<&Partner>) -> TransferBoundary {
    let ceiling = partner.map_or(link.max_allowed_tlp(), |partner| partner.ceiling);
    if link == PartnerLinkKind::Bridge { TransferBoundary::Bridge(ceiling) } else { TransferBoundary::AirGap(ceiling) }
}

fn unprivileged_principal() -> Principal {
    internal_principal("a transfer", Client::new(ClientKind::Anyone))
}
