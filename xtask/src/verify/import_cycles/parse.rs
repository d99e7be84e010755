//! Reads the module tree of a crate without its test code: what each module defines, what it
//! imports, and every path that it names.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    path::{Path, PathBuf},
};

use anyhow::Context as _;
use proc_macro2::{Ident, Spacing, TokenStream, TokenTree};
use syn::{
    Attribute, ImplItem, Item, ItemMod, Meta, UseTree,
    visit::{self, Visit},
};

/// The names from the crate's root to a module; empty for the root.
pub(super) type ModulePath = Vec<String>;
pub(super) type Modules = BTreeMap<ModulePath, Module>;
/// Returns the text of a file, if it exists.
type Read<'a> = &'a dyn Fn(&Path) -> Option<String>;

#[derive(Debug, Default)]
pub(super) struct Module {
    pub(super) file: PathBuf,
    /// Whether a submodule has a file of its own.
    pub(super) is_directory: bool,
    /// The names of its items, other than modules and imports.
    pub(super) items: BTreeSet<String>,
    /// The paths of its `use` items, by the name that each binds.
    pub(super) imports: BTreeMap<String, Vec<String>>,
    /// The paths of `use PATH::*`.
    pub(super) globs: Vec<Vec<String>>,
    pub(super) references: Vec<Reference>,
}

/// A path as the source spells it.
#[derive(Debug)]
pub(super) struct Reference {
    pub(super) segments: Vec<String>,
    pub(super) line: usize,
    /// Only in a `use` item can the last segment be a module.
    pub(super) is_use: bool,
}

impl fmt::Display for Reference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.segments.join("::"))
    }
}

/// Reads the crate whose root file is `root`.
pub(super) fn modules(root: &Path, read: Read<'_>) -> anyhow::Result<Modules> {
    let mut loader = Loader {
        read,
        modules: Modules::new(),
    };
    let directory = root.parent().context("a file is in a directory")?;
    loader.file(&[], root, directory)?;
    Ok(loader.modules)
}

struct Loader<'a> {
    read: Read<'a>,
    modules: Modules,
}

impl Loader<'_> {
    /// Adds the module in `file`, whose submodules are in `directory`.
    fn file(&mut self, path: &[String], file: &Path, directory: &Path) -> anyhow::Result<()> {
        let shown = file.display();
        let text = (self.read)(file).with_context(|| format!("cannot read {shown}"))?;
        let syntax = syn::parse_file(&text).with_context(|| format!("cannot parse {shown}"))?;
        if is_test(&syntax.attrs) {
            return Ok(());
        }
        self.items(path, &syntax.items, file, directory)
    }

    fn items(
        &mut self,
        path: &[String],
        items: &[Item],
        file: &Path,
        directory: &Path,
    ) -> anyhow::Result<()> {
        let mut module = Module {
            file: file.to_owned(),
            ..Module::default()
        };
        for item in items {
            let Item::Mod(child) = item else {
                module.visit_item(item);
                continue;
            };
            if is_test(&child.attrs) {
                continue;
            }
            let name = child.ident.to_string();
            let directory = directory.join(name.trim_start_matches("r#"));
            let path = [path, &[name]].concat();
            if let Some((_, items)) = &child.content {
                self.items(&path, items, file, &directory)?;
            } else {
                self.file(&path, &self.file_of(child, file, &directory), &directory)?;
                module.is_directory |= self.modules.contains_key(&path);
            }
        }
        self.modules.insert(path.to_vec(), module);
        Ok(())
    }

    /// The file of `mod child;` in `parent`: that of `#[path]`, `child.rs` or `child/mod.rs`.
    fn file_of(&self, child: &ItemMod, parent: &Path, directory: &Path) -> PathBuf {
        for attribute in &child.attrs {
            if let Meta::NameValue(pair) = &attribute.meta
                && pair.path.is_ident("path")
                && let syn::Expr::Lit(value) = &pair.value
                && let syn::Lit::Str(relative) = &value.lit
            {
                return parent.with_file_name(relative.value());
            }
        }
        let plain = directory.with_extension("rs");
        if (self.read)(&plain).is_some() {
            plain
        } else {
            directory.join("mod.rs")
        }
    }
}

/// Whether `#[cfg(test)]` or `#[cfg(all(test, ...))]` is among the attributes.
fn is_test(attributes: &[Attribute]) -> bool {
    let lists = attributes
        .iter()
        .filter_map(|it| it.meta.require_list().ok());
    lists.filter(|list| list.path.is_ident("cfg")).any(|list| {
        let condition = list.tokens.to_string().replace(' ', "");
        condition == "test" || condition.starts_with("all(test,")
    })
}

impl Module {
    fn add_reference(&mut self, idents: &[Ident], is_use: bool) {
        // A single name outside `use` is local, or was counted with its import.
        if let Some(last) = idents.last().filter(|_| is_use || idents.len() > 1) {
            self.references.push(Reference {
                segments: idents.iter().map(Ident::to_string).collect(),
                line: last.span().start().line,
                is_use,
            });
        }
    }

    fn add_use(&mut self, prefix: &[Ident], tree: &UseTree) {
        let below = |ident: &Ident| [prefix, std::slice::from_ref(ident)].concat();
        let (last, alias) = match tree {
            UseTree::Path(path) => return self.add_use(&below(&path.ident), &path.tree),
            UseTree::Group(group) => {
                return group
                    .items
                    .iter()
                    .for_each(|tree| self.add_use(prefix, tree));
            }
            UseTree::Glob(_) => {
                self.globs
                    .push(prefix.iter().map(Ident::to_string).collect());
                return self.add_reference(prefix, true);
            }
            UseTree::Name(name) => (&name.ident, None),
            UseTree::Rename(rename) => (&rename.ident, Some(&rename.rename)),
        };
        let path = if last == "self" {
            prefix.to_vec()
        } else {
            below(last)
        };
        if let Some(name) = alias.or_else(|| path.last()) {
            let segments = path.iter().map(Ident::to_string).collect();
            self.imports.insert(name.to_string(), segments);
        }
        self.add_reference(&path, true);
    }

    /// Adds each `a::b` among the arguments of a macro or an attribute, which syn does not parse.
    fn add_tokens(&mut self, tokens: TokenStream) {
        let (mut path, mut colons) = (Vec::new(), 0);
        for token in tokens {
            if let TokenTree::Punct(punct) = &token
                && punct.as_char() == ':'
                && (colons == 1 || punct.spacing() == Spacing::Joint)
            {
                colons += 1;
                continue;
            }
            if colons != 2 || !matches!(token, TokenTree::Ident(_)) {
                self.add_reference(&std::mem::take(&mut path), false);
            }
            colons = 0;
            match token {
                TokenTree::Ident(ident) => path.push(ident),
                TokenTree::Group(group) => self.add_tokens(group.stream()),
                TokenTree::Punct(_) | TokenTree::Literal(_) => {}
            }
        }
        self.add_reference(&path, false);
    }
}

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "syn's enums are non-exhaustive"
)]
impl Visit<'_> for Module {
    fn visit_item(&mut self, item: &Item) {
        let (attributes, name) = match item {
            Item::Const(it) => (&it.attrs, Some(&it.ident)),
            Item::Enum(it) => (&it.attrs, Some(&it.ident)),
            Item::Fn(it) => (&it.attrs, Some(&it.sig.ident)),
            Item::Impl(it) => (&it.attrs, None),
            Item::Macro(it) => (&it.attrs, it.ident.as_ref()),
            Item::Static(it) => (&it.attrs, Some(&it.ident)),
            Item::Struct(it) => (&it.attrs, Some(&it.ident)),
            Item::Trait(it) => (&it.attrs, Some(&it.ident)),
            Item::Type(it) => (&it.attrs, Some(&it.ident)),
            Item::Union(it) => (&it.attrs, Some(&it.ident)),
            Item::Use(it) => (&it.attrs, None),
            _ => return,
        };
        if !is_test(attributes) {
            self.items.extend(name.map(Ident::to_string));
            visit::visit_item(self, item);
        }
    }

    fn visit_impl_item(&mut self, item: &ImplItem) {
        match item {
            ImplItem::Fn(it) if is_test(&it.attrs) => {}
            ImplItem::Const(it) if is_test(&it.attrs) => {}
            _ => visit::visit_impl_item(self, item),
        }
    }

    fn visit_item_use(&mut self, item: &syn::ItemUse) {
        if item.leading_colon.is_none() {
            self.add_use(&[], &item.tree);
        }
    }

    fn visit_path(&mut self, path: &syn::Path) {
        if path.leading_colon.is_none() {
            let idents: Vec<_> = path.segments.iter().map(|it| it.ident.clone()).collect();
            self.add_reference(&idents, false);
        }
        visit::visit_path(self, path);
    }

    fn visit_macro(&mut self, call: &syn::Macro) {
        self.visit_path(&call.path);
        self.add_tokens(call.tokens.clone());
    }

    fn visit_meta_list(&mut self, list: &syn::MetaList) {
        self.add_tokens(list.tokens.clone());
    }

    /// `pub(in crate::a)` imports nothing.
    fn visit_visibility(&mut self, _: &syn::Visibility) {}
}
