//! Reads the module tree of every crate, and finds the file that defines what a path names.
//!
//! Tests are left out: items under `#[cfg(test)]` or `#[test]`, and files that only they declare.
//! A path into generated code ends at the file that includes that code.

use std::cell::RefCell;
use std::collections::HashMap;
use std::fs;
use std::path::{Path, PathBuf};

use syn::Item;

use crate::code::{Code, Kind, is_test};

/// Index of a module in [`Sources::modules`].
pub(crate) type ModuleId = usize;

/// A file of a crate's `src`, reached from its root by `mod` lines.
pub(crate) struct File {
    /// Path below the root of the workspace, such as `storage/src/lib.rs`.
    pub(crate) path: String,
    /// Folder of the package, such as `storage`.
    pub(crate) package: String,
}

#[derive(Default)]
pub(crate) struct Module {
    pub(crate) file: usize,
    parent: Option<ModuleId>,
    names: HashMap<String, Vec<Definition>>,
    /// Modules whose public names this one has too.
    globs: Vec<Vec<String>>,
    pub(crate) code: Code,
}

enum Definition {
    Item,
    Module(ModuleId),
    Alias(Vec<String>),
}

/// Where a path leads.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Target {
    /// An item of this name that the file defines.
    Item {
        file: usize,
        name: String,
    },
    Module(ModuleId),
}

#[derive(Default)]
pub(crate) struct Sources {
    root: PathBuf,
    pub(crate) files: Vec<File>,
    pub(crate) modules: Vec<Module>,
    /// Root modules of libraries, by the name that other crates use.
    libraries: HashMap<String, ModuleId>,
    /// Lookups in progress; a second one of the same name is an import that names itself.
    visiting: RefCell<Vec<(ModuleId, String, bool)>>,
}

impl Sources {
    /// Reads the packages that the workspace at `root` lists.
    pub(crate) fn read(root: &Path) -> Self {
        let mut sources = Self { root: root.to_path_buf(), ..Self::default() };
        for package in packages(root) {
            let source = root.join(&package).join("src");
            let mut roots = vec![source.join("lib.rs"), source.join("main.rs")];
            roots.extend(programs(&source.join("bin")));
            for file in roots.iter().filter(|file| file.exists()) {
                let module = sources.file(&package, file, None);
                if file.ends_with("lib.rs") {
                    sources.libraries.insert(package_name(root, &package).replace('-', "_"), module);
                }
            }
        }
        sources
    }

    /// Reads a file and the files that its `mod` lines name.
    fn file(&mut self, package: &str, path: &Path, parent: Option<ModuleId>) -> ModuleId {
        let source = fs::read_to_string(path).unwrap_or_else(|error| panic!("read {}: {error}", path.display()));
        let parsed = syn::parse_file(&source).unwrap_or_else(|error| panic!("parse {}: {error}", path.display()));
        let name = path.strip_prefix(&self.root).unwrap_or(path).to_string_lossy().into_owned();
        self.files.push(File { path: name, package: package.to_string() });
        let owns_folder = parent.is_none() || path.ends_with("mod.rs");
        let folder = if owns_folder { path.with_file_name("") } else { path.with_extension("") };
        self.module(self.files.len() - 1, parent, &parsed.items, &folder)
    }

    /// Reads the items of a module. The files of its own modules are in `folder`.
    fn module(&mut self, file: usize, parent: Option<ModuleId>, items: &[Item], folder: &Path) -> ModuleId {
        let id = self.modules.len();
        self.modules.push(Module::default());
        let mut module = Module { file, parent, ..Module::default() };
        let mut define = |name: String, definition| module.names.entry(name).or_default().push(definition);
        for item in items {
            if let Item::Mod(child) = item {
                let below = folder.join(child.ident.to_string());
                let path =
                    Some(below.with_extension("rs")).filter(|path| path.exists()).unwrap_or(below.join("mod.rs"));
                let read = match &child.content {
                    _ if child.attrs.iter().any(is_test) => continue,
                    Some((_, items)) => self.module(file, Some(id), items, &below),
                    None => self.file(&self.files[file].package.clone(), &path, Some(id)),
                };
                define(child.ident.to_string(), Definition::Module(read));
            } else if module.code.add(item)
                && let Some(name) = defined(item)
            {
                define(name.to_string(), Definition::Item);
            }
        }
        for named in &module.code.paths {
            match &named.kind {
                Kind::Use { name, .. } => define(name.clone(), Definition::Alias(named.path.clone())),
                Kind::Glob => module.globs.push(named.path.clone()),
                Kind::Inline => {}
            }
        }
        self.modules[id] = module;
        id
    }

    /// Returns where a path leads that is named in this module; `None` for other people's crates.
    pub(crate) fn resolve(&self, module: ModuleId, path: &[String]) -> Option<Target> {
        self.follow(module, path, false)
    }

    /// Follows a path whose last name is a module rather than an item, if `to_module` says so.
    fn follow(&self, module: ModuleId, path: &[String], to_module: bool) -> Option<Target> {
        let mut at = module;
        let mut rest = path;
        let mut anchored = false;
        while let Some(first) = rest.first() {
            match first.as_str() {
                "crate" => at = self.root(at),
                "self" => {}
                "super" => at = self.modules[at].parent.unwrap_or(at),
                _ => break,
            }
            anchored = true;
            rest = &rest[1..];
        }
        let Some((first, mut rest)) = rest.split_first() else { return Some(Target::Module(at)) };
        let found = self.lookup(at, first, to_module || !rest.is_empty());
        let library = || self.libraries.get(first).filter(|_| !anchored).map(|&root| Target::Module(root));
        let mut target = match found.or_else(library) {
            Some(target) => target,
            None if anchored => return Some(self.item(at, first)),
            None => return None,
        };
        while let (Target::Module(within), Some((name, after))) = (&target, rest.split_first()) {
            let as_module = to_module || !after.is_empty();
            target = self.lookup(*within, name, as_module).unwrap_or_else(|| self.item(*within, name));
            rest = after;
        }
        Some(target)
    }

    fn item(&self, module: ModuleId, name: &str) -> Target {
        Target::Item { file: self.modules[module].file, name: name.to_string() }
    }

    fn root(&self, mut module: ModuleId) -> ModuleId {
        while let Some(parent) = self.modules[module].parent {
            module = parent;
        }
        module
    }

    /// Follows a name of a module to its definition, through any number of re-exports.
    fn lookup(&self, module: ModuleId, name: &str, as_module: bool) -> Option<Target> {
        let visit = (module, name.to_string(), as_module);
        if self.visiting.borrow().contains(&visit) {
            return None;
        }
        self.visiting.borrow_mut().push(visit);
        let definitions = self.modules[module].names.get(name).map_or(&[][..], Vec::as_slice);
        let mut targets: Vec<Target> = definitions
            .iter()
            .filter_map(|definition| match definition {
                Definition::Item => Some(self.item(module, name)),
                Definition::Module(id) => Some(Target::Module(*id)),
                Definition::Alias(path) => self.follow(module, path, as_module),
            })
            .collect();
        // A module and a function may share a name. What follows the name tells which one is meant.
        let wanted = |target: &&Target| matches!(target, Target::Module(_)) == as_module;
        if !targets.iter().any(|target| wanted(&target)) {
            let sources = self.modules[module].globs.iter().filter_map(|path| self.follow(module, path, true));
            targets.extend(sources.filter_map(|source| match source {
                Target::Module(source) => self.lookup(source, name, as_module),
                Target::Item { .. } => None,
            }));
        }
        self.visiting.borrow_mut().pop();
        targets.iter().find(wanted).or(targets.first()).cloned()
    }

    /// Items that a glob import brings into use: the module's words that the source defines.
    pub(crate) fn through_glob(&self, module: ModuleId, path: &[String]) -> Vec<Target> {
        let Some(Target::Module(source)) = self.follow(module, path, true) else { return Vec::new() };
        let words = self.modules[module].code.words.iter();
        let foreign = words.filter(|word| !self.modules[module].names.contains_key(*word));
        foreign.filter_map(|word| self.lookup(source, word, false)).collect()
    }
}

/// The name that an item defines.
#[expect(clippy::wildcard_enum_match_arm, reason = "no other item has a name that a path can end in")]
fn defined(item: &Item) -> Option<&syn::Ident> {
    Some(match item {
        Item::Struct(item) => &item.ident,
        Item::Enum(item) => &item.ident,
        Item::Union(item) => &item.ident,
        Item::Trait(item) => &item.ident,
        Item::Type(item) => &item.ident,
        Item::Fn(item) => &item.sig.ident,
        Item::Const(item) => &item.ident,
        Item::Static(item) => &item.ident,
        Item::Macro(item) => item.ident.as_ref()?,
        _ => return None,
    })
}

/// Folders of the workspace's packages.
pub(crate) fn packages(root: &Path) -> Vec<String> {
    let manifest = root.join("Cargo.toml");
    let manifest = fs::read_to_string(&manifest).unwrap_or_else(|error| panic!("read {}: {error}", manifest.display()));
    let members = manifest.split("members = [").nth(1).and_then(|rest| rest.split(']').next()).unwrap_or_default();
    members.split('"').skip(1).step_by(2).map(str::to_string).collect()
}

fn package_name(root: &Path, package: &str) -> String {
    let manifest = fs::read_to_string(root.join(package).join("Cargo.toml")).unwrap_or_default();
    let name = manifest.lines().find_map(|line| line.strip_prefix("name = \"")).unwrap_or(package);
    name.trim_end_matches('"').to_string()
}

/// The root files of the programs in a folder `bin`.
fn programs(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).into_iter().flatten().filter_map(Result::ok);
    entries.map(|entry| entry.path()).map(|path| if path.is_dir() { path.join("main.rs") } else { path }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Files of a package `p`, in a folder that is removed at the end.
    fn sources(name: &str, files: &[(&str, &str)]) -> Sources {
        let root = std::env::temp_dir().join(format!("tidy-{name}-{}", std::process::id()));
        fs::create_dir_all(&root).unwrap();
        fs::write(root.join("Cargo.toml"), "[workspace]\nmembers = [\"p\"]\n").unwrap();
        for (path, source) in files {
            let path = root.join("p/src").join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, source).unwrap();
        }
        let sources = Sources::read(&root);
        fs::remove_dir_all(&root).unwrap();
        sources
    }

    /// `file -> file name`, for every import between files.
    fn edges(sources: &Sources) -> Vec<String> {
        let edges = crate::imports::imports(sources);
        let path = |file: usize| sources.files[file].path.trim_start_matches("p/src/");
        let mut edges: Vec<String> =
            edges.iter().map(|edge| format!("{} -> {} {}", path(edge.from), path(edge.to), edge.name)).collect();
        edges.sort();
        edges.dedup();
        edges
    }

    #[test]
    fn a_path_leads_to_the_file_that_defines_the_item() {
        let found = edges(&sources(
            "defines",
            &[
                ("lib.rs", "mod a; pub mod b; mod c; pub use crate::b::Deep;"),
                ("a.rs", "use crate::b::{self, Deep}; fn f(x: Deep) { b::run(); crate::c::go(); }"),
                ("b/mod.rs", "//! Essay.\nmod deep; mod run; pub use self::deep::Deep; pub(crate) use self::run::*;"),
                ("b/deep.rs", "pub struct Deep; const WORDS: &str = \"use crate::c::go;\"; // crate::c::go()"),
                ("b/run.rs", "use crate::Deep as Other; pub fn run() {}"),
                ("c.rs", "pub fn go() {}"),
            ],
        ));
        assert_eq!(
            found,
            ["a.rs -> b/deep.rs Deep", "a.rs -> b/run.rs run", "a.rs -> c.rs go", "b/run.rs -> b/deep.rs Deep"]
        );
    }

    #[test]
    fn what_only_tests_import_is_no_import() {
        let found = edges(&sources(
            "tests",
            &[
                ("lib.rs", "mod a; mod b; #[cfg(test)] mod only_tests;"),
                (
                    "a.rs",
                    "struct S { #[cfg(test)] seen: crate::b::X, kept: u8 }\n\
                     impl S { #[cfg(test)] fn t(&self) -> crate::b::X { crate::b::X } }\n\
                     #[cfg(all(test, unix))] use crate::b::X;\n\
                     #[cfg(test)] mod tests { use crate::b::X; #[test] fn t() {} }",
                ),
                ("b.rs", "pub struct X; #[cfg(not(test))] fn f() { crate::a::g() }"),
            ],
        ));
        assert_eq!(found, ["b.rs -> a.rs g"]);
    }

    #[test]
    fn a_re_export_counts_only_where_the_file_uses_the_name_itself() {
        let files = [("lib.rs", "mod a; mod b;"), ("b.rs", "pub struct X;")];
        let face = edges(&sources("face", &[files[0], files[1], ("a.rs", "pub use crate::b::X;")]));
        assert_eq!(face, [""; 0]);
        let user = edges(&sources("user", &[files[0], files[1], ("a.rs", "pub use crate::b::X; fn f(x: X) {}")]));
        assert_eq!(user, ["a.rs -> b.rs X"]);
    }
}
