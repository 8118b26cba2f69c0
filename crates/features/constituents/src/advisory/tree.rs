//! The products of an advisory, from its branches, full names and relationships.

use std::collections::{HashMap, HashSet};

use cresset_interop::assets::Product;
use serde_json::Value;

use crate::product::{
    ListedName, NameRole, ProductVersionSet, build_lookup_keys, expand_model_names, parse_order_number,
    split_name_and_version, starts_like_version, strip_case_and_punctuation,
};

/// Maximum depth to which product relationships are resolved, since they may be cyclic.
const DEPTH_MAX: usize = 4;

#[derive(Default)]
pub(super) struct ListedProduct {
    /// The vendor and the name, without a version.
    pub(super) label: String,
    pub(super) names: Vec<ListedName>,
    /// A name for each model, if its own name lists several.
    pub(super) models: Vec<ListedName>,
    /// Model numbers and stock keeping units, without spaces and hyphens.
    pub(super) numbers: Vec<String>,
    /// `None` if the advisory states none.
    pub(super) versions: Option<ProductVersionSet>,
    /// The version in the product's name, which bounds `versions`.
    pub(super) series: Option<ProductVersionSet>,
    /// The name with that version, and the version's first word. It may belong to the name, as in `Windows 8.1`.
    pub(super) unsplit: Option<(ListedName, String)>,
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
    /// The look-up keys of all names and order numbers.
    pub(super) keys: HashSet<String>,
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

impl<'d> BranchContext<'d> {
    /// Adds what `branch` states: a vendor, a family, a product or a version.
    fn descend_into_branch(mut self, branch: &'d Value) -> Self {
        let name = get_text(branch, "name");
        match get_text(branch, "category").unwrap_or_default() {
            "vendor" => self.vendor = name.unwrap_or_default(),
            "product_family" => self.family = name,
            "product_name" => self.product = name,
            "product_version" | "product_version_range" => self.version = name,
            // Cisco gives only the series, such as 15.2, as the version. The exact release is in this child branch.
            "service_pack" | "patch_level"
                if name.is_some_and(|name| starts_like_version(name) && name.contains('.')) =>
            {
                self.version = name;
            }
            _ => {}
        }
        self
    }

    /// The version that the branches state for a product, without the product's name, which some vendors repeat there.
    fn extract_stated_version(self, full_name: &str, version_in_name: Option<&'d str>) -> Option<&'d str> {
        let stated = self.version?;
        if let Some(product) = self.product
            && let Some(rest) = stated.strip_prefix(product)
            && rest.starts_with([' ', '/'])
        {
            return Some(rest.trim_start_matches([' ', '/']));
        }
        if full_name == stated { Some(version_in_name.unwrap_or(stated)) } else { Some(stated) }
    }
}

/// A product defined in terms of others: its full name, and the id and relation of each referenced product.
type Relationship<'d> = (&'d Value, Vec<(&'d str, ComponentRelation)>);

impl ListedProduct {
    /// Creates a product with all the names by which it may be registered. `name` is its own, without a version.
    fn from_names(name: &str, full_name: &str, branch: BranchContext<'_>) -> Self {
        let vendor = branch.vendor;
        let mut names = vec![ListedName::new(vendor, name, NameRole::Own)];
        if let Some(family) = branch.family {
            names.push(ListedName::new(vendor, family, NameRole::Loose));
        }

        // Some publishers put the model into the version, so that only the full name has it.
        if branch.product.is_some_and(|product| product != full_name) {
            names.push(ListedName::new(vendor, &split_name_and_version(full_name).0, NameRole::Loose));
        }

        let models =
            expand_model_names(name).iter().map(|model| ListedName::new(vendor, model, NameRole::Own)).collect();
        let has_vendor = strip_case_and_punctuation(name).starts_with(&strip_case_and_punctuation(vendor));
        let label = if has_vendor { name.to_owned() } else { format!("{} {name}", branch.vendor) };
        Self { label, names, models, ..Self::default() }
    }

    /// The products in a title that begins with the vendor, as CISA writes them. The tree may list only their parts or models.
    pub(super) fn from_title(title: &str, tree: &Value) -> Option<Self> {
        let vendors =
            iter_array_field(tree, "branches").filter(|branch| get_text(branch, "category") == Some("vendor"));
        let begins_title = |vendor: &&str| vendor.split([' ', ',']).next() == title.split(' ').next();
        let vendor = vendors.filter_map(|branch| get_text(branch, "name")).find(begins_title)?;
        let (name, version) = split_name_and_version(title);
        let names = vec![ListedName::new(vendor, &name, NameRole::Loose)];
        Some(Self {
            label: title.to_owned(),
            names,
            series: version.as_deref().map(ProductVersionSet::parse),
            ..Self::default()
        })
    }
}

impl AdvisoryProductTree {
    pub(super) fn from_csaf(tree: &Value) -> Self {
        let mut read = Self::default();
        read.add_branches(tree, BranchContext::default());
        iter_array_field(tree, "full_product_names")
            .for_each(|product| read.add_product(product, BranchContext::default()));
        let mut waiting: Vec<Relationship<'_>> = iter_array_field(tree, "relationships")
            .chain(iter_array_field(tree, "product_paths"))
            .filter_map(parse_relationship)
            .collect();
        for _ in 0..DEPTH_MAX {
            waiting.retain(|(product, references)| read.add_related_product(product, references).is_none());
        }
        read
    }

    /// The positions of the known products whose ids `parent` lists under `key`.
    pub(super) fn resolve_product_ids(&self, parent: &Value, key: &str) -> Vec<usize> {
        iter_array_field(parent, key).filter_map(|id| self.by_id.get(id.as_str()?).copied()).collect()
    }

    /// The entries that the `stated` ones do not account for.
    pub(super) fn find_entries_without_status(&self, stated: impl Iterator<Item = usize>) -> Vec<usize> {
        // Components and platforms have their status through a relationship.
        let parts = stated.filter_map(|at| self.entries.get(at)).flat_map(|entry| &entry.parts);
        let labels: HashSet<&str> =
            parts.filter_map(|(at, _)| self.listed.get(*at)).map(|listed| listed.label.as_str()).collect();
        // Another entry of a product that has a status is usually the heading of its versions, or the fixed version.
        let is_covered = |at: usize| self.listed.get(at).is_some_and(|listed| labels.contains(listed.label.as_str()));
        let entries = self.entries.iter().enumerate();
        entries.filter(|(_, entry)| !entry.parts.iter().any(|(at, _)| is_covered(*at))).map(|(at, _)| at).collect()
    }

    /// The recursion is bounded by the JSON parser's depth limit.
    fn add_branches<'d>(&mut self, parent: &'d Value, above: BranchContext<'d>) {
        for branch in iter_array_field(parent, "branches") {
            let here = above.descend_into_branch(branch);
            if let Some(product) = branch.get("product") {
                self.add_product(product, here);
            }
            self.add_branches(branch, here);
        }
    }

    /// Adds one product of a CSAF security advisory, so that it can be compared with the products that
    /// organisations use. CSAF nests products in branches, typically vendor, then product name, then version.
    /// `branch` has what those above this product say. Publishers fill them in differently, so missing parts are
    /// read from the full name.
    fn add_product(&mut self, product: &Value, branch: BranchContext<'_>) {
        let full_name = get_text(product, "name").unwrap_or_default();
        // Without a `product_name` branch, fall back to the full name. Red Hat lists packages this way.
        let versioned_name = branch.product.unwrap_or(full_name);
        let (name, version) = split_name_and_version(versioned_name);
        let mut listed = ListedProduct::from_names(&name, full_name, branch);

        // Make it findable by the words of its names, and by the vendor's order numbers.
        self.add_lookup_keys(&[branch.vendor, branch.family.unwrap_or_default(), versioned_name, full_name]);
        self.add_order_numbers(product, &mut listed);

        // A version in the product's name is a series, or just a part of the name, as in `Windows 8.1`. Keep both readings.
        if branch.product.is_some()
            && let Some(version) = &version
        {
            let first_word = build_lookup_keys(version).into_iter().next().unwrap_or_default();
            listed.unsplit = Some((ListedName::new(branch.vendor, versioned_name, NameRole::Own), first_word));
            listed.series = Some(ProductVersionSet::parse(version));
        }

        // Keep a version that the advisory states apart from one that is only guessed from a name.
        let stated_version = branch.extract_stated_version(full_name, version.as_deref());
        let version_in_full_name = if branch.version.is_none() { split_name_and_version(full_name).1 } else { None };
        let guessed_version = version.as_deref().or(version_in_full_name.as_deref());

        // Store it under its product id, by which the rest of the advisory refers to it.
        let parts = self.add_listed_product(product, listed, stated_version, guessed_version);
        self.insert_entry(product, parts);
    }

    /// Makes the advisory findable by each of these names.
    fn add_lookup_keys(&mut self, names: &[&str]) {
        for name in names {
            self.keys.extend(build_lookup_keys(name));
        }
    }

    /// Adds the order numbers from a product's identification helper, and from brackets in its own name.
    fn add_order_numbers(&mut self, product: &Value, listed: &mut ListedProduct) {
        let helper = product.get("product_identification_helper").unwrap_or(&Value::Null);
        for number in
            iter_array_field(helper, "model_numbers").chain(iter_array_field(helper, "skus")).filter_map(Value::as_str)
        {
            listed.numbers.extend(parse_order_number(number));
            self.keys.extend(parse_order_number(number));
        }
        if let Some(own_name) = listed.names.first() {
            listed.numbers.extend_from_slice(&own_name.numbers);
        }
    }

    /// Adds a product, with its CPE name and package URLs as further names. Returns its part for an entry of the
    /// tree, or none if it has no name at all.
    ///
    /// It uses the `stated` version, else one in an identifier, else `guessed`.
    fn add_listed_product(
        &mut self,
        product: &Value,
        mut listed: ListedProduct,
        stated: Option<&str>,
        guessed: Option<&str>,
    ) -> Vec<(usize, ComponentRelation)> {
        let identifiers = parse_identifiers(product);
        for identifier in &identifiers {
            listed.names.push(ListedName::from_identifier(identifier));
            self.keys
                .extend(identifier.vendor.iter().chain([&identifier.name]).flat_map(|text| build_lookup_keys(text)));
        }
        if listed.names.is_empty() {
            return Vec::new();
        }

        let version = stated.or(identifiers.iter().find_map(|id| id.version.as_deref())).or(guessed);
        listed.versions = version.map(ProductVersionSet::parse);
        self.listed.push(listed);
        vec![(self.listed.len() - 1, ComponentRelation::Itself)]
    }

    /// Adds a product defined by a relationship. Returns `None` if a referenced product is not known yet.
    fn add_related_product(&mut self, product: &Value, references: &[(&str, ComponentRelation)]) -> Option<()> {
        let mut parts = Vec::new();
        for (id, place) in references {
            let entry = self.entries.get(*self.by_id.get(*id)?)?;
            parts.extend(entry.parts.iter().map(|(at, inner)| (*at, (*inner).max(*place))));
        }
        parts.sort_unstable();
        parts.dedup();
        parts.truncate(1 << DEPTH_MAX);
        parts.extend(self.add_listed_product(product, ListedProduct::default(), None, None));
        self.insert_entry(product, parts);
        Some(())
    }

    fn insert_entry(&mut self, product: &Value, parts: Vec<(usize, ComponentRelation)>) {
        let Some(id) = get_text(product, "product_id") else { return };
        self.by_id.insert(id.to_owned(), self.entries.len());
        self.entries.push(ProductTreeEntry { label: get_text(product, "name").unwrap_or(id).to_owned(), parts });
    }
}

/// Parses the CPE name and the package URLs of a CSAF product.
fn parse_identifiers(product: &Value) -> Vec<Product> {
    let helper = product.get("product_identification_helper").unwrap_or(&Value::Null);
    let fields = ["cpe", "purl"].into_iter().filter_map(|key| helper.get(key)).chain(iter_array_field(helper, "purls"));
    fields.filter_map(|text| Product::read(text.as_str()?)).collect()
}

/// A relationship of CSAF 2.0, or a product path of 2.1.
fn parse_relationship(definition: &Value) -> Option<Relationship<'_>> {
    let relation = |step: &Value| match get_text(step, "category") {
        Some("default_component_of") => ComponentRelation::Whole,
        _ => ComponentRelation::Platform,
    };
    let first = get_text(definition, "product_reference").or(get_text(definition, "beginning_product_reference"))?;
    let mut references = vec![(first, ComponentRelation::Itself)];
    references.extend(get_text(definition, "relates_to_product_reference").map(|id| (id, relation(definition))));
    references.extend(
        iter_array_field(definition, "subpaths")
            .filter_map(|subpath| Some((get_text(subpath, "next_product_reference")?, relation(subpath)))),
    );
    Some((definition.get("full_product_name")?, references))
}

pub(super) fn iter_array_field<'d>(parent: &'d Value, key: &str) -> std::slice::Iter<'d, Value> {
    parent.get(key).and_then(Value::as_array).map_or_default(Vec::as_slice).iter()
}

pub(super) fn get_text<'d>(parent: &'d Value, key: &str) -> Option<&'d str> {
    parent.get(key)?.as_str()
}
