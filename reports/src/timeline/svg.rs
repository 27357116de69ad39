//! Renders a timeline as SVG in HTML.
//!
//! Positions in time are percentages of the width. So a reader zooms by making the picture wider, without distortion
//! and without recalculating anything.

use super::{Flag, Lane, Mark, Sort, Timeline, words};
use maud::{Markup, html};
use record::Ns;
use std::collections::BTreeMap;

/// Height of the area above the lanes, with the flags of failures and the time axis, in pixels.
const HEAD: u32 = 46;

/// Gap between lanes, in pixels.
const GAP: u32 = 5;

/// Minimum height of a lane, in pixels, so that its name fits.
const MIN_LANE_HEIGHT: u32 = 18;

/// Width of a character in the name of a lane, and the least width of all names, in pixels.
const NAME_PIXELS: usize = 9;
const MIN_NAMES_WIDTH: usize = 68;

/// Pixels per simulated second before zooming: a trial of two minutes is up to twice as wide as a screen.
const PIXELS_PER_SECOND: f64 = 12.0;

/// Minimum and maximum width of the picture before zooming, in pixels.
const WIDTHS: (f64, f64) = (900.0, 4_000.0);

/// Marks that are shorter than the trial's length divided by this have no label, because it would not fit at any zoom.
const LABEL_DIVISOR: u64 = 250;

/// Width of the longest label of a flag, in pixels. Flags that are closer share a label.
const FLAG_LABEL: u64 = 110;

/// Number of failures that fit into a label by name.
const FLAG_NAMES: usize = 2;

/// Outcomes that a reader can hide, in addition to sorts of marks.
const OUTCOMES: [(&str, &str); 3] =
    [(words::OK, "answered"), (words::REFUSED, "refused"), (words::UNKNOWN, "unanswered")];

impl Timeline {
    /// Returns the picture with its controls, for a page with this crate's style sheet and script.
    pub(crate) fn html(&self) -> Markup {
        let tops = self.tops();
        let height = tops.last().map_or(HEAD, |(top, lane)| top + lane_height(lane) + GAP);
        let seconds = self.ended_ns as f64 / 1e9;
        // A trial that held is shown whole, and so is an application, whose cause may be minutes before its failure.
        // The style sheet stretches them to the width of the page.
        let widest = if self.first.is_some() && !self.sorts().iter().any(|it| matches!(it, Sort::Step | Sort::Request))
        {
            WIDTHS.1
        } else {
            WIDTHS.0
        };
        let width = (seconds * PIXELS_PER_SECOND).clamp(WIDTHS.0, widest).round();
        let label = format!("what happened in seed {}, {} simulated seconds", self.seed, seconds.round());
        let names = self.lanes.iter().map(|it| it.name.chars().count() * NAME_PIXELS).fold(MIN_NAMES_WIDTH, usize::max);
        html! {
            div.timeline {
                (self.controls())
                div.scroll style={ "--names:" (names) "px" } tabindex="0" role="group"
                    aria-label="timeline, scrolls sideways" {
                    div.names style={ "height:" (height) "px" } {
                        @for (top, lane) in &tops {
                            span style={ "top:" (top) "px;height:" (lane_height(lane)) "px" } { (lane.name) }
                        }
                    }
                    svg.picture role="img" width=(width) height=(height) data-width=(width) aria-label=(label) {
                        (self.axis(height))
                        @for (top, lane) in &tops {
                            g.lane transform={ "translate(0," (top) ")" } { (self.lane(lane)) }
                        }
                        (self.flags(width as u64, height))
                    }
                }
                @if !self.left_out.is_empty() { p.note { (self.left_out.join("; ")) "." } }
            }
        }
    }

    /// Returns each lane with the position of its top.
    fn tops(&self) -> Vec<(u32, &Lane)> {
        let mut top = HEAD;
        let place = |lane| {
            let at = top;
            top += lane_height(lane) + GAP;
            (at, lane)
        };
        self.lanes.iter().map(place).collect()
    }

    fn controls(&self) -> Markup {
        let sorts = self.sorts();
        let asked = sorts.iter().any(|sort| matches!(sort, Sort::Operation | Sort::Write | Sort::Call));
        let exits = sorts.contains(&Sort::Container).then_some(("exit", "container killed or failed"));
        let outcomes = OUTCOMES.into_iter().filter(|_| asked).chain(exits);
        html! {
            div.controls {
                @if self.first.is_some() {
                    a.jump href={ "#first-" (self.seed) } { "Jump to the first failure" }
                    @if self.flags.len() > 1 { button.next type="button" { "Next of " (self.flags.len()) } }
                }
                label.zoom { "Zoom " input type="range" min="0" max="70" value="0"; }
                @for (class, name) in sorts.iter().map(|sort| (sort.class(), sort.name())).chain(outcomes) {
                    label.switch { input type="checkbox" checked data-hide=(class); i.key.(class) {} (name) }
                }
            }
        }
    }

    fn axis(&self, height: u32) -> Markup {
        let step_ns = step(self.ended_ns);
        let mut marks = self.lanes.iter().flat_map(|lane| &lane.marks);
        let stays = marks.any(|mark| mark.sort == Sort::Fault && mark.until_ns >= self.ended_ns);
        let end = match stays {
            true => "no new faults",
            false if self.sorts().contains(&Sort::Step) => "end of the steps",
            false => "end of faults",
        };
        html! {
            @for at_ns in (0..=self.ended_ns / step_ns).map(|tick| tick * step_ns) {
                @let x = self.x(at_ns);
                line.tick x1=(x) x2=(x) y1=(HEAD - 3) y2=(height) {}
                // A label too close to the end would be cut off.
                @if at_ns + step_ns / 2 < self.ended_ns {
                    text.time x=(x) y=(HEAD - 6) dx="2" { (at_ns / 1_000_000_000) " s" }
                }
            }
            @if self.healed_ns > 0 && self.healed_ns < self.ended_ns {
                @let x = self.x(self.healed_ns);
                g.m.healed {
                    line x1=(x) x2=(x) y1="14" y2=(height) {}
                    text x=(x) y="26" dx="3" { (end) }
                    title { (end) " at " (words::at(self.healed_ns)) }
                }
            }
        }
    }

    /// Renders a lane. Behind its marks, each fault has a band of the lane's full height.
    fn lane(&self, lane: &Lane) -> Markup {
        html! {
            rect.ground width="100%" height=(lane_height(lane)) {}
            @for mark in lane.marks.iter().filter(|mark| mark.sort == Sort::Fault) {
                rect.band.fault.(mark.shade) x=(self.x(mark.from_ns)) width=(self.width(mark))
                    height=(lane_height(lane)) {}
            }
            @for mark in &lane.marks { (self.mark(mark)) }
        }
    }

    fn mark(&self, mark: &Mark) -> Markup {
        let Mark { sort, shade, y, height, label, title, .. } = mark;
        let x = self.x(mark.from_ns);
        let width = self.width(mark);
        let label_ns = super::application::label_ns(label, self.ended_ns);
        html! {
            g.m.(sort.class()).(shade) {
                rect x=(x) y=(y) width=(width) height=(height) {}
                @if *sort == Sort::Container && shade != words::OK {
                    line x1=(self.x(mark.until_ns)) x2=(self.x(mark.until_ns)) y1=(y) y2=(y + height) {}
                }
                @if *sort == Sort::Step && mark.until_ns + label_ns > self.ended_ns {
                    text x=(x) y=(y + height - 2) dx="-4" text-anchor="end" { (label) }
                } @else if matches!(sort, Sort::Outage | Sort::Step) && mark.until_ns < self.ended_ns {
                    // Most of these are too short to hold their label.
                    text x=(self.x(mark.until_ns)) y=(y + height - 2) dx="4" { (label) }
                } @else if !label.is_empty() && (mark.until_ns - mark.from_ns) * LABEL_DIVISOR >= self.ended_ns {
                    // A nested SVG cuts off the part of a label that is longer than the mark.
                    svg x=(x) y=(y) width=(width) height=(height) {
                        text x="3" y=(height.saturating_sub(3)) { (label) }
                    }
                }
                title { (title) }
            }
        }
    }

    fn flags(&self, width: u64, height: u32) -> Markup {
        let gravest = self.first.as_ref();
        let is_first = |flag: &Flag| gravest.is_some_and(|it| it.what == flag.what && it.at_ns == flag.at_ns);
        let first = self.flags.iter().position(is_first);
        let labels = self.labels(self.ended_ns * FLAG_LABEL / width);
        html! {
            @for (index, flag) in self.flags.iter().enumerate() {
                @let x = self.x(flag.at_ns);
                @let id = (Some(index) == first).then(|| format!("first-{}", self.seed));
                g.m.flag id=[id] data-at=(percent(flag.at_ns, self.ended_ns)) {
                    line x1=(x) x2=(x) y1="15" y2=(height) {}
                    @if let Some((at_ns, names)) = labels.get(&index) {
                        // A label that does not fit beside its line ends there.
                        @let (dx, anchor) = if *at_ns < flag.at_ns { ("-4", Some("end")) } else { ("4", None) };
                        text x=(x) y="12" dx=(dx) text-anchor=[anchor] {
                            (names[..names.len().min(FLAG_NAMES)].join(" "))
                            @if names.len() > FLAG_NAMES { " +" (names.len() - FLAG_NAMES) }
                        }
                    }
                    title { (flag.what) " at " (words::at(flag.at_ns)) ": " (words::limited(&flag.text)) }
                }
            }
        }
    }

    /// Returns the place and the names of each label, by the index of its first flag. A label is `label_ns` wide, and
    /// neither covers another nor crosses the right edge.
    fn labels(&self, label_ns: Ns) -> BTreeMap<usize, (Ns, Vec<&str>)> {
        let mut labels: BTreeMap<usize, (Ns, Vec<&str>)> = BTreeMap::new();
        for (index, flag) in self.flags.iter().enumerate() {
            let at_ns = flag.at_ns.min(self.ended_ns - label_ns);
            match labels.values_mut().next_back().filter(|(last_ns, _)| at_ns < *last_ns + label_ns) {
                Some((_, names)) if names.contains(&flag.what.as_str()) => {}
                Some((_, names)) => names.push(&flag.what),
                None => {
                    labels.insert(index, (at_ns, vec![&flag.what]));
                }
            }
        }
        labels
    }

    fn x(&self, ns: Ns) -> String {
        format!("{}%", percent(ns, self.ended_ns))
    }

    fn width(&self, mark: &Mark) -> String {
        self.x(mark.until_ns.saturating_sub(mark.from_ns))
    }
}

/// Returns a position as a percentage without trailing zeros.
fn percent(ns: Ns, of_ns: Ns) -> String {
    let percent = format!("{:.4}", ns as f64 * 100.0 / of_ns as f64);
    percent.trim_end_matches('0').trim_end_matches('.').to_owned()
}

fn lane_height(lane: &Lane) -> u32 {
    lane.height.max(MIN_LANE_HEIGHT)
}

/// Returns the interval between ticks of the time axis: a round number of seconds, for about twenty ticks.
fn step(ended_ns: Ns) -> Ns {
    const SECOND: Ns = 1_000_000_000;
    let steps = [1, 2, 5, 10, 20, 30, 60, 120, 300, 600, 1_200, 3_600].map(|seconds| seconds * SECOND);
    steps.into_iter().find(|step| ended_ns / step <= 24).unwrap_or(ended_ns / 24 + SECOND)
}
