//! Finds out which file of a crate uses the items of which other file.

use std::collections::{BTreeMap, BTreeSet};

use super::tokens::{is_word, item_length, tokenize};

/// The source of each file, by its path below `src` without `.rs` or `/mod.rs`.
pub(super) type Sources = BTreeMap<String, String>;

/// For each importing and imported file, the names of the items.
pub(super) type Imports = BTreeMap<(String, String), BTreeSet<String>>;

type Segments<'a> = Vec<&'a str>;

#[derive(Default)]
struct Module<'a> {
    file: String,
    /// The names that `use` declarations bring into scope.
    bindings: BTreeMap<&'a str, Segments<'a>>,
    globs: Vec<Segments<'a>>,
    used_paths: BTreeSet<Segments<'a>>,
}

struct Crate<'a> {
    sources: &'a Sources,
    modules: BTreeMap<Segments<'a>, Module<'a>>,
}

/// Follows the `mod` declarations from `root`, which is `lib` or `main`.
pub(super) fn imports(sources: &Sources, root: &str) -> Imports {
    let mut tree = Crate { sources, modules: BTreeMap::new() };
    tree.parse(Vec::new(), root, &tokenize(&sources[root]));
    let mut imports = Imports::new();
    for (scope, module) in &tree.modules {
        for path in &module.used_paths {
            let Some((origin, item)) = tree.resolve(scope.clone(), path, 0) else { continue };
            let file = &tree.modules[&origin].file;
            if *file != module.file {
                imports.entry((module.file.clone(), file.clone())).or_default().insert(item.to_owned());
            }
        }
    }
    imports
}

impl<'a> Crate<'a> {
    fn parse(&mut self, scope: Segments<'a>, file: &str, tokens: &[&'a str]) {
        let sources = self.sources;
        let mut module = Module { file: file.to_owned(), ..Module::default() };
        let mut position = 0;
        while position < tokens.len() {
            let (before, rest) = tokens.split_at(position);
            position += match *rest {
                ["#", "[", "cfg", "(", "test", ")", ..] => item_length(rest),
                ["mod", name, ";", ..] => {
                    let child = [&scope[..], &[name]].concat();
                    let file = child.join("/");
                    let source = sources.get(&file).unwrap_or_else(|| panic!("the module `{file}` has no file"));
                    self.parse(child, &file, &tokenize(source));
                    3
                }
                ["mod", name, "{", ..] => {
                    let length = item_length(rest);
                    self.parse([&scope[..], &[name]].concat(), file, &rest[3..length]);
                    length
                }
                ["use", next, ..] if next != "<" => module.parse_use(rest, matches!(before, [.., "pub" | ")"])),
                [word, ..] if is_word(word) && !matches!(before, [.., "." | "::" | "fn"]) => module.parse_path(rest),
                _ => 1,
            };
        }
        self.modules.insert(scope, module);
    }

    /// The module that defines the item at `path`, and the item's name; `None` if `path` names a module.
    /// An item of another crate counts as defined where it is imported.
    fn resolve(&self, mut scope: Segments<'a>, path: &[&'a str], hops: usize) -> Option<(Segments<'a>, &'a str)> {
        // `use anyhow::anyhow` and mutual globs would be followed for ever.
        const MAX_HOPS: usize = 8;
        let (&name, rest) = path.split_first().filter(|_| hops < MAX_HOPS)?;
        let module = &self.modules[&scope];
        let child = [&scope[..], &[name]].concat();
        match (name, module.bindings.get(name)) {
            ("crate", _) => scope.clear(),
            ("super", _) => scope.truncate(scope.len() - 1),
            ("self", _) => {}
            // A function may have the name of the module that it is re-exported from.
            (_, binding) if self.modules.contains_key(&child) && (binding.is_none() || !rest.is_empty()) => {
                scope = child
            }
            (_, Some(target)) => return self.resolve(scope, &[&target[..], rest].concat(), hops + 1),
            (_, None) => return self.resolve_through_globs(&scope, path, hops + 1).or(Some((scope, name))),
        }
        self.resolve(scope, rest, hops)
    }

    /// A glob is itself a dependency on its module, so this looks only for what that module has from elsewhere.
    fn resolve_through_globs(
        &self,
        scope: &[&'a str],
        path: &[&'a str],
        hops: usize,
    ) -> Option<(Segments<'a>, &'a str)> {
        self.modules[scope].globs.iter().filter(|glob| path[0] != "*" && path[0] != glob[0]).find_map(|glob| {
            let (source, _) = self.resolve(scope.to_vec(), glob, hops).filter(|(_, item)| *item == "*")?;
            self.resolve(source.clone(), path, hops).filter(|(origin, _)| *origin != source)
        })
    }
}

impl<'a> Module<'a> {
    /// Records a `use` declaration and returns its length.
    fn parse_use(&mut self, tokens: &[&'a str], is_reexport: bool) -> usize {
        let length = tokens.iter().take_while(|token| **token != ";").count() + 1;
        let mut path = Vec::new();
        let mut group_starts = Vec::new();
        for pair in tokens[..length].windows(2) {
            match (pair[0], pair[1]) {
                (_, "::" | "as") | ("as", _) => {}
                (_, "{") => group_starts.push(path.len()),
                (previous, end @ ("," | "}" | ";")) => {
                    if previous == "*" {
                        self.globs.push(path.clone());
                        self.used_paths.insert(path.clone());
                    } else if is_word(previous) {
                        let name = if previous == "self" { path[path.len() - 2] } else { previous };
                        self.bindings.insert(name, path.clone());
                        self.used_paths.extend((!is_reexport).then(|| path.clone()));
                    }
                    if end == "}" {
                        group_starts.pop();
                    }
                    path.truncate(group_starts.last().copied().unwrap_or(0));
                }
                (_, segment) => path.push(segment),
            }
        }
        length
    }

    /// Records a path in an expression, type or pattern, and returns its length.
    fn parse_path(&mut self, tokens: &[&'a str]) -> usize {
        let mut length = 1;
        while matches!(tokens[length..], ["::", segment, ..] if is_word(segment)) {
            length += 2;
        }
        // A single lower-case word that is not called is taken for a variable, field or keyword.
        if length > 1 || tokens[0].starts_with(char::is_uppercase) || matches!(tokens[1..], ["(" | "!" | "::", ..]) {
            self.used_paths.insert(tokens[..length].iter().copied().step_by(2).collect());
        }
        length
    }
}
