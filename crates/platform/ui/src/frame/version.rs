//! The version that a form was opened on, so that it overwrites nothing that its sender has not seen.
//!
//! A version has a short digest of each field. The macro `ui::version` sends it with the form.

use std::collections::{BTreeMap, BTreeSet};

use data_encoding::HEXLOWER;
use sha2::{Digest, Sha256};
use url::form_urlencoded::{self, Serializer};

use super::form::FormFields;

/// The field that holds the version.
pub(super) const OPENED: &str = "opened";
/// How much of a colleague's text a refusal quotes.
const QUOTED_BYTES_MAX: usize = 4_000;
const DIGEST_BYTES: usize = 6;

type Digests = BTreeMap<String, String>;

impl FormFields {
    /// Marks the fields as those that are stored now.
    pub fn with_version(mut self) -> Self {
        self.set_value(OPENED, encode_version(&self));
        self
    }

    /// Whether the form says which version it was opened on.
    pub fn has_version(&self) -> bool {
        self.pairs().any(|(name, _)| name == OPENED)
    }

    /// The submitted fields that the person has changed.
    pub fn list_edited_fields(&self) -> BTreeSet<String> {
        let opened = decode_version(self);
        let submitted = digest_fields(self);
        let names = self.pairs().map(|(name, _)| name);
        names.filter(|name| submitted.get(*name) != opened.get(*name)).map(str::to_owned).collect()
    }

    /// Adds an error if one of the fields `names` has changed in `stored` since the form was opened.
    ///
    /// The form keeps what the person has typed, and takes the other changes. It is then up to date, so sending it again succeeds.
    pub fn refuse_if_stale(&mut self, stored: &Self, names: &[&str]) {
        let current = digest_fields(stored);
        let submitted = digest_fields(self);

        // A script need not say what it has seen.
        let opened = if self.has_version() { decode_version(self) } else { current.clone() };

        let mut changed = BTreeSet::new();
        for &name in names {
            if current.get(name) == opened.get(name) || current.get(name) == submitted.get(name) {
                continue;
            }

            // The fields of a table's rows are named by their column, and then by their row.
            changed.insert(name.split(['-', ':']).next().unwrap_or(name).replace('_', " "));
            if submitted.get(name) == opened.get(name) {
                self.copy_field(stored, name);
            } else {
                self.add_error(name, describe_conflict(&stored.get_all(name).join(", ")));
            }
        }

        if !changed.is_empty() {
            let changed = Vec::from_iter(changed).join(", ");
            let remedy = "Check the form, and send it again.";
            self.add_error("", format!("Somebody has changed this since you opened it: {changed}. {remedy}"));
        }
        self.set_value(OPENED, encode_version(stored));
    }
}

fn describe_conflict(stored: &str) -> String {
    if stored.is_empty() {
        return "somebody has emptied this. Your entry would fill it again.".to_owned();
    }
    let quoted = stored.get(..stored.floor_char_boundary(QUOTED_BYTES_MAX)).unwrap_or_default();
    let rest = if quoted.len() < stored.len() { "…" } else { "" };
    format!("this is now “{quoted}{rest}”, which you would replace.")
}

pub(super) fn encode_version(fields: &FormFields) -> String {
    Serializer::new(String::new()).extend_pairs(digest_fields(fields)).finish()
}

fn decode_version(fields: &FormFields) -> Digests {
    form_urlencoded::parse(fields.raw(OPENED).as_bytes()).into_owned().collect()
}

/// Leaves out what a browser changes by itself: line endings, the order of ticked boxes, and whether an empty field is sent.
fn digest_fields(fields: &FormFields) -> Digests {
    let mut values = BTreeMap::<&str, BTreeSet<String>>::new();
    for (name, value) in fields.pairs().filter(|(name, value)| *name != OPENED && !value.trim().is_empty()) {
        values.entry(name).or_default().insert(value.trim().replace("\r\n", "\n"));
    }

    let digest = |values: BTreeSet<String>| {
        let digest = Sha256::digest(Vec::from_iter(values).join("\0"));
        HEXLOWER.encode(digest.get(..DIGEST_BYTES).unwrap_or_default())
    };
    values.into_iter().map(|(name, values)| (name.to_owned(), digest(values))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const NAMES: [&str; 3] = ["title", "text", "to"];
    const AT_FIRST: &str = "title=Wiper&text=One%0Atwo&to=EE&to=LU";

    fn fields(encoded: &str) -> FormFields {
        FormFields::decode(encoded.as_bytes())
    }

    fn submit(typed: &str, stored: &str) -> FormFields {
        let mut form = fields(typed).with_value(OPENED, fields(AT_FIRST).with_version().raw(OPENED));
        form.refuse_if_stale(&fields(stored), &NAMES);
        form
    }

    #[test]
    fn a_form_is_accepted_if_it_overwrites_nothing() {
        assert!(submit("title=New&text=", AT_FIRST).is_valid());
        assert!(submit("title=Same&text=One%0D%0Atwo&to=LU&to=EE", "title=Same&text=One%0Atwo&to=EE&to=LU").is_valid());
        assert!(submit(AT_FIRST, &format!("{AT_FIRST}&unrelated=1")).is_valid());
    }

    #[test]
    fn a_stale_form_keeps_its_edits_takes_the_others_and_says_which() {
        let stored = "title=Theirs&text=Corrected&to=EE";
        let form = submit("title=Mine&text=One%0D%0Atwo&to=LU&to=EE", stored);
        assert_eq!((form.raw("title"), form.raw("text")), ("Mine", "Corrected"));
        assert_eq!(form.get_all("to"), ["EE"]);
        assert!(form.error("title").unwrap().contains("“Theirs”") && form.error("text").is_none());
        assert!(form.error("").unwrap().contains(": text, title, to."));

        let mut again = form.pairs().fold(FormFields::default(), |again, (name, value)| again.with_value(name, value));
        assert!(again.list_edited_fields().contains("title") && !again.list_edited_fields().contains("text"));
        again.refuse_if_stale(&fields(stored), &NAMES);
        assert!(again.is_valid());
    }
}
