//! The paths that the code of one module names, outside tests. Macros are not expanded, so their
//! tokens are searched for paths.

use std::collections::BTreeSet;

use proc_macro2::{Ident, TokenStream, TokenTree};
use syn::visit::{self, Visit};
use syn::{Attribute, Meta, UseTree, Visibility};

/// A path, as the code names it.
pub(crate) struct Named {
    pub(crate) path: Vec<String>,
    pub(crate) line: usize,
    pub(crate) kind: Kind,
}

pub(crate) enum Kind {
    /// A path within an expression, a type or a pattern.
    Inline,
    /// `use`, with the name that the item has here. `pub use` and the like are exports.
    Use { name: String, is_export: bool },
    /// `use path::*`.
    Glob,
}

#[derive(Default)]
pub(crate) struct Code {
    pub(crate) paths: Vec<Named>,
    /// First words of paths outside `use` items. They tell whether the module uses what it exports.
    pub(crate) words: BTreeSet<String>,
    /// Methods that are called, each with its line. Within a macro, fields are among them.
    pub(crate) methods: Vec<(String, usize)>,
    in_test: bool,
}

/// Tells whether an attribute keeps its item for tests.
pub(crate) fn is_test(attribute: &Attribute) -> bool {
    let Meta::List(list) = &attribute.meta else {
        return attribute.path().segments.last().is_some_and(|last| last.ident == "test");
    };
    let condition = list.tokens.to_string();
    let has = |word| condition.split(|c: char| !c.is_alphanumeric()).any(|found| found == word);
    list.path.is_ident("cfg") && has("test") && !has("not")
}

fn line(word: &Ident) -> usize {
    word.span().start().line
}

impl Code {
    /// Notes the paths of an item. Returns false if the item is only for tests.
    pub(crate) fn add(&mut self, item: &syn::Item) -> bool {
        visit::visit_item(self, item);
        !std::mem::take(&mut self.in_test)
    }

    fn note(&mut self, words: &[&Ident]) {
        let Some(first) = words.first().filter(|_| !self.in_test) else { return };
        self.words.insert(first.to_string());
        if words.len() > 1 {
            let path = words.iter().map(ToString::to_string).collect();
            self.paths.push(Named { path, line: line(first), kind: Kind::Inline });
        }
    }

    fn note_method(&mut self, method: &Ident) {
        if !self.in_test {
            self.methods.push((method.to_string(), line(method)));
        }
    }

    fn import(&mut self, tree: &UseTree, prefix: &[String], is_export: bool) {
        let with = |word: &Ident| [prefix, &Vec::from_iter((word != "self").then(|| word.to_string()))].concat();
        let (path, name, line) = match tree {
            UseTree::Path(path) => return self.import(&path.tree, &with(&path.ident), is_export),
            UseTree::Group(group) => return group.items.iter().for_each(|tree| self.import(tree, prefix, is_export)),
            UseTree::Glob(glob) => (prefix.to_vec(), None, glob.star_token.span.start().line),
            UseTree::Name(name) => (with(&name.ident), with(&name.ident).pop(), line(&name.ident)),
            UseTree::Rename(name) => (with(&name.ident), Some(name.rename.to_string()), line(&name.ident)),
        };
        self.paths.push(Named { path, line, kind: name.map_or(Kind::Glob, |name| Kind::Use { name, is_export }) });
    }
}

/// A node's attributes are visited first, and one for tests holds until the end of the node.
macro_rules! scopes {
    ($($visit:ident $node:ident),*) => {$(
        fn $visit(&mut self, node: &syn::$node) {
            let outside = self.in_test;
            visit::$visit(self, node);
            self.in_test = outside;
        }
    )*};
}

impl Visit<'_> for Code {
    scopes!(visit_impl_item ImplItem, visit_trait_item TraitItem, visit_stmt Stmt, visit_arm Arm, visit_fn_arg FnArg);
    scopes!(visit_field Field, visit_field_value FieldValue, visit_field_pat FieldPat, visit_variant Variant);

    fn visit_attribute(&mut self, attribute: &Attribute) {
        self.in_test |= is_test(attribute);
    }

    fn visit_item_use(&mut self, item: &syn::ItemUse) {
        if !self.in_test && !item.attrs.iter().any(is_test) {
            self.import(&item.tree, &[], !matches!(item.vis, Visibility::Inherited));
        }
    }

    fn visit_path(&mut self, path: &syn::Path) {
        self.note(&path.segments.iter().map(|segment| &segment.ident).collect::<Vec<_>>());
        visit::visit_path(self, path);
    }

    fn visit_expr_method_call(&mut self, call: &syn::ExprMethodCall) {
        visit::visit_expr_method_call(self, call);
        self.note_method(&call.method);
    }

    /// A word in a pattern may be a constant.
    fn visit_pat_ident(&mut self, pattern: &syn::PatIdent) {
        self.note(&[&pattern.ident]);
        visit::visit_pat_ident(self, pattern);
    }

    fn visit_token_stream(&mut self, tokens: &TokenStream) {
        let tokens: Vec<TokenTree> = tokens.clone().into_iter().collect();
        let is = |at: usize, mark| matches!(tokens.get(at), Some(TokenTree::Punct(found)) if found.as_char() == mark);
        let mut path = Vec::new();
        for (at, token) in tokens.iter().enumerate() {
            match token {
                TokenTree::Group(group) => self.visit_token_stream(&group.stream()),
                TokenTree::Ident(word) if !is(at.wrapping_sub(1), '.') => {
                    path.push(word);
                    if !(is(at + 1, ':') && is(at + 2, ':') && matches!(tokens.get(at + 3), Some(TokenTree::Ident(_))))
                    {
                        self.note(&std::mem::take(&mut path));
                    }
                }
                TokenTree::Ident(method) => self.note_method(method),
                TokenTree::Punct(_) | TokenTree::Literal(_) => {}
            }
        }
    }
}

#[test]
fn a_use_tree_and_a_macro_give_every_path_with_its_name_and_line() {
    let source = "use crate::{\n a::{self, c as d},\n e::*,\n};\nm!(x.y, f::g::<h::I>(\"j::k\"));";
    let mut code = Code::default();
    assert!(syn::parse_file(source).unwrap().items.iter().all(|item| code.add(item)));
    let show = |Named { path, line, kind }: &Named| match kind {
        Kind::Use { name, .. } => format!("{line} {} {name}", path.join("::")),
        Kind::Inline | Kind::Glob => format!("{line} {}", path.join("::")),
    };
    let paths: Vec<String> = code.paths.iter().map(show).collect();
    assert_eq!(paths, ["2 crate::a a", "2 crate::a::c d", "3 crate::e", "5 f::g", "5 h::I"]);
}

#[test]
fn methods_count_in_macros_and_not_in_tests() {
    let mut code = Code::default();
    for item in syn::parse_file("fn f() { a.b();\n m!(c.d()) }\n#[test] fn t() { e.g() }").unwrap().items {
        code.add(&item);
    }
    assert_eq!(code.methods, [("b".to_string(), 1), ("d".to_string(), 2)]);
}
