//! The page of one waiting item, and the actions that its forms ask for.

use askama::Template;
use axum::extract::{Path, State};
use axum::response::{IntoResponse, Redirect};
use cresset_hub::access::Reader;
use cresset_hub::error::ServiceError;
use cresset_hub::log::two_person::SignInMethod;
use cresset_hub::publish::response::{PublishResponse, PublishedObject};
use cresset_protocol::object::marking::Tlp;
use cresset_ui::{Form, FormFields, Page, PageError, PageResult, Viewer, render, render_with};

use super::{case, plan, terms};
use crate::navigation;
use crate::operations::{
    ConsoleReleaseOptions, OperatorServices, PendingItemDecision, PendingItemKind, ReleaseDocumentSource,
};

type PendingItemPath = Path<(String, String)>;

#[derive(Template)]
#[template(path = "release/closed.html")]
struct ClosedPage {
    page: Page,
    form: FormFields,
}

#[derive(Template)]
#[template(path = "release/released.html")]
struct ReleasedPage {
    page: Page,
    objects: Vec<PublishedObject>,
}

enum PendingItemAction {
    Decide(PendingItemDecision, String),
    Plan(ReleaseDocumentSource, ConsoleReleaseOptions),
    /// Contains the plan digest that the person confirmed.
    Approve(String),
    Release {
        digest: String,
        is_text_read: bool,
    },
}

enum PendingItemActionResult {
    /// The path of the page that shows the result.
    See(String),
    Released(Vec<PublishedObject>),
}

pub(super) async fn show(
    State(operations): State<OperatorServices>,
    viewer: Viewer,
    address: PendingItemPath,
    query: FormFields,
) -> PageResult {
    // Only the page number: a link must neither open TLP:RED nor fill in recipients.
    page(operations, viewer, item(&address)?, FormFields::default().with("page", query.text("page"))).await
}

pub(super) async fn act(
    State(operations): State<OperatorServices>,
    viewer: Viewer,
    address: PendingItemPath,
    Form { fields: mut form, .. }: Form,
) -> PageResult {
    let (kind, id) = item(&address)?;
    if form.optional("action").is_some() {
        viewer.require_operator()?;
        let action = PendingItemAction::read(&mut form, kind, id)?;
        if form.is_valid() {
            let operations = operations.clone();
            let method = viewer.method;
            match viewer.read(move |reader| Ok(action.run(&operations, reader, method, kind, id))).await? {
                Ok(PendingItemActionResult::See(path)) => return Ok(Redirect::to(&path).into_response()),
                Ok(PendingItemActionResult::Released(objects)) => {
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

fn item(Path((queue, id)): &PendingItemPath) -> Result<(PendingItemKind, u64), PageError> {
    let kind = PendingItemKind::ALL.into_iter().find(|kind| kind.slug() == queue);
    kind.zip(id.parse().ok()).ok_or_else(PageError::not_found)
}

async fn page(
    operations: OperatorServices,
    viewer: Viewer,
    (kind, id): (PendingItemKind, u64),
    form: FormFields,
) -> PageResult {
    let person = viewer.clone();
    let draw = move |reader: &Reader<'_>| {
        let summary = operations.queue.summary(reader, kind, id)?.ok_or_else(PageError::not_found)?;
        let is_red = summary.tlp == Tlp::Red;
        // Skip the TLP:RED prompt for the uploader, who already knows the content.
        let is_author = kind == PendingItemKind::Plan && operations.releases.is_author(reader, id);
        if is_red && !is_author && !form.has("open", "yes") {
            return render_with(
                form.status(),
                &ClosedPage { page: person.page(navigation::RELEASE, summary.title), form },
            );
        }
        if kind == PendingItemKind::Plan {
            let plan = operations.releases.plan(reader, id)?.ok_or_else(PageError::not_found)?;
            return plan::draw(&person, plan, form, is_red);
        }
        case::draw(&person, operations.queue.case(reader, kind, id)?.ok_or_else(PageError::not_found)?, form)
    };
    viewer.read(draw).await
}

impl PendingItemAction {
    /// Parses the requested action, and adds any field errors to the form.
    fn read(form: &mut FormFields, kind: PendingItemKind, id: u64) -> Result<Self, PageError> {
        let digest = |form: &mut FormFields| {
            form.optional("digest").unwrap_or_else(|| {
                form.reject("digest", "Confirm that you have read this plan.");
                String::new()
            })
        };
        let draft = |source, form: &mut FormFields| Self::Plan(source, terms::read(form));
        Ok(match (form.text("action").to_owned().as_str(), kind) {
            ("admit", PendingItemKind::Received) => Self::Decide(PendingItemDecision::Admit, form.reason()),
            ("reject", PendingItemKind::Plan | PendingItemKind::Hold) => {
                Self::Decide(PendingItemDecision::Reject, String::new())
            }
            ("reject", _) => Self::Decide(PendingItemDecision::Reject, form.reason()),
            ("plan", PendingItemKind::Review) => draft(
                ReleaseDocumentSource::Review { id, role: form.optional("role"), signs: form.optional("signs") },
                form,
            ),
            ("plan", PendingItemKind::Contribution) => draft(ReleaseDocumentSource::Contribution(id), form),
            ("plan", PendingItemKind::Plan) => draft(ReleaseDocumentSource::Plan(id), form),
            ("approve", PendingItemKind::Plan) => Self::Approve(digest(form)),
            ("release", PendingItemKind::Plan) => {
                Self::Release { digest: digest(form), is_text_read: form.has("text_read", "yes") }
            }
            _ => return Err(PageError::bad_request("That cannot be done with this item.")),
        })
    }

    fn run(
        self,
        operations: &OperatorServices,
        reader: &Reader<'_>,
        method: SignInMethod,
        kind: PendingItemKind,
        id: u64,
    ) -> Result<PendingItemActionResult, ServiceError> {
        let OperatorServices { queue, releases, .. } = operations;
        Ok(match self {
            Self::Decide(decision, reason) => {
                queue.decide(reader, kind, id, decision, &reason)?;
                PendingItemActionResult::See(format!(
                    "/release?done={}",
                    if decision == PendingItemDecision::Admit { "admitted" } else { kind.slug() }
                ))
            }
            Self::Plan(source, terms) => {
                PendingItemActionResult::See(PendingItemKind::Plan.path(releases.prepare(reader, source, terms)?))
            }
            Self::Approve(digest) => {
                releases.approve(reader, method, id, &digest).map(|()| PendingItemActionResult::See(kind.path(id)))?
            }
            Self::Release { digest, is_text_read } => {
                match releases.release(reader, method, id, &digest, is_text_read)? {
                    PublishResponse { hold: Some(hold), .. } => {
                        PendingItemActionResult::See(PendingItemKind::Hold.path(hold.id))
                    }
                    released => PendingItemActionResult::Released(released.objects),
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
