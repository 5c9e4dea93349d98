//! Checks the layering of engine and broker against its sources: the top-level modules of a crate form no cycle, and only the list in
//! `broker/control-planes` names a control plane. Cargo already rules out cycles between crates. Test code is exempt.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use regex_lite::Regex;

/// A source file of a library, without comments, string literals and test code.
struct Source {
    /// The module path. Empty for the crate root.
    module: Vec<String>,
    code: String,
}

/// For each top-level module, the top-level modules that it uses.
type Graph = BTreeMap<String, BTreeSet<String>>;

fn regex(pattern: &str) -> Regex {
    Regex::new(pattern).unwrap()
}

/// The directories of the server and the engine, and those under `broker/` and `engine/`.
fn crates() -> Vec<PathBuf> {
    let server = Path::new(env!("CARGO_MANIFEST_DIR"));
    let below = |name| fs::read_dir(server.join(name)).unwrap().map(|entry| entry.unwrap().path());
    let dirs = below("../broker").chain(below("../engine")).filter(|dir| dir.join("Cargo.toml").exists());
    dirs.chain([server.join("../engine"), server.to_owned()]).collect()
}

/// The names of the crates that implement `ControlPlaneFactory`.
fn control_planes() -> Vec<String> {
    let is_factory = |source: &Source| source.code.contains("ControlPlaneFactory for ");
    let name = |package: PathBuf| {
        let manifest = fs::read_to_string(package.join("Cargo.toml")).unwrap();
        regex(r#"(?m)^name = "(.+)""#).captures(&manifest).unwrap()[1].replace('-', "_")
    };
    crates().into_iter().filter(|package| sources(package).iter().any(is_factory)).map(name).collect()
}

/// Follows the `mod` declarations from `lib.rs`, which leaves out `main.rs` and modules that only tests have.
fn sources(package: &Path) -> Vec<Source> {
    let declaration = regex(r"\bmod (\w+);");
    let (mut sources, mut pending) = (Vec::new(), vec![Vec::<String>::new()]);
    while let Some(module) = pending.pop() {
        let path = package.join("src").join(module.join("/"));
        let candidates = [path.join("lib.rs"), path.join("mod.rs"), path.with_extension("rs")];
        let file =
            candidates.iter().find(|file| file.is_file()).unwrap_or_else(|| panic!("no file for {path:?}"));
        let code = without_tests(&without_text(&fs::read_to_string(file).unwrap()));
        let children = declaration.captures_iter(&code).map(|found| found[1].to_owned());
        pending.extend(children.filter(|name| name != "testing").map(|name| [&module[..], &[name]].concat()));
        sources.push(Source { module, code });
    }
    sources
}

/// Removes comments, strings and character literals.
fn without_text(source: &str) -> String {
    let (mut code, mut rest) = (String::new(), source);
    while let Some(at) = rest.find(['/', '"', '\'']) {
        code.push_str(&rest[..at]);
        rest = &rest[at..];
        let after = |end: &str, from: usize| from + rest[from..].find(end).unwrap() + end.len();
        let length = match rest.as_bytes() {
            [b'/', b'/', ..] => rest.find('\n').unwrap_or(rest.len()),
            [b'"', ..] if code.ends_with("r#") => after("\"#", 1),
            [b'"', ..] if code.ends_with('r') => after("\"", 1),
            [b'"', inside @ ..] => {
                let mut index = 0;
                while inside[index] != b'"' {
                    index += if inside[index] == b'\\' { 2 } else { 1 };
                }
                index + 2
            }
            [b'\'', b'\\', ..] => after("'", 3),
            [b'\'', _, b'\'', ..] => 3,
            _ => 1,
        };
        code.push(' ');
        rest = &rest[length..];
    }
    code + rest
}

/// Removes each item behind `#[cfg(test)]`, by the indentation that rustfmt gives it.
fn without_tests(code: &str) -> String {
    let (mut kept, mut lines) = (String::new(), code.lines());
    while let Some(line) = lines.next() {
        let Some(indent) = line.strip_suffix("#[cfg(test)]") else {
            kept.extend([line, "\n"]);
            continue;
        };
        let ends_item = |line: &str| {
            let outer = line.strip_prefix(indent).filter(|rest| !rest.starts_with(' '));
            outer.is_some_and(|rest| rest.trim_end().ends_with([';', ',', '}']))
        };
        lines.find(|line| ends_item(line));
    }
    kept
}

/// The first name of the path that `code` starts with, or of each path in the braces that it starts with.
fn first_names(code: &str) -> Vec<&str> {
    fn name(path: &str) -> &str {
        path.trim_start().split(|c: char| !c.is_alphanumeric() && c != '_').next().unwrap()
    }
    let (mut names, mut depth) = (vec![name(code)], 0);
    for (at, letter) in code.char_indices().filter(|_| code.starts_with('{')) {
        depth += i32::from(letter == '{') - i32::from(letter == '}');
        match (letter, depth) {
            (_, 0) => break,
            ('{' | ',', 1) => names.push(name(&code[at + 1..])),
            _ => {}
        }
    }
    names
}

/// The graph of a crate. A name that the root re-exports counts for its module, and what the root defines for the module `lib`.
fn graph(sources: &[Source]) -> Graph {
    let root = &sources.iter().find(|source| source.module.is_empty()).unwrap().code;
    let modules = sources.iter().filter_map(|source| source.module.first());
    let mut owners: BTreeMap<String, String> = modules.map(|name| (name.clone(), name.clone())).collect();
    let (modules, word) = (owners.clone(), regex(r"\w+"));
    let mut root_uses = BTreeSet::new();
    for found in regex(r"\buse (?:crate::|self::)?(\w+)::([^;]*);").captures_iter(root) {
        for name in word.find_iter(&found[2]).filter(|_| modules.contains_key(&found[1])) {
            owners.entry(name.as_str().to_owned()).or_insert_with(|| found[1].to_owned());
        }
    }
    for found in regex(r"(?m)^(?:pub\S* )?(?:async )?(?:struct|enum|trait|type|const|static|fn) (\w+)")
        .captures_iter(root)
    {
        owners.entry(found[1].to_owned()).or_insert_with(|| "lib".to_owned());
    }
    let root_items = regex(r"\b(?:use|mod) [^;]*;").replace_all(root, "");
    let names = word.find_iter(&root_items).filter(|name| !modules.contains_key(name.as_str()));
    root_uses.extend(names.filter_map(|name| owners.get(name.as_str())).cloned());
    let mut graph = Graph::from([("lib".to_owned(), root_uses)]);
    for Source { module, code } in sources.iter().filter(|source| !source.module.is_empty()) {
        let uses = graph.entry(module[0].clone()).or_default();
        for prefix in ["crate::".to_owned(), "super::".repeat(module.len())] {
            let paths = code.split(&prefix).skip(1);
            uses.extend(paths.flat_map(first_names).filter_map(|name| owners.get(name)).cloned());
        }
    }
    graph.iter_mut().for_each(|(module, uses)| uses.retain(|used| used != module));
    graph
}

/// One cycle, if there is any, with its first module repeated at the end.
fn cycle(mut graph: Graph) -> Option<Vec<String>> {
    while let Some((leaf, _)) =
        graph.iter().find(|(_, uses)| uses.iter().all(|used| !graph.contains_key(used)))
    {
        graph.remove(&leaf.clone());
    }
    let mut path = vec![graph.keys().next()?.clone()];
    loop {
        let next = graph[path.last()?].iter().find(|used| graph.contains_key(*used))?.clone();
        let start = path.iter().position(|module| *module == next);
        path.push(next);
        if let Some(start) = start {
            return Some(path.split_off(start));
        }
    }
}

#[test]
fn no_crate_has_a_cycle_among_its_top_level_modules() {
    let crates = crates();
    assert!(crates.len() > 1, "the broker's crates were not found");
    let describe = |package: &PathBuf| {
        Some(format!("{}: {}", package.file_name()?.display(), cycle(graph(&sources(package)))?.join(" -> ")))
    };
    assert_eq!(crates.iter().filter_map(describe).collect::<Vec<_>>(), [""; 0]);
}

#[test]
fn an_engine_crate_uses_only_lower_ones_and_only_the_lowest_is_unsafe() {
    let stack = ["io", "sim", "format", "journal", "log", "storage", "core", "engine"];
    let layers: Vec<_> =
        crates().into_iter().filter(|dir| dir.iter().rev().take(2).any(|part| part == "engine")).collect();
    assert_eq!(layers.len(), stack.len());
    for package in layers {
        let level = stack.iter().position(|name| package.ends_with(name)).unwrap();
        let (name, code) =
            (stack[level], sources(&package).into_iter().map(|it| it.code).collect::<String>());
        let uses = |other: &&str| code.contains(&format!("thalweg_engine_{other}"));
        assert_eq!(stack[level..].iter().copied().find(uses), None, "{name}");
        assert!(!uses(&"sim"), "the simulated driver in {name}");
        assert_eq!(code.contains("#![forbid(unsafe_code)]"), level > 0, "{name}");
    }
}

#[test]
fn only_the_list_names_a_control_plane() {
    let (planes, main) = (control_planes(), without_text(include_str!("main.rs")));
    let list = without_text(include_str!("../../broker/control-planes/src/lib.rs"));
    assert!(!planes.is_empty(), "no control plane was found");
    assert_eq!(planes.iter().find(|plane| !list.contains(*plane)), None, "the list lacks it");
    assert_eq!(planes.iter().find(|plane| main.contains(*plane)), None, "main names it");
    for package in crates().into_iter().filter(|package| !package.ends_with("control-planes")) {
        for Source { module, code } in sources(&package) {
            let named = planes.iter().find(|plane| code.contains(*plane));
            assert_eq!(named, None, "{}, module {}", package.display(), module.join("::"));
        }
    }
}

#[test]
fn a_cycle_is_found_however_its_paths_are_written() {
    let cycle_with = |last: &str| {
        let files = [
            ("", "mod a;\nmod b;\npub use a::Exported;\npub struct Root(Exported);"),
            ("a", "use crate::{b::{self, X}, other};"),
            ("b", "mod inner;"),
            ("b inner", last),
        ];
        let source = |(module, text): (&str, &str)| Source {
            module: module.split_whitespace().map(str::to_owned).collect(),
            code: without_tests(&without_text(text)),
        };
        cycle(graph(&files.map(source))).map(|modules| modules.join(" "))
    };
    for last in ["use crate::a::Y;", "use super::super::{c, a};", "fn f<'x>(_: &'x crate::Exported) {}"] {
        assert_eq!(cycle_with(last).as_deref(), Some("a b a"), "{last}");
    }
    assert_eq!(cycle_with("use crate::Root;").as_deref(), Some("a b lib a"));
    for last in [
        "use super::a;",
        "// crate::a",
        "f('\"', \"crate::a\")",
        "#[cfg(test)]\nmod tests {\n    use crate::a;\n}",
    ] {
        assert_eq!(cycle_with(last), None, "{last}");
    }
}
