//! The shared tree: many bugs in one build, because builds dominate the run time. Each patched function contains all
//! versions of its body, and an environment variable selects one. With the variable unset, the tree behaves like the
//! workspace.
//!
//! A patch that changes more than function bodies, such as a type, is rejected.

use std::{collections::BTreeMap, fs, ops::Range, path::Path};

use anyhow::{Context as _, Result};
use syn::{
    Block, ImplItemFn, ItemFn, ReturnType, Signature, TraitItemFn, Type, TypeParamBound,
    visit::{self, Visit},
};

use crate::{
    diff,
    patch::{Bug, Kind},
    tree::VARIABLE,
};

/// The files of the shared tree, and the numbers of the bugs in it.
#[derive(Debug, Default)]
pub struct Combined {
    /// The files that differ from the workspace, as (path, contents).
    pub files: Vec<(String, String)>,
    /// The number that enables each bug, by bug id.
    pub numbers: BTreeMap<String, u32>,
}

/// A function in a source file.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Function {
    /// The byte range of its body, including the braces.
    body: Range<usize>,
    /// `None` if its body cannot be selected at run time.
    returns: Option<Returns>,
}

/// The return type of a function whose body can be selected at run time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Returns {
    Concrete,
    /// `impl Iterator`. Each body has its own type, so its result is boxed.
    Iterator,
}

/// The patched bodies, each with its bug's number, by the function's index in the file.
type Bodies = BTreeMap<usize, Vec<(u32, String)>>;

impl Combined {
    /// Combines these bugs.
    ///
    /// # Errors
    ///
    /// A patch does not apply or changes more than function bodies, or a file cannot be read.
    pub fn of(root: &Path, bugs: &[Bug]) -> Result<Self> {
        let mut numbers = BTreeMap::new();
        let mut changed: BTreeMap<String, (String, Bodies)> = BTreeMap::new();
        for (number, bug) in (1..).zip(bugs) {
            let Kind::Patch(patch, _) = &bug.kind else { continue };
            let context = || format!("the patch of {}", bug.id);
            for (name, after) in diff::patched(root, patch).with_context(context)? {
                let before = fs::read_to_string(root.join(&name)).with_context(|| name.clone())?;
                let of_file = changed_bodies(&before, &after).with_context(context)?;
                let of_file = of_file.with_context(|| {
                    format!(
                        "{}: in {name}, it may change only the bodies of functions that are not \
                         `const` and return no `impl Trait` but `impl Iterator`",
                        context()
                    )
                })?;
                let (_, all) = changed.entry(name).or_insert_with(|| (before, Bodies::new()));
                for (function, body) in of_file {
                    all.entry(function).or_default().push((number, body));
                }
            }
            numbers.insert(bug.id.clone(), number);
        }
        let file = |(name, (text, bodies)): (String, (String, Bodies))| {
            let combined = combined(&text, &bodies).with_context(|| name.clone())?;
            Ok((name, combined))
        };
        Ok(Self { files: changed.into_iter().map(file).collect::<Result<_>>()?, numbers })
    }
}

/// Returns the index and new body of each changed function, or `None` if the change cannot be selected at run time.
fn changed_bodies(before: &str, after: &str) -> Result<Option<Vec<(usize, String)>>> {
    let old = functions(before)?;
    let new = functions(after)?;
    if old.len() != new.len() || outside_bodies(before, &old) != outside_bodies(after, &new) {
        return Ok(None);
    }
    let mut all = Vec::new();
    for (index, (old, new)) in old.iter().zip(&new).enumerate() {
        let body = &after[new.body.clone()];
        if before[old.body.clone()] != *body {
            if old.returns.is_none() {
                return Ok(None);
            }
            all.push((index, body.to_string()));
        }
    }
    Ok(Some(all))
}

/// Returns the text outside all function bodies.
fn outside_bodies<'a>(text: &'a str, functions: &[Function]) -> Vec<&'a str> {
    let ends = functions.iter().map(|function| function.body.end);
    let starts = functions.iter().map(|function| function.body.start).chain([text.len()]);
    [0].into_iter().chain(ends).zip(starts).map(|(from, to)| &text[from..to]).collect()
}

/// Rewrites a file so that its patched functions select their body at run time.
fn combined(text: &str, bodies: &Bodies) -> Result<String> {
    let selector = format!(
        "{{ static ON: ::std::sync::LazyLock<u32> = ::std::sync::LazyLock::new(|| \
         ::std::env::var(\"{VARIABLE}\").ok().and_then(|on| on.parse().ok()).unwrap_or(0)); *ON }}"
    );
    let functions = functions(text)?;
    let mut out = String::new();
    let mut done = 0;
    for (index, others) in bodies {
        let Function { body, returns } = &functions[*index];
        let arm = |body: &str| match returns {
            Some(Returns::Iterator) => format!("Box::new({body}) as Box<dyn Iterator<Item = _>>,"),
            Some(Returns::Concrete) | None => body.to_string(),
        };
        out += &text[done..body.start];
        out += &format!("{{ match {selector} {{ ");
        for (number, other) in others {
            out += &format!("{number} => {} ", arm(other));
        }
        out += &format!("_ => {} }} }}", arm(&text[body.clone()]));
        done = body.end;
    }
    Ok(out + &text[done..])
}

/// Returns the functions of a file in source order, excluding nested ones.
fn functions(text: &str) -> Result<Vec<Function>> {
    let file = syn::parse_file(text).context("cannot parse the file")?;
    let mut finder = Finder(Vec::new());
    finder.visit_file(&file);
    Ok(finder.0)
}

struct Finder(Vec<Function>);

impl Finder {
    fn add(&mut self, signature: &Signature, block: &Block) {
        let braces = &block.brace_token.span;
        let body = braces.open().byte_range().start..braces.close().byte_range().end;
        let returns = match &signature.output {
            // It may run at compile time.
            _ if signature.constness.is_some() => None,
            ReturnType::Type(_, kind) if is_impl_iterator(kind) => Some(Returns::Iterator),
            ReturnType::Type(_, kind) if has_impl_trait(kind) => None,
            _ => Some(Returns::Concrete),
        };
        self.0.push(Function { body, returns });
    }
}

fn is_impl_iterator(kind: &Type) -> bool {
    let Type::ImplTrait(kind) = kind else { return false };
    kind.bounds.iter().all(|bound| match bound {
        TypeParamBound::Trait(bound) => bound.path.segments.iter().all(|it| it.ident == "Iterator"),
        _ => true,
    })
}

fn has_impl_trait(kind: &Type) -> bool {
    struct ImplTraitFinder(bool);
    impl<'ast> Visit<'ast> for ImplTraitFinder {
        fn visit_type_impl_trait(&mut self, _: &'ast syn::TypeImplTrait) {
            self.0 = true;
        }
    }
    let mut finder = ImplTraitFinder(false);
    finder.visit_type(kind);
    finder.0
}

impl<'ast> Visit<'ast> for Finder {
    fn visit_item_fn(&mut self, item: &'ast ItemFn) {
        self.add(&item.sig, &item.block);
    }

    fn visit_impl_item_fn(&mut self, item: &'ast ImplItemFn) {
        self.add(&item.sig, &item.block);
    }

    fn visit_trait_item_fn(&mut self, item: &'ast TraitItemFn) {
        match &item.default {
            Some(block) => self.add(&item.sig, block),
            None => visit::visit_trait_item_fn(self, item),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "use a::b;\nimpl A {\n    fn f(&self) -> u8 {\n        1\n    }\n}\n\
                        const fn g() -> u8 { 2 }\nfn h() -> impl Fn() { || () }\n";

    #[test]
    fn patch_of_function_bodies_shares_the_tree() {
        let found =
            changed_bodies(TEXT, &TEXT.replace("        1\n", "        let x = 3;\n        x\n"));
        let found = found.unwrap().unwrap();
        assert_eq!(found.len(), 1);
        let (index, body) = found[0].clone();
        let bodies = Bodies::from([(index, vec![(7, body)])]);
        let text = combined(TEXT, &bodies).unwrap();
        assert!(text.contains(
            "7 => {\n        let x = 3;\n        x\n    } _ => {\n        1\n    } } }\n}"
        ));
        assert!(text.starts_with("use a::b;\nimpl A {\n    fn f(&self) -> u8 { match { static ON"));
        assert!(functions(&text).is_ok());
    }

    #[test]
    fn patch_beyond_function_bodies_is_rejected() {
        for (from, to) in [
            ("use a::b;", "use a::c;"),
            ("-> u8 {\n", "-> u16 {\n"),
            ("{ 2 }", "{ 3 }"),
            ("|| ()", "|| (())"),
            ("const fn g() -> u8 { 2 }", ""),
        ] {
            assert_eq!(changed_bodies(TEXT, &TEXT.replacen(from, to, 1)).unwrap(), None, "{from}");
        }
        assert_eq!(changed_bodies(TEXT, TEXT).unwrap(), Some(Vec::new()));
    }
}
