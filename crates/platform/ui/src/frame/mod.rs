//! What every page is built on: who is signed in, the layout, forms and errors.

mod drafts;
mod error;
mod expiring;
mod form;
mod guard;
mod http;
mod page;
mod pivot;
mod posted;
mod redirect;
mod role;
mod sessions;
mod site;
mod submissions;
mod version;
mod viewer;

pub use self::page::{Layout, NavLink, Notice, Page, render, render_with_status};
pub use drafts::DraftStore;
pub use error::{PageError, PageResult};
pub use expiring::ExpiringValues;
pub use form::FormFields;
pub use guard::build_session_protected_router;
pub use http::{CSV, build_download_response, parse_local_path, parse_object_id, redirect_to};
pub use pivot::{Pivot, PivotLinkCodec};
pub use posted::{Form, Upload, ViewRequest};
pub use role::Role;
pub use sessions::{SecretPurpose, SessionSecret, Sessions, SignIn};
pub use site::ConsoleSite;
pub use submissions::keep_for_repeats;
pub use viewer::Viewer;
