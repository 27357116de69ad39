//! The comparison as an SVG image: a panel for each measured duration, with bars for medians and dots for samples.

use crate::Comparison;
use crate::comparison::median;
use crate::measure::{MEASURES, Measure, Unit};
use maud::{Markup, html};

/// Colors of the systems, from Okabe and Ito's palette for color-blind readers.
const COLORS: [&str; 4] = ["#e69f00", "#56b4e9", "#009e73", "#cc79a7"];

const LEGEND: &str = "Bars and numbers are medians, dots are single faults. Shorter is better.";

// Sizes in pixels.
const MARGIN: f64 = 12.0;
const HEADER: f64 = 68.0;
const LABELS: f64 = 205.0;
const PANEL: f64 = 235.0;
const NUMBERS: f64 = 46.0;
const LINE: f64 = 15.0;

impl Comparison {
    /// Returns the chart as an SVG document.
    pub fn chart(&self) -> String {
        let times: Vec<&Measure> = MEASURES.iter().filter(|measure| measure.unit == Unit::Seconds).collect();
        let (width, height) = (LABELS + PANEL * times.len() as f64, self.top(self.rows.len()));
        let svg = html! {
            svg xmlns="http://www.w3.org/2000/svg" width=(width) height=(height) viewBox={ "0 0 " (width) " " (height) }
                font-family="sans-serif" font-size="12"
            {
                title { "Recovery times by fault" }
                (rectangle(0.0, 0.0, width, height, "#fff"))
                (text(width - MARGIN, MARGIN, "end", LEGEND))
                @for (index, system) in self.systems.iter().enumerate() {
                    @let x = MARGIN + index as f64 * PANEL / 2.0;
                    (rectangle(x, MARGIN, LINE, LINE, self.color(index)))
                    (text(x + LINE * 1.4, MARGIN, "start", system))
                }
                @for (index, row) in self.rows.iter().enumerate().step_by(self.group()) {
                    @let y = self.top(index);
                    (rectangle(MARGIN, y - MARGIN / 2.0, width - 2.0 * MARGIN, 1.0, "#ddd"))
                    (text(MARGIN, y + (self.group() - 1) as f64 * LINE / 2.0, "start", row.family))
                }
                @for (index, measure) in times.into_iter().enumerate() {
                    (self.panel(measure, LABELS + PANEL * index as f64 + NUMBERS))
                }
            }
        };
        svg.into_string() + "\n"
    }

    /// Returns the elements of a panel whose bars start at `x`.
    fn panel(&self, measure: &Measure, x: f64) -> Markup {
        let values = self.rows.iter().flat_map(|row| &row.samples[measure.name]).map(|sample| sample.value);
        let scale = (PANEL - NUMBERS - MARGIN) / values.fold(1.0, f64::max);
        html! {
            (text(x, HEADER - LINE - MARGIN, "start", &measure.title()))
            @for (index, row) in self.rows.iter().enumerate() {
                @let samples = &row.samples[measure.name];
                @let y = self.top(index);
                @if let Some(median) = median(samples) {
                    (text(x - MARGIN / 2.0, y, "end", &median.text(measure.unit)))
                    (rectangle(x, y + 1.0, median.value * scale, LINE - 2.0, self.color(index)))
                    @for sample in samples {
                        circle cx=(pixels(x + sample.value * scale)) cy=(pixels(y + LINE / 2.0)) r="2" opacity="0.6" {}
                    }
                }
            }
        }
    }

    /// Returns the number of rows of each family.
    fn group(&self) -> usize {
        self.systems.len().max(1)
    }

    fn top(&self, row: usize) -> f64 {
        HEADER + row as f64 * LINE + (row / self.group()) as f64 * MARGIN
    }

    fn color(&self, row: usize) -> &'static str {
        COLORS[row % self.group() % COLORS.len()]
    }
}

fn rectangle(x: f64, y: f64, width: f64, height: f64, color: &str) -> Markup {
    html! { rect x=(pixels(x)) y=(pixels(y)) width=(pixels(width)) height=(pixels(height)) fill=(color) {} }
}

/// Returns a label, followed by a newline so that a diff of two charts is readable.
fn text(x: f64, top: f64, anchor: &str, content: &str) -> Markup {
    html! { text x=(pixels(x)) y=(pixels(top + LINE * 0.8)) text-anchor=(anchor) { (content) } "\n" }
}

fn pixels(length: f64) -> String {
    format!("{length:.1}")
}

#[cfg(test)]
mod tests {
    use crate::measure::tests::run;
    use crate::{Comparison, Run};

    #[test]
    fn bars_are_to_scale_and_names_are_escaped() {
        let chart = Comparison::of(&[Run { system: "<b>".to_owned(), ..run("..xx........xxxx....") }]).chart();
        assert!(chart.contains(r#"width="88.5""#) && chart.contains(r#"width="177.0""#), "{chart}");
        assert_eq!(chart.matches("<circle").count(), 2);
        assert!(chart.contains("&lt;b&gt;") && !chart.contains("<b>"), "{chart}");
    }
}
