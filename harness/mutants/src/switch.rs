//! Compiles many bugs into one program. An environment variable selects the bugs that are active in each process.
//!
//! ```text
//! fn vote(&mut self) {            fn vote(&mut self) { match crate::planted::bug(&["vote-not-persisted"], ..) {
//!     self.write(term);      ->       "vote-not-persisted" => { self.answer() }
//!     self.answer()                   _ => { self.write(term); self.answer() }
//! }                               } }
//! ```
//!
//! Only the innermost block or closure around a change is duplicated, so that the rest of the function can have other
//! bugs. Macros, constants and `const fn` cannot choose at run time, so their enclosing block is duplicated instead.
//!
//! **Invariant:** the arm of a bug is the block as its patch leaves it, and the last arm the block as it was
//! (`each_bug_has_an_arm_beside_the_original`).

use crate::patch::Edit;
use proc_macro2::Span;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::ops::Range;
use syn::spanned::Spanned;
use syn::visit::{self, Visit};

/// Environment variable with the comma-separated bugs of a process. If several share a block, the first one applies.
pub const BUG: &str = "SEATRIAL_BUG";

/// Environment variable with the path of a file to which a process appends the bugs of each block that it runs.
pub const REACHED: &str = "SEATRIAL_BUG_REACHED";

/// Precedes the name of a bug in the comment above its arm.
const MARK: &str = "// planted: ";

/// The start of the `match` that selects a bug.
const MATCH: &str = "match crate::planted::bug(";

/// A static in which each block caches its selected bug, so that the selection is made only once.
const CHOICE: &str = ", { static IT: crate::planted::Choice = crate::planted::Choice::new(); &IT }";

/// The comment above the last arm.
const ORIGINAL: &str = "// as it was";

/// Returns the module that selects the bugs of a process. It is appended to each crate with bugs.
pub fn module() -> String {
    format!(
        r#"
#[allow(dead_code, unreachable_pub)]
mod planted {{
    pub(crate) type Choice = std::sync::OnceLock<&'static str>;

    #[inline(never)]
    pub(crate) fn bug(here: &[&'static str], choice: &Choice) -> &'static str {{
        choice.get_or_init(|| {{
            if let Some(path) = std::env::var_os("{REACHED}") {{
                let file = std::fs::File::options().create(true).append(true).open(path);
                let _ = file.and_then(|mut it| std::io::Write::write_all(&mut it, (here.join(" ") + " ").as_bytes()));
            }}
            let bugs = std::env::var("{BUG}").unwrap_or_default();
            bugs.split(',').find_map(|bug| here.iter().copied().find(|it| *it == bug)).unwrap_or_default()
        }})
    }}
}}
"#
    )
}

/// Reads the file of [`REACHED`].
pub fn reached(path: &std::path::Path) -> BTreeSet<String> {
    std::fs::read_to_string(path).unwrap_or_default().split_whitespace().map(str::to_owned).collect()
}

/// For each bug, the bugs whose blocks equal, contain or lie within its own. Only one of two such bugs can be active.
pub type Overlaps = BTreeMap<String, BTreeSet<String>>;

/// A block, with the changes of a bug there.
type Place<'a> = (Range<usize>, Vec<&'a Edit>);

/// The bugs of a block, each with its changes there.
type Arms<'a> = BTreeMap<&'a str, Vec<&'a Edit>>;

/// Returns a source file with all these bugs planted, so that a process can select among them. Each bug is given as a
/// name and its edits. The error names the bug that cannot be planted in this way.
pub fn plant(original: &str, bugs: &[(&str, Vec<Edit>)], overlaps: &mut Overlaps) -> Result<String, String> {
    let blocks = blocks(original)?;
    let mut arms: BTreeMap<(usize, usize), Arms<'_>> = BTreeMap::new();
    for (name, edits) in bugs {
        for (block, edits) in places(original, &blocks, edits).map_err(|why| format!("{name}: {why}"))? {
            // Of blocks with the same start, the outermost comes first.
            let place = (block.start, usize::MAX - block.end);
            arms.entry(place).or_default().insert(name, edits);
        }
    }
    let arms: Vec<(Range<usize>, Arms<'_>)> =
        arms.into_iter().map(|((start, end), arms)| (start..usize::MAX - end, arms)).collect();
    for (block, here) in &arms {
        let others = arms.iter().filter(|(other, _)| other.start < block.end && block.start < other.end);
        let others = others.flat_map(|(_, there)| there.keys()).map(|name| String::from(*name));
        here.keys().for_each(|name| overlaps.entry(String::from(*name)).or_default().extend(others.clone()));
    }
    Ok(render(original, 0..original.len(), &arms))
}

/// Returns the bugs that may have caused an error in this line of a planted file, counted from 1: the bug of the
/// enclosing arm, or all bugs of the block if the line is in the original.
pub fn bugs_at(planted: &str, line: usize) -> Vec<&str> {
    let above: Vec<&str> = planted.lines().take(line).collect();
    let mut marks = above.iter().rev().take_while(|line| !line.contains(MATCH)).filter_map(|line| match *line {
        ORIGINAL => Some(None),
        line => line.strip_prefix(MARK).map(Some),
    });
    match marks.next() {
        Some(Some(name)) => vec![name],
        Some(None) => marks.map_while(|name| name).collect(),
        None => Vec::new(),
    }
}

/// Returns the text of `range` with the arms within it. They are in order, the outer before the inner.
fn render(original: &str, range: Range<usize>, arms: &[(Range<usize>, Arms<'_>)]) -> String {
    let mut text = String::new();
    let mut at = range.start;
    let mut rest = arms;
    while let Some(((block, here), others)) = rest.split_first() {
        let inner = others.partition_point(|(other, _)| other.start < block.end);
        text += &original[at..block.start];
        // Writing to a string does not fail.
        let _ = writeln!(text, " {MATCH}&{:?}{CHOICE}) {{", here.keys());
        for (name, edits) in here {
            let body = edited(original, block, edits);
            let _ = writeln!(text, "{MARK}{name}\n{name:?} => {{ {body}\n}}");
        }
        let body = render(original, block.clone(), &others[..inner]);
        let _ = write!(text, "{ORIGINAL}\n_ => {{{body}}}\n}} ");
        at = block.end;
        rest = &others[inner..];
    }
    text + &original[at..range.end]
}

/// Returns the blocks that must be duplicated for these edits, each with its edits.
fn places<'a>(original: &str, blocks: &[Range<usize>], edits: &'a [Edit]) -> Result<Vec<Place<'a>>, String> {
    let mut chosen: Vec<Range<usize>> = Vec::new();
    for edit in edits {
        let around = blocks.iter().filter(|block| is_within(edit, block));
        let is_whole = |block: &&Range<usize>| {
            let here: Vec<&Edit> = edits.iter().filter(|edit| is_within(edit, block)).collect();
            syn::parse_str::<syn::Block>(&format!("{{{}\n}}", edited(original, block, &here))).is_ok()
        };
        let block = around.filter(is_whole).min_by_key(|block| block.len()).ok_or_else(|| {
            let line = original[..edit.range.start].lines().count().max(1);
            format!("the change at line {line} is not within the body of a function")
        })?;
        chosen.push(block.clone());
    }
    let outermost = chosen.iter().filter(|block| {
        !chosen.iter().any(|other| other.start <= block.start && block.end <= other.end && other.len() > block.len())
    });
    let mut places: Vec<Place<'_>> = Vec::new();
    for block in outermost {
        if !places.iter().any(|(there, _)| there == block) {
            places.push((block.clone(), edits.iter().filter(|edit| is_within(edit, block)).collect()));
        }
    }
    Ok(places)
}

fn is_within(edit: &Edit, block: &Range<usize>) -> bool {
    block.start <= edit.range.start && edit.range.end <= block.end
}

/// Returns the text of a block after these changes.
fn edited(original: &str, block: &Range<usize>, edits: &[&Edit]) -> String {
    let mut text = original[block.clone()].to_owned();
    let mut edits = edits.to_vec();
    edits.sort_by_key(|edit| std::cmp::Reverse(edit.range.start));
    for edit in edits {
        text.replace_range(edit.range.start - block.start..edit.range.end - block.start, &edit.text);
    }
    text
}

/// Returns the byte ranges in which a bug can be selected at run time: blocks, without their braces, and closure
/// bodies.
fn blocks(source: &str) -> Result<Vec<Range<usize>>, String> {
    let file = syn::parse_file(source).map_err(|error| format!("cannot parse the source: {error}"))?;
    let mut found = Blocks::default();
    found.visit_file(&file);
    Ok(found.0)
}

#[derive(Default)]
struct Blocks(Vec<Range<usize>>);

impl<'ast> Visit<'ast> for Blocks {
    fn visit_block(&mut self, block: &'ast syn::Block) {
        let of = |span: Span| span.byte_range();
        self.0.push(of(block.brace_token.span.open()).end..of(block.brace_token.span.close()).start);
        visit::visit_block(self, block);
    }

    fn visit_expr_closure(&mut self, closure: &'ast syn::ExprClosure) {
        // Duplicate only the closure's body, which keeps its type. Two copies of the closure itself would have
        // different types, which a function that returns `impl Iterator` does not allow.
        self.0.extend((!matches!(*closure.body, syn::Expr::Block(_))).then(|| closure.body.span().byte_range()));
        visit::visit_expr_closure(self, closure);
    }

    fn visit_item_fn(&mut self, it: &'ast syn::ItemFn) {
        if it.sig.constness.is_none() {
            visit::visit_item_fn(self, it);
        }
    }

    fn visit_impl_item_fn(&mut self, it: &'ast syn::ImplItemFn) {
        if it.sig.constness.is_none() {
            visit::visit_impl_item_fn(self, it);
        }
    }

    fn visit_item_const(&mut self, _: &'ast syn::ItemConst) {}

    fn visit_impl_item_const(&mut self, _: &'ast syn::ImplItemConst) {}

    fn visit_item_static(&mut self, _: &'ast syn::ItemStatic) {}

    fn visit_expr_const(&mut self, _: &'ast syn::ExprConst) {}

    fn visit_type(&mut self, _: &'ast syn::Type) {}
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::patch;

    const SOURCE: &str = "const LIMIT: u32 = { 7 };\n\nfn outer(it: bool) -> u32 {\n    let é = 1;\n    \
                          if it {\n        \
                          return inner();\n    }\n    é\n}\n\nfn inner() -> u32 { 5 }\n";

    /// Plants changes that replace one text by another.
    fn planted(changes: &[(&str, &[(&str, &str)])]) -> Result<String, String> {
        let bugs: Vec<(&str, Vec<Edit>)> = changes
            .iter()
            .map(|(name, changes)| {
                let edits = changes.iter().map(|(old, new)| {
                    let start = SOURCE.find(old).expect("it is in the source");
                    patch::narrowed(SOURCE, start..start + old.len(), new)
                });
                (*name, edits.collect())
            })
            .collect();
        plant(SOURCE, &bugs, &mut Overlaps::new())
    }

    /// Returns the body of the last function, without blanks.
    fn squeezed(text: &str) -> String {
        text.replace(CHOICE, "").split_whitespace().collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn each_bug_has_an_arm_beside_the_original() {
        let text = planted(&[("six", &[("5", "6")]), ("nine", &[("{ 5 }", "{ 9 }")])]).expect("they can be planted");
        let inner = squeezed(text.split("fn inner").nth(1).expect("it is there"));
        let expected = "() -> u32 { match crate::planted::bug(&[\"nine\", \"six\"]) { \
                        // planted: nine \"nine\" => { 9 } \
                        // planted: six \"six\" => { 6 } \
                        // as it was _ => { 5 } } }";
        assert_eq!(inner, expected);
        assert!(text.starts_with(SOURCE.split("fn inner").next().expect("it is there")), "the rest is as it was");
    }

    #[test]
    fn a_bug_around_another_has_the_original_within() {
        let text = planted(&[("outer", &[("let é = 1", "let é = 2")]), ("inner", &[("return inner()", "return 3")])]);
        let text = squeezed(&text.expect("they can be planted"));
        let (outer, rest) = text.split_once("// as it was").expect("an outer block");
        assert!(outer.contains("let é = 2; if it { return inner(); }"), "{outer}");
        assert!(
            rest.contains("let é = 1; if it { match crate::planted::bug(&[\"inner\"]) { // planted: inner"),
            "{rest}"
        );
    }

    #[test]
    fn changes_that_belong_together_are_in_one_arm() {
        let text = planted(&[("both", &[("let é = 1", "let e = 1"), ("return inner()", "return e")])]);
        let text = squeezed(&text.expect("it can be planted"));
        assert!(text.contains("let e = 1; if it { return e; }"), "{text}");
        assert_eq!(text.matches("\"both\" =>").count(), 1);
    }

    #[test]
    fn a_block_that_a_change_cuts_in_two_is_taken_whole() {
        let text = planted(&[("cut", &[("return inner();", "return 1;\n } else {\n return 2;")])]);
        let text = squeezed(&text.expect("it can be planted"));
        assert!(text.contains("=> { let é = 1; if it { return 1; } else { return 2; } é }"), "{text}");
    }

    #[test]
    fn a_change_in_a_constant_is_refused() {
        let why = "the change at line 1 is not within the body of a function";
        assert_eq!(planted(&[("constant", &[("7", "8")])]), Err(format!("constant: {why}")));
    }

    #[test]
    fn an_error_of_the_compiler_is_traced_to_its_bug() {
        let text = planted(&[("six", &[("5", "6")]), ("three", &[("return inner()", "return 3")])]).expect("planted");
        let line = |what: &str| text.lines().position(|line| line.contains(what)).expect("it is there") + 1;
        assert_eq!(bugs_at(&text, line("\"six\" =>")), ["six"]);
        assert_eq!(bugs_at(&text, line("return 3")), ["three"]);
        assert_eq!(bugs_at(&text, line("return inner()")), ["three"], "they have a type in common");
        assert_eq!(bugs_at(&text, 1), Vec::<&str>::new());
    }
}
