//! The page of one waiting item, and the actions that its forms ask for.

use askama::Template;
use axum::extract::{Path, State};
use axum::response::{IntoResponse, Redirect};
use cresset_hub::access::Reader;
use cresset_hub::error::ServiceError;
use cresset_hub::log::two_person::SignInMethod;
use cresset_hub::publish::response::{PublishAnswer, PublishedObject};
use cresset_protocol::object::marking::Tlp;
use cresset_ui::{Fields, Form, Page, PageError, PageResult, Viewer, render, render_with};

use super::{case, plan, terms};
use crate::navigation;
use crate::operations::{Decision, Operations, Source, Terms, WaitingKind};

type Address = Path<(String, String)>;

#[derive(Template)]
#[template(path = "release/closed.html")]
struct ClosedPage {
    page: Page,
    form: Fields,
}

#[derive(Template)]
#[template(path = "release/released.html")]
struct ReleasedPage {
    page: Page,
    objects: Vec<PublishedObject>,
}

enum Action {
    Decide(Decision, String),
    Plan(Source, Terms),
    /// Contains the plan digest that the person confirmed.
    Approve(String),
    Release {
        digest: String,
        is_text_read: bool,
    },
}

enum Done {
    /// The path of the page that shows the result.
    See(String),
    Released(Vec<PublishedObject>),
}

pub(super) async fn show(
    State(operations): State<Operations>,
    viewer: Viewer,
    address: Address,
    query: Fields,
) -> PageResult {
    // Only the page number: a link must neither open TLP:RED nor fill in recipients.
    page(operations, viewer, item(&address)?, Fields::default().with("page", query.text("page"))).await
}

pub(super) async fn act(
    State(operations): State<Operations>,
    viewer: Viewer,
    address: Address,
    Form { fields: mut form, .. }: Form,
) -> PageResult {
    let (kind, id) = item(&address)?;
    if form.optional("action").is_some() {
        viewer.require_operator()?;
        let action = Action::read(&mut form, kind, id)?;
        if form.is_valid() {
            let operations = operations.clone();
            let method = viewer.method;
            match viewer.read(move |reader| Ok(action.run(&operations, reader, method, kind, id))).await? {
                Ok(Done::See(path)) => return Ok(Redirect::to(&path).into_response()),
                Ok(Done::Released(objects)) => {
                    let is_logged = objects.iter().any(|object| object.release.is_some());
                    let page =
                        viewer.page(navigation::RELEASE, if is_logged { "Released" } else { "Nothing was released" });
                    return render(&ReleasedPage { page, objects });
                }
                Err(error) => form.refuse("", error)?,
            }
        }
    }
    page(operations, viewer, (kind, id), form).await
}

fn item(Path((queue, id)): &Address) -> Result<(WaitingKind, u64), PageError> {
    let kind = WaitingKind::ALL.into_iter().find(|kind| kind.slug() == queue);
    kind.zip(id.parse().ok()).ok_or_else(PageError::not_found)
}

async fn page(operations: Operations, viewer: Viewer, (kind, id): (WaitingKind, u64), form: Fields) -> PageResult {
    let person = viewer.clone();
    let draw = move |reader: &Reader<'_>| {
        let summary = operations.queue.summary(reader, kind, id)?.ok_or_else(PageError::not_found)?;
        let is_red = summary.tlp == Tlp::Red;
        // Skip the TLP:RED prompt for the uploader, who already knows the content.
        let is_author = kind == WaitingKind::Plan && operations.releases.is_author(reader, id);
        if is_red && !is_author && !form.has("open", "yes") {
            return render_with(
                form.status(),
                &ClosedPage { page: person.page(navigation::RELEASE, summary.title), form },
            );
        }
        if kind == WaitingKind::Plan {
            let plan = operations.releases.plan(reader, id)?.ok_or_else(PageError::not_found)?;
            return plan::draw(&person, plan, form, is_red);
        }
        case::draw(&person, operations.queue.case(reader, kind, id)?.ok_or_else(PageError::not_found)?, form)
    };
    viewer.read(draw).await
}

impl Action {
    /// Parses the requested action, and adds any field errors to the form.
    fn read(form: &mut Fields, kind: WaitingKind, id: u64) -> Result<Self, PageError> {
        let digest = |form: &mut Fields| {
            form.optional("digest").unwrap_or_else(|| {
                form.reject("digest", "Confirm that you have read this plan.");
                String::new()
            })
        };
        let draft = |source, form: &mut Fields| Self::Plan(source, terms::read(form));
        Ok(match (form.text("action").to_owned().as_str(), kind) {
            ("admit", WaitingKind::Received) => Self::Decide(Decision::Admit, form.reason()),
            ("reject", WaitingKind::Plan | WaitingKind::Hold) => Self::Decide(Decision::Reject, String::new()),
            ("reject", _) => Self::Decide(Decision::Reject, form.reason()),
            ("plan", WaitingKind::Review) => {
                draft(Source::Review { id, role: form.optional("role"), signs: form.optional("signs") }, form)
            }
            ("plan", WaitingKind::Contribution) => draft(Source::Contribution(id), form),
            ("plan", WaitingKind::Plan) => draft(Source::Plan(id), form),
            ("approve", WaitingKind::Plan) => Self::Approve(digest(form)),
            ("release", WaitingKind::Plan) => {
                Self::Release { digest: digest(form), is_text_read: form.has("text_read", "yes") }
            }
            _ => return Err(PageError::bad_request("That cannot be done with this item.")),
        })
    }

    fn run(
        self,
        operations: &Operations,
        reader: &Reader<'_>,
        method: SignInMethod,
        kind: WaitingKind,
        id: u64,
    ) -> Result<Done, ServiceError> {
        let Operations { queue, releases, .. } = operations;
        Ok(match self {
            Self::Decide(decision, reason) => {
                queue.decide(reader, kind, id, decision, &reason)?;
                Done::See(format!(
                    "/release?done={}",
                    if decision == Decision::Admit { "admitted" } else { kind.slug() }
                ))
            }
            Self::Plan(source, terms) => Done::See(WaitingKind::Plan.path(releases.prepare(reader, source, terms)?)),
            Self::Approve(digest) => {
                releases.approve(reader, method, id, &digest).map(|()| Done::See(kind.path(id)))?
            }
            Self::Release { digest, is_text_read } => {
                match releases.release(reader, method, id, &digest, is_text_read)? {
                    PublishAnswer { hold: Some(hold), .. } => Done::See(WaitingKind::Hold.path(hold.id)),
                    released => Done::Released(released.objects),
                }
            }
        })
    }
}

impl ReleasedPage {
    /// Why nothing of the object was released.
    fn refusal(object: &PublishedObject) -> Option<&str> {
        object.refused.as_deref().or(object.not_released.as_ref().map(|why| why.reason.as_str()))
    }

    fn recipients(object: &PublishedObject) -> String {
        let hubs = object.hubs.iter().filter(|hub| !hub.released.is_empty());
        Vec::from_iter(hubs.map(|hub| hub.country.as_str())).join(", ")
    }
}
