//! Carries a form or a notice across the redirect that ends a POST. The address has only an id, which works for one account.
//!
//! Submitted forms are kept, so that a pasted list or an unfinished event has an address and survives Back and Reload.
//! A form belongs to one account and is stored encrypted. Its id begins with its time, so expiry reads no content.
//!
//! What must not reach the disk, such as new keys or the lines of a log, is carried in memory.

use std::collections::VecDeque;
use std::sync::Arc;

use axum::http::StatusCode;
use cresset_gateway::GatewayContext;
use cresset_hub::access::AccountId;
use cresset_hub::error::ServiceError;
use cresset_hub::subject::{GatewayData, SubjectDataItem, SubjectItemVisitor, SubjectValueMatcher};
use cresset_hub::tables::{Table, TableRows};
use cresset_provenance::StoreError;
use cresset_tasks::block_in_place;
use data_encoding::HEXLOWER;
use parking_lot::Mutex;
use tokio::time::{Duration, Instant, sleep_until};

use super::form::FormFields;
use super::http::{PageError, PageResult, redirect_to};
use super::page::Notice;
use super::viewer::Viewer;

/// The largest form that is kept.
const FORM_BYTES_MAX: usize = 4 << 20;

/// How long a form is kept.
const LIFETIME_S: u64 = 24 * 60 * 60;
/// Forms of one account. Another one replaces the oldest.
const DRAFTS_MAX: usize = 50;
/// An id is ten digits of time, a hyphen, and twelve random bytes in hexadecimal.
const ID_BYTES: usize = 35;
/// Marks a stored pair as the error of a field.
const ERROR_PREFIX: char = '!';
const UNAVAILABLE: StoreError = StoreError::Inconsistent { what: "draft" };

impl Viewer {
    /// Stores a form with its errors under the id in its field `draft`. Sets that field if it has no usable id.
    pub fn save_draft(&self, form: &mut FormFields) -> Result<(), PageError> {
        if form.pairs().map(|(name, value)| name.len() + value.len()).sum::<usize>() > FORM_BYTES_MAX {
            let message = format!("The form is larger than {} MiB.", FORM_BYTES_MAX >> 20);
            return Err(PageError::new(StatusCode::PAYLOAD_TOO_LARGE, message).with_hint("Go back, and use a part."));
        }

        let id =
            block_in_place(|| DraftStore::new(self.context()).save_as(&self.account.id, form.text("draft"), form))?;
        form.set_value("draft", id);
        Ok(())
    }

    /// A stored form of this person, with its id in the field `draft`; `None` if there is none.
    pub fn load_draft(&self, id: &str) -> Result<Option<FormFields>, PageError> {
        let form = block_in_place(|| DraftStore::new(self.context()).load(&self.account.id, id))?;
        Ok(form.map(|form| form.with_value("draft", id)))
    }

    /// Redirects to `path`, whose page then shows the notice.
    pub fn redirect_with_notice(&self, path: &str, notice: &Notice) -> PageResult {
        let fields = FormFields::default().with_value("heading", &notice.heading).with_value("tone", notice.tone());
        let fields = fields.with_values("line", &notice.lines);

        match block_in_place(|| DraftStore::new(self.context()).save(&self.account.id, &fields)) {
            Ok(id) => redirect_to(&append_notice_id(path, &id)),
            // The action has happened, so the person must still learn its outcome.
            Err(error) => {
                let message = format!("{}. The console then failed to store this message.", notice.heading);
                Err(PageError { message, hint: Some(notice.lines.join(" ")), ..PageError::from(error) })
            }
        }
    }

    pub(super) fn load_notice(&self, id: &str) -> Result<Option<Notice>, PageError> {
        let Some(fields) = self.load_draft(id)? else { return Ok(None) };
        let Some(heading) = fields.optional_text("heading") else { return Ok(None) };
        Ok(Some(Notice { heading, lines: fields.get_all("line"), is_warning: fields.has("tone", "warn") }))
    }
}

pub(super) fn append_notice_id(path: &str, id: &str) -> String {
    format!("{path}{}notice={id}", if path.contains('?') { '&' } else { '?' })
}

/// The forms that people have submitted. All calls block.
#[derive(Clone)]
pub struct DraftStore {
    rows: TableRows,
    context: GatewayContext,
}

impl DraftStore {
    /// Opens the hub's store.
    pub fn new(context: &GatewayContext) -> Self {
        Self { rows: context.storage.open(Table::ConsoleDrafts), context: context.clone() }
    }

    /// An id under which nothing is stored yet. An empty form gets one, so that Back returns to what was then typed.
    pub fn create_id(&self) -> Result<String, StoreError> {
        let random = cresset_crypto::random_bytes::<12>().map_err(|_| UNAVAILABLE)?;
        Ok(format!("{:010}-{}", self.context.hub.now().0, HEXLOWER.encode(&random)))
    }

    /// Whether an id is well-formed and has not expired.
    pub fn is_usable_id(&self, id: &str) -> bool {
        id.len() == ID_BYTES && id.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'-') && !self.has_expired(id)
    }

    /// Stores a form without its CSRF token, and returns the id for its address.
    pub fn save(&self, account: &AccountId, fields: &FormFields) -> Result<String, StoreError> {
        self.save_as(account, "", fields)
    }

    /// Like [`Self::save`], but replaces the form with this id, unless the id is unusable.
    pub fn save_as(&self, account: &AccountId, id: &str, fields: &FormFields) -> Result<String, StoreError> {
        let id = if self.is_usable_id(id) { id.to_owned() } else { self.create_id()? };
        let is_kept = |name: &str| !["token", "draft"].contains(&name) && !name.starts_with(ERROR_PREFIX);
        let values = fields.pairs().filter(|(name, _)| is_kept(name)).map(|(name, value)| (name.to_owned(), value));
        let errors = fields.errors().iter().map(|(name, reason)| (format!("{ERROR_PREFIX}{name}"), reason.as_str()));
        let row = serde_json::to_vec(&Vec::from_iter(values.chain(errors))).map_err(|_| UNAVAILABLE)?;

        let rows = self.rows.with_prefix(format!("{account}/"));
        let mut oldest = rows.list_names("")?;
        oldest.retain(|name| *name != id);
        oldest.sort_unstable();
        oldest.truncate((oldest.len() + 1).saturating_sub(DRAFTS_MAX));
        rows.commit_changes(oldest.into_iter().map(|name| (name, None)).chain([(id.clone(), Some(row))]))?;
        Ok(id)
    }

    /// A form of this account, with its errors; `None` if it has expired or was erased.
    pub fn load(&self, account: &AccountId, id: &str) -> Result<Option<FormFields>, StoreError> {
        if !self.is_usable_id(id) {
            return Ok(None);
        }

        let pairs: Option<Vec<(String, String)>> = self.rows.get_json(format!("{account}/{id}"))?;
        let add = |mut fields: FormFields, (name, value): (String, String)| {
            let Some(field) = name.strip_prefix(ERROR_PREFIX) else { return fields.with_value(&name, value) };
            fields.add_error(field, value);
            fields
        };
        Ok(pairs.map(|pairs| pairs.into_iter().fold(FormFields::default(), add)))
    }

    /// The newest form of this account in which the field `name` has this value, with its id.
    pub fn find(
        &self,
        account: &AccountId,
        name: &str,
        value: &str,
    ) -> Result<Option<(String, FormFields)>, StoreError> {
        for id in self.rows.with_prefix(format!("{account}/")).list_names("")?.into_iter().rev() {
            if let Some(form) = self.load(account, &id)?.filter(|form| form.has(name, value)) {
                return Ok(Some((id, form)));
            }
        }
        Ok(None)
    }

    /// Deletes a form, such as one whose event was released.
    pub fn delete(&self, account: &AccountId, id: &str) -> Result<(), StoreError> {
        self.rows.commit(format!("{account}/{id}"), None)
    }

    /// Deletes the expired forms of all accounts.
    pub fn delete_expired(&self) -> Result<(), StoreError> {
        let mut expired = self.rows.list_names("")?;
        expired.retain(|name| name.split_once('/').is_none_or(|(_, id)| self.has_expired(id)));
        self.rows.commit_removals(expired)
    }

    fn has_expired(&self, id: &str) -> bool {
        let saved_at = id.split_once('-').and_then(|(time, _)| time.parse::<u64>().ok());
        saved_at.is_none_or(|time| time.abs_diff(self.context.hub.now().0) >= LIFETIME_S)
    }
}

impl GatewayData for DraftStore {
    fn tables(&self) -> &'static [Table] {
        &[Table::ConsoleDrafts]
    }

    fn search_and_erase_selected(
        &self,
        needle: &SubjectValueMatcher,
        visit: SubjectItemVisitor<'_>,
    ) -> Result<(), ServiceError> {
        for name in self.rows.list_names("")? {
            let has_value = self.rows.get(&name)?.is_some_and(|row| needle.is_in_document(&row));
            if has_value && visit(SubjectDataItem::new("draft in the console", &name, None))? {
                self.rows.commit(name, None)?;
            }
        }
        Ok(())
    }
}

/// Keeps up to `MAX` values in memory, each for `LIFETIME_S` seconds. Another one replaces the oldest.
pub struct ExpiringValues<T, const MAX: usize, const LIFETIME_S: u64>(Arc<Mutex<VecDeque<(String, Instant, T)>>>);

impl<T, const MAX: usize, const LIFETIME_S: u64> Default for ExpiringValues<T, MAX, LIFETIME_S> {
    fn default() -> Self {
        Self(Arc::default())
    }
}

impl<T: Clone + Send + 'static, const MAX: usize, const LIFETIME_S: u64> ExpiringValues<T, MAX, LIFETIME_S> {
    /// Adds a value. It hides an earlier one with the same key.
    pub fn insert(&self, key: String, value: T) {
        let end = Instant::now() + Duration::from_secs(LIFETIME_S);
        let mut values = self.0.lock();
        values.push_front((key, end, value));
        values.truncate(MAX);

        let values = self.0.clone();
        cresset_tasks::spawn(async move {
            sleep_until(end).await;
            values.lock().retain(|(_, expires, _)| *expires > end);
        });
    }

    /// `None` once the value is forgotten.
    pub fn get(&self, key: &str) -> Option<T> {
        self.0.lock().iter().find(|(known, ..)| known == key).map(|(.., value)| value.clone())
    }

    /// Removes a value, and returns it.
    pub fn take(&self, key: &str) -> Option<T> {
        let mut values = self.0.lock();
        let position = values.iter().position(|(known, ..)| known == key)?;
        values.remove(position).map(|(.., value)| value)
    }
}
