//! Publishing a file of any kind: its format is recognised, or named by the publisher.

use std::mem::take;
use std::sync::Arc;

use cresset_interop::feed::{FeedOptions, is_imported_edition};
use cresset_interop::files::accept_uninspected;
use cresset_interop::intake::IntakeError;
use cresset_interop::{
    DocumentWithLayout, FileImportOptions, Formats, ImportedDocument, ListLayout, ListOptions, date_list, hold_list,
};
use cresset_policy::detectors::refuse_classified;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::cti::{Attribute, PathStep, Unit, UnitKind};
use cresset_protocol::object::marking::Marking;

use super::feed::FeedPublisher;
use super::submit::split_off_prefix;
use crate::error::ServiceError;
use crate::inputs::DerivationInputs;
use crate::publish::intake::normalise::DOCUMENT_BYTES_MAX;
use crate::publish::request::PublishQuery;
use crate::publish::response::PublishResponse;
use crate::publish::{PublishError, Publisher};

/// The warning for an indicator list that is held for review because it contains unrecognised text.
pub const UNREAD_TEXT_HELD: &str = "the list waits for review, because text that is not understood may restrict it";

/// A document, notes for its publisher, and for a list how each column and line was interpreted.
type ConvertedFile = (Vec<u8>, Vec<String>, Option<ListLayout>);

/// Like [`Formats::import`], but also rejects a list with a classification mark in a line that is not imported, or in its name.
pub fn import<'f>(
    formats: &'f Formats,
    file: Vec<u8>,
    about: FileImportOptions<'_>,
) -> Result<ImportedDocument<'f>, IntakeError> {
    import_with_options(formats, file, about, &ListOptions::default()).map(|(imported, _)| imported)
}

/// Like [`import`], with options for indicator lists.
pub fn import_with_options<'f>(
    formats: &'f Formats,
    file: Vec<u8>,
    about: FileImportOptions<'_>,
    options: &ListOptions,
) -> Result<DocumentWithLayout<'f>, IntakeError> {
    let (mut imported, layout) = formats.import_with_options(file, about, options, DOCUMENT_BYTES_MAX)?;
    for text in imported.list_text.take().into_iter().chain(about.file_name.map(str::to_owned)) {
        let field =
            Attribute { path: vec![PathStep::Key("text".into())], value: serde_json::Value::from(text).to_string() };
        let type_name = "list".to_owned();
        let marking = Marking::unlabelled();
        let unit = Unit { kind: UnitKind::Other, type_name, uuid: None, marking, attributes: vec![field] };
        refuse_classified(&vec![unit].into())
            .map_err(|error| IntakeError::new(error.to_string(), "use a network that is approved for it"))?;
    }
    Ok((imported, layout))
}

/// Gives the publisher's date to the values of an imported list that have none.
pub fn fill_missing_dates(
    document: &[u8],
    layout: Option<&mut ListLayout>,
    seen: &str,
) -> Result<Vec<u8>, IntakeError> {
    let layout =
        layout.ok_or_else(|| IntakeError::new("a date can only be set for an indicator list", "leave out `--seen`"))?;
    layout.undated = 0;
    date_list(document, seen.parse()?)
}

fn add_warnings(mut response: PublishResponse, notes: Vec<String>) -> PublishResponse {
    if let Some(object) = response.objects.first_mut() {
        object.warnings.extend(notes);
    }
    response
}

impl Publisher {
    /// Like [`Publisher::publish`], for a file in any format: a spreadsheet of indicators, for example, is first
    /// converted to a document that the hub can share. Skipped parts of the file are reported as warnings.
    pub async fn publish_file(
        self: &Arc<Self>,
        user: Option<u32>,
        mut body: Vec<u8>,
        mut query: PublishQuery,
    ) -> Result<PublishResponse, ServiceError> {
        // Split off what may precede the file in the body: the objects that it is derived from, and then (the
        // `prefix`) policies to try out or the saved plan of a dry run.
        move_inputs_to_query(&mut body, &mut query)?;
        let prefix = split_off_prefix(&mut body, query.policy_bytes.or(query.plan_bytes).unwrap_or(0))?;

        // Convert the file. An edition of a feed, a list that replaces its last issue, is published separately.
        let (mut document, notes, _) = self.import_with_layout(body, &mut query).await?;
        if is_imported_edition(&document) {
            let response = self.publish_edition(FeedPublisher::Operator(user), prefix, document, query).await?;
            return Ok(add_warnings(response, notes));
        }

        // Put the prefix back in front, where `publish` expects it.
        document.splice(..0, prefix);
        Ok(add_warnings(self.publish(user, document, query).await?, notes))
    }

    /// Publishes a list as the next edition of the feed that the query names.
    pub async fn publish_list(
        self: &Arc<Self>,
        sender: FeedPublisher,
        list: Vec<u8>,
        mut query: PublishQuery,
    ) -> Result<PublishResponse, ServiceError> {
        let (document, notes, _) = self.import_for_owner(list, &mut query, sender.organisation()).await?;
        Ok(add_warnings(self.publish_edition(sender, Vec::new(), document, query).await?, notes))
    }

    /// Converts an uploaded file, such as a CSV list, to a document that can be published.
    /// The options that it applies are taken out of `query`.
    pub async fn import_with_layout(
        self: &Arc<Self>,
        file: Vec<u8>,
        query: &mut PublishQuery,
    ) -> Result<ConvertedFile, ServiceError> {
        self.import_for_owner(file, query, None).await
    }

    /// [`Self::import_with_layout`], where a feed that the query names is that of `owner`, or else the operators'.
    async fn import_for_owner(
        self: &Arc<Self>,
        file: Vec<u8>,
        query: &mut PublishQuery,
        owner: Option<ObjectUuid>,
    ) -> Result<ConvertedFile, ServiceError> {
        let mut remaining = query.clone();
        let conversion = self.run_blocking_with_service(move |service| {
            let converted = service.convert_file(file, &mut remaining, owner)?;
            Ok((converted, remaining))
        });

        let (converted, remaining) = conversion.await?;
        *query = remaining;
        Ok(converted)
    }

    /// Converts a file to a document, and replaces the query's import options with the resulting media type.
    fn convert_file(
        &self,
        mut document: Vec<u8>,
        query: &mut PublishQuery,
        owner: Option<ObjectUuid>,
    ) -> Result<ConvertedFile, ServiceError> {
        let mut options = ConversionOptions::take_from_query(query)?;
        let mut notes = Vec::new();
        let mut layout = None;

        // A file with a stated media type is a document already, so no import option applies to it.
        if query.media_type.is_none() {
            if let Some(feed) = options.feed.take() {
                let columns = self.load_feed_columns(&feed, owner)?;
                options.feed = Some(feed.with_earlier_columns(columns));
            }
            let (imported, found) = options.convert(&self.catalog.formats, document).map_err(PublishError::Intake)?;
            query.media_type = imported.stated_media_type().map(str::to_owned);
            (document, notes, layout) = (imported.document, imported.notes, found);
        } else if let Some(what) = options.first_set_option_name() {
            return Err(ServiceError::usage_error(format!("`media_type` cannot be combined with {what}")));
        }

        if let Some(seen) = query.seen.take() {
            document = fill_missing_dates(&document, layout.as_mut(), &seen).map_err(PublishError::Intake)?;
        }

        // Text that the hub does not understand might forbid sharing, so a person must read it.
        if !take(&mut query.asks_about_text) && layout.as_ref().is_some_and(|layout| !layout.unread.is_empty()) {
            document = hold_list(&document).map_err(PublishError::Intake)?;
            // An earlier answer may cover the text of a feed, so its warning comes later.
            if !is_imported_edition(&document) {
                notes.push(UNREAD_TEXT_HELD.to_owned());
            }
        }

        if take(&mut query.not_inspected) {
            document = accept_uninspected(&document).map_err(PublishError::Intake)?;
        }
        Ok((document, notes, layout))
    }
}

/// Moves the list of inputs at the start of a body, if there is one, into the query.
fn move_inputs_to_query(body: &mut Vec<u8>, query: &mut PublishQuery) -> Result<(), ServiceError> {
    let Some(length) = query.derived_from_bytes.take() else { return Ok(()) };
    let list = split_off_prefix(body, length)?;
    let inputs = String::from_utf8_lossy(&list).parse::<DerivationInputs>().map_err(ServiceError::usage_error)?;
    query.derived_from.get_or_insert_default().0.extend(inputs.0);
    Ok(())
}

/// The options of a query that say how a file becomes a document.
struct ConversionOptions {
    format: Option<String>,
    title: Option<String>,
    columns: Option<String>,
    encoding: Option<String>,
    feed: Option<FeedOptions>,
}

impl ConversionOptions {
    /// Removes the options from a query, and checks those for a feed.
    fn take_from_query(query: &mut PublishQuery) -> Result<Self, ServiceError> {
        let format = query.format.take();
        let title = query.title.take();
        let columns = query.columns.take();
        let encoding = query.encoding.take();
        let feed = match (query.feed.take(), query.pap.take()) {
            (Some(_), _) if query.seen.is_some() => {
                return Err(ServiceError::usage_error("`feed` cannot be combined with `seen`"));
            }
            (Some(_), _) if query.replaces.is_some() || query.new => {
                return Err(ServiceError::usage_error("`feed` cannot be combined with `replaces` or `new`"));
            }
            (Some(name), pap) => Some(FeedOptions::parse(&name, pap.as_deref()).map_err(PublishError::Intake)?),
            (None, Some(_)) => return Err(ServiceError::usage_error("`pap` needs `feed`")),
            (None, None) => None,
        };
        Ok(Self { format, title, columns, encoding, feed })
    }

    /// Names the first option that is set, for an error message.
    fn first_set_option_name(&self) -> Option<&'static str> {
        match self {
            Self { feed: Some(_), .. } => Some("`feed`"),
            Self { columns: Some(_), .. } => Some("`columns`"),
            Self { encoding: Some(_), .. } => Some("`encoding`"),
            Self { format: Some(_), .. } | Self { title: Some(_), .. } => Some("`format` or `title`"),
            _ => None,
        }
    }

    /// Converts a file under these options.
    fn convert(self, formats: &Formats, file: Vec<u8>) -> Result<DocumentWithLayout<'_>, IntakeError> {
        let Self { format, title, columns, encoding, feed } = self;
        let file_options = FileImportOptions { format: format.as_deref(), title: title.as_deref(), file_name: None };

        let columns =
            columns.iter().flat_map(|list| list.split([';', '\n'])).filter(|column| !column.trim().is_empty());
        let mut list_options = ListOptions::parse(columns, encoding.as_deref())?;
        list_options.feed = feed;
        import_with_options(formats, file, file_options, &list_options)
    }
}
