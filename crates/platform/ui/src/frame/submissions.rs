//! Remembers the result of each form, so that a second press or a reload shows it again and changes nothing.
//!
//! A result is encrypted with a key that is derived from the session's secret and the form's content. The hub keeps neither, so it can
//! read a result only while the same browser sends the same form.

use std::sync::Arc;

use aws_lc_rs::aead::{AES_256_GCM_SIV, Aad, LessSafeKey, UnboundKey};
use axum::http::header::{CONTENT_DISPOSITION, LOCATION};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Redirect, Response};
use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;

use super::http::{PageError, PageResult};
use super::pivot::fixed_nonce;
use super::sessions::SecretPurpose;

/// Forms of one session whose results are remembered. Another one replaces the oldest.
const FORMS_MAX: usize = 100;
/// A larger result is not remembered.
const RESULT_BYTES_MAX: usize = 256 << 10;

/// Marks a page or a file as the result of a change that no address can show, such as a new key. A repeat then gets it again.
///
/// Redirects need no mark. Never mark content of objects: its readers must be checked and logged each time.
pub fn keep_for_repeats(mut response: Response) -> Response {
    response.extensions_mut().insert(KeptForRepeats);
    response
}

#[derive(Clone)]
struct KeptForRepeats;

/// The forms that were sent to a console, oldest first.
#[derive(Default)]
pub(super) struct Submissions(Mutex<Vec<SentForm>>);

struct SentForm {
    session: String,
    id: String,
    expires: u64,
    state: Arc<tokio::sync::Mutex<FormState>>,
}

#[derive(Default)]
pub(super) struct FormState {
    result: Option<SealedResult>,
    /// What the form has saved while its page stayed open.
    pub(super) version: Option<String>,
}

struct SealedResult {
    status: StatusCode,
    headers: HeaderMap,
    /// The target of a redirect, or else the body.
    content: Vec<u8>,
}

impl Submissions {
    /// Waits until no other request of the session works on the form `id`.
    pub(super) async fn lock(&self, session: &str, id: &str, now: u64) -> OwnedMutexGuard<FormState> {
        self.find_or_add(session, id, now).lock_owned().await
    }

    fn find_or_add(&self, session: &str, id: &str, now: u64) -> Arc<tokio::sync::Mutex<FormState>> {
        let mut forms = self.0.lock();
        forms.retain(|form| form.is_needed(now));
        if let Some(form) = forms.iter().find(|form| form.session == session && form.id == id) {
            return form.state.clone();
        }

        if forms.iter().filter(|form| form.session == session).count() >= FORMS_MAX
            && let Some(oldest) = forms.iter().position(|form| form.session == session)
        {
            forms.remove(oldest);
        }

        let state = Arc::default();
        let expires = now + SecretPurpose::Session.lifetime_s();
        forms.push(SentForm { session: session.to_owned(), id: id.to_owned(), expires, state: Arc::clone(&state) });
        state
    }
}

impl SentForm {
    fn is_needed(&self, now: u64) -> bool {
        let is_running = Arc::strong_count(&self.state) > 1;
        let has_result = self.state.try_lock().is_ok_and(|state| state.result.is_some() || state.version.is_some());
        is_running || (has_result && now < self.expires)
    }
}

/// The right to handle a form. Its repeats wait until this is dropped.
pub(super) struct Claim {
    state: OwnedMutexGuard<FormState>,
    key: LessSafeKey,
    /// The version that the form's fields amount to, if it edits something.
    version: Option<String>,
}

impl Claim {
    /// `secret` must be the same for a repeat, and for no other request.
    pub(super) fn new(
        state: OwnedMutexGuard<FormState>,
        secret: &[u8],
        version: Option<String>,
    ) -> Result<Self, PageError> {
        let key = UnboundKey::new(&AES_256_GCM_SIV, secret).map_err(|error| PageError::internal(&error))?;
        Ok(Self { state, key: LessSafeKey::new(key), version })
    }

    /// The result that the form had before, unless its content has changed since.
    pub(super) fn recall_result(&self) -> Option<Response> {
        let result = self.state.result.as_ref()?;
        let mut sealed = result.content.clone();
        let content = self.key.open_in_place(fixed_nonce(), Aad::empty(), &mut sealed).ok()?;
        if result.status.is_redirection() {
            return Some(Redirect::to(str::from_utf8(content).ok()?).into_response());
        }
        Some((result.status, result.headers.clone(), content.to_vec()).into_response())
    }

    /// Remembers a redirect or a marked result. Any other response is made afresh for a repeat.
    pub(super) async fn remember_result(mut self, response: Response) -> PageResult {
        // After a download the page stays open, and must not conflict with what it has saved itself.
        if response.headers().contains_key(CONTENT_DISPOSITION) {
            self.state.version = self.version.take();
        }

        if let Some(location) = response.headers().get(LOCATION) {
            self.seal(response.status(), HeaderMap::new(), location.as_bytes());
            return Ok(response);
        }
        if response.extensions().get::<KeptForRepeats>().is_none() {
            return Ok(response);
        }

        let (parts, body) = response.into_parts();
        let body = axum::body::to_bytes(body, usize::MAX).await.map_err(|error| PageError::internal(&error))?;
        self.seal(parts.status, parts.headers.clone(), &body);
        Ok(Response::from_parts(parts, body.into()))
    }

    fn seal(&mut self, status: StatusCode, headers: HeaderMap, content: &[u8]) {
        let mut content = content.to_vec();
        let is_sealed = content.len() <= RESULT_BYTES_MAX
            && self.key.seal_in_place_append_tag(fixed_nonce(), Aad::empty(), &mut content).is_ok();
        self.state.result = is_sealed.then_some(SealedResult { status, headers, content });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn claim(forms: &Submissions, session: &str, id: usize, now: u64) -> Claim {
        Claim::new(forms.lock(session, &id.to_string(), now).await, &[7; 32], None).unwrap()
    }

    #[tokio::test]
    async fn results_are_encrypted_limited_for_each_session_and_expire() {
        let forms = Submissions::default();
        let redirect = || Redirect::to("/about/anna").into_response();
        claim(&forms, "other", 0, 0).await.remember_result(redirect()).await.unwrap();
        for id in 0..=FORMS_MAX {
            claim(&forms, "busy", id, 0).await.remember_result(redirect()).await.unwrap();
        }
        assert!(claim(&forms, "busy", 1, 0).await.recall_result().is_some());
        assert!(claim(&forms, "busy", 0, 0).await.recall_result().is_none());

        let other = claim(&forms, "other", 0, 0).await;
        assert_eq!(other.recall_result().unwrap().headers()[LOCATION], "/about/anna");
        assert!(!other.state.result.as_ref().unwrap().content.starts_with(b"/about"));
        drop(other);
        assert!(claim(&forms, "other", 0, SecretPurpose::Session.lifetime_s()).await.recall_result().is_none());
    }

    #[tokio::test]
    async fn a_page_is_remembered_only_if_it_is_marked_and_small() {
        let page = |bytes: usize| "x".repeat(bytes).into_response();
        let large = keep_for_repeats(page(RESULT_BYTES_MAX + 1));
        for (response, is_remembered) in [(page(1), false), (keep_for_repeats(page(1)), true), (large, false)] {
            let forms = Submissions::default();
            claim(&forms, "", 0, 0).await.remember_result(response).await.unwrap();
            assert_eq!(claim(&forms, "", 0, 0).await.recall_result().is_some(), is_remembered);
        }
    }
}
