//! The fields for a constituent's networks, domains, products and contact address.

use cresset_constituents::{ConcernService, ProductPreview};
use cresset_gateway::accounts::AssetLists;
use cresset_interop::assets::{Asset, AssetKind};
use cresset_interop::observable::Mailbox;
use cresset_ui::{FormFields, PageError, Viewer};

/// Maximum number of errors shown for one field.
const FAULTS_MAX: usize = 10;

/// Parses the asset fields, and adds each error to the form with its line number.
pub(super) fn parse_assets(form: &mut FormFields) -> AssetLists {
    AssetLists {
        networks: parse_asset_field(form, "networks", AssetKind::Network),
        domains: parse_asset_field(form, "domains", AssetKind::Domain),
        products: parse_asset_field(form, "products", AssetKind::Product),
    }
}

/// Says what each product matches among the advisories that the viewer may see.
pub(super) async fn preview_product_advisory_matches(
    viewer: &Viewer,
    products: Vec<String>,
) -> Result<Vec<ProductPreview>, PageError> {
    if products.is_empty() {
        return Ok(Vec::new());
    }
    let concerns = ConcernService::new(viewer.context());
    viewer.read(move |reader| Ok(concerns.preview_product_matches(reader, &products)?)).await
}

pub(super) fn parse_email(form: &mut FormFields) -> Option<String> {
    form.parse_field("email", |text| {
        Mailbox::read(text).map(|mailbox| mailbox.to_string()).ok_or("enter one e-mail address")
    })
}

fn parse_asset_field(form: &mut FormFields, name: &str, kind: AssetKind) -> Vec<String> {
    let mut entries = Vec::new();
    let mut faults = Vec::new();
    for (number, line) in (1usize..).zip(form.raw(name).lines()) {
        match Asset::read_list(kind, line) {
            Ok(assets) => entries.extend(assets.iter().map(Asset::to_string)),
            Err(error) => faults.push(format!("line {number}: {error}")),
        }
        if faults.len() == FAULTS_MAX {
            break;
        }
    }
    faults.into_iter().for_each(|fault| form.add_error(name, fault));
    entries
}
