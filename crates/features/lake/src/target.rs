//! Export targets: a local directory, or a prefix in an S3 bucket.
//!
//! Paths are relative and separated by `/`. All calls block.
//!
//! Only the hub's user and group can read local files. Requests to S3 are signed with AWS Signature Version 4 and sent
//! through [`OutboundClient`].

use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use axum::body::Bytes;
use axum::http::Method;
use cresset_gateway::connector::parse_retry_after;
use cresset_gateway::outbound::{EgressSettings, OutboundClient, OutboundError, OutboundResponse, read_secret};
use rusty_s3::Credentials;
use rusty_s3::actions::ListObjectsV2;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use url::Url;

use crate::error::LakeError;

/// Largest file that is read back: the manifest of a lake with 10^10 rows.
const READ_BYTES_MAX: usize = 64 << 20;

/// A directory, or a folder of an S3 bucket.
pub(crate) trait LakeTarget {
    fn get(&self, path: &str) -> Result<Option<Vec<u8>>, LakeError>;

    /// Creates or replaces a file, durably and atomically.
    fn put(&self, path: &str, content: Vec<u8>) -> Result<(), LakeError>;

    /// Deletes a file. Succeeds if the file does not exist.
    fn delete(&self, path: &str) -> Result<(), LakeError>;

    /// The paths of the files below a folder.
    fn list(&self, folder: &str) -> Result<Vec<String>, LakeError>;

    /// Fails if the target keeps files that were replaced or deleted.
    fn check_unversioned(&self) -> Result<(), LakeError>;
}

/// The temporary name for every write. A single name means that the next write cleans up after a crash.
const UNFINISHED: &str = ".new";
const FILE_MODE: u32 = 0o640;
const FOLDER_MODE: u32 = 0o750;

pub(crate) struct Directory(pub(crate) PathBuf);

impl LakeTarget for Directory {
    fn get(&self, path: &str) -> Result<Option<Vec<u8>>, LakeError> {
        let path = self.0.join(path);
        let mut content = Vec::new();
        let read = File::open(&path).and_then(|file| file.take(READ_BYTES_MAX as u64).read_to_end(&mut content));
        Ok(ignore_not_found(read).map_err(LakeError::file_error_mapper(&path))?.map(|_| content))
    }

    fn put(&self, path: &str, content: Vec<u8>) -> Result<(), LakeError> {
        let path = self.0.join(path);
        let unfinished = self.0.join(UNFINISHED);
        let folder = path.parent().unwrap_or(&self.0);
        let write = || {
            create_folder_recursively(folder)?;
            ignore_not_found(fs::remove_file(&unfinished))?;
            let mut file = File::options().write(true).create_new(true).mode(FILE_MODE).open(&unfinished)?;
            // The service's umask would lock the group out. Some network file systems have no modes.
            let _ = file.set_permissions(Permissions::from_mode(FILE_MODE));
            file.write_all(&content)?;
            file.sync_all()?;
            fs::rename(&unfinished, &path)?;
            sync_folder(folder)
        };
        write().inspect_err(|_| drop(fs::remove_file(&unfinished))).map_err(LakeError::file_error_mapper(&path))
    }

    fn delete(&self, path: &str) -> Result<(), LakeError> {
        let path = self.0.join(path);
        let folder = path.parent().unwrap_or(&self.0);
        ignore_not_found(fs::remove_file(&path).and_then(|()| sync_folder(folder)))
            .map_err(LakeError::file_error_mapper(&path))?;
        // As in a bucket, remove the directory with its last file.
        let _ = fs::remove_dir(folder);
        Ok(())
    }

    fn check_unversioned(&self) -> Result<(), LakeError> {
        Ok(())
    }

    fn list(&self, folder: &str) -> Result<Vec<String>, LakeError> {
        let mut files = Vec::new();
        let mut folders = vec![folder.to_owned()];
        while let Some(folder) = folders.pop() {
            let path = self.0.join(&folder);
            let Some(entries) = ignore_not_found(fs::read_dir(&path)).map_err(LakeError::file_error_mapper(&path))?
            else {
                continue;
            };
            for entry in entries {
                let entry = entry.map_err(LakeError::file_error_mapper(&path))?;
                let list = if entry.file_type().is_ok_and(|kind| kind.is_dir()) { &mut folders } else { &mut files };
                list.push(format!("{folder}/{}", entry.file_name().to_string_lossy()));
            }
        }
        Ok(files)
    }
}

fn create_folder_recursively(folder: &Path) -> io::Result<()> {
    let Some(parent) = folder.parent() else { return Ok(()) };
    if folder.is_dir() {
        return Ok(());
    }

    create_folder_recursively(parent)?;
    match DirBuilder::new().mode(FOLDER_MODE).create(folder) {
        // The export of another lake may have just created the same parent directory.
        Err(_) if folder.is_dir() => return Ok(()),
        created => created?,
    }
    // Keeps an inherited set-group-id bit.
    let _ = fs::set_permissions(folder, Permissions::from_mode(folder.metadata()?.permissions().mode() | FOLDER_MODE));
    sync_folder(parent)
}

fn sync_folder(folder: &Path) -> io::Result<()> {
    File::open(folder)?.sync_all()
}

fn ignore_not_found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

/// How long a signature is valid: the clock skew that S3 allows.
const SIGNATURE_S: u64 = 900;
/// Maximum size of an S3 response, enough for a listing page of 1,000 entries.
const RESPONSE_BYTES_MAX: usize = 4 << 20;
/// Maximum number of files in a listing: enough for the tiles of a log with 10^8 leaves.
const LISTED_MAX: usize = 1_000_000;
/// Delays between retries. S3 servers return 500 and 503 even in normal operation.
const RETRY_PAUSES: [Duration; 2] = [Duration::from_millis(200), Duration::from_secs(1)];
/// Time for a request without content. Until it ends, the status of a lake on a hung server shows neither an error nor a backlog.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// An upload gets one more second for this many bytes.
const UPLOAD_BYTES_PER_S_MIN: u64 = 64 << 10;
const CODE_CHARS_MAX: usize = 60;

pub(crate) struct Bucket {
    remote: OutboundClient,
    url: Url,
    /// Empty, or with a `/` at its end.
    prefix: String,
    region: String,
    credentials: Credentials,
    stop: CancellationToken,
}

impl Bucket {
    /// Creates the S3 client without sending a request. The prefix and paths must not need percent-encoding.
    pub(crate) fn new(
        url: &str,
        prefix: &str,
        region: &str,
        (access_key, key_file): (&str, &Path),
        egress: &EgressSettings,
        stop: &CancellationToken,
    ) -> Result<Self, LakeError> {
        Ok(Self {
            credentials: Credentials::new(access_key, read_secret(key_file)?.as_str()),
            remote: OutboundClient::new_allowing_loopback_http(url, egress)?,
            url: Url::parse(url).map_err(|_| OutboundError::Address(url.to_owned()))?,
            prefix: if prefix.is_empty() { String::new() } else { format!("{prefix}/") },
            region: region.to_owned(),
            stop: stop.clone(),
        })
    }

    fn object_key(&self, path: &str) -> String {
        format!("{}{path}", self.prefix)
    }

    fn query_bucket(&self, query: &[(&str, &str)]) -> Result<String, LakeError> {
        let body = self.send_request(Verb::Get, "", query, Bytes::new(), RESPONSE_BYTES_MAX)?;
        String::from_utf8(body).map_err(|_| LakeError::NotS3)
    }

    /// Sends a signed request and returns the response body. Retries after a server error. `query` must be sorted
    /// by name.
    fn send_request(
        &self,
        verb: Verb,
        key: &str,
        query: &[(&str, &str)],
        body: Bytes,
        bytes_max: usize,
    ) -> Result<Vec<u8>, LakeError> {
        let send = self.send_with_retries(verb, key, query, body, bytes_max);
        Handle::current().block_on(self.stop.run_until_cancelled(send)).unwrap_or(Err(LakeError::Interrupted))
    }

    /// Sends an S3 request for the object `key`, and returns the response body, of at most `bytes_max` bytes. S3
    /// servers return 500 and 503 even in normal operation, so after a server error this pauses and tries again,
    /// once for each of the `RETRY_PAUSES`.
    async fn send_with_retries(
        &self,
        verb: Verb,
        key: &str,
        query: &[(&str, &str)],
        body: Bytes,
        bytes_max: usize,
    ) -> Result<Vec<u8>, LakeError> {
        // A larger upload gets more time.
        let timeout = REQUEST_TIMEOUT + Duration::from_secs(body.len() as u64 / UPLOAD_BYTES_PER_S_MIN);

        let mut pauses = RETRY_PAUSES.into_iter();
        loop {
            // Signatures expire, so each attempt gets a new one.
            let signed = self.sign_url(verb, key, query);
            let request =
                self.remote.build_request_with_query(to_http_method(verb), key, signed.query()).body(body.clone());
            let response = self.remote.send(request.timeout(timeout), bytes_max).await?;

            // If the server asks for a longer pause than ours, fail and leave the waiting to the export's
            // scheduler.
            let requested_pause = parse_retry_after(&response.headers).unwrap_or_default();
            match pauses.next() {
                Some(pause) if response.status.is_server_error() && requested_pause <= pause => {
                    tokio::time::sleep(pause).await
                }

                // Success, an error that is not retried here, or no attempts left.
                _ => return into_body_or_error(verb, response),
            }
        }
    }

    fn sign_url(&self, verb: Verb, key: &str, query: &[(&str, &str)]) -> Url {
        let mut url = self.url.clone();
        url.set_path(&format!("{}/{key}", self.url.path().trim_end_matches('/')));
        let id = self.credentials.key();
        let secret = self.credentials.secret();
        let now = SystemTime::now().try_into().unwrap_or_default();
        let query = query.iter().copied();
        rusty_s3::signing::sign(&now, verb, url, id, secret, None, &self.region, SIGNATURE_S, query, std::iter::empty())
    }
}

impl LakeTarget for Bucket {
    fn get(&self, path: &str) -> Result<Option<Vec<u8>>, LakeError> {
        match self.send_request(Verb::Get, &self.object_key(path), &[], Bytes::new(), READ_BYTES_MAX) {
            Err(LakeError::S3 { status: 404, code, .. }) if code == "NoSuchKey" => Ok(None),
            body => body.map(Some),
        }
    }

    fn put(&self, path: &str, content: Vec<u8>) -> Result<(), LakeError> {
        self.send_request(Verb::Put, &self.object_key(path), &[], content.into(), RESPONSE_BYTES_MAX).map(drop)
    }

    fn delete(&self, path: &str) -> Result<(), LakeError> {
        match self.send_request(Verb::Delete, &self.object_key(path), &[], Bytes::new(), RESPONSE_BYTES_MAX) {
            Err(LakeError::S3 { status: 404, code, .. }) if code == "NoSuchKey" => Ok(()),
            body => body.map(drop),
        }
    }

    fn list(&self, folder: &str) -> Result<Vec<String>, LakeError> {
        let prefix = self.object_key(folder) + "/";
        let mut paths = Vec::new();
        let mut token = None::<String>;

        // Also limit the number of pages, because pages may be empty.
        for _ in 0..LISTED_MAX / 100 {
            let continuation = token.as_deref().map(|token| ("continuation-token", token));
            let query: Vec<_> =
                continuation.into_iter().chain([("list-type", "2"), ("prefix", prefix.as_str())]).collect();
            let page = ListObjectsV2::parse_response(&self.query_bucket(&query)?).map_err(|_| LakeError::NotS3)?;

            let relative = page.contents.iter().filter_map(|file| file.key.strip_prefix(&self.prefix));
            paths.extend(relative.map(str::to_owned));

            token = page.next_continuation_token;
            if token.is_none() {
                return Ok(paths);
            }
            if paths.len() > LISTED_MAX {
                break;
            }
        }
        Err(LakeError::Foreign("more than a million files"))
    }

    /// A bucket that never had versioning reports no status. With suspended versioning it still keeps old versions.
    fn check_unversioned(&self) -> Result<(), LakeError> {
        let settings = self.query_bucket(&[("versioning", "")])?;
        match find_xml_element(&settings, "Status") {
            _ if !settings.contains("<VersioningConfiguration") => Err(LakeError::NotS3),
            Some("Enabled" | "Suspended") => Err(LakeError::Versioned),
            _ => Ok(()),
        }
    }
}

type Verb = rusty_s3::Method;

fn to_http_method(verb: Verb) -> Method {
    match verb {
        Verb::Head => Method::HEAD,
        Verb::Get => Method::GET,
        Verb::Post => Method::POST,
        Verb::Put => Method::PUT,
        Verb::Delete => Method::DELETE,
    }
}

/// Returns the body, or an error with only the S3 error code, because the message may echo the signed request.
fn into_body_or_error(verb: Verb, response: OutboundResponse) -> Result<Vec<u8>, LakeError> {
    if response.status.is_success() {
        return Ok(response.body);
    }
    let text = String::from_utf8_lossy(&response.body);
    let code = find_xml_element(&text, "Code").unwrap_or_default().chars().filter(char::is_ascii_alphanumeric);
    Err(LakeError::S3 {
        method: verb.to_str(),
        status: response.status.as_u16(),
        code: code.take(CODE_CHARS_MAX).collect(),
        retry_after: parse_retry_after(&response.headers),
    })
}

fn find_xml_element<'x>(xml: &'x str, name: &str) -> Option<&'x str> {
    Some(xml.split_once(&format!("<{name}>"))?.1.split_once('<')?.0.trim())
}
