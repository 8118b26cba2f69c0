//! Withdrawing an object, and the receipts of the hubs that had it.

use std::sync::Arc;

use askama::Template;
use axum::Router;
use axum::extract::{Path, State};
use axum::response::{IntoResponse, Redirect};
use axum::routing::get;
use cresset_api::withdrawals::{CopyState, CopyStatus, HubReceipt, OwnWithdrawal, UNSEEN_CHANNELS};
use cresset_hub::access::Listed;
use cresset_hub::error::ErrorKind;
use cresset_hub::withdrawal::parse_class;
use cresset_protocol::ids::ObjectUuid;

use super::row::ObjectRow;
use crate::frame::{Fields, Form, Nav, Page, PageError, PageResult, Viewer, render, render_with};
use crate::operations::{Operations, WithdrawalList, WithdrawalRegister};
use crate::ui::Tone;
use crate::ui::text::{counted, sentence, utc};

/// Withdrawals of each kind in the list.
const LISTED: usize = 50;
const CLASSES: [(&str, &str); 5] = [
    ("", "Choose one"),
    ("error", "Error: holders keep a hidden copy"),
    ("personal-data", "Personal data: holders destroy it"),
    ("source-protection", "Source protection: holders destroy it"),
    ("legal-order", "Legal order: holders review it"),
];

type Register = State<Arc<WithdrawalRegister>>;

#[derive(Template)]
#[template(path = "objects/withdrawals.html")]
struct ListPage {
    page: Page,
    form: Fields,
    classes: &'static [(&'static str, &'static str)],
    /// The object that the form names.
    named: Option<ObjectRow>,
    list: WithdrawalList,
}

#[derive(Template)]
#[template(path = "objects/receipts.html")]
struct ReceiptsPage {
    page: Page,
    withdrawal: OwnWithdrawal,
    unseen: &'static [&'static str],
}

pub(crate) fn routes(operations: &Operations) -> Router {
    Router::new()
        .route("/withdrawals", get(list).post(withdraw))
        .route("/withdrawals/{uuid}", get(receipts))
        .with_state(operations.withdrawals.clone())
}

async fn list(State(register): Register, viewer: Viewer, form: Fields) -> PageResult {
    let (hub, named) = (viewer.context().hub.clone(), uuid(form.text("object")).ok());
    let read = viewer.read(move |reader| {
        let mut row = None;
        if let Some(handle) = named.map_or(Ok(None), |uuid| reader.current(&uuid))?
            && let Some(grant) = reader.visibility(&handle)?.grant()
        {
            row = Some(ObjectRow::new(reader, &hub, &Listed { handle, grant })?);
        }
        Ok((row, register.list(reader, LISTED)?))
    });
    let ((named, list), page) = (read.await?, viewer.page(Nav::Withdrawals, "Withdrawals"));
    render_with(form.status(), &ListPage { page, form, classes: &CLASSES, named, list })
}

async fn withdraw(state: Register, viewer: Viewer, Form { fields: mut form, .. }: Form) -> PageResult {
    viewer.require_operator()?;
    form.required("object");
    form.required("class");
    let (object, class, reason) = (form.parse("object", uuid), form.parse("class", parse_class), form.reason());
    if let Some((object, class)) = object.zip(class).filter(|_| form.is_valid()) {
        let register = state.0.clone();
        match viewer.read(move |reader| Ok(register.withdraw(reader, &object, class, &reason))).await? {
            Ok(()) => return Ok(Redirect::to(&format!("/withdrawals/{}", object.hyphenated())).into_response()),
            Err(error) if error.kind == ErrorKind::NotFound => form.reject("object", error),
            Err(error) => form.refuse("", error)?,
        }
    }
    list(state, viewer, form).await
}

async fn receipts(State(register): Register, viewer: Viewer, Path(object): Path<String>) -> PageResult {
    let (object, unseen) = (uuid(&object).map_err(|_| PageError::not_found())?, &UNSEEN_CHANNELS);
    let withdrawal = viewer.read(move |reader| register.own(reader, &object)?.ok_or_else(PageError::not_found)).await?;
    render(&ReceiptsPage { page: viewer.page(Nav::Withdrawals, "Withdrawal"), withdrawal, unseen })
}

fn uuid(text: &str) -> Result<ObjectUuid, &'static str> {
    ObjectUuid::parse_hyphenated(&text.to_lowercase()).map_err(|_| "Invalid UUID. Each object's page shows its UUID.")
}

/// How a page shows the state of a copy.
trait ShowCopy {
    fn tone(&self) -> Tone;
    fn words(&self) -> &str;
    fn detail(&self) -> String;
}

impl ShowCopy for CopyStatus {
    fn tone(&self) -> Tone {
        match self.state {
            CopyState::Destroyed | CopyState::NoCopy | CopyState::Revoked | CopyState::Scheduled => Tone::Ok,
            CopyState::Pending | CopyState::Unreachable => Tone::Idle,
            CopyState::AwaitsPerson | CopyState::Held => Tone::Warn,
            CopyState::Overdue | CopyState::Unsupported => Tone::Bad,
        }
    }

    fn words(&self) -> &str {
        match self.state {
            CopyState::Destroyed => "Destroyed",
            CopyState::NoCopy => "Has no copy",
            CopyState::Revoked | CopyState::Scheduled => "No longer served",
            CopyState::AwaitsPerson => "Waits for a person",
            CopyState::Held => "Under legal hold",
            CopyState::Pending | CopyState::Unreachable => "No receipt yet",
            CopyState::Overdue => "Overdue",
            CopyState::Unsupported => "Ignores withdrawals",
        }
    }

    fn detail(&self) -> String {
        match (self.state, self.destruction) {
            (CopyState::Scheduled, Some(time)) => format!("To be destroyed {}", utc(time)),
            (_, Some(time)) => utc(time),
            (_, None) => self.ground.clone().unwrap_or_default(),
        }
    }
}

impl ShowCopy for HubReceipt {
    fn tone(&self) -> Tone {
        if self.undelivered.is_some() { Tone::Bad } else { self.copy.tone() }
    }

    fn words(&self) -> &str {
        if self.undelivered.is_some() { "Not delivered" } else { self.copy.words() }
    }

    fn detail(&self) -> String {
        self.undelivered.map_or_else(|| self.copy.detail(), |reason| sentence(reason.advice()))
    }
}

trait ShowWithdrawal {
    /// How far the recipients have complied.
    fn progress(&self) -> (Tone, String);
}

impl ShowWithdrawal for OwnWithdrawal {
    fn progress(&self) -> (Tone, String) {
        let recipients = self.hubs.iter().filter(|receipt| receipt.recipient);
        let tones: Vec<Tone> = recipients.map(HubReceipt::tone).collect();
        let done = tones.iter().filter(|tone| **tone == Tone::Ok).count();
        let worst = tones.iter().copied().filter(|tone| *tone != Tone::Ok).max().unwrap_or(Tone::Ok);
        match tones.len() {
            0 => (Tone::Ok, "No other hub had it".to_owned()),
            all => (worst, format!("{done} of {}", counted(all, "hub"))),
        }
    }
}
