//! The verdict at the top of a page.

use super::tables::shares;
use crate::escape::esc;
use crate::summary::{Summary, Tally};
use crate::verdict::Naming;
use std::fmt::Write;

/// Writes the guarantees by subject and the times to heal, side by side.
pub(crate) fn verdict(out: &mut String, summary: &Summary) {
    if summary.trials == 0 {
        return;
    }
    out.push_str("<div class=\"verdict\">\n");
    subjects(out, summary);
    if !summary.healing.is_empty() {
        healing(out, summary);
    }
    out.push_str("</div>\n");
    for line in summary.left_out_lines().into_iter().chain(summary.exemption_lines()) {
        let _ = writeln!(out, "<p class=\"note\">{}</p>", esc(&line));
    }
}

fn subjects(out: &mut String, summary: &Summary) {
    out.push_str(
        "<section><table>\n<thead><tr><th><h2>Guarantees</h2></th><th class=\"n\">Held</th><th></th><th></th></tr></thead>\n<tbody>\n",
    );
    for (subject, results) in summary.subjects() {
        let [held, failed, vacuous] = [&results.held, &results.failed, &results.not_judged].map(|ids| ids.len() as u64);
        let _ = writeln!(
            out,
            "<tr class=\"{}\"><th>{}</th><td class=\"n\">{}</td><td>{}</td><td class=\"note f\">{}</td></tr>",
            if failed > 0 { "bad" } else { "" },
            subject.name(),
            results.share(),
            shares(Tally { held, failed, vacuous, ..Tally::default() }),
            unbroken(&results.exceptions(Naming::Titles).join(" "))
        );
    }
    out.push_str("</tbody></table></section>\n");
}

fn healing(out: &mut String, summary: &Summary) {
    out.push_str(
        "<section><table>\n<thead><tr><th><h2>Time to heal</h2></th><th class=\"n\">Faults</th><th>Median (longest)</th></tr>\
         </thead>\n<tbody>\n",
    );
    for (family, healing) in summary.families() {
        let (family, faults, times) = (esc(family), healing.faults, healing.describe());
        let _ = writeln!(out, "<tr><th>{family}</th><td class=\"n\">{faults}</td><td>{times}</td></tr>");
    }
    out.push_str("</tbody></table>\n");
    if let Some(unfinished) = summary.unfinished() {
        let _ = writeln!(out, "<p class=\"note\">{unfinished}</p>");
    }
    out.push_str("</section>\n");
}

/// Keeps each id on one line with its name.
fn unbroken(titles: &str) -> String {
    let title = |part: &str| match part.rfind(" (").and_then(|name| part[..name].rfind(' ')) {
        Some(id) => format!("{} <span class=\"whole\">{}</span>", &part[..id], &part[id + 1..]),
        None => part.to_owned(),
    };
    titles.split_inclusive(')').map(title).collect()
}
