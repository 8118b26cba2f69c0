//! The languages of a hub: the shipped ones, and the operator's files.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Debug, Formatter};
use std::fs::{self, File};
use std::io::Read;
use std::path::Path;
use std::sync::{Arc, LazyLock};

use fluent_bundle::{FluentArgs, FluentResource};
use fluent_syntax::ast::{Entry, Expression, InlineExpression, Pattern, PatternElement};
use unic_langid::LanguageIdentifier;

use crate::catalogue::{Catalogue, ENGLISH, ENGLISH_SOURCE, ENGLISH_TAG, SHIPPED};
use crate::error::{CatalogueError, LocaleError};
use crate::locale::Locale;

const FILE_BYTES_MAX: usize = 1 << 20;
const LANGUAGES_MAX: usize = 100;

static SHIPPED_CATALOGUES: LazyLock<Catalogues> = LazyLock::new(|| {
    let catalogues = SHIPPED.map(|(tag, _)| (tag.to_owned(), Arc::new(Catalogue::new(tag, None))));
    Catalogues { by_tag: Arc::new(catalogues.into()) }
});

/// The catalogues of a hub. The default has the shipped ones. Cloning is cheap.
#[derive(Clone)]
pub struct Catalogues {
    by_tag: Arc<BTreeMap<String, Arc<Catalogue>>>,
}

impl Default for Catalogues {
    fn default() -> Self {
        SHIPPED_CATALOGUES.clone()
    }
}

impl Debug for Catalogues {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        out.debug_set().entries(self.by_tag.keys()).finish()
    }
}

impl Catalogues {
    /// The shipped catalogues, and each file `LANGUAGE.ftl` in `directory`. One faulty file fails the whole load.
    pub fn load(directory: &Path) -> Result<Self, CatalogueError> {
        let fault = |path: &Path, reason: String| CatalogueError { path: path.to_owned(), reason };
        let mut paths = Vec::new();
        for entry in fs::read_dir(directory).map_err(|error| fault(directory, error.to_string()))? {
            paths.push(entry.map_err(|error| fault(directory, error.to_string()))?.path());
        }
        paths.retain(|path| path.extension().is_some_and(|extension| extension == "ftl"));
        paths.sort();
        if paths.len() > LANGUAGES_MAX {
            return Err(fault(directory, format!("it has more than {LANGUAGES_MAX} catalogues")));
        }

        let mut by_tag = BTreeMap::clone(&Self::default().by_tag);
        for path in paths {
            let catalogue = read_catalogue(&path).map_err(|reason| fault(&path, reason))?;
            by_tag.insert(catalogue.tag.clone(), Arc::new(catalogue));
        }
        Ok(Self { by_tag: Arc::new(by_tag) })
    }

    /// The tag of each language, with its name in that language.
    pub fn list_languages(&self) -> Vec<(String, String)> {
        let name = |catalogue: &Catalogue| match catalogue.format("language-name", None) {
            Some(name) if catalogue.tag.contains('-') => format!("{name} ({})", catalogue.tag),
            Some(name) => name,
            None => catalogue.tag.clone(),
        };
        self.by_tag.iter().map(|(tag, catalogue)| (tag.clone(), name(catalogue))).collect()
    }

    /// The tag of the catalogue that serves a language: `de-AT` gives `de`, unless it has a catalogue of its own.
    pub fn resolve_language(&self, asked: &str) -> Result<String, LocaleError> {
        let found = asked.trim().parse::<LanguageIdentifier>().ok().and_then(|language| {
            self.by_tag.get(&language.to_string()).or_else(|| self.by_tag.get(language.language.as_str()))
        });
        found.map(|catalogue| catalogue.tag.clone()).ok_or_else(|| LocaleError::Language {
            asked: asked.to_owned(),
            known: Vec::from_iter(self.by_tag.keys().map(String::as_str)).join(", "),
        })
    }

    /// The locale for a stored choice. A language whose file was removed gives English, and an unknown zone UTC.
    pub fn locale(&self, language: Option<&str>, time_zone: Option<&str>) -> Locale {
        let catalogue = language.and_then(|tag| self.by_tag.get(tag)).or_else(|| self.by_tag.get(ENGLISH_TAG));
        Locale::from_catalogue(catalogue.map_or_else(|| Arc::clone(&ENGLISH), Arc::clone), time_zone)
    }
}

fn read_catalogue(path: &Path) -> Result<Catalogue, String> {
    let stem = path.file_stem().and_then(|stem| stem.to_str()).unwrap_or_default();
    let language = stem.parse::<LanguageIdentifier>().ok().filter(|language| language.language.as_str().len() <= 3);
    let language = language.ok_or("its name must be a language tag, as in `it.ftl` or `pt-BR.ftl`")?;

    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| file.take(FILE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes));
    if read.map_err(|error| error.to_string())? > FILE_BYTES_MAX {
        return Err(format!("it is larger than {} MiB", FILE_BYTES_MAX >> 20));
    }

    let source = String::from_utf8(bytes).map_err(|_| "it is not text in UTF-8")?;
    build_checked_catalogue(&language.to_string(), source.trim_start_matches('\u{feff}').to_owned())
}

/// Between them, these select every plural form of the Union's languages.
const TRIAL_COUNTS: [u64; 8] = [0, 1, 2, 3, 5, 7, 11, 100];

/// The variables of each message, by its id.
pub(crate) type Variables = BTreeMap<String, BTreeSet<String>>;

/// Builds the catalogue from an operator's file, or describes the file's first fault.
pub(crate) fn build_checked_catalogue(tag: &str, source: String) -> Result<Catalogue, String> {
    let english = list_variables(ENGLISH_SOURCE)?;
    let translated = list_variables(&source)?;
    let catalogue = Catalogue::new(tag, Some(source));

    for (id, used) in &translated {
        let offered = english.get(id).ok_or_else(|| format!("there is no message `{id}` in English"))?;
        if let Some(unknown) = used.difference(offered).next() {
            return Err(format!("the message `{id}` has no variable `${unknown}`"));
        }

        // Only formatting finds a reference to an unknown term or function.
        for count in TRIAL_COUNTS {
            let arguments: FluentArgs<'_> = offered.iter().map(|name| (name.as_str(), count)).collect();
            let outcome =
                catalogue.try_format(id, Some(&arguments)).unwrap_or_else(|| Err("it has no text".to_owned()));
            outcome.map_err(|reason| format!("the message `{id}` cannot be used: {reason}"))?;
        }
    }
    Ok(catalogue)
}

/// Parses a catalogue. Fails on a syntax error or a repeated message.
pub(crate) fn list_variables(source: &str) -> Result<Variables, String> {
    let resource = FluentResource::try_new(source.to_owned()).map_err(|(_, errors)| {
        let described = errors.first().map(|error| {
            let line = source.bytes().take(error.pos.start).filter(|byte| *byte == b'\n').count() + 1;
            format!("line {line}: {error}")
        });
        described.unwrap_or_default()
    })?;

    let mut variables = Variables::new();
    for entry in resource.entries() {
        let Entry::Message(message) = entry else { continue };
        let mut names = BTreeSet::new();
        if let Some(pattern) = &message.value {
            collect_from_pattern(pattern, &mut names);
        }
        if variables.insert(message.id.name.to_owned(), names).is_some() {
            return Err(format!("the message `{}` is defined twice", message.id.name));
        }
    }
    Ok(variables)
}

fn collect_from_pattern(pattern: &Pattern<&str>, names: &mut BTreeSet<String>) {
    for element in &pattern.elements {
        if let PatternElement::Placeable { expression } = element {
            collect_from_expression(expression, names);
        }
    }
}

fn collect_from_expression(expression: &Expression<&str>, names: &mut BTreeSet<String>) {
    let inline = match expression {
        Expression::Inline(inline) => inline,
        Expression::Select { selector, variants } => {
            variants.iter().for_each(|variant| collect_from_pattern(&variant.value, names));
            selector
        }
    };
    match inline {
        InlineExpression::VariableReference { id } => names.extend([id.name.to_owned()]),
        InlineExpression::Placeable { expression } => collect_from_expression(expression, names),
        _ => {}
    }
}
