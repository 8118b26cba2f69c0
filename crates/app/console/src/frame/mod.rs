//! What every page is built on: who is signed in, the layout, forms and errors.

mod assets;
mod error;
mod form;
mod guard;
mod multipart;
mod nav;
mod page;
mod pivot;
mod sessions;
mod site;
mod viewer;

pub(crate) use assets::routes as assets;
pub use error::PageError;
pub use form::{Fields, Form, Upload};
pub(crate) use guard::{require_session, secure};
pub use nav::Nav;
pub use page::{Page, render, render_with};
pub use pivot::{Pivot, Pivots};
pub(crate) use sessions::{Purpose, Secret};
pub(crate) use site::Site;
pub use viewer::{Role, Viewer};

/// What a handler returns.
pub type PageResult = Result<axum::response::Response, PageError>;
