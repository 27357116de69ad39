//! Compile errors, printed with their position in the source.

/// Maximum number of errors that are printed, as upstream.
const MAX_ISSUES: usize = 100;
/// Longer lines are not quoted, as upstream.
const MAX_SNIPPET_BYTES: usize = 16_384;

#[derive(Debug)]
pub(crate) struct Issue {
    /// A byte offset in the source, or `None` for an error of the whole expression.
    pub at: Option<usize>,
    pub message: String,
}

impl Issue {
    pub(crate) fn new(at: usize, message: impl Into<String>) -> Self {
        Self { at: Some(at), message: message.into() }
    }

    fn render(&self, source: &str) -> String {
        let Some((before, after)) = self.at.and_then(|at| source.split_at_checked(at)) else {
            return format!("ERROR: <input>:-1:0: {}", self.message);
        };
        let line = before.matches('\n').count() + 1;
        let before = before.rsplit('\n').next().unwrap_or_default();
        let after = after.split('\n').next().unwrap_or_default();
        let heading = format!("ERROR: <input>:{line}:{}: {}", before.chars().count() + 1, self.message);
        if source.is_empty() || before.len() + after.len() > MAX_SNIPPET_BYTES {
            return heading;
        }
        let dots: String = before.chars().map(|c| if c.is_ascii() { '.' } else { '．' }).collect();
        let caret = if after.starts_with(|c: char| !c.is_ascii()) { '＾' } else { '^' };
        format!("{heading}\n | {}\n | {dots}{caret}", [before, after].concat().replace('\t', " "))
    }
}

/// Prints `issues` in the order of the source.
pub(crate) fn render(mut issues: Vec<Issue>, source: &str) -> String {
    let hidden = issues.len().saturating_sub(MAX_ISSUES);
    issues.truncate(MAX_ISSUES);
    issues.sort_by_key(|issue| issue.at);
    let mut lines: Vec<String> = issues.iter().map(|issue| issue.render(source)).collect();
    if hidden > 0 {
        lines.push(format!("{hidden} more errors were truncated"));
    }
    lines.join("\n")
}
