//! Parses the files of a crate, and lists the items of the same crate that each file uses.

use proc_macro2::{TokenStream, TokenTree};
use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use syn::visit::{self, Visit};
use syn::{Attribute, ImplItem, Item, UseTree};

/// The segments of a path. Absolute paths begin at the crate root, without `crate`.
type Segments = Vec<String>;

/// A source file.
pub(crate) struct Module {
    pub(crate) file: String,
    pub(crate) path: Segments,
    pub(crate) imports: Vec<Import>,
    /// The child modules that are declared with `#[cfg(test)]`.
    pub(crate) test_modules: Vec<Segments>,
}

/// A use of an item, in a `use` declaration or in other code.
pub(crate) struct Import {
    pub(crate) path: Segments,
    pub(crate) is_in_test: bool,
}

/// Parses all Rust files below a folder. Cargo runs tests in the folder of the package.
pub(crate) fn read_crate(folder: &str) -> Vec<Module> {
    let mut files = Vec::new();
    let mut paths = vec![PathBuf::from(folder)];
    while let Some(path) = paths.pop() {
        if path.is_dir() {
            paths.extend(fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path()));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            files.push((path.display().to_string(), fs::read_to_string(path).unwrap()));
        }
    }
    assert!(!files.is_empty(), "there are no Rust files in {folder}");
    parse_crate(folder, &files)
}

/// Parses the crate in `folder`, given the name and the text of each file.
pub(crate) fn parse_crate(folder: &str, files: &[(impl AsRef<str>, impl AsRef<str>)]) -> Vec<Module> {
    let parse = |file: &str, text: &str| {
        let syntax = syn::parse_file(text).unwrap_or_else(|error| panic!("{file}: {error}"));
        let path = module_path(folder, file);
        let mut visitor = Visitor { scope: path.clone(), ..Visitor::default() };
        visitor.visit_file(&syntax);
        // The second pass resolves names that are used before their declaration.
        let mut visitor = Visitor { scope: path.clone(), names: visitor.names, ..Visitor::default() };
        visitor.visit_file(&syntax);
        Module { file: file.to_string(), path, imports: visitor.imports, test_modules: visitor.test_modules }
    };
    files.iter().map(|(file, text)| parse(file.as_ref(), text.as_ref())).collect()
}

/// Returns the same path for `a.rs` and `a/mod.rs`.
fn module_path(folder: &str, file: &str) -> Segments {
    let relative = file[folder.len() + 1..].trim_end_matches(".rs").trim_end_matches("/mod");
    match relative {
        "lib" | "main" => Vec::new(),
        _ => relative.split('/').map(String::from).collect(),
    }
}

#[derive(Default)]
struct Visitor {
    /// The module that contains the visited code.
    scope: Segments,
    is_in_test: bool,
    /// The absolute paths of declared modules and imported items, by their scope and their name.
    names: BTreeMap<(Segments, String), Segments>,
    imports: Vec<Import>,
    test_modules: Vec<Segments>,
}

impl Visitor {
    /// Records a path and returns its absolute form. Returns `None` if the path leads into another crate.
    fn add_import(&mut self, segments: &[String]) -> Option<Segments> {
        let (mut path, rest) = match segments.first()?.as_str() {
            "crate" => (Vec::new(), &segments[1..]),
            "self" | "super" => (self.scope.clone(), segments),
            name => (self.names.get(&(self.scope.clone(), name.to_string()))?.clone(), &segments[1..]),
        };
        for segment in rest {
            match segment.as_str() {
                "self" => {}
                "super" => drop(path.pop()),
                _ => path.push(segment.clone()),
            }
        }
        self.imports.push(Import { path: path.clone(), is_in_test: self.is_in_test });
        Some(path)
    }

    /// Records a path in an expression or a type. A single name is a variable, or was recorded with its `use`.
    fn add_qualified_path(&mut self, segments: &[String]) {
        if segments.len() > 1 {
            self.add_import(segments);
        }
    }

    fn add_use_tree(&mut self, prefix: &[String], tree: &UseTree) {
        let extended = |name: &syn::Ident| [prefix, &[name.to_string()]].concat();
        let (segments, alias) = match tree {
            UseTree::Path(path) => return self.add_use_tree(&extended(&path.ident), &path.tree),
            UseTree::Group(group) => {
                return group.items.iter().for_each(|item| self.add_use_tree(prefix, item));
            }
            UseTree::Glob(_) => return drop(self.add_import(prefix)),
            UseTree::Name(name) => (extended(&name.ident), None),
            UseTree::Rename(rename) => (extended(&rename.ident), Some(rename.rename.to_string())),
        };
        let Some(path) = self.add_import(&segments) else { return };
        if let Some(name) = alias.or_else(|| path.last().cloned()) {
            // A module keeps its name if a function of the same name is imported from it.
            self.names.entry((self.scope.clone(), name)).or_insert(path);
        }
    }

    fn visit_with_attributes(&mut self, attributes: &[Attribute], visit: impl FnOnce(&mut Self)) {
        let was_in_test = self.is_in_test;
        self.is_in_test |= attributes.iter().any(|attribute| {
            let is_test_condition = || attribute.parse_args::<syn::Ident>().is_ok_and(|word| word == "test");
            attribute.path().is_ident("test") || attribute.path().is_ident("cfg") && is_test_condition()
        });
        visit(self);
        self.is_in_test = was_in_test;
    }
}

impl Visit<'_> for Visitor {
    fn visit_item(&mut self, item: &Item) {
        let attributes: &[Attribute] = match item {
            Item::Const(item) => &item.attrs,
            Item::Fn(item) => &item.attrs,
            Item::Impl(item) => &item.attrs,
            Item::Mod(item) => &item.attrs,
            Item::Struct(item) => &item.attrs,
            Item::Use(item) => &item.attrs,
            _ => &[],
        };
        self.visit_with_attributes(attributes, |visitor| visit::visit_item(visitor, item));
    }

    fn visit_impl_item(&mut self, item: &ImplItem) {
        let attributes = if let ImplItem::Fn(function) = item { &function.attrs[..] } else { &[] };
        self.visit_with_attributes(attributes, |visitor| visit::visit_impl_item(visitor, item));
    }

    fn visit_item_mod(&mut self, module: &syn::ItemMod) {
        let parent = self.scope.clone();
        self.scope.push(module.ident.to_string());
        self.names.insert((parent.clone(), module.ident.to_string()), self.scope.clone());
        if self.is_in_test {
            self.test_modules.push(self.scope.clone());
        }
        visit::visit_item_mod(self, module);
        self.scope = parent;
    }

    fn visit_item_use(&mut self, item: &syn::ItemUse) {
        if item.leading_colon.is_none() {
            self.add_use_tree(&[], &item.tree);
        }
    }

    fn visit_path(&mut self, path: &syn::Path) {
        if path.leading_colon.is_none() {
            self.add_qualified_path(&path.segments.iter().map(|s| s.ident.to_string()).collect::<Segments>());
        }
        visit::visit_path(self, path);
    }

    /// Skips `pub(in path)`, which imports nothing.
    fn visit_visibility(&mut self, _: &syn::Visibility) {}

    /// Finds paths in the arguments of macros, which `syn` does not parse.
    fn visit_token_stream(&mut self, tokens: &TokenStream) {
        let mut segments = Segments::new();
        let mut colons = 0;
        for token in tokens.clone() {
            if matches!(&token, TokenTree::Punct(punct) if punct.as_char() == ':') {
                colons += 1;
                continue;
            }
            if std::mem::take(&mut colons) != 2 {
                self.add_qualified_path(&std::mem::take(&mut segments));
            }
            match token {
                TokenTree::Ident(name) => segments.push(name.to_string()),
                TokenTree::Group(group) => self.visit_token_stream(&group.stream()),
                _ => {}
            }
        }
        self.add_qualified_path(&segments);
    }
}
