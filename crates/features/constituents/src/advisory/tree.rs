//! The products of an advisory, from its branches, full names and relationships.

use std::collections::HashMap;

use cresset_interop::assets::Product;
use serde_json::Value;

use super::name::ProductName;
use super::version::{ProductVersionSet, is_version};

/// Maximum depth to which product relationships are resolved, since they may be cyclic.
const DEPTH_MAX: usize = 4;
/// Architecture suffixes that RPM appends to a package version.
const ARCHITECTURES: [&str; 9] = ["src", "noarch", "x86_64", "i686", "aarch64", "ppc64", "ppc64le", "s390", "s390x"];

pub(super) struct ListedProduct {
    pub(super) names: Vec<ProductName>,
    pub(super) versions: ProductVersionSet,
}

/// How a listed product relates to the affected component.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ComponentRelation {
    Itself,
    /// The listed product includes the component by default.
    Whole,
    /// The component may be installed on or with the listed product.
    Platform,
}

pub(super) struct ProductTreeEntry {
    pub(super) label: String,
    /// Positions in [`AdvisoryProductTree::listed`].
    pub(super) parts: Vec<(usize, ComponentRelation)>,
}

#[derive(Default)]
pub(super) struct AdvisoryProductTree {
    pub(super) listed: Vec<ListedProduct>,
    pub(super) entries: Vec<ProductTreeEntry>,
    by_id: HashMap<String, usize>,
}

/// The values that a product inherits from its ancestor branches.
#[derive(Clone, Copy, Default)]
struct BranchContext<'d> {
    vendor: &'d str,
    family: Option<&'d str>,
    product: Option<&'d str>,
    version: Option<&'d str>,
}

/// A product defined in terms of others: its full name, and the id and relation of each referenced product.
type Relationship<'d> = (&'d Value, Vec<(&'d str, ComponentRelation)>);

impl AdvisoryProductTree {
    pub(super) fn read(tree: &Value) -> Self {
        let mut read = Self::default();
        read.add_branches(tree, BranchContext::default());
        list(tree, "full_product_names").for_each(|product| read.add(product, BranchContext::default()));
        let mut waiting: Vec<Relationship<'_>> =
            list(tree, "relationships").chain(list(tree, "product_paths")).filter_map(relationship).collect();
        for _ in 0..DEPTH_MAX {
            waiting.retain(|(product, references)| read.relate(product, references).is_none());
        }
        read
    }

    pub(super) fn position(&self, id: &Value) -> Option<usize> {
        self.by_id.get(id.as_str()?).copied()
    }

    /// The recursion is bounded by the JSON parser's depth limit.
    fn add_branches<'d>(&mut self, parent: &'d Value, above: BranchContext<'d>) {
        for branch in list(parent, "branches") {
            let mut here = above;
            let name = text(branch, "name");
            match text(branch, "category").unwrap_or_default() {
                "vendor" => here.vendor = name.unwrap_or_default(),
                "product_family" => here.family = name,
                "product_name" => here.product = name,
                "product_version" | "product_version_range" => here.version = name,
                // Cisco gives only the series, such as 15.2, as the version. The exact release is in this child branch.
                "service_pack" | "patch_level" if name.is_some_and(|name| is_version(name) && name.contains('.')) => {
                    here.version = name;
                }
                _ => {}
            }
            if let Some(product) = branch.get("product") {
                self.add(product, here);
            }
            self.add_branches(branch, here);
        }
    }

    fn add(&mut self, product: &Value, branch: BranchContext<'_>) {
        let mut names = Vec::new();
        let mut version = None;
        // Without a `product_name` branch, fall back to the full name. Red Hat lists packages this way.
        let in_full = branch.product.is_none().then(|| split_version(text(product, "name").unwrap_or_default()));
        for (name, own) in branch.product.map(split_version).into_iter().chain(in_full) {
            names.push(ProductName::new(branch.vendor, name));
            version = own;
        }
        // Also keep the unsplit name, because what looks like a version may belong to it, as in `Windows 8.1`. Some vendors repeat
        // the name in the version, where it is stripped below.
        names.extend(branch.product.filter(|_| version.is_some()).map(|name| ProductName::new(branch.vendor, name)));
        names.extend(branch.family.map(|family| ProductName::new(branch.vendor, family)));
        let stated = branch.version.map(|stated| match stated.strip_prefix(branch.product.unwrap_or_default()) {
            Some(rest) if branch.product.is_some() && rest.starts_with([' ', '/']) => {
                rest.trim_start_matches([' ', '/'])
            }
            _ if text(product, "name") == Some(stated) => version.unwrap_or(stated),
            _ => stated,
        });
        let parts = self.list(product, names, stated, version);
        self.insert(product, parts);
    }

    /// Adds a product under `names` and its identifiers. Uses the `stated` version, else one in an identifier, else `guessed`.
    fn list(
        &mut self,
        product: &Value,
        mut names: Vec<ProductName>,
        stated: Option<&str>,
        guessed: Option<&str>,
    ) -> Vec<(usize, ComponentRelation)> {
        let helper = product.get("product_identification_helper").unwrap_or(&Value::Null);
        let written = ["cpe", "purl"].into_iter().filter_map(|key| helper.get(key)).chain(list(helper, "purls"));
        let identifiers: Vec<Product> = written.filter_map(|text| Product::read(text.as_str()?)).collect();
        names.extend(identifiers.iter().map(ProductName::of));
        if names.is_empty() {
            return Vec::new();
        }
        let version = stated.or(identifiers.iter().find_map(|one| one.version.as_deref())).or(guessed);
        self.listed
            .push(ListedProduct { names, versions: version.map_or(ProductVersionSet::ALL, ProductVersionSet::read) });
        vec![(self.listed.len() - 1, ComponentRelation::Itself)]
    }

    /// Adds a product defined by a relationship. Returns `None` if a referenced product is not known yet.
    fn relate(&mut self, product: &Value, references: &[(&str, ComponentRelation)]) -> Option<()> {
        let mut parts = Vec::new();
        for (id, place) in references {
            let entry = self.entries.get(*self.by_id.get(*id)?)?;
            parts.extend(entry.parts.iter().map(|(at, inner)| (*at, (*inner).max(*place))));
        }
        parts.sort_unstable();
        parts.dedup();
        parts.truncate(1 << DEPTH_MAX);
        parts.extend(self.list(product, Vec::new(), None, None));
        self.insert(product, parts);
        Some(())
    }

    fn insert(&mut self, product: &Value, parts: Vec<(usize, ComponentRelation)>) {
        let Some(id) = text(product, "product_id") else { return };
        self.by_id.insert(id.to_owned(), self.entries.len());
        self.entries.push(ProductTreeEntry { label: text(product, "name").unwrap_or(id).to_owned(), parts });
    }
}

/// A relationship of CSAF 2.0, or a product path of 2.1.
fn relationship(stated: &Value) -> Option<Relationship<'_>> {
    let place = |step: &Value| match text(step, "category") {
        Some("default_component_of") => ComponentRelation::Whole,
        _ => ComponentRelation::Platform,
    };
    let first = text(stated, "product_reference").or(text(stated, "beginning_product_reference"))?;
    let mut references = vec![(first, ComponentRelation::Itself)];
    references.extend(text(stated, "relates_to_product_reference").map(|id| (id, place(stated))));
    references.extend(list(stated, "subpaths").filter_map(|it| Some((text(it, "next_product_reference")?, place(it)))));
    Some((stated.get("full_product_name")?, references))
}

/// Splits names such as `Example ABC 4.2`, `Example ABC <4.2` and `telnet-1:0.17-65.el7_6.src` into name and version.
fn split_version(full: &str) -> (&str, Option<&str>) {
    let is_package = !full.contains(' ');
    let separators: &[char] = if is_package { &['-', ':', '@'] } else { &[' '] };
    let starts_version = |rest: &str| {
        let word = rest.split([' ', '-']).next().unwrap_or_default();
        rest.starts_with(['<', '>']) || rest.starts_with("vers:") || (is_version(word) && word.contains('.'))
    };
    let mut splits = full.match_indices(separators).filter_map(|(at, _)| Some((full.get(..at)?, full.get(at + 1..)?)));
    let Some((name, version)) = splits.find(|(_, rest)| starts_version(rest)) else { return (full, None) };
    let built = version.rsplit_once('.').filter(|(_, last)| ARCHITECTURES.contains(last));
    (name, Some(built.map_or(version, |(version, _)| version)))
}

pub(super) fn list<'d>(parent: &'d Value, key: &str) -> std::slice::Iter<'d, Value> {
    parent.get(key).and_then(Value::as_array).map(Vec::as_slice).unwrap_or_default().iter()
}

pub(super) fn text<'d>(parent: &'d Value, key: &str) -> Option<&'d str> {
    parent.get(key)?.as_str()
}
