//! A document as a list of blocks, written for a terminal, as Markdown or as HTML.

use crate::html::{Page, Tone};
use crate::table::{GREEN, PLAIN, RED};
use crate::text::{md, one_line, printable};
use crate::verdict::BOLD;
use maud::{Markup, html};
use std::fmt::Write;

/// A human-readable report.
#[derive(Debug)]
pub struct Document<'a> {
    /// The overall result in one line.
    pub title: &'a str,
    pub tone: Tone,
    pub blocks: &'a [Block],
}

impl Document<'_> {
    /// Returns the document for a terminal, with ANSI colours and without a final newline.
    pub fn text(&self) -> String {
        let colour = match self.tone {
            Tone::Good => GREEN,
            Tone::Bad => RED,
            Tone::Warn | Tone::Mute => BOLD,
        };
        format!("{colour}{}{PLAIN}\n{}", printable(self.title), terminal(self.blocks)).trim_end().to_owned()
    }

    /// Returns the document as Markdown.
    pub fn markdown(&self) -> String {
        format!("## {}\n\n{}", md(self.title), markdown(self.blocks))
    }

    /// Returns the document as an HTML page.
    pub fn page(&self) -> String {
        let Self { title, tone, blocks } = *self;
        Page { title, headline: title, tone, summary: html! {}, body: sections(blocks) }.to_html()
    }
}

/// A part of a document. All strings are plain text.
#[derive(Clone, Debug)]
pub enum Block {
    Heading(String),
    /// The first line of an entry, and true if the entry is a failure.
    Title(String, bool),
    Text(String),
    /// A command, or lines that are shown as they are.
    Code(String),
    /// Rows with equally many cells. The first row is the header, and must exist.
    Table(Vec<Vec<String>>),
    /// A label, and details that a terminal leaves out.
    Folded(String, Vec<Block>),
    /// A label and a relative path. Only the page has links.
    Link(String, String),
}

/// Returns the blocks for a terminal, with ANSI colours.
pub(crate) fn terminal(blocks: &[Block]) -> String {
    let mut out = String::new();
    for block in blocks {
        let _ = match block {
            Block::Heading(text) => writeln!(out, "\n{BOLD}{}{PLAIN}", printable(text)),
            Block::Title(text, true) => writeln!(out, "\n{RED}{}{PLAIN}", indented(text, "")),
            Block::Title(text, false) => writeln!(out, "\n{}", indented(text, "")),
            Block::Text(text) => writeln!(out, "{}", indented(text, "  ")),
            Block::Code(text) => writeln!(out, "{}", indented(text, "    ")),
            Block::Table(rows) => writeln!(out, "\n{}", indented(&aligned(rows), "  ")),
            Block::Folded(label, _) => writeln!(out, "  {label}: see index.html"),
            Block::Link(..) => Ok(()),
        };
    }
    out
}

/// Indents each line, and replaces the characters that would control a terminal.
fn indented(text: &str, indent: &str) -> String {
    text.lines().map(|line| indent.to_owned() + &printable(line)).collect::<Vec<_>>().join("\n")
}

pub(crate) fn aligned(rows: &[Vec<String>]) -> String {
    let width = |column: usize| rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0);
    let cell = |(column, text): (usize, &String)| match is_numeric(rows, column) {
        true => format!("{text:>0$}", width(column)),
        false => format!("{text:<0$}", width(column)),
    };
    let line =
        |row: &Vec<String>| row.iter().enumerate().map(cell).collect::<Vec<_>>().join("  ").trim_end().to_owned();
    rows.iter().map(line).collect::<Vec<_>>().join("\n")
}

fn is_numeric(rows: &[Vec<String>], column: usize) -> bool {
    rows[1..].iter().all(|row| row[column].starts_with(|c: char| c.is_ascii_digit()))
}

/// Returns the blocks as Markdown.
pub(crate) fn markdown(blocks: &[Block]) -> String {
    let mut out = String::new();
    for block in blocks {
        let _ = match block {
            Block::Heading(text) => writeln!(out, "### {}\n", md(text)),
            Block::Title(text, _) => writeln!(out, "**{}**\n", md(text)),
            Block::Text(text) => writeln!(out, "{}\n", md(text)),
            Block::Code(text) => {
                let longest = text.split(|c| c != '`').map(str::len).max().unwrap_or(0);
                let fence = "`".repeat(longest.max(2) + 1);
                writeln!(out, "{fence}text\n{}\n{fence}\n", indented(text, ""))
            }
            Block::Table(rows) => {
                let line = |row: &Vec<String>| row.iter().fold("|".to_owned(), |line, it| line + " " + &md(it) + " |");
                let rule = (0..rows[0].len()).map(|column| if is_numeric(rows, column) { "---:|" } else { "---|" });
                let body: Vec<_> = rows[1..].iter().map(line).collect();
                writeln!(out, "{}\n|{}\n{}\n", line(&rows[0]), rule.collect::<String>(), body.join("\n"))
            }
            Block::Folded(label, inner) => {
                let summary = html! { summary { (printable(&one_line(label))) } };
                writeln!(out, "<details>{}\n\n{}</details>\n", summary.into_string(), markdown(inner))
            }
            Block::Link(..) => Ok(()),
        };
    }
    out
}

/// Returns the blocks as HTML, in a section for each heading.
pub(crate) fn sections(blocks: &[Block]) -> Markup {
    let sections = blocks.chunk_by(|_, next| !matches!(next, Block::Heading(_)));
    html! { @for blocks in sections { section { (markup(blocks)) } } }
}

fn markup(blocks: &[Block]) -> Markup {
    html! {
        @for block in blocks {
            @match block {
                Block::Heading(text) => h2 { (text) },
                Block::Title(text, is_failure) => h3.bad[*is_failure] { (text) },
                Block::Text(text) => p { (text) },
                Block::Code(text) => pre.seen { (text) },
                Block::Table(rows) => div.wide.plain { (table(rows)) },
                Block::Folded(label, inner) => details.eve { summary { (label) } (markup(inner)) },
                Block::Link(label, path) => p { a href={ "./" (encoded(path)) } { (label) } },
            }
        }
    }
}

fn table(rows: &[Vec<String>]) -> Markup {
    html! {
        table {
            thead { tr { @for (at, text) in rows[0].iter().enumerate() { th.n[is_numeric(rows, at)] { (text) } } } }
            @for row in &rows[1..] {
                tr { @for (at, text) in row.iter().enumerate() { td.n[is_numeric(rows, at)] { (text) } } }
            }
        }
    }
}

/// Percent-encodes a path for a URL.
fn encoded(path: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"/._-".contains(&byte);
    path.bytes().map(|it| if is_plain(it) { char::from(it).to_string() } else { format!("%{it:02X}") }).collect()
}
