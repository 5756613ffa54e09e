//! Imports between files, and the circles among them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use crate::code::Kind;
use crate::modules::{Sources, Target};

/// A file names an item that another file defines.
#[derive(Clone, Debug)]
pub(crate) struct Import {
    pub(crate) from: usize,
    pub(crate) to: usize,
    pub(crate) line: usize,
    pub(crate) name: String,
}

/// Every import between two files, of one crate or of two.
pub(crate) fn imports(sources: &Sources) -> Vec<Import> {
    let mut imports = Vec::new();
    for (id, module) in sources.modules.iter().enumerate() {
        let mut add = |target: Option<Target>, line: usize| {
            // A module alone is no item: what the code takes from it is named by paths through it.
            if let Some(Target::Item { file, name }) = target
                && file != module.file
            {
                imports.push(Import { from: module.file, to: file, line, name });
            }
        };
        for named in &module.code.paths {
            match &named.kind {
                Kind::Use { name, is_export: true } if !module.code.words.contains(name) => {}
                Kind::Glob => {
                    let items = sources.through_glob(id, &named.path);
                    items.into_iter().for_each(|item| add(Some(item), named.line));
                }
                Kind::Inline | Kind::Use { .. } => {
                    add(sources.resolve(id, &named.path), named.line);
                }
            }
        }
    }
    imports
}

/// Imports between named things: files, or folders.
#[derive(Default)]
pub(crate) struct Graph {
    /// For each pair, the imported names, each with the `file:line` of its first import.
    edges: BTreeMap<(String, String), BTreeMap<String, String>>,
}

impl Graph {
    pub(crate) fn add(&mut self, from: &str, to: &str, name: &str, place: String) {
        if from != to {
            let names = self.edges.entry((from.to_string(), to.to_string())).or_default();
            names.entry(name.to_string()).or_insert(place);
        }
    }

    /// Describes each circle: first the imports that are cheapest to cut, then all others.
    pub(crate) fn circles(&self) -> Vec<String> {
        self.components().iter().map(|members| self.describe(members)).collect()
    }

    /// Strongly connected components of more than one thing.
    fn components(&self) -> Vec<BTreeSet<&str>> {
        let reach = |start: &str| {
            let mut reached = BTreeSet::new();
            let mut open = vec![start.to_string()];
            while let Some(from) = open.pop() {
                for (_, to) in self.edges.keys().filter(|(source, _)| *source == from) {
                    if reached.insert(to.as_str()) {
                        open.push(to.clone());
                    }
                }
            }
            reached
        };
        let things: BTreeSet<&str> = self.edges.keys().flat_map(|(from, to)| [from.as_str(), to.as_str()]).collect();
        let reached: BTreeMap<&str, BTreeSet<&str>> = things.iter().map(|&thing| (thing, reach(thing))).collect();
        let mut components: BTreeSet<BTreeSet<&str>> = BTreeSet::new();
        for &thing in things.iter().filter(|thing| reached[*thing].contains(*thing)) {
            components.insert(reached[thing].iter().copied().filter(|other| reached[other].contains(thing)).collect());
        }
        components.into_iter().collect()
    }

    fn describe(&self, members: &BTreeSet<&str>) -> String {
        let order = self.order(members);
        let place = |thing: &str| order.iter().position(|other| *other == thing);
        let mut cut = String::new();
        let mut kept = String::new();
        let inner = |(from, to): &(String, String)| members.contains(from.as_str()) && members.contains(to.as_str());
        for ((from, to), names) in self.edges.iter().filter(|(edge, _)| inner(edge)) {
            let list = if place(from) > place(to) { &mut cut } else { &mut kept };
            let _ = writeln!(list, "    {from} -> {to}");
            for (name, place) in names {
                let _ = writeln!(list, "        {place} {name}");
            }
        }
        let members = members.iter().copied().collect::<Vec<_>>().join(" ");
        format!("circle of {}: {members}\n  cut these, or others:\n{cut}  the rest of it:\n{kept}", order.len())
    }

    /// Puts the members of a circle in an order that few imports oppose. Each member moves to its
    /// best position until no move helps.
    fn order<'a>(&self, members: &BTreeSet<&'a str>) -> Vec<&'a str> {
        let mut order: Vec<&str> = members.iter().copied().collect();
        let opposed = |order: &[&str]| -> usize {
            let place: BTreeMap<&str, usize> = order.iter().enumerate().map(|(at, &thing)| (thing, at)).collect();
            let back = |from: &String, to: &String| place.get(from.as_str()) > place.get(to.as_str());
            let inner = self.edges.iter().filter(|((_, to), _)| place.contains_key(to.as_str()));
            inner.filter(|((from, to), _)| back(from, to)).map(|(_, names)| names.len()).sum()
        };
        let mut least = opposed(&order);
        let mut moved = true;
        while moved {
            moved = false;
            let count = order.len();
            for (from, to) in (0..count).flat_map(|from| (0..count).map(move |to| (from, to))) {
                let mut other = order.clone();
                let member = other.remove(from);
                other.insert(to, member);
                let names = opposed(&other);
                if names < least {
                    (order, least, moved) = (other, names, true);
                }
            }
        }
        order
    }
}

/// Moves the face of a folder into it: a file `mvcc` beside a folder `mvcc` becomes its `mod.rs`.
pub(crate) fn within_folder(path: &str, files: &BTreeSet<&str>) -> String {
    let stem = path.trim_end_matches(".rs");
    let folder = format!("{stem}/");
    let face = files.range(folder.as_str()..).next().is_some_and(|next| next.starts_with(&folder));
    if face { format!("{folder}mod.rs") } else { path.to_string() }
}

/// The two names, below the deepest folder that holds both files, by which the paths differ.
pub(crate) fn siblings(from: &str, to: &str) -> (String, String) {
    let (from, to): (Vec<&str>, Vec<&str>) = (from.split('/').collect(), to.split('/').collect());
    let common = from.iter().zip(&to).take_while(|(a, b)| a == b).count();
    let name = |path: &[&str]| path[..=common.min(path.len() - 1)].join("/");
    (name(&from), name(&to))
}

#[test]
fn a_circle_names_the_import_that_is_cheapest_to_cut() {
    let mut graph = Graph::default();
    for (from, to, name) in [("a", "b", "X"), ("a", "b", "Y"), ("b", "c", "Z"), ("b", "c", "V"), ("c", "a", "W")] {
        graph.add(from, to, name, format!("{from}:1"));
    }
    graph.add("c", "d", "Below", "c:9".to_string());
    let circles = graph.circles();
    assert_eq!(circles.len(), 1);
    let (cut, kept) = circles[0].split_once("the rest of it").unwrap();
    assert!(cut.contains("c -> a\n        c:1 W"), "{cut}");
    assert!(kept.contains("a:1 X") && kept.contains("b:1 Z") && !kept.contains("Below"), "{kept}");
}

#[test]
fn folders_compare_below_what_they_share() {
    let files = BTreeSet::from(["s/kv.rs", "s/kv/read.rs", "s/lock.rs"]);
    assert_eq!(within_folder("s/kv.rs", &files), "s/kv/mod.rs");
    assert_eq!(within_folder("s/lock.rs", &files), "s/lock.rs");
    assert_eq!(siblings("s/kv/mod.rs", "s/lock.rs"), ("s/kv".to_string(), "s/lock.rs".to_string()));
    assert_eq!(siblings("s/kv/mod.rs", "s/kv/read.rs"), ("s/kv/mod.rs".to_string(), "s/kv/read.rs".to_string()));
}
