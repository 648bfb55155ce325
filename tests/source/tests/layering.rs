//! The structure of the source code: layering, import cycles, and the length of files. Imports are read from
//! `use` declarations and paths. Test-only code is ignored.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::PathBuf,
    sync::{Mutex, PoisonError},
};

use petgraph::{algo::tarjan_scc, graphmap::DiGraphMap};
use source_checks::documents::root;
use syn::{
    Attribute, ImplItemFn, ItemFn, ItemImpl, ItemMod, ItemUse, UseTree, Visibility,
    spanned::Spanned as _,
    visit::{self, Visit},
};
use walkdir::WalkDir;

/// The top-level modules of `kv`, and which others each may import.
const KV_MODULES: [(&str, &[&str]); 13] = [
    ("knobs", &[]),
    ("core", &[]),
    ("journal", &["core"]),
    ("node", &["core", "journal"]),
    ("wire", &["core"]),
    ("resp", &["core"]),
    ("log", &[]),
    ("simnet", &[]),
    ("secrets", &[]),
    ("tls", &["secrets"]),
    ("server", &["core", "journal", "node", "wire", "resp", "log", "simnet", "secrets", "tls"]),
    ("client", &["core", "node", "resp", "secrets", "tls"]),
    ("cli", &["core", "journal", "node", "resp", "log", "secrets", "tls", "server", "client"]),
];
/// The layers inside a directory, from the bottom up. An entry may import only from earlier layers, which `<` separates.
const LAYERS: [(&str, &str, &str); 16] = [
    (
        "kv/src",
        "core",
        "canonical time < types < node_map record < ring < message quorum store < env < clock_votes elapsed < clock correction detector session topology < shard < conditional",
    ),
    (
        "kv/src",
        "core/shard",
        "config < state < lead < clock_probe lag rebalance repair replica < coordinator < step",
    ),
    ("kv/src", "node", "config sync < pause < io < durability < state < exec"),
    ("kv/src", "resp", "codec error glob < ttl < table < command < acl"),
    (
        "kv/src",
        "server",
        "config < platform < shared < host net stats < storage < state < cluster < admin < http session < lifecycle",
    ),
    ("kv/src", "cli", "signals units < args < client < backup manual node ring transfer"),
    (
        "sim/store/src",
        "",
        "adapter coverage exemptions reference watchdog < scenario < text < checklist < system < generate properties < invariants operator < servers < judge runner < commands story < bin",
    ),
    (
        "sim/engine/src",
        "",
        "util < check input < disk record specs < interface workload < events < world < run < story < explore platform < register < low_level",
    ),
    ("sim/harness/src", "", "node < generate verdict < runner < model sim < policy"),
    (
        "sim/programs/src",
        "",
        "exec flaky operations search < protocol < web < instance < program < config < cli",
    ),
    (
        "sim/flaky/src",
        "",
        "calendar pool report test_id trust < exec < options plan values < run saved < series < survey < diagnosis < search < builder command replay < cli",
    ),
    ("sim/flaky/src", "cli", "debugger machine remark < exec flaky"),
    (
        "sim/linux/src",
        "",
        "supervision < abi code < platform trace < debugger kernel < boot stacks syscalls < races < runtimes < diagnostics < supervisor < launch",
    ),
    (
        "sim/linux/src",
        "kernel",
        "sdk_messages < clock credentials entropy pending readiness recorder < channel fs < ipc memory net < file < descriptors notice socket < threads < state < routines",
    ),
    (
        "sim/linux/src",
        "races",
        "stalls < explanation tasks watch < state < holds < stalling < places",
    ),
    ("sim/linux/src", "syscalls", "handlers row < table < dispatch"),
];
/// The packages of the workspace.
const PACKAGES: [&str; 20] = [
    "kv/src",
    "sim/store/src",
    "sim/engine/src",
    "sim/harness/src",
    "sim/hooks/src",
    "sim/store/pipes/src",
    "sim/store/planted/src",
    "sim/programs/src",
    "sim/flaky/src",
    "sim/history/src",
    "sim/image/src",
    "sim/linux/src",
    "sim/examples/raft/src",
    "sim/store/redis-model/src",
    "sim/examples/async/src",
    "sim/examples/async/benchmark/src",
    "model/src",
    "tests/src",
    "tests/source/src",
    "tests/verify/src",
];
/// Crates that the harness and the bug-planting tools must not import: those that they test, and madsim.
const FORBIDDEN_CRATES: [&str; 4] = ["kv", "sim", "model", "madsim"];
/// The values that carry several meanings, each with the only modules that may name it.
const CARRIERS: [(&str, &[&str]); 3] = [
    ("body.name() ==", &[]),
    ("KEY_PREFIX", &["sim/store/src/scenario/conditional.rs"]),
    ("\"annotation\"", &["sim/engine/src/events/annotation.rs"]),
];
/// The maximum length of a file before its tests.
const MAX_FILE_LINES: usize = 500;

/// A module: `crate::a::b` is `["a", "b"]`.
type Module = Vec<String>;
type Files = BTreeMap<Module, (PathBuf, SourceFile)>;

/// The imports and sizes of a file.
#[derive(Clone, Default)]
struct SourceFile {
    module: Module,
    /// Its imports from its own crate, as absolute paths.
    imported: BTreeSet<Module>,
    /// Its other paths, which mostly lead to other crates.
    others: BTreeSet<String>,
    /// Its test-only modules.
    for_tests: Vec<Module>,
    /// The line where its tests begin.
    tests_at: Option<usize>,
}

fn is_for_tests(attributes: &[Attribute]) -> bool {
    attributes.iter().any(|attribute| {
        attribute.path().is_ident("test")
            || attribute.path().is_ident("cfg")
                && attribute.meta.require_list().is_ok_and(|list| {
                    let tokens = list.tokens.to_string();
                    tokens
                        .split(|letter: char| !letter.is_alphanumeric())
                        .any(|word| word == "test")
                })
    })
}

impl SourceFile {
    /// Records a path, and makes it absolute if it starts with `crate`, `self` or `super`.
    fn name(&mut self, path: &[String]) {
        let mut from = match path.first().map(String::as_str) {
            Some("crate") => Vec::new(),
            Some("self" | "super") => self.module.clone(),
            Some(_) => {
                // A single segment may be a variable.
                if path.len() > 1 {
                    self.others.insert(path.join("::"));
                }
                return;
            }
            None => return,
        };
        for part in path {
            match part.as_str() {
                "crate" | "self" => {}
                "super" => drop(from.pop()),
                _ => from.push(part.clone()),
            }
        }
        self.imported.insert(from);
    }

    fn record_use(&mut self, tree: &UseTree, before: &[String]) {
        let with = |name: String| [before, &[name]].concat();
        match tree {
            UseTree::Path(path) => self.record_use(&path.tree, &with(path.ident.to_string())),
            UseTree::Name(name) => self.name(&with(name.ident.to_string())),
            UseTree::Rename(rename) => self.name(&with(rename.ident.to_string())),
            UseTree::Glob(_) => self.name(before),
            UseTree::Group(group) => {
                for tree in group.items.iter() {
                    self.record_use(tree, before);
                }
            }
        }
    }
}

impl Visit<'_> for SourceFile {
    fn visit_item_mod(&mut self, module: &ItemMod) {
        if is_for_tests(&module.attrs) {
            self.tests_at.get_or_insert(module.span().start().line);
            self.for_tests.push([self.module.clone(), vec![module.ident.to_string()]].concat());
        } else {
            visit::visit_item_mod(self, module);
        }
    }

    fn visit_item_use(&mut self, item: &ItemUse) {
        if !is_for_tests(&item.attrs) {
            self.record_use(&item.tree, &[]);
        }
    }

    /// `pub(super)` is not an import.
    fn visit_visibility(&mut self, _: &Visibility) {}

    fn visit_path(&mut self, path: &syn::Path) {
        let parts: Vec<String> = path.segments.iter().map(|part| part.ident.to_string()).collect();
        self.name(&parts);
        visit::visit_path(self, path);
    }

    fn visit_item_impl(&mut self, item: &ItemImpl) {
        if !is_for_tests(&item.attrs) {
            visit::visit_item_impl(self, item);
        }
    }

    fn visit_item_fn(&mut self, item: &ItemFn) {
        if !is_for_tests(&item.attrs) {
            visit::visit_item_fn(self, item);
        }
    }

    fn visit_impl_item_fn(&mut self, item: &ImplItemFn) {
        if !is_for_tests(&item.attrs) {
            visit::visit_impl_item_fn(self, item);
        }
    }
}

/// Returns the files of a package, except test-only ones, by module.
fn package(dir: &str) -> Files {
    // Parsing takes most of the time of these tests.
    static PARSED: Mutex<BTreeMap<String, Files>> = Mutex::new(BTreeMap::new());
    let mut parsed = PARSED.lock().unwrap_or_else(PoisonError::into_inner);
    parsed.entry(dir.into()).or_insert_with(|| parse_package(dir)).clone()
}

fn parse_package(dir: &str) -> Files {
    let dir = root().join(dir);
    let mut files = BTreeMap::new();
    for entry in WalkDir::new(&dir).sort_by_file_name() {
        let path = entry.expect("the directory is readable").into_path();
        if path.extension().is_none_or(|extension| extension != "rs") {
            continue;
        }
        let relative =
            path.strip_prefix(&dir).expect("the path is inside the directory").with_extension("");
        let mut module: Module =
            relative.iter().map(|part| part.to_string_lossy().into_owned()).collect();
        module.pop_if(|last| ["mod", "lib"].contains(&last.as_str()));
        let text = fs::read_to_string(&path).expect("the file is readable");
        let parsed = syn::parse_file(&text).unwrap_or_else(|error| panic!("{path:?}: {error}"));
        let mut source_file = SourceFile { module: module.clone(), ..SourceFile::default() };
        source_file.visit_file(&parsed);
        source_file.tests_at.get_or_insert(text.lines().count());
        files.insert(module, (path, source_file));
    }
    assert!(!files.is_empty(), "{dir:?} has no files");
    let for_tests: Vec<Module> = files.values().flat_map(|(_, f)| f.for_tests.clone()).collect();
    files.retain(|module, _| !for_tests.iter().any(|tests| module.starts_with(tests)));
    files
}

/// Returns the file that defines a path: its longest prefix that is a module.
fn file_of(files: &Files, mut path: Module) -> Option<&Module> {
    loop {
        if let Some((module, _)) = files.get_key_value(&path) {
            return Some(module).filter(|module| !module.is_empty());
        }
        path.pop()?;
    }
}

/// Returns the imports between files.
fn imports(files: &Files) -> Vec<(&Module, &Module)> {
    let dependencies_of = |(module, (_, source_file)): (_, &'_ (PathBuf, SourceFile))| {
        let module: &Module = module;
        let imported =
            source_file.imported.clone().into_iter().filter_map(|path| file_of(files, path));
        imported.filter(move |other| *other != module).map(move |other| (module, other)).collect()
    };
    let all = files.iter().flat_map(|file| -> Vec<(&Module, &Module)> { dependencies_of(file) });

    // `harness::node` only re-exports this type, because users know it by that path.
    all.filter(|(from, to)| !(**from == ["node"] && **to == ["verdict", "failure"])).collect()
}

#[test]
fn files_have_no_import_cycles() {
    for dir in PACKAGES {
        let files = package(dir);
        let imports: DiGraphMap<&Module, ()> = imports(&files).into_iter().collect();
        let cycles: Vec<Vec<String>> = tarjan_scc(&imports)
            .into_iter()
            .filter(|cycle| cycle.len() > 1)
            .map(|cycle| cycle.into_iter().map(|module| module.join("/")).collect())
            .collect();
        assert!(cycles.is_empty(), "import cycles in {dir}: {cycles:?}");
    }
}

#[test]
fn kv_modules_import_only_allowed_modules() {
    let files = package("kv/src");
    let allowed_imports: BTreeMap<&str, &[&str]> = KV_MODULES.into_iter().collect();
    // The crate root and the binary may import anything.
    let is_restricted = |from: &Module| !from.is_empty() && from[0] != "bin";
    for (from, to) in imports(&files).into_iter().filter(|(from, _)| is_restricted(from)) {
        let allowed = allowed_imports.get(from[0].as_str());
        let allowed = allowed.unwrap_or_else(|| panic!("{} is not in KV_MODULES", from.join("/")));
        let is_allowed = from[0] == to[0] || allowed.contains(&to[0].as_str());
        assert!(is_allowed, "{} imports {}", from.join("/"), to.join("/"));
    }
}

#[test]
fn harness_and_tools_do_not_import_what_they_test() {
    for dir in ["sim/engine", "sim/harness", "sim/store/planted"] {
        let manifest = fs::read_to_string(root().join(dir).join("Cargo.toml")).unwrap();
        let depends =
            |name: &&str| manifest.lines().any(|line| line.starts_with(&format!("{name}.")));
        let known: Vec<&str> = FORBIDDEN_CRATES.into_iter().filter(|name| depends(name)).collect();
        assert!(known.is_empty(), "{dir} depends on {known:?}");
        for (path, source_file) in package(&format!("{dir}/src")).into_values() {
            let imported: Vec<&str> = FORBIDDEN_CRATES
                .into_iter()
                .filter(|name| {
                    source_file.others.iter().any(|path| path.split("::").next() == Some(name))
                })
                .collect();
            assert!(imported.is_empty(), "{path:?} imports {imported:?}");
        }
    }
}

#[test]
fn directories_import_only_from_lower_layers() {
    for (source, directory, layers) in LAYERS {
        let prefix: Module = directory.split_terminator('/').map(String::from).collect();
        let layer_of = |module: &Module| {
            let entry = module.strip_prefix(&prefix[..])?.first()?;
            let layer =
                layers.split('<').position(|layer| layer.split(' ').any(|name| name == entry));
            Some((
                entry.clone(),
                layer.unwrap_or_else(|| panic!("{source}/{directory}/{entry} is not in LAYERS")),
            ))
        };
        let files = package(source);
        assert!(files.keys().filter_map(layer_of).count() > 0, "{source}/{directory} is empty");
        for (from, to) in imports(&files) {
            if let (Some(importer), Some(imported)) = (layer_of(from), layer_of(to)) {
                let is_downward = importer.0 == imported.0 || imported.1 < importer.1;
                assert!(is_downward, "{source}: {} imports {}", from.join("/"), to.join("/"));
            }
        }
    }
}

/// The crate root re-exports modules of every layer, so an import through it would escape the other tests.
#[test]
fn harness_imports_bypass_the_crate_root() {
    for files in ["sim/engine/src", "sim/harness/src"].map(package) {
        for (path, source_file) in files.values() {
            for import in source_file.imported.iter().filter(|import| !import.is_empty()) {
                assert!(files.contains_key(&import[..1]), "{path:?} imports {}", import.join("::"));
            }
        }
    }
}

/// Code that is generic over a node is compiled again in each user's test, after each edit.
#[test]
fn only_the_typed_layer_of_the_harness_is_generic_over_a_node() {
    const TYPED_LAYER: [&str; 12] = [
        "model/boxed_process.rs",
        "model/mod.rs",
        "node/boxed_node.rs",
        "node/interface.rs",
        "node/process.rs",
        "node/service",
        "sim/builder.rs",
        "sim/cluster.rs",
        "sim/steering.rs",
        "sim/hosts.rs",
        "sim/mod.rs",
        "sim/role.rs",
    ];
    let source = root().join("sim/harness/src");
    for (path, _) in package("sim/harness/src").into_values() {
        let is_generic = fs::read_to_string(&path).unwrap().contains("N: Node");
        let is_allowed = TYPED_LAYER.iter().any(|typed| path.starts_with(source.join(typed)));
        assert!(is_allowed || !is_generic, "{path:?} is generic over a node: use its boxes");
    }
}

/// A cache beneath the platform can replace a real process only if nothing else reaches one.
#[test]
fn only_the_platform_of_the_supervisor_touches_the_host() {
    const HOST_MODULES: [&str; 6] =
        ["std::env", "std::fs", "std::os", "std::process", "std::thread", "nix::"];
    /// A debugger's session begins after the run, and the last two surround the supervisor.
    const EXEMPT_LAYERS: [&str; 5] = ["abi", "platform", "debugger", "launch", "supervision"];
    const PLAIN_VALUES: [&str; 2] = ["nix::errno::Errno", "nix::sys::signal::Signal"];

    let mut files = package("sim/linux/src");
    files.retain(|module, _| {
        module.first().is_some_and(|layer| !EXEMPT_LAYERS.contains(&layer.as_str()))
    });
    assert!(!files.is_empty());

    for (file, source_file) in files.values() {
        for path in &source_file.others {
            let starts_with_any =
                |prefixes: &[&str]| prefixes.iter().any(|it| path.starts_with(it));
            assert!(
                starts_with_any(&PLAIN_VALUES) || !starts_with_any(&HOST_MODULES),
                "{file:?} uses {path}"
            );
        }
    }
}

#[test]
fn only_its_codec_names_a_carrier() {
    for (path, _) in PACKAGES.into_iter().flat_map(|dir| package(dir).into_values()) {
        let text = fs::read_to_string(&path).unwrap();
        let code = text.split("mod tests {").next().unwrap().replace([',', ';'], " ");
        for (carrier, allowed) in CARRIERS {
            let is_allowed = allowed.iter().any(|it| path.starts_with(root().join(it)));
            assert!(
                is_allowed || !code.contains(carrier),
                "{path:?} has `{carrier}`: use its typed view"
            );
        }
    }
}

/// By default, proptest writes a directory of seeds next to the sources when a property fails.
#[test]
fn every_property_test_has_a_config() {
    let mut unconfigured = Vec::new();
    for dir in PACKAGES {
        for file in WalkDir::new(root().join(dir)) {
            let path = file.expect("the directory is readable").into_path();
            let text = fs::read_to_string(&path).unwrap_or_default();
            let has_config = |(_, rest): &(usize, &str)| {
                rest["proptest! {".len()..].trim_start().starts_with("#![proptest_config(")
            };
            let tests = text.match_indices("proptest! {").map(|(at, _)| (at, &text[at..]));
            unconfigured.extend(tests.filter(|test| !has_config(test)).map(|_| path.clone()));
        }
    }
    assert!(unconfigured.is_empty(), "a property test of {unconfigured:?} has no proptest_config");
}

#[test]
fn files_stay_within_their_length_limit() {
    let mut too_long = Vec::new();
    for (path, source_file) in PACKAGES.into_iter().flat_map(|dir| package(dir).into_values()) {
        let lines = source_file.tests_at.unwrap_or_default();
        if lines > MAX_FILE_LINES {
            too_long.push(format!("{} ({lines})", path.display()));
        }
    }
    assert!(too_long.is_empty(), "over {MAX_FILE_LINES} lines before their tests: {too_long:#?}");
}
