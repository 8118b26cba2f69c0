//! Products by CPE name, package URL or plain name.

use percent_encoding::percent_decode_str;

/// How a product is named.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProductNotation {
    /// CPE 2.2 or 2.3.
    Cpe,
    /// A package URL.
    Purl,
    /// Words, as in `Fortinet FortiOS 7.2.4`.
    Name,
}

/// A product, in lower case and without the escapes of its notation.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Product {
    /// How it was named.
    pub notation: ProductNotation,
    /// The type of a package, such as `maven`.
    pub package_type: Option<String>,
    /// The CPE vendor or package namespace. In a plain name, the vendor cannot be separated and is part of `name`.
    pub vendor: Option<String>,
    pub name: String,
    /// The version; `None` means all versions.
    pub version: Option<String>,
}

impl ProductNotation {
    pub(super) fn detect(text: &str) -> Self {
        match text.get(..4) {
            Some(start) if start.eq_ignore_ascii_case("cpe:") => Self::Cpe,
            Some(start) if start.eq_ignore_ascii_case("pkg:") => Self::Purl,
            _ => Self::Name,
        }
    }
}

impl Product {
    /// Parses a product, or returns `None`. In a plain name, the version follows `@`, or is a last word such as `7.2` or `v7.2`.
    pub fn read(text: &str) -> Option<Self> {
        let text = text.trim().to_lowercase();
        match ProductNotation::detect(&text) {
            ProductNotation::Cpe => Self::from_cpe(&text),
            ProductNotation::Purl => Self::from_purl(&text),
            ProductNotation::Name => Self::from_plain_name(&text),
        }
    }

    fn from_cpe(text: &str) -> Option<Self> {
        let fields: Vec<String> = match text.strip_prefix("cpe:2.3:") {
            Some(formatted) => split_cpe_fields(formatted),
            None => text.strip_prefix("cpe:/")?.split(':').map(decode_percent_escapes).collect(),
        };

        // The fields are part, vendor, product and version. `*` means any, and `-` not applicable.
        let stated = |at: usize| fields.get(at).filter(|field| !matches!(field.as_str(), "" | "*" | "-")).cloned();
        let has_part = stated(0).is_none_or(|part| matches!(part.as_str(), "a" | "h" | "o"));
        if !has_part || text.contains(char::is_whitespace) {
            return None;
        }

        let name = stated(2)?;
        Some(Self { notation: ProductNotation::Cpe, package_type: None, vendor: stated(1), name, version: stated(3) })
    }

    fn from_purl(text: &str) -> Option<Self> {
        if text.contains(char::is_whitespace) {
            return None;
        }

        let path = text.strip_prefix("pkg:")?.split(['?', '#']).next()?.trim_matches('/');
        let (package_type, rest) = path.split_once('/')?;
        let (namespace, last) = rest.rsplit_once('/').unwrap_or(("", rest));
        let (name, version) = last.split_once('@').unwrap_or((last, ""));

        let stated = |part: &str| (!part.is_empty()).then(|| decode_percent_escapes(part));
        Some(Self {
            notation: ProductNotation::Purl,
            package_type: stated(package_type),
            vendor: stated(namespace),
            name: stated(name)?,
            version: stated(version),
        })
    }

    fn from_plain_name(text: &str) -> Option<Self> {
        let is_number = |word: &str| word.trim_start_matches('v').starts_with(|c: char| c.is_ascii_digit());
        // A version needs a dot, because the numbers in `Windows 10` and `Office 365` are part of the name.
        let last_word = || text.rsplit_once(' ').filter(|(_, last)| is_number(last) && last.contains('.'));
        let parts = text.rsplit_once('@').filter(|(_, last)| is_number(last.trim())).or_else(last_word);

        let name = parts.map_or(text, |(name, _)| name).split_whitespace().collect::<Vec<_>>().join(" ");
        let version = parts.map(|(_, version)| version.trim().trim_start_matches('v').to_owned());
        let is_name = name.contains(char::is_alphabetic);
        is_name.then_some(Self { notation: ProductNotation::Name, package_type: None, vendor: None, name, version })
    }
}

/// The canonical form in which a product is registered. Only package URLs are case-sensitive.
pub(super) fn canonicalise(text: &str) -> Result<String, String> {
    let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
    if text.contains(|c: char| c.is_control() || matches!(c, ';' | '|')) {
        return Err("is not one product: give each by itself".to_owned());
    }
    let reason = match (ProductNotation::detect(&text), Product::read(&text)) {
        (ProductNotation::Purl, Some(_)) => return Ok(text),
        (_, Some(_)) => return Ok(text.to_lowercase()),
        (ProductNotation::Cpe, None) => {
            "is not the CPE name of a product: write it like cpe:2.3:o:fortinet:fortios:7.2.4"
        }
        (ProductNotation::Purl, None) => "is not a package URL: write it like pkg:pypi/django@5.1",
        (ProductNotation::Name, None) => {
            "is not a product: give a CPE name, a package URL, or vendor and product in words"
        }
    };
    Err(reason.to_owned())
}

/// Removes the comma in `Example, Inc.`, which would split a list there. A list with other separators keeps its commas.
pub(super) fn strip_commas_before_legal_forms(list: &str) -> String {
    if list.contains([';', '|', '\n']) {
        return list.to_owned();
    }
    let mut parts = list.split(',');
    let mut joined = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let first = part.trim_start().split([' ', '.']).next().unwrap_or_default();
        let is_form = ["inc", "ltd", "llc"].iter().any(|form| first.eq_ignore_ascii_case(form));
        joined.extend([if is_form { " " } else { "," }, part]);
    }
    joined
}

/// The fields of a CPE 2.3 name, in which a backslash quotes the next character.
fn split_cpe_fields(text: &str) -> Vec<String> {
    let mut fields = Vec::new();
    let mut field = String::new();
    let mut characters = text.chars();
    while let Some(character) = characters.next() {
        match character {
            '\\' => field.extend(characters.next()),
            ':' => fields.push(std::mem::take(&mut field)),
            other => field.push(other),
        }
    }
    fields.push(field);
    fields
}

fn decode_percent_escapes(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}
