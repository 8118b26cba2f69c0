//! The provider's routes and listings. `base` is the URL of its root, without a final slash.
//!
//! `/csaf/` always needs an account and serves all TLP directories. `/.well-known/` does the same by default; if the
//! operator makes it public, it serves only TLP:CLEAR, even to accounts.

use std::sync::Arc;

use axum::Json;
use axum::extract::rejection::QueryRejection;
use axum::extract::{FromRequestParts, Path, Query, State};
use axum::http::request::Parts;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use cresset_gateway::limits::{pad_latency, search_with_padded_latency};
use cresset_gateway::{BaseUrl, Caller, HttpError, read_as_caller};
use cresset_hub::access::{CarriedMarkings, OutputTarget, Reader, SearchTerm};
use cresset_interop::csaf::CSAF_MEDIA_TYPE;
use cresset_interop::observable::{CveId, SearchValue};
use cresset_policy::ExportSurface;
use cresset_protocol::ids::SECONDS_PER_DAY;
use cresset_protocol::object::marking::Tlp;
use jiff::Timestamp;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::Instant;
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::{AdvisoryCatalogue, AdvisoryEntry, CsafProvider, DIRECTORIES};

const PROTECTED: &str = "/csaf";
const WELL_KNOWN: &str = "/.well-known/csaf";

type ProviderState = State<Arc<CsafProvider>>;
type ProviderResult = Result<Response, HttpError>;

pub(crate) fn build_authenticated_routes(is_public: bool) -> OpenApiRouter<Arc<CsafProvider>> {
    let routes = OpenApiRouter::new().routes(routes!(handle_advisory_search)).routes(routes!(serve_protected_file));
    if is_public { routes } else { routes.routes(routes!(serve_well_known_file)).routes(routes!(serve_security_txt)) }
}

pub(crate) fn build_public_routes(is_public: bool) -> OpenApiRouter<Arc<CsafProvider>> {
    let routes = OpenApiRouter::new();
    if is_public {
        routes.routes(routes!(serve_public_file)).routes(routes!(serve_public_security_txt))
    } else {
        routes
    }
}

/// Scheme and authority for the links in a response.
struct LinkOrigin(String);

impl FromRequestParts<Arc<CsafProvider>> for LinkOrigin {
    type Rejection = HttpError;

    async fn from_request_parts(parts: &mut Parts, provider: &Arc<CsafProvider>) -> Result<Self, HttpError> {
        if let Some(url) = &provider.config.url {
            return Ok(Self(url.as_str().trim_end_matches('/').to_owned()));
        }
        let Ok(BaseUrl(base)) = BaseUrl::from_request_parts(parts, provider).await;
        Ok(Self(base.as_deref().map_or_else(|| format!("https://{}", provider.domain()), str::to_owned)))
    }
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct AdvisorySearchParams {
    /// A CVE ID.
    cve: Option<String>,
    /// The whole name of a product, family or vendor, a CPE, or a package URL. Letter case does not matter.
    product: Option<String>,
}

/// Advisories by CVE and product, as a ROLIE feed.
#[utoipa::path(get, path = "/csaf/advisories", tag = "CSAF", params(AdvisorySearchParams),
    responses((status = 200, description = "The advisories that meet all conditions, the latest change first.")))]
async fn handle_advisory_search(
    State(provider): ProviderState,
    caller: Caller,
    LinkOrigin(origin): LinkOrigin,
    query: Result<Query<AdvisorySearchParams>, QueryRejection>,
) -> ProviderResult {
    let Query(AdvisorySearchParams { cve, product }) =
        query.map_err(|error| HttpError::bad_request(error.body_text()))?;
    if cve.as_ref().is_some_and(|cve| CveId::read(cve.trim()).is_none()) {
        return Err(HttpError::bad_request("Invalid `cve`: expected an ID such as CVE-2026-12345."));
    }

    let terms: Vec<_> =
        [cve, product].iter().flatten().map(|text| vec![SearchTerm::Value(SearchValue::read(text))]).collect();
    let response = run_with_catalogue(provider, Some(caller), move |_, catalogue| {
        let entries = if terms.is_empty() { catalogue.list_all()? } else { catalogue.list_matching(terms)? };
        Ok(Json(build_feed(&format!("{origin}{PROTECTED}"), "advisories", "Advisories", &entries)).into_response())
    });
    search_with_padded_latency(response).await
}

/// A file of the CSAF provider, as this account may see it.
///
/// The files are `provider-metadata.json`, `openpgp.asc` and, in each of the directories `white`, `green`, `amber` and `amber-strict`:
/// `csaf-feed-tlp-DIRECTORY.json`, `index.txt`, `changes.csv`, and `YEAR/NAME.json` with `.sha256`, `.sha512` and `.asc`. An advisory
/// is in the directory of the strictest part that is shown.
#[utoipa::path(get, path = "/csaf/{*file}", tag = "CSAF", params(("file" = String, Path, description = "The path of the file.")),
    responses((status = 200, description = "The file."), (status = 404, description = "No such file.")))]
async fn serve_protected_file(
    provider: ProviderState,
    caller: Caller,
    LinkOrigin(origin): LinkOrigin,
    Path(file): Path<String>,
) -> ProviderResult {
    serve_file(provider, Some(caller), format!("{origin}{PROTECTED}"), file).await
}

/// The same files as under `/csaf/`.
///
/// With `public = true` in `[csaf_provider]`, this route needs no account and serves TLP:CLEAR alone.
#[utoipa::path(get, path = "/.well-known/csaf/{*file}", tag = "CSAF",
    params(("file" = String, Path, description = "The path of the file.")),
    responses((status = 200, description = "The file."), (status = 404, description = "No such file.")))]
async fn serve_well_known_file(
    provider: ProviderState,
    caller: Caller,
    LinkOrigin(origin): LinkOrigin,
    Path(file): Path<String>,
) -> ProviderResult {
    serve_file(provider, Some(caller), format!("{origin}{WELL_KNOWN}"), file).await
}

/// The files of the CSAF provider for TLP:CLEAR.
#[utoipa::path(get, path = "/.well-known/csaf/{*file}", tag = "CSAF", security(()),
    params(("file" = String, Path, description = "The path of the file.")),
    responses((status = 200, description = "The file."), (status = 404, description = "No such file.")))]
async fn serve_public_file(
    provider: ProviderState,
    LinkOrigin(origin): LinkOrigin,
    Path(file): Path<String>,
) -> ProviderResult {
    serve_file(provider, None, format!("{origin}{WELL_KNOWN}"), file).await
}

/// The security contact, and where the CSAF provider is.
///
/// With `public = true` in `[csaf_provider]`, this route needs no account.
#[utoipa::path(get, path = "/.well-known/security.txt", tag = "CSAF",
    responses((status = 200, description = "RFC 9116.")))]
async fn serve_security_txt(State(provider): ProviderState, LinkOrigin(origin): LinkOrigin) -> String {
    provider.render_security_txt(&format!("{origin}{WELL_KNOWN}"))
}

/// The security contact, and where the CSAF provider is.
#[utoipa::path(get, path = "/.well-known/security.txt", tag = "CSAF", security(()),
    responses((status = 200, description = "RFC 9116.")))]
async fn serve_public_security_txt(provider: ProviderState, origin: LinkOrigin) -> String {
    serve_security_txt(provider, origin).await
}

async fn serve_file(
    State(provider): ProviderState,
    caller: Option<Caller>,
    base: String,
    path: String,
) -> ProviderResult {
    let started = Instant::now();
    let response = run_with_catalogue(provider, caller, move |provider, catalogue| {
        let file = render_file(provider, catalogue, &base, &path)?;
        file.ok_or_else(|| HttpError::new(StatusCode::NOT_FOUND, "The CSAF provider has no such file."))
    });
    let response = response.await;
    if response.as_ref().is_err_and(HttpError::is_not_found) {
        pad_latency(started).await;
    }
    response
}

/// Answers an HTTP request for security advisories (CSAF): runs `work` on a blocking thread, and hands it a
/// catalogue of only those advisories that `caller` may read. A `caller` of `None` is the anonymous public.
async fn run_with_catalogue(
    provider: Arc<CsafProvider>,
    caller: Option<Caller>,
    work: impl FnOnce(&CsafProvider, &AdvisoryCatalogue<'_>) -> ProviderResult + Send + 'static,
) -> ProviderResult {
    let access = provider.access.clone();

    // The strictest sharing label to serve: the public gets only public advisories, and nobody gets TLP:RED.
    let ceiling = if caller.is_some() { Tlp::AmberStrict } else { Tlp::Clear };

    // Wrap `work` so that it sees only advisories, and has the OpenPGP key that signs them.
    let work = move |reader: &Reader<'_>| {
        let reader = reader.clone().restrict_to_format(CSAF_MEDIA_TYPE);
        work(
            &provider,
            &AdvisoryCatalogue { reader, key: provider.key.load_or_generate()?, hub: provider.hub.id(), ceiling },
        )
    };

    // Run it with a reader that applies the sharing rules for this caller and this kind of export.
    let mut response = read_as_caller(
        &access,
        caller,
        OutputTarget::for_machine(ExportSurface::Csaf, CarriedMarkings::Exercise),
        work,
    )
    .await?;
    // Proxies must not keep serving a withdrawn advisory.
    response.headers_mut().insert(header::CACHE_CONTROL, header::HeaderValue::from_static("no-store"));
    Ok(response)
}

/// Generates one file of the directory tree from which clients download security advisories. The tree has a
/// directory for each sharing label (TLP). `path` is relative to its root, and `base` is the root's URL, for links.
/// Returns `None` if there is no such file for this reader.
fn render_file(
    provider: &CsafProvider,
    catalogue: &AdvisoryCatalogue<'_>,
    base: &str,
    path: &str,
) -> Result<Option<Response>, HttpError> {
    let Some((directory, file)) = path.split_once('/') else {
        // The root holds only the provider's metadata and public key.
        return Ok(match path {
            METADATA => Some(
                Json(provider.build_metadata(base, &catalogue.key.fingerprint(), catalogue.ceiling)).into_response(),
            ),
            KEY => {
                let certificate = catalogue.key.export_certificate(&format!("CSAF provider {}", provider.domain()));
                Some(build_response("application/pgp-keys", certificate.into()))
            }
            _ => None,
        });
    };

    // A directory with a stricter label than the reader may see looks like one that does not exist.
    let visible = DIRECTORIES.iter().find(|(name, tlp, _)| *name == directory && *tlp <= catalogue.ceiling);
    let Some(&(_, tlp, _)) = visible else { return Ok(None) };

    // Each directory lists its advisories in three formats. Any other name refers to a single advisory.
    let list = || -> Result<Vec<AdvisoryEntry>, HttpError> {
        Ok(catalogue.list_all()?.into_iter().filter(|entry| entry.hashed.tlp == tlp).collect())
    };

    let response = match file {
        "index.txt" => render_index(&list()?).into_response(),
        "changes.csv" => build_response("text/csv", render_changes_csv(&list()?).into()),
        _ if file == feed_file_name(directory) => {
            Json(build_feed(base, path, &format!("{tlp} advisories"), &list()?)).into_response()
        }
        _ => return render_advisory_file(catalogue, directory, file),
    };
    Ok(Some(response))
}

/// Generates an advisory, or its hash or signature, depending on what follows `.json` in `file`.
fn render_advisory_file(
    catalogue: &AdvisoryCatalogue<'_>,
    directory: &str,
    file: &str,
) -> Result<Option<Response>, HttpError> {
    let (advisory, suffix) = file.split_at(file.rfind(".json").map_or(0, |at| at + ".json".len()));
    let Some(entry) = catalogue.find(directory, advisory)? else { return Ok(None) };

    let checksum = |hash: &str| format!("{hash}  {}\n", advisory.rsplit('/').next().unwrap_or_default());
    Ok(match suffix {
        "" => catalogue.load_document(&entry)?.map(|document| build_response("application/json", document)),
        ".sha256" => Some(checksum(&entry.hashed.sha256).into_response()),
        ".sha512" => Some(checksum(&entry.hashed.sha512).into_response()),
        ".asc" => catalogue.sign_document(&entry)?.map(|text| build_response("application/pgp-signature", text.into())),
        _ => None,
    })
}

fn build_response(media_type: &'static str, body: Vec<u8>) -> Response {
    ([(header::CONTENT_TYPE, media_type)], body).into_response()
}

const METADATA: &str = "provider-metadata.json";
const KEY: &str = "openpgp.asc";

const SECURITY_TXT_DAYS: u64 = 30;

fn to_timestamp(seconds: u64) -> Timestamp {
    i64::try_from(seconds).ok().and_then(|seconds| Timestamp::from_second(seconds).ok()).unwrap_or_default()
}

fn feed_file_name(directory: &str) -> String {
    format!("csaf-feed-tlp-{directory}.json")
}

impl CsafProvider {
    /// Builds the provider metadata. Omits feeds above `ceiling`, because downloaders stop at the first feed they may not access.
    fn build_metadata(&self, base: &str, fingerprint: &str, ceiling: Tlp) -> Value {
        let directories = DIRECTORIES.iter().filter(|(_, tlp, _)| *tlp <= ceiling);

        // Each directory is offered in two ways: as a ROLIE feed, and as a plain directory.
        let mut feeds = Vec::new();
        for (name, tlp, label) in directories.clone() {
            let url = format!("{base}/{name}/{}", feed_file_name(name));
            feeds.push(json!({ "summary": format!("{tlp} advisories"), "tlp_label": label, "url": url }));
        }

        let mut distributions = vec![json!({ "rolie": { "feeds": feeds } })];
        for (name, ..) in directories {
            distributions.push(json!({ "directory_url": format!("{base}/{name}/") }));
        }

        let updated = self.key.start().map_or(self.started.0, |start| start.0.max(self.started.0));

        json!({
            "canonical_url": format!("{base}/{METADATA}"),
            "distributions": distributions,
            "last_updated": to_timestamp(updated).to_string(),
            "list_on_CSAF_aggregators": false,
            "metadata_version": "2.0",
            "mirror_on_CSAF_aggregators": false,
            "public_openpgp_keys": [{ "fingerprint": fingerprint, "url": format!("{base}/{KEY}") }],
            "publisher": {
                "category": "coordinator",
                "contact_details": self.contact_or_default(),
                "name": self.name(),
                "namespace": format!("https://{}", self.domain()),
            },
            "role": "csaf_trusted_provider",
        })
    }

    fn render_security_txt(&self, base: &str) -> String {
        let expires = to_timestamp((self.hub.now().0 / SECONDS_PER_DAY + SECURITY_TXT_DAYS) * SECONDS_PER_DAY);
        format!("Contact: {}\nExpires: {expires}\nCSAF: {base}/{METADATA}\n", self.contact_or_default())
    }
}

/// Builds a ROLIE feed (RFC 8322) at `path`. `entries` must be sorted with the latest change first.
fn build_feed(base: &str, path: &str, title: &str, entries: &[AdvisoryEntry]) -> Value {
    json!({ "feed": {
        "id": path.rsplit('/').next().map(|name| name.trim_end_matches(".json")),
        "title": title,
        "link": [{ "rel": "self", "href": format!("{base}/{path}") }],
        "category": [{ "scheme": "urn:ietf:params:rolie:category:information-type", "term": "csaf" }],
        "updated": entries.first().map_or_default(|entry| entry.hashed.advisory.updated).to_string(),
        "entry": entries.iter().filter_map(|entry| build_feed_entry(base, entry)).collect::<Vec<_>>(),
    }})
}

/// Returns `None` if no directory serves the advisory's TLP.
fn build_feed_entry(base: &str, entry: &AdvisoryEntry) -> Option<Value> {
    let advisory = &entry.hashed.advisory;
    let url = format!("{base}/{}/{}", entry.directory()?, entry.path);
    let links = [("self", ""), ("hash", ".sha256"), ("hash", ".sha512"), ("signature", ".asc")];

    Some(json!({
        "id": advisory.id,
        "title": advisory.title,
        "link": links.map(|(rel, suffix)| json!({ "rel": rel, "href": format!("{url}{suffix}") })),
        "published": advisory.published.to_string(),
        "updated": advisory.updated.to_string(),
        "content": { "type": "application/json", "src": url },
        "format": { "schema": advisory.standard.schema_url(), "version": advisory.standard.number() },
    }))
}

fn render_index(entries: &[AdvisoryEntry]) -> String {
    let mut lines: Vec<_> = entries.iter().map(|entry| format!("{}\n", entry.path)).collect();
    lines.sort_unstable();
    lines.concat()
}

fn render_changes_csv(entries: &[AdvisoryEntry]) -> String {
    entries.iter().map(|entry| format!("\"{}\",\"{}\"\n", entry.path, entry.hashed.advisory.updated)).collect()
}
