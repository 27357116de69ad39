//! Checks that public items have documentation. Fields and variants with self-explanatory names need none.

/// Kinds of items that need documentation.
const ITEMS: [&str; 7] = ["fn ", "async fn ", "struct ", "enum ", "trait ", "type ", "const fn "];

/// Returns the places in a file where a public item has no documentation.
pub fn violations(file: &str, text: &str) -> Vec<String> {
    let is_tested = file.split('/').any(|folder| folder == "tests" || folder == "benches");
    // The structs in files with `use clap::` are commands, whose documentation is their help.
    if is_tested || text.contains("use clap::") {
        return Vec::new();
    }
    undocumented(text).into_iter().map(|line| format!("{file}:{line}: this public item has no documentation")).collect()
}

/// Returns the numbers of lines with a public item that has no documentation, outside of tests.
fn undocumented(text: &str) -> Vec<usize> {
    let lines: Vec<&str> = text.lines().map(str::trim_start).collect();
    let end = lines.iter().position(|line| *line == "mod tests {").unwrap_or(lines.len());
    let is_item =
        |line: &str| line.strip_prefix("pub ").is_some_and(|rest| ITEMS.iter().any(|it| rest.starts_with(it)));
    let is_documented = |number: usize| {
        // Attributes may come in between, on several lines.
        let before =
            lines[..number].iter().rev().take_while(|line| !line.is_empty() && !line.ends_with(['}', ';', ',']));
        // A command's help may also be given in attributes.
        before
            .take(20)
            .any(|line| ["///", "#[command", "#[derive(Debug, Subcommand"].iter().any(|it| line.starts_with(it)))
    };
    let items = (0..end).filter(|number| is_item(lines[*number]));
    items.filter(|number| !is_documented(*number)).map(|number| number + 1).collect()
}

#[test]
fn attributes_may_stand_between_an_item_and_its_documentation() {
    let text =
        "/// A.\n#[derive(\n    Debug\n)]\npub struct A;\n\npub struct B;\n\nmod tests {\n    pub struct C;\n}\n";
    assert_eq!(undocumented(text), [7]);
}
