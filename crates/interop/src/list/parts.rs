//! Feeds a decoded file's texts to the line reader, and applies the labels in its metadata.

use std::collections::HashSet;

use super::cell::short;
use super::decode::{Document, Kind};
use super::hint::{names_others_machines, words};
use super::labels::{Labels, in_prose};
use super::neighbours::TextKind;
use super::reader::Reader;
use crate::extract::{Piece, Place};
use crate::intake::IntakeError;
use crate::labelling::printable;
use crate::signs::{self, Signs};

/// A sheet name that makes the line reader treat all values as victims.
const VICTIMS: &str = "victims";

/// Reads a document and its nested files, and returns all their text.
pub(super) fn read(document: &Document, file_name: &str, reader: &mut Reader<'_>) -> Result<String, IntakeError> {
    let mut walk = Walk { reader, text: String::new(), has_named_restriction: false };
    walk.document(document, file_name, false)?;
    Ok(walk.text)
}

fn names_victims(title: &str) -> bool {
    title.split([':', ']']).any(|part| signs::names_victim(part) || names_others_machines(&words(part)))
}

/// Whether a subject, a page header, a text box or the title of a package says that the document lists victims.
fn has_title_of_victims(document: &Document) -> bool {
    let is_title = |piece: &&Piece| matches!(&piece.place, Place::Property(name) if name == "Title");
    let is_heading = |piece: &Piece| {
        matches!(piece.place, Place::Margin | Place::Comment) && piece.text.lines().any(signs::names_victim)
    };
    names_victims(&document.subject)
        || document.metadata.iter().find(is_title).is_some_and(|title| names_victims(&title.text))
        || document.kind != Kind::Mail && document.metadata.iter().any(is_heading)
}

/// Whether a mail announces victims, or forwards a message about them. Any of its attachments may be that list.
fn introduces_victims(mail: &Document) -> bool {
    let mut lines = mail.sheets.iter().flat_map(|sheet| sheet.text.lines());
    mail.kind == Kind::Mail
        && (lines.any(|line| line.trim_end().ends_with(':') && names_victims(line))
            || mail.children.iter().any(|message| names_victims(&message.subject)))
}

struct Walk<'r, 'c> {
    reader: &'r mut Reader<'c>,
    text: String,
    has_named_restriction: bool,
}

impl Walk<'_, '_> {
    /// `is_of_victims` says that a mail or an archive around it is about victims.
    fn document(&mut self, document: &Document, path: &str, is_of_victims: bool) -> Result<(), IntakeError> {
        let path = path.rsplit_once('.').map_or(path, |(stem, _)| stem);
        let name = path.rsplit('/').next().unwrap_or(path);
        let is_plain_file = document.name.is_empty() && document.children.is_empty() && document.kind == Kind::Text;
        let is_of_victims = is_of_victims
            || !is_plain_file && path.split('/').any(signs::names_victim)
            || path.replace('_', " ").split('/').any(|name| names_others_machines(&words(name)))
            || has_title_of_victims(document);
        if !is_plain_file {
            for component in path.replace('_', " ").split('/') {
                self.reader.event.label_all(Labels::from(signs::in_cell(component)).restrictions());
            }
        }
        self.metadata(document);
        for sheet in &document.sheets {
            let place: Vec<&str> = [&*document.name, &*sheet.name].into_iter().filter(|it| !it.is_empty()).collect();
            if !place.is_empty() {
                self.reader.event.report.begin_sheet(&place.join(": "));
            }
            let mut title = name;
            if document.kind == Kind::Workbook {
                title = &sheet.name;
            }
            if is_of_victims {
                self.reader.event.label_all(Labels::from(signs::in_cell(&title.replace('_', " "))).restrictions());
                title = VICTIMS;
            }
            // A PDF draws its page headers and footers anywhere among the lines, and a mail may speak of its attachments anywhere.
            let is_cover = document.kind == Kind::Mail && !(document.children.is_empty() && document.name.is_empty());
            if document.kind == Kind::Pdf || is_cover {
                self.reader.event.label_all(Labels::from(signs::in_text(&sheet.text)).restrictions());
            }
            if document.kind == Kind::Mail {
                self.reader.event.kind = TextKind::Mail;
            }
            self.reader.read(title, &sheet.text, &|row| sheet.is_hidden || sheet.hidden_rows.contains(row))?;
            self.text.extend(place.into_iter().chain([&*sheet.text]).flat_map(|text| [text, "\n"]));
        }
        let is_of_victims = is_of_victims || introduces_victims(document);
        for child in &document.children {
            let outer = self.reader.event.begin_file();
            self.document(child, &child.name, is_of_victims).map_err(|mut error| {
                error.cause = format!("`{}`: {}", short(&child.name), error.cause);
                error
            })?;
            self.reader.event.end_file(outer);
        }
        Ok(())
    }

    fn metadata(&mut self, document: &Document) {
        let sheet_names: HashSet<&str> = document.sheets.iter().map(|sheet| sheet.name.as_str()).collect();
        let (margin, property, other) = match document.kind {
            Kind::Mail => ("the subject", "a header of the mail", "hidden text of the mail"),
            Kind::Records => ("a marking", "a marking or description", "a comment"),
            _ => ("a page header or footer", "a document property", "a comment or text box"),
        };
        for Piece { place, text } in &document.metadata {
            // What a mail, a PDF or XML hides is mostly markup, or a copy of its text.
            let has_comments = matches!(document.kind, Kind::Text | Kind::Workbook);
            match place {
                Place::Margin => self.reader.event.report.text_outside_lines(margin, text),
                Place::Body | Place::Comment if has_comments => {
                    self.reader.event.report.text_outside_lines(other, text)
                }
                _ => {}
            }
            let is_prose = !matches!(place, Place::Property(_)) || document.kind == Kind::Records;
            let (mut labels, place) = match place {
                // A sheet's name is read with that sheet.
                Place::Property(name) if name == "sheet" && sheet_names.contains(text.as_str()) => continue,
                // Microsoft Purview's sensitivity label.
                Place::Property(name) if name.starts_with("MSIP_Label_") && name.ends_with("_Name") => {
                    (Labels::from(signs::in_field("classification", text)).restrictions(), "its sensitivity label")
                }
                Place::Margin => {
                    let lines = text.split(['\n', '\t']).map(signs::in_cell);
                    (Labels::from(lines.fold(signs::in_text(text), Signs::and)), margin)
                }
                Place::Property(name) => (Labels::from(signs::in_field(name, text)).restrictions(), property),
                // Nothing says which value a comment is about.
                _ => (Labels::from(signs::in_cell(text)).restrictions(), other),
            };
            if is_prose {
                labels.add(Labels::from(in_prose(text)).restrictions());
            }
            if labels.is_strict() && !std::mem::replace(&mut self.has_named_restriction, true) {
                self.reader
                    .event
                    .report
                    .notes
                    .push(format!("{place} restricts the list: `{}`", printable(text.trim())));
            }
            self.reader.event.label_all(labels);
            self.text.extend([text.as_str(), "\n"]);
        }
    }
}
