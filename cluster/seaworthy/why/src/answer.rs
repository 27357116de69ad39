//! The answer as text and as JSON.

use crate::finding::{Finding, Role};
use crate::view::{Read, View, text};
use serde::Serialize;
use std::fmt;

/// Characters of a line. The scheduler's reasons for a mixed cluster take about 400.
const MAX_CHARACTERS: usize = 600;
/// Failed reads that are listed. A user without rights in a namespace would get one for each kind.
const MAX_UNSEEN: usize = 8;
/// Lines of a log: enough for a program's last error.
pub(crate) const LOG_LINES: usize = 3;

/// The state of an object and its causes. All text is safe to print on a terminal.
#[derive(Debug, Serialize)]
pub struct Answer {
    pub verdict: Verdict,
    finding: Finding,
    unseen: Vec<String>,
}

/// The summary of an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Verdict {
    Healthy,
    /// At least one cause was found.
    Stuck,
    /// The object is not known to be healthy, and no cause was found. It may only need time.
    Unexplained,
}

impl Answer {
    pub(crate) fn new(view: &View<'_>, mut finding: Finding) -> Self {
        finish(view, &mut finding);
        let verdict = match (finding.is_problem(), finding.has_cause()) {
            (false, _) => Verdict::Healthy,
            (true, true) => Verdict::Stuck,
            (true, false) => Verdict::Unexplained,
        };
        let all = view.unseen();
        let mut unseen: Vec<String> = all.iter().take(MAX_UNSEEN).map(|it| printable(it)).collect();
        unseen.extend((all.len() > MAX_UNSEEN).then(|| format!("{} more", all.len() - MAX_UNSEEN)));
        Self { verdict, finding, unseen }
    }
}

/// Adds the logs, and makes all text printable.
fn finish(view: &View<'_>, finding: &mut Finding) {
    if let Some(Ok([log])) = finding.log_path.take().map(|path| view.values(Read::log(path))) {
        finding.log = text(log).lines().take(LOG_LINES).map(str::to_owned).collect();
    }
    let names =
        finding.object.iter_mut().flat_map(|it| [&mut it.kind, &mut it.resource, &mut it.namespace, &mut it.name]);
    for text in names.chain([&mut finding.text]).chain(&mut finding.next).chain(&mut finding.log) {
        *text = printable(text);
    }
    finding.children.iter_mut().for_each(|child| finish(view, child));
}

/// Returns one line of bounded length, with escapes for the characters that control a terminal or reorder text.
pub(crate) fn printable(text: &str) -> String {
    let mut line = String::new();
    for (index, character) in text.chars().enumerate() {
        match character {
            _ if index == MAX_CHARACTERS => return line + "...",
            '\n' | '\t' => line.push(' '),
            '"' | '\'' | '\\' => line.push(character),
            _ => line.extend(character.escape_debug()),
        }
    }
    line
}

impl fmt::Display for Answer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let namespace = self.finding.object.as_ref().map_or("", |it| &it.namespace);
        write_tree(f, &self.finding, namespace, "")?;
        self.unseen.iter().try_for_each(|it| write!(f, "\nCould not see {it}"))?;
        match self.verdict {
            Verdict::Healthy | Verdict::Stuck => Ok(()),
            Verdict::Unexplained if !self.unseen.is_empty() => write!(f, "\nNo cause found in what could be seen."),
            Verdict::Unexplained => write!(f, "\nNo cause found. It may only need time, so ask again."),
        }
    }
}

/// Writes a finding and its children. An object's namespace is shown if it differs from the one above.
fn write_tree(f: &mut fmt::Formatter<'_>, finding: &Finding, above: &str, indent: &str) -> fmt::Result {
    f.write_str(match finding.role {
        Role::Healthy | Role::Waiting => "",
        Role::Cause => "cause: ",
        Role::Note => "note: ",
    })?;
    let namespace = finding.object.as_ref().map_or(above, |it| &it.namespace);
    match &finding.object {
        Some(object) if namespace.is_empty() || namespace == above => write!(f, "{} {} ", object.kind, object.name)?,
        Some(object) => write!(f, "{} {namespace}/{} ", object.kind, object.name)?,
        None => {}
    }
    if finding.similar > 0 {
        write!(f, "(and {} like it) ", finding.similar)?;
    }
    f.write_str(&finding.text)?;
    finding.log.iter().try_for_each(|line| write!(f, "\n{indent}log: {line}"))?;
    finding.next.iter().try_for_each(|next| write!(f, "\n{indent}next: {next}"))?;
    for (index, child) in finding.children.iter().enumerate() {
        let is_last = index + 1 == finding.children.len() && finding.omitted == 0;
        let (branch, trunk) = if is_last { ("└─ ", "   ") } else { ("├─ ", "│  ") };
        write!(f, "\n{indent}{branch}")?;
        write_tree(f, child, namespace, &format!("{indent}{trunk}"))?;
    }
    if finding.omitted > 0 {
        write!(f, "\n{indent}└─ and {} more", finding.omitted)?;
    }
    Ok(())
}
