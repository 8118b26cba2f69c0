//! What every page is built on: who is signed in, the layout, forms and errors.

mod form;
mod guard;
mod http;
mod page;
mod pivot;
mod redirect;
mod sessions;
mod submissions;
mod viewer;

pub use self::page::{Layout, NavLink, Notice, Page, render, render_with_status};
pub use form::FormFields;
pub use guard::{Form, Upload, ViewRequest, build_session_protected_router};
pub use http::{CSV, PageError, PageResult, build_download_response, parse_local_path, parse_object_id, redirect_to};
pub use pivot::{Pivot, PivotLinkCodec};
pub use redirect::{DraftStore, ExpiringValues};
pub use sessions::{Role, SecretPurpose, SessionSecret, Sessions, SignIn};
pub use submissions::keep_for_repeats;
pub use viewer::{ConsoleSite, Viewer};
