//! Checks a catalogue against the English one.

use std::collections::{BTreeMap, BTreeSet};

use fluent_bundle::{FluentArgs, FluentResource};
use fluent_syntax::ast::{Entry, Expression, InlineExpression, Pattern, PatternElement};

use crate::catalogue::{Catalogue, ENGLISH_SOURCE};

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
