//! One-time links, which the operator makes on the command line.

use std::sync::Arc;

use cresset_control::console::{LinkRequest, SignInLink};
use cresset_gateway::accounts::{Account, AccountIndex};
use cresset_hub::error::ServiceError;
use cresset_ui::{ConsoleSite, Role, SecretPurpose, SignIn};

const LISTED_MAX: usize = 20;

/// Issues a one-time sign-in link for the Unix user `maker`. This call blocks.
pub(crate) fn issue_sign_in_link(
    site: &ConsoleSite,
    url: &str,
    maker: u32,
    request: &LinkRequest,
) -> Result<SignInLink, ServiceError> {
    let account = find_sign_in_account(&site.context.accounts.snapshot(), request.account.as_deref())?;
    let expires = site.context.hub.now().0.saturating_add(SecretPurpose::Link.lifetime_s());
    let code = site.sessions.issue_secret(SecretPurpose::Link, &account.id, SignIn::from_link(maker))?;
    let url = format!("{url}/signin/link?code={}", code.reveal());
    Ok(SignInLink { url, account: account.id.to_string(), name: account.name.clone(), expires })
}

fn find_sign_in_account(accounts: &AccountIndex, wanted: Option<&str>) -> Result<Arc<Account>, ServiceError> {
    let is_wanted = |account: &&Arc<Account>| {
        wanted.is_none_or(|wanted| account.id.to_string() == wanted || account.name.eq_ignore_ascii_case(wanted))
    };
    let people = accounts.all().filter(|account| account.is_enabled() && Role::from_account(account).is_some());

    match people.filter(is_wanted).collect::<Vec<_>>().as_slice() {
        [account] => Ok(Arc::clone(account)),
        [] => Err(build_no_account_error(wanted)),
        several => Err(build_ambiguous_account_error(several)),
    }
}

fn build_no_account_error(wanted: Option<&str>) -> ServiceError {
    let named = wanted.map(|wanted| format!(" with the id or name `{wanted}`")).unwrap_or_default();
    ServiceError::not_found_with_message(format!("there is no enabled account of a person or auditor{named}"))
        .with_hint("cresset account add NAME --kind person --organisation ORGANISATION --publishes")
}

fn build_ambiguous_account_error(accounts: &[&Arc<Account>]) -> ServiceError {
    let names: Vec<_> =
        accounts.iter().take(LISTED_MAX).map(|account| format!("{} ({})", account.name, account.id)).collect();
    ServiceError::usage_error(format!("{} accounts can sign in: {}", accounts.len(), names.join(", ")))
        .with_hint("name one: cresset account link ACCOUNT")
}
