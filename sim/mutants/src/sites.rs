//! Mutation sites: the expressions and statements of a file that can be mutated, and the edits that do it.
//!
//! A mutation wraps its site in text on the same lines, so compiler errors keep the original line numbers. It never
//! duplicates the original code, or nested expressions would grow exponentially.

use std::ops::{Range, RangeInclusive};

use anyhow::{Context as _, Result};
use syn::{
    Attribute, BinOp, Block, Expr, ExprBinary, ExprIf, ExprLit, ExprRepeat, ExprUnary, ExprWhile,
    File, GenericArgument, ImplItemConst, ImplItemFn, ItemConst, ItemFn, ItemImpl, ItemMod,
    ItemStatic, Lit, Pat, ReturnType, Signature, Stmt, TraitItemFn, Type, UnOp,
    spanned::Spanned,
    visit::{self, Visit},
};

/// The path of the mutant switch within the mutated core.
const SWITCH: &str = "crate::core::mutants::";

/// One mutation of one expression, statement or function.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Site {
    /// The lines that it spans, counted from 1.
    pub lines: RangeInclusive<usize>,
    /// The original text, truncated.
    pub was: String,
    /// A description of the replacement.
    pub becomes: String,
    /// The edits that wrap the site and replace its operator.
    edits: Vec<Edit>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Edit {
    /// The byte range to replace.
    range: Range<usize>,
    /// The replacement, in which `#` stands for the mutant's number.
    text: String,
    /// The order among edits at the same offset: closing ones first, then opening ones from the outermost inward.
    rank: (bool, usize),
}

/// Finds all mutation sites of a file.
///
/// # Errors
///
/// The file is not valid Rust.
pub fn find(text: &str) -> Result<Vec<Site>> {
    let file: File = syn::parse_file(text).context("cannot parse the file")?;
    let mut finder = Finder { text, sites: Vec::new() };
    finder.visit_file(&file);
    Ok(finder.sites)
}

/// Returns the file with these sites mutated, each under its mutant's number.
pub fn changed(text: &str, sites: &[(u32, &Site)]) -> String {
    let mut edits: Vec<(&Edit, u32)> = Vec::new();
    for (number, site) in sites {
        edits.extend(site.edits.iter().map(|edit| (edit, *number)));
    }
    // Two mutations of the same site must nest: the one opened last is closed first.
    edits.sort_by_key(|(edit, number)| {
        let (opens, rank) = edit.rank;
        let inner = if opens { i64::from(*number) } else { -i64::from(*number) };
        (edit.range.start, opens, rank, inner)
    });
    let (mut out, mut done) = (String::new(), 0);
    for (edit, number) in edits {
        out += &text[done..edit.range.start];
        out += &edit.text.replace('#', &number.to_string());
        done = edit.range.end;
    }
    out + &text[done..]
}

struct Finder<'a> {
    text: &'a str,
    sites: Vec<Site>,
}

impl Finder<'_> {
    fn site(&mut self, place: &impl Spanned, becomes: impl Into<String>, edits: Vec<Edit>) {
        let span = place.span();
        let was = self.text[span.byte_range()].split_whitespace().collect::<Vec<_>>().join(" ");
        let lines = span.start().line..=span.end().line;
        self.sites.push(Site { lines, was: shortened(&was), becomes: becomes.into(), edits });
    }

    /// Returns the edits that insert text before and after a syntax node.
    fn around(place: &impl Spanned, before: &str, after: &str) -> Vec<Edit> {
        let Range { start, end } = place.span().byte_range();
        let opening =
            Edit { range: start..start, text: before.into(), rank: (true, usize::MAX - end) };
        let closing =
            Edit { range: end..end, text: after.into(), rank: (false, usize::MAX - start) };
        vec![opening, closing]
    }

    /// Adds a site that negates a boolean expression.
    fn negate(&mut self, place: &impl Spanned) {
        let edits = Self::around(place, &format!("({SWITCH}is(#) ^ ("), "))");
        self.site(place, "the opposite", edits);
    }

    /// Adds a site that replaces an operator with a call to a switch function.
    fn by_function(&mut self, of: &ExprBinary, name: &str, (left, right): (&str, &str), is: &str) {
        let mut edits = Self::around(of, &format!("{SWITCH}{name}(#, {left}("), "))");
        let range = of.op.span().byte_range();
        edits.push(Edit { range, text: format!("), {right}("), rank: (false, 0) });
        self.site(of, is, edits);
    }

    /// Adds a site that swaps `&&` and `||` by De Morgan's laws, so that the original operator serves for both.
    fn by_opposites(&mut self, of: &ExprBinary, is: &str) {
        let on = format!("{SWITCH}is(#)");
        let mut edits = Self::around(of, &format!("({on} ^ (({on} ^ ("), "))))");
        let range = of.op.span().byte_range();
        let operator = &self.text[range.clone()];
        edits.push(Edit { range, text: format!(")) {operator} ({on} ^ ("), rank: (false, 0) });
        self.site(of, is, edits);
    }

    /// Adds a site that negates a condition without an operator of its own.
    fn condition(&mut self, condition: &Expr) {
        if matches!(condition, Expr::Call(_) | Expr::MethodCall(_) | Expr::Path(_) | Expr::Field(_))
        {
            self.negate(condition);
        }
    }

    /// Adds sites that make the function return a constant immediately.
    fn body(&mut self, signature: &Signature, block: &Block) {
        if block.stmts.is_empty() {
            return;
        }
        let answers: &[&str] = match &signature.output {
            ReturnType::Default => &[""],
            ReturnType::Type(_, kind) => match &**kind {
                Type::Path(path) => {
                    let name = path.path.segments.last().map(|last| last.ident.to_string());
                    match name.as_deref() {
                        Some("bool") => &["true", "false"],
                        Some("Option") => &["None"],
                        Some("Result" | "Self") | None => &[],
                        Some(_) => &["Default::default()"],
                    }
                }
                _ => &[],
            },
        };
        for answer in answers {
            let at = block.brace_token.span.open().byte_range().end;
            let text = format!(" if {SWITCH}is(#) {{ return {answer}; }}");
            let edits = vec![Edit { range: at..at, text, rank: (true, 0) }];
            let becomes = if answer.is_empty() { "nothing is done" } else { answer };
            self.site(&signature.ident, becomes, edits);
        }
    }

    fn function(&mut self, attributes: &[Attribute], signature: &Signature, block: &Block) {
        // A `const fn` may run at compile time, and `check*` functions verify the core instead of implementing it.
        let name = signature.ident.to_string();
        if signature.constness.is_some() || is_for_tests(attributes) || name.starts_with("check") {
            return;
        }
        self.body(signature, block);
        self.visit_block(block);
    }
}

impl<'ast> Visit<'ast> for Finder<'_> {
    fn visit_item_mod(&mut self, module: &'ast ItemMod) {
        if !is_for_tests(&module.attrs) {
            visit::visit_item_mod(self, module);
        }
    }

    fn visit_item_impl(&mut self, item: &'ast ItemImpl) {
        let name = item.trait_.as_ref().and_then(|(path, _)| path.segments.last());
        // Formatting affects no behavior, and a weaker hash still maps equal values to equal hashes.
        let is_free = |name: &syn::PathSegment| {
            ["Display", "Debug", "Hash"].iter().any(|free| name.ident == free)
        };
        if !name.is_some_and(is_free) && !is_for_tests(&item.attrs) {
            visit::visit_item_impl(self, item);
        }
    }

    fn visit_item_fn(&mut self, item: &'ast ItemFn) {
        self.function(&item.attrs, &item.sig, &item.block);
    }

    fn visit_impl_item_fn(&mut self, item: &'ast ImplItemFn) {
        self.function(&item.attrs, &item.sig, &item.block);
    }

    fn visit_trait_item_fn(&mut self, item: &'ast TraitItemFn) {
        if let Some(block) = &item.default {
            self.function(&item.attrs, &item.sig, block);
        }
    }

    // Constants, types and patterns cannot be switched at run time.
    fn visit_item_const(&mut self, _: &'ast ItemConst) {}
    fn visit_item_static(&mut self, _: &'ast ItemStatic) {}
    fn visit_impl_item_const(&mut self, _: &'ast ImplItemConst) {}
    fn visit_generic_argument(&mut self, _: &'ast GenericArgument) {}
    fn visit_type(&mut self, _: &'ast Type) {}
    fn visit_attribute(&mut self, _: &'ast Attribute) {}

    fn visit_pat(&mut self, pattern: &'ast Pat) {
        if let Pat::Guard(guard) = pattern {
            self.condition(&guard.guard);
            self.visit_expr(&guard.guard);
        }
    }

    fn visit_expr_repeat(&mut self, of: &'ast ExprRepeat) {
        self.visit_expr(&of.expr);
    }

    fn visit_expr_if(&mut self, of: &'ast ExprIf) {
        // The condition only guards counters.
        if of.else_branch.is_none() && of.then_branch.stmts.iter().all(is_counted) {
            return;
        }
        self.condition(&of.cond);
        visit::visit_expr_if(self, of);
    }

    fn visit_expr_while(&mut self, of: &'ast ExprWhile) {
        self.condition(&of.cond);
        visit::visit_expr_while(self, of);
    }

    fn visit_expr_unary(&mut self, of: &'ast ExprUnary) {
        if matches!(of.op, UnOp::Not(_)) {
            self.negate(of);
        }
        visit::visit_expr_unary(self, of);
    }

    fn visit_expr_lit(&mut self, of: &'ast ExprLit) {
        match &of.lit {
            Lit::Int(number) => {
                let next = number.base10_parse::<u64>().map_or(0, |number| number + 1);
                let edits = Self::around(of, &format!("{SWITCH}number(#, "), ")");
                self.site(of, next.to_string(), edits);
            }
            Lit::Bool(_) => self.negate(of),
            _ => {}
        }
    }

    fn visit_expr_binary(&mut self, of: &'ast ExprBinary) {
        let (refs, values, first) = (("&", "&"), ("", ""), ("&mut ", ""));
        match of.op {
            BinOp::Lt(_) => self.by_function(of, "lt", refs, "<="),
            BinOp::Le(_) => self.by_function(of, "le", refs, "<"),
            BinOp::Gt(_) => self.by_function(of, "gt", refs, ">="),
            BinOp::Ge(_) => self.by_function(of, "ge", refs, ">"),
            BinOp::Add(_) => self.by_function(of, "add", values, "-"),
            BinOp::Sub(_) => self.by_function(of, "sub", values, "+"),
            BinOp::Mul(_) => self.by_function(of, "mul", values, "+"),
            BinOp::Div(_) => self.by_function(of, "div", values, "*"),
            BinOp::AddAssign(_) => self.by_function(of, "add_to", first, "-="),
            BinOp::SubAssign(_) => self.by_function(of, "sub_from", first, "+="),
            BinOp::Eq(_) | BinOp::Ne(_) => self.negate(of),
            BinOp::And(_) if !has_let(of) => self.by_opposites(of, "||"),
            BinOp::Or(_) => self.by_opposites(of, "&&"),
            _ => {}
        }
        visit::visit_expr_binary(self, of);
    }

    fn visit_stmt(&mut self, statement: &'ast Stmt) {
        if is_counted(statement) {
            return;
        }
        if let Stmt::Expr(Expr::Call(_) | Expr::MethodCall(_) | Expr::Assign(_), Some(_)) =
            statement
        {
            let edits = Self::around(statement, &format!("if !{SWITCH}is(#) {{ "), " }");
            self.site(statement, "nothing", edits);
        }
        visit::visit_stmt(self, statement);
    }
}

/// Returns whether a statement only increments a counter.
fn is_counted(statement: &Stmt) -> bool {
    matches!(statement, Stmt::Expr(Expr::MethodCall(call), _) if call.method == "note")
}

/// Returns whether this is a `let` chain, which cannot be used as a value.
fn has_let(of: &ExprBinary) -> bool {
    let binds = |side: &Expr| match side {
        Expr::Let(_) => true,
        Expr::Binary(of) if matches!(of.op, BinOp::And(_)) => has_let(of),
        _ => false,
    };
    binds(&of.left) || binds(&of.right)
}

fn is_for_tests(attributes: &[Attribute]) -> bool {
    attributes.iter().any(|attribute| {
        let is_cfg = attribute.path().is_ident("cfg");
        let list = attribute.meta.require_list().map(|list| list.tokens.to_string());
        is_cfg && list.is_ok_and(|list| list.contains("test"))
    })
}

fn shortened(text: &str) -> String {
    const MOST: usize = 60;
    match text.char_indices().nth(MOST) {
        Some((at, _)) => format!("{}…", &text[..at]),
        None => text.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the mutated source for each site.
    fn all(text: &str) -> Vec<String> {
        let sites = find(text).unwrap();
        sites.iter().map(|site| changed(text, &[(7, site)]).replace(SWITCH, "")).collect()
    }

    #[test]
    fn an_operator_becomes_another_one() {
        let lines = all("fn f(a: u8) -> char { if a < b { 'x' } else { 'y' } }");
        assert_eq!(lines[1], "fn f(a: u8) -> char { if lt(7, &(a ), &( b)) { 'x' } else { 'y' } }");
        let both = all("fn f() -> char { a && b }");
        assert_eq!(both[1], "fn f() -> char { (is(7) ^ ((is(7) ^ (a )) && (is(7) ^ ( b)))) }");
    }

    #[test]
    fn changes_within_each_other_are_written_within_each_other() {
        let text = "fn f() -> [u8; 1] { x + y < 3 }";
        let sites = find(text).unwrap();
        let numbered: Vec<(u32, &Site)> = (1..).zip(&sites).collect();
        assert_eq!(
            changed(text, &numbered).replace(SWITCH, ""),
            "fn f() -> [u8; 1] { lt(1, &(add(2, (x ), ( y)) ), &( number(3, 3))) }"
        );
    }

    #[test]
    fn what_does_not_run_is_left_alone() {
        let text = "const A: u8 = 1 + 2; #[cfg(test)] mod tests { fn f() { a(); } } \
                    const fn f() { a(); } impl Display for T { fn f() { a(); } }";
        assert_eq!(find(text).unwrap(), []);
        let counts = "fn f() { env.note(Note::A); if a > 0 { env.note(Note::B); } }";
        assert_eq!(find(counts).unwrap().len(), 1, "only the function body is mutated");
        assert!(find("fn f() { if let Some(a) = b && c() { d } }").unwrap().len() < 3);
    }
}
