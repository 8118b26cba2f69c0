//! The policy as people see and change it.

use cresset_hub::error::ServiceError;
use cresset_hub::log::two_person::OperatorApproval;
use cresset_hub::policy::national::{self, Ordered, Proposal};
use cresset_hub::policy::{self};
use cresset_policy::PolicyBundle;
use cresset_policy::engine::ENGINE_VERSION;
use cresset_protocol::ids::{PolicyDigest, UnixSeconds};

use super::Hub;
use super::brake::reason_of;
use crate::api::brake::OrderRecord;
use crate::api::policy::{
    AdoptRequest, BundleName, BundleText, BundleTitle, HistoryAnswer, PolicyAnswer, PolicyChange, RollbackRequest,
};
use crate::api::socket::Caller;
use crate::api::types::{GateWord, ImportedPolicy};
use crate::parts::Parts;

/// How the records of orders about the policy begin.
const ORDER: &str = "policy: ";

impl Hub {
    /// What is in force.
    pub(crate) fn policy(&self) -> Result<PolicyAnswer, ServiceError> {
        let engine = self.parts.policy.current();
        let bundles = engine.bundles().iter().map(|digest| describe(&self.parts, digest)).collect::<Result<_, _>>()?;
        let fault = self.parts.policy.fault().map(|fault| fault.to_string());
        Ok(PolicyAnswer { engine: ENGINE_VERSION.to_owned(), bundles, fault, second_word_until: None })
    }

    /// What was in force when, and by whose order.
    pub(crate) async fn policy_history(&self) -> Result<HistoryAnswer, ServiceError> {
        let orders = self.orders()?.orders;
        let by = |at: UnixSeconds| {
            let order = orders.iter().find(|record| record.by.at == at.0 && record.order.starts_with(ORDER));
            order.map(|record| record.by.clone())
        };
        let parts = self.parts.clone();
        let changes = in_background(move || Ok(policy::history::changes(&parts.store, &parts.log.id)?)).await?;
        let changes = changes.iter().map(|change| {
            let names = change.bundles.iter().map(|digest| Ok(describe(&self.parts, digest)?.bundle));
            let bundles = names.collect::<Result<_, ServiceError>>()?;
            Ok(PolicyChange { index: change.index.map(|index| index.0), at: change.at.0, bundles, by: by(change.at) })
        });
        Ok(HistoryAnswer { changes: changes.collect::<Result<_, ServiceError>>()? })
    }

    /// Puts a national bundle in force.
    pub(crate) async fn adopt_policy(
        &self,
        caller: Caller,
        request: AdoptRequest,
    ) -> Result<PolicyAnswer, ServiceError> {
        let by = self.word(caller, request.reason)?;
        let (parts, word) = (self.parts.clone(), said(&by));
        let proposal = Proposal { name: request.name, version: request.version, policies: request.policies };
        let adopted = match in_background(move || Ok(national::adopt(&parts.policy, &proposal, &word)?)).await? {
            Ordered::Done(adopted) => adopted,
            Ordered::SecondWord(until) => return self.first_word("adopt another policy", by, until),
        };
        let order = format!("{ORDER}adopt {} version {} ({})", adopted.name, adopted.version, adopted.digest());
        self.record(OrderRecord { order, by });
        self.policy()
    }

    /// Takes the national bundle back.
    pub(crate) async fn roll_back_policy(
        &self,
        caller: Caller,
        request: RollbackRequest,
    ) -> Result<PolicyAnswer, ServiceError> {
        let by = self.word(caller, request.reason)?;
        let (parts, word) = (self.parts.clone(), said(&by));
        let before = match in_background(move || Ok(national::roll_back(&parts.policy, &word)?)).await? {
            Ordered::Done(before) => before,
            Ordered::SecondWord(until) => return self.first_word("go back to the policy before", by, until),
        };
        let before = before.map_or_else(
            || "none".to_owned(),
            |before| format!("{} version {} ({})", before.name, before.version, before.digest()),
        );
        self.record(OrderRecord { order: format!("{ORDER}go back to {before}"), by });
        self.policy()
    }

    /// Keeps the officers' bundle, and puts it in force if the roster names it.
    pub(super) async fn import_policy(&self, bundle: PolicyBundle) -> Result<ImportedPolicy, ServiceError> {
        let digest = policy::import(&self.parts.policy, &bundle)?;
        let agreed = self.parts.membership.snapshot().roster.body().policy == Some(digest);
        if agreed {
            let parts = self.parts.clone();
            in_background(move || Ok(policy::settle(&parts.policy)?)).await?;
        }
        Ok(ImportedPolicy { name: bundle.name, version: bundle.version, digest: digest.to_string(), agreed })
    }

    /// Records who wants a change that takes two people. What is in force stays.
    fn first_word(&self, what: &str, by: GateWord, until: UnixSeconds) -> Result<PolicyAnswer, ServiceError> {
        self.record(OrderRecord { order: format!("first of two words: {what}"), by });
        Ok(PolicyAnswer { second_word_until: Some(until.0), ..self.policy()? })
    }

    fn word(&self, caller: Caller, reason: String) -> Result<GateWord, ServiceError> {
        let uid = caller.person()?;
        Ok(GateWord { uid, reason: reason_of(reason)?, at: self.parts.log.now().0 })
    }
}

fn said(by: &GateWord) -> OperatorApproval {
    OperatorApproval { uid: by.uid, about: String::new(), reason: by.reason.clone(), at: UnixSeconds(by.at) }
}

/// Name and text of a bundle; only the digest if it is not here.
fn describe(parts: &Parts, digest: &PolicyDigest) -> Result<BundleText, ServiceError> {
    let bundle = policy::stored(&parts.store, digest)?;
    let title = bundle.as_ref().map(|bundle| BundleTitle {
        layer: bundle.layer.name().to_owned(),
        name: bundle.name.clone(),
        version: bundle.version,
    });
    let policies = bundle.map(|bundle| bundle.policies).unwrap_or_default();
    Ok(BundleText { bundle: BundleName { digest: digest.to_string(), title }, policies })
}

/// The log may take a second, and the token longer.
async fn in_background<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, ServiceError> + Send + 'static,
) -> Result<T, ServiceError> {
    tokio::task::spawn_blocking(work).await.map_err(|_| ServiceError::internal("the policy stopped changing"))?
}
