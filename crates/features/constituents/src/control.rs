//! The control routes behind `cresset object concerns`.
//!
//! A preview says what a product would match, so that an operator notices a spelling that matches nothing.

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashSet};
use std::fmt::{self, Display, Formatter};
use std::ops::ControlFlow;
use std::sync::Arc;

use axum::Router;
use cresset_api::output::pluralise_count;
use cresset_api::{Call, Operation, Routes};
use cresset_gateway::connector::AccountPin;
use cresset_hub::access::{Reader, SearchTerm};
use cresset_hub::error::{ErrorKind, ServiceError};
use cresset_interop::assets::{Asset, AssetKind};
use cresset_interop::words::{Phrase, beginning};
use cresset_protocol::ids::ObjectUuid;
use cresset_provenance::StoreError;
use serde::{Deserialize, Serialize};

use crate::advisory::Advisory;
use crate::audience::ConcernedAccount;
use crate::exploited::ExploitedProducts;
use crate::feed::{ConcernList, ConcernSelection, ObjectHead, build_product_terms, find_advisories};
use crate::product::{RegisteredProduct, strip_case_and_punctuation};
use crate::reason::AssetMatchStatus;
use crate::service::{ConcernService, ObjectViewCache};

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ConcernedAccountsQuery {
    pub(crate) offset: Option<usize>,
    pub(crate) limit: Option<usize>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ConcernedAccountsResponse {
    pub(crate) object: ObjectHead,
    pub(crate) total: usize,
    /// The number of concerned accounts from which policy hides all of their asset matches.
    pub(crate) excluded: usize,
    /// The requested page, most severe first.
    pub(crate) constituents: Vec<ConcernedAccount>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ConcernsQuery {
    /// The id or unique name of an account.
    pub(crate) account: String,
    /// Earliest storage time, in POSIX seconds.
    pub(crate) since: Option<u64>,
    /// The cursor from the previous response.
    pub(crate) cursor: Option<String>,
    pub(crate) limit: Option<usize>,
}

/// The objects that concern an account, newest first.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ConcernsResponse {
    pub(crate) account: String,
    pub(crate) organisation: String,
    /// The number of the organisation's registered assets.
    pub(crate) assets: usize,
    #[serde(flatten)]
    pub(crate) found: ConcernList,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct PreviewRequest {
    pub(crate) products: Vec<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct PreviewResponse {
    pub(crate) matches: Vec<ProductPreview>,
}

const OBJECTS: usize = 20;

/// Request: `offset`, `limit`.
/// Response: the accounts whose assets an object names, each with its reasons and whether it may read them.
pub(crate) const CONCERNED_ACCOUNTS: Operation<ConcernedAccountsQuery, ConcernedAccountsResponse> =
    Operation::get("/v1/objects/{uuid}/constituents");

/// Request: `account`, `since`, `cursor`, `limit`.
/// Response: the objects that match an account's assets, newest first; on the first page also the `exploited`
/// vulnerabilities of its products.
pub(crate) const ACCOUNT_CONCERNS: Operation<ConcernsQuery, ConcernsResponse> = Operation::get("/v1/concerns");

/// Request: `products`, at most 50.
/// Response: `matches`: for each product, the numbers of advisories and exploited vulnerabilities that it matches, or
/// `suggestions`.
pub(crate) const PREVIEW: Operation<PreviewRequest, PreviewResponse> =
    Operation::post("/v1/concerns/products").reading();

pub(crate) fn routes(concerns: Arc<ConcernService>) -> Router {
    Routes::new(concerns)
        .blocking(CONCERNED_ACCOUNTS, list_concerned_accounts)
        .blocking(ACCOUNT_CONCERNS, list_account_concerns)
        .blocking(PREVIEW, preview_products)
        .finish()
}

fn preview_products(
    concerns: &Arc<ConcernService>,
    _: &Call,
    PreviewRequest { products }: PreviewRequest,
) -> Result<PreviewResponse, ServiceError> {
    if products.len() > PREVIEWED_MAX {
        return Err(ServiceError::usage_error(format!("give at most {PREVIEWED_MAX} products at a time")));
    }
    Ok(PreviewResponse { matches: concerns.preview_product_matches(&concerns.operator_reader(), &products)? })
}

fn list_concerned_accounts(
    concerns: &Arc<ConcernService>,
    call: &Call,
    ConcernedAccountsQuery { offset, limit }: ConcernedAccountsQuery,
) -> Result<ConcernedAccountsResponse, ServiceError> {
    let uuid = ObjectUuid::parse_hyphenated(&call.id().to_lowercase()).map_err(|_| {
        ServiceError::usage_error("invalid object id: expected a UUID")
            .with_hint("`cresset list` and `cresset search` show the UUIDs")
    })?;

    let audience = concerns.find_concerned_accounts(&concerns.operator_reader(), &uuid)?.ok_or_else(|| {
        ServiceError::not_found("that object").with_hint("withdrawn objects and TLP:RED are not compared with assets")
    })?;
    let first = offset.unwrap_or(0);
    let constituents = audience.iter_accounts(first..first.saturating_add(limit.unwrap_or(usize::MAX))).collect();
    let total = audience.count();
    let excluded = audience.count_without_read_access();
    Ok(ConcernedAccountsResponse { object: audience.object, total, excluded, constituents })
}

fn list_account_concerns(
    concerns: &Arc<ConcernService>,
    _: &Call,
    ConcernsQuery { account, since, cursor, limit }: ConcernsQuery,
) -> Result<ConcernsResponse, ServiceError> {
    let selection = ConcernSelection { since: since.unwrap_or(0), cursor, limit: limit.unwrap_or(OBJECTS) };

    let account = AccountPin::default().resolve_and_pin(&concerns.accounts(), &account);
    let account = account.map_err(|error| ServiceError::from_diagnostic(ErrorKind::NotFound, &error))?;
    Ok(ConcernsResponse {
        account: account.id.to_string(),
        organisation: account.organisation.name.clone(),
        assets: account.assets.as_ref().map_or(0, |assets| assets.entries().len()),
        found: concerns.list_newest_first(&concerns.operator_reader(), &account, &selection)?,
    })
}

/// Maximum number of products in one preview.
pub const PREVIEWED_MAX: usize = 50;
/// Maximum number of advisories counted for a product, newest first.
const ADVISORIES_MAX: usize = 100;
/// Near names are sought by the beginnings of this many words, in this many advisories each.
const NEAR_WORDS_MAX: usize = 5;
const NEAR_ADVISORIES_MAX: usize = 25;
const NEAR_PREFIX_CHARS: usize = 4;
const NAMES_MAX: usize = 3;

/// What the hub has for one product.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProductPreview {
    /// The product, in the form in which it is registered.
    pub product: String,
    /// The number of advisories that match.
    pub advisories: usize,
    /// How many of those say that it is affected.
    pub affected: usize,
    /// The number of advisories that name it, but as fixed, not affected, or in other versions.
    pub unaffected: usize,
    /// Whether older advisories were not counted.
    pub more: bool,
    /// The number of its entries in the lists of exploited vulnerabilities.
    pub exploited: usize,
    /// The first few products that it matches, as their sources name them.
    pub names: Vec<String>,
    /// Near names, if nothing names the product.
    pub suggestions: Vec<String>,
}

impl ProductPreview {
    /// Whether nothing names the product, in any version.
    pub fn is_unknown(&self) -> bool {
        self.advisories + self.unaffected + self.exploited == 0
    }

    /// Counts an advisory if it mentions `product`. Breaks at the first one beyond the limit.
    fn tally_advisory_up_to_limit(&mut self, advisory: &Advisory, product: &RegisteredProduct) -> ControlFlow<()> {
        if !advisory.mentions_product(product) {
            return ControlFlow::Continue(());
        }
        self.more = self.advisories + self.unaffected == ADVISORIES_MAX;
        if self.more {
            return ControlFlow::Break(());
        }

        // The first reason is the most severe.
        match advisory.match_product(&self.product, product).first() {
            Some(reason) => {
                self.advisories += 1;
                self.affected += usize::from(reason.status == AssetMatchStatus::Affected);
                self.add_example_name(&reason.value);
            }
            None => self.unaffected += 1,
        }
        ControlFlow::Continue(())
    }

    fn add_example_name(&mut self, name: &str) {
        if self.names.len() < NAMES_MAX && !self.names.iter().any(|known| known == name) {
            self.names.push(name.to_owned());
        }
    }
}

/// The result in a sentence or two, without the product.
impl Display for ProductPreview {
    /// Tells a user what a product name matches, as in "Matches 3 advisories (2 as affected) and 1 exploited CVE."
    ///
    /// It is printed when an operator registers or checks a product, to show whether that spelling finds anything.
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        // A name without matches may be misspelt, so suggest similar ones.
        if self.is_unknown() {
            f.write_str("Matches nothing yet.")?;
            if !self.suggestions.is_empty() {
                write!(f, " Near names: {}.", self.suggestions.join("; "))?;
            }
            return Ok(());
        }

        // Build the sentence, leaving out the clauses that have nothing to report. `more` means that counting
        // stopped at a limit.
        let advisories = |count: usize| format!("{count} advisor{}", if count == 1 { "y" } else { "ies" });
        write!(f, "Matches {}{}", if self.more { "at least " } else { "" }, advisories(self.advisories))?;
        if self.advisories > 0 {
            write!(f, " ({} as affected)", self.affected)?;
        }
        if self.exploited > 0 {
            write!(f, " and {}", pluralise_count(self.exploited, "exploited CVE"))?;
        }
        if !self.names.is_empty() {
            write!(f, ", under names such as {}", self.names.join("; "))?;
        }

        // End it, and mention separately the advisories that name the product without it being affected.
        match self.unaffected {
            0 => f.write_str("."),
            count => write!(f, ". It is named but not affected in {}.", advisories(count)),
        }
    }
}

impl ConcernService {
    /// Says what each of the first [`PREVIEWED_MAX`] products matches among the advisories that `reader` may see.
    pub fn preview_product_matches(
        &self,
        reader: &Reader<'_>,
        products: &[String],
    ) -> Result<Vec<ProductPreview>, ServiceError> {
        let exploited = self.load_exploited_products()?;
        let mut previews = Vec::new();
        for text in products.iter().take(PREVIEWED_MAX) {
            let asset =
                Asset::read(AssetKind::Product, text).map_err(|error| ServiceError::usage_error(error.to_string()))?;
            let mut preview = ProductPreview { product: asset.to_string(), ..ProductPreview::default() };
            if let Some(product) = RegisteredProduct::parse(&preview.product) {
                let terms = build_product_terms(std::slice::from_ref(&product));
                self.visit_advisories(reader, &exploited, terms, |advisory| {
                    preview.tally_advisory_up_to_limit(advisory, &product)
                })?;

                for listed in exploited.find_matching(&product) {
                    preview.exploited += listed.entries.len();
                    preview.add_example_name(&listed.label);
                }

                if preview.is_unknown() {
                    preview.suggestions = self.suggest_similar_names(reader, &exploited, &product)?;
                }
            }
            previews.push(preview);
        }
        Ok(previews)
    }

    /// Suggests names like the product's, from the lists of exploited vulnerabilities and from the visible
    /// advisories.
    fn suggest_similar_names(
        &self,
        reader: &Reader<'_>,
        exploited: &ExploitedProducts,
        product: &RegisteredProduct,
    ) -> Result<Vec<String>, StoreError> {
        let mut names = BTreeSet::from_iter(exploited.products().iter().map(|listed| listed.label.clone()));

        // A misspelt word often begins correctly, so gather the advisories that have a word with the same
        // beginning.
        for word in product.words().filter(|word| word.len() > 1).take(NEAR_WORDS_MAX) {
            let Some(mut phrase) = Phrase::of(word) else { continue };
            if word.chars().count() >= NEAR_PREFIX_CHARS {
                phrase = phrase.to_prefix(NEAR_PREFIX_CHARS);
            }

            let start = beginning(word, NEAR_PREFIX_CHARS);
            let mut seen = 0;
            self.visit_advisories(reader, exploited, vec![SearchTerm::Words(phrase)], |advisory| {
                // Only visible names count towards the limit: a hidden note may have made the advisory a candidate.
                if advisory.product_lookup_keys().any(|key| key.starts_with(start)) {
                    names.extend(advisory.product_labels().map(str::to_owned));
                    seen += 1;
                }
                if seen < NEAR_ADVISORIES_MAX { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            })?;
        }
        Ok(select_most_similar(product, names))
    }

    /// Visits the visible advisories that may have one of the terms, newest first, until `visit` breaks.
    fn visit_advisories(
        &self,
        reader: &Reader<'_>,
        exploited: &ExploitedProducts,
        terms: Vec<SearchTerm>,
        mut visit: impl FnMut(&Advisory) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        for handle in find_advisories(reader, terms)?.values().rev().take_while(|_| !reader.is_cancelled()) {
            let mut views = ObjectViewCache::new(&self.access, exploited, handle, true);
            let Some(subjects) = views.load_asset_index(reader.principal(), reader.output())? else { continue };
            let Some(advisory) = &subjects.advisory else { continue };
            if visit(advisory).is_break() {
                break;
            }
        }
        Ok(())
    }
}

/// Selects the names that have the most of the product's trigrams, and at least half of them.
fn select_most_similar(product: &RegisteredProduct, names: BTreeSet<String>) -> Vec<String> {
    let registered: String = product.words().collect();
    let trigrams: HashSet<&[u8]> = registered.as_bytes().windows(3).collect();

    let mut ranked = BTreeSet::new();
    for name in names {
        let letters = strip_case_and_punctuation(&name);
        let shared =
            HashSet::<&[u8]>::from_iter(letters.as_bytes().windows(3).filter(|run| trigrams.contains(run))).len();
        if shared > 0 && shared * 2 >= trigrams.len() {
            ranked.insert((Reverse(shared), letters.len(), name));
        }
    }

    // Keep those that reach four fifths of the best.
    let best = ranked.first().map_or(0, |(Reverse(shared), ..)| *shared);
    let near = ranked.into_iter().take_while(|(Reverse(shared), ..)| shared * 5 >= best * 4);
    near.take(NAMES_MAX).map(|(.., name)| name).collect()
}
