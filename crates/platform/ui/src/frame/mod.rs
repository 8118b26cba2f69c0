//! What every page is built on: who is signed in, the layout, forms and errors.

mod error;
mod form;
mod guard;
mod http;
mod layout;
mod page;
mod pivot;
mod role;
mod sessions;
mod site;
mod viewer;

pub use error::{PageError, PageResult};
pub use form::{Fields, Form, Upload};
pub use guard::router;
pub use http::{CSV, file_response, object_id};
pub use layout::Layout;
pub use page::{Page, render, render_with};
pub use pivot::{Pivot, Pivots};
pub use role::Role;
pub use sessions::{Purpose, Secret, Sessions};
pub use site::Site;
pub use viewer::Viewer;
