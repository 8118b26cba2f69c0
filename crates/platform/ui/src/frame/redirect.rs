//! Carries a form or a notice across the redirect that ends a POST. The address has only an id, which works for one account.

use axum::http::StatusCode;

use super::drafts::DraftStore;
use super::error::{PageError, PageResult};
use super::form::FormFields;
use super::http::redirect_to;
use super::page::Notice;
use super::viewer::Viewer;

/// The largest form that is kept.
const FORM_BYTES_MAX: usize = 4 << 20;

impl Viewer {
    /// Stores a form with its errors under the id in its field `draft`. Sets that field if it has no usable id.
    pub async fn save_draft(&self, form: &mut FormFields) -> Result<(), PageError> {
        if form.pairs().map(|(name, value)| name.len() + value.len()).sum::<usize>() > FORM_BYTES_MAX {
            let message = format!("The form is larger than {} MiB.", FORM_BYTES_MAX >> 20);
            return Err(PageError::new(StatusCode::PAYLOAD_TOO_LARGE, message).with_hint("Go back, and use a part."));
        }

        let store = DraftStore::new(self.context());
        let account = self.account.id;
        let fields = form.clone();
        let id =
            self.run_blocking_for_page(move || Ok(store.save_as(&account, fields.text("draft"), &fields)?)).await?;
        form.set_value("draft", id);
        Ok(())
    }

    /// A stored form of this person, with its id in the field `draft`; `None` if there is none.
    pub async fn load_draft(&self, id: &str) -> Result<Option<FormFields>, PageError> {
        let store = DraftStore::new(self.context());
        let account = self.account.id;
        let id = id.to_owned();
        self.run_blocking_for_page(move || Ok(store.load(&account, &id)?.map(|form| form.with_value("draft", id))))
            .await
    }

    /// Redirects to `path`, whose page then shows the notice.
    pub fn redirect_with_notice(&self, path: &str, notice: &Notice) -> PageResult {
        let fields = FormFields::default().with_value("heading", &notice.heading).with_value("tone", notice.tone());
        let fields = fields.with_values("line", &notice.lines);

        match cresset_tasks::block_in_place(|| DraftStore::new(self.context()).save(&self.account.id, &fields)) {
            Ok(id) => redirect_to(&append_notice_id(path, &id)),
            // The action has happened, so the person must still learn its outcome.
            Err(error) => {
                let message = format!("{}. The console then failed to store this message.", notice.heading);
                Err(PageError { message, hint: Some(notice.lines.join(" ")), ..PageError::from(error) })
            }
        }
    }

    pub(super) async fn load_notice(&self, id: &str) -> Result<Option<Notice>, PageError> {
        let Some(fields) = self.load_draft(id).await? else { return Ok(None) };
        let Some(heading) = fields.optional_text("heading") else { return Ok(None) };
        Ok(Some(Notice { heading, lines: fields.get_all("line"), is_warning: fields.has("tone", "warn") }))
    }
}

pub(super) fn append_notice_id(path: &str, id: &str) -> String {
    format!("{path}{}notice={id}", if path.contains('?') { '&' } else { '?' })
}
