//! Draws curves as SVG. All panels have the same horizontal axis, and each panel shows another
//! figure.
//!
//! The points on the horizontal axis have equal distances, whatever their values: sizes grow by
//! factors, and some curves begin at 0. Every vertical axis begins at 0, so that a curve that looks
//! flat is flat.

use std::fmt::Write as _;

use crate::growth::Spread;

const PANEL_WIDTH: f64 = 430.0;
const PANEL_HEIGHT: f64 = 270.0;
/// The space above all panels, for the title.
const HEAD: f64 = 52.0;
/// The space around the curves of a panel, for titles and numbers.
const LEFT: f64 = 62.0;
const RIGHT: f64 = 24.0;
const TOP: f64 = 44.0;
const BOTTOM: f64 = 50.0;
/// With more points than this, only some of them have a label.
const LABELS_MAX: usize = 10;
const PANELS_IN_A_ROW: usize = 2;
/// The colour and the dashes of each line. The dashes are for readers who can't distinguish the
/// colours.
const LINES: [(&str, &str); 2] = [("#1f5fbf", ""), ("#c2570c", "6 4")];

/// A plot with several panels.
#[derive(Debug)]
pub(crate) struct Plot {
    pub(crate) title: &'static str,
    /// How the figures were measured.
    pub(crate) note: String,
    /// The label of the horizontal axis.
    pub(crate) axis: &'static str,
    /// The sizes on the horizontal axis.
    pub(crate) places: Vec<usize>,
    pub(crate) panels: Vec<Panel>,
}

/// One figure, as one or two lines.
#[derive(Debug)]
pub(crate) struct Panel {
    /// The figure, with its unit.
    pub(crate) title: &'static str,
    pub(crate) lines: Vec<Line>,
}

/// The values of a figure at each size. None where the value is unknown.
#[derive(Debug)]
pub(crate) struct Line {
    /// The name in the legend. Empty if the panel has no other line.
    pub(crate) name: &'static str,
    pub(crate) points: Vec<Option<Spread>>,
}

impl Plot {
    /// The plot as the text of an SVG file.
    pub(crate) fn svg(&self) -> String {
        let rows = self.panels.len().div_ceil(PANELS_IN_A_ROW);
        let (width, height) = (PANEL_WIDTH * PANELS_IN_A_ROW as f64, HEAD + PANEL_HEIGHT * rows as f64);
        let Self { title, note, .. } = self;
        let mut svg = format!(
            "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {width} {height}\" width=\"{width}\" height=\"{height}\" role=\"img\" \
             font-family=\"Helvetica, Arial, sans-serif\" font-size=\"12\" fill=\"#333\">\n<title>{title}</title>\n\
             <rect width=\"100%\" height=\"100%\" fill=\"#fff\"/>\n\
             <text x=\"{LEFT}\" y=\"26\" font-size=\"17\" font-weight=\"bold\">{title}</text>\n\
             <text x=\"{LEFT}\" y=\"44\" fill=\"#666\">{note}</text>\n"
        );
        for (index, panel) in self.panels.iter().enumerate() {
            let (column, row) = (index % PANELS_IN_A_ROW, index / PANELS_IN_A_ROW);
            let _ = writeln!(svg, "<g transform=\"translate({} {})\">", PANEL_WIDTH * column as f64, HEAD + PANEL_HEIGHT * row as f64);
            self.panel(panel, &mut svg);
            svg.push_str("</g>\n");
        }
        svg.push_str("</svg>\n");
        svg
    }

    /// Writes a panel into `svg`. Writing into a string can't fail.
    fn panel(&self, panel: &Panel, svg: &mut String) {
        let (right, bottom) = (PANEL_WIDTH - RIGHT, PANEL_HEIGHT - BOTTOM);
        let _ = writeln!(svg, "<text x=\"{LEFT}\" y=\"{}\" font-size=\"14\" font-weight=\"bold\">{}</text>", TOP - 20.0, panel.title);
        let most = panel.lines.iter().flat_map(|line| &line.points).flatten().map(|spread| spread.most).fold(0.0, f64::max);
        let tick = tick(most);
        let ticks = (most / tick).ceil().max(1.0);
        let height = |value: f64| bottom - value / (ticks * tick) * (bottom - TOP);
        for number in 0..=ticks as usize {
            let value = number as f64 * tick;
            let y = height(value);
            let _ = writeln!(svg, "<line x1=\"{LEFT}\" x2=\"{right}\" y1=\"{y:.1}\" y2=\"{y:.1}\" stroke=\"#ddd\"/>");
            let _ =
                writeln!(svg, "<text x=\"{}\" y=\"{:.1}\" text-anchor=\"end\">{}</text>", LEFT - 8.0, y + 4.0, number_text(value, tick));
        }
        // The first and the last point have half a step of space beside them.
        let place = |index: usize| LEFT + (right - LEFT) * (index as f64 + 0.5) / self.places.len().max(1) as f64;
        for (index, at) in self.places.iter().enumerate().step_by(self.places.len().div_ceil(LABELS_MAX).max(1)) {
            let (x, y, text) = (place(index), bottom + 18.0, number_text(*at as f64, 1.0));
            let _ = writeln!(svg, "<text x=\"{x:.1}\" y=\"{y}\" text-anchor=\"middle\">{text}</text>");
        }
        let _ = writeln!(svg, "<text x=\"{}\" y=\"{}\" text-anchor=\"middle\">{}</text>", (LEFT + right) / 2.0, bottom + 38.0, self.axis);
        let mut name_ends = right;
        for (line, (colour, dashes)) in panel.lines.iter().zip(LINES).rev() {
            let known = || line.points.iter().enumerate().filter_map(|(index, spread)| Some((place(index), (*spread)?)));
            let path: Vec<String> = known().map(|(x, spread)| format!("{x:.1},{:.1}", height(spread.median))).collect();
            let style = format!("fill=\"none\" stroke=\"{colour}\" stroke-width=\"2\" stroke-dasharray=\"{dashes}\"");
            let _ = writeln!(svg, "<polyline points=\"{}\" {style}/>", path.join(" "));
            for (x, Spread { median, least, most }) in known() {
                let (high, low) = (height(most), height(least));
                let _ = writeln!(svg, "<line x1=\"{x:.1}\" x2=\"{x:.1}\" y1=\"{high:.1}\" y2=\"{low:.1}\" stroke=\"{colour}\"/>");
                let _ = writeln!(svg, "<circle cx=\"{x:.1}\" cy=\"{:.1}\" r=\"3.5\" fill=\"{colour}\"/>", height(median));
            }
            if !line.name.is_empty() {
                let y = TOP - 20.0;
                let _ = writeln!(svg, "<text x=\"{name_ends}\" y=\"{y}\" text-anchor=\"end\" fill=\"{colour}\">{}</text>", line.name);
                let (from, to, y) = (name_ends - 54.0, name_ends - 30.0, y - 4.0);
                let _ = writeln!(svg, "<line x1=\"{from}\" x2=\"{to}\" y1=\"{y}\" y2=\"{y}\" {style}/>");
                name_ends -= 68.0;
            }
        }
    }
}

/// The distance between two ticks: 1, 2 or 5 times a power of ten, so that there are about four to
/// ten ticks.
fn tick(most: f64) -> f64 {
    if most <= 0.0 {
        return 1.0;
    }
    let power = 10_f64.powf((most / 4.0).log10().floor());
    [5.0, 2.0, 1.0].into_iter().map(|factor| factor * power).find(|tick| most / tick >= 4.0).unwrap_or(power)
}

/// A number with commas between thousands, and with as many decimal places as the ticks need.
fn number_text(value: f64, tick: f64) -> String {
    let digits = (-tick.log10().floor()).max(0.0) as usize;
    let text = format!("{value:.digits$}");
    let (whole, part) = text.split_once('.').map_or((text.as_str(), None), |(whole, part)| (whole, Some(part)));
    let mut grouped = String::new();
    for (index, digit) in whole.chars().enumerate() {
        if index > 0 && (whole.len() - index).is_multiple_of(3) {
            grouped.push(',');
        }
        grouped.push(digit);
    }
    part.map_or(grouped.clone(), |part| format!("{grouped}.{part}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn there_are_four_to_eight_round_ticks() {
        for most in [0.03, 0.4, 1.0, 3.99, 4.0, 7.0, 8.1, 99.0, 12_345.0] {
            let tick = tick(most);
            assert!((4.0..=10.0).contains(&(most / tick)), "{most}: {tick}");
        }
        assert_eq!((tick(12_345.0), tick(0.0)), (2_000.0, 1.0));
    }

    #[test]
    fn numbers_are_grouped_and_have_the_digits_of_their_ticks() {
        let texts = [(1_234_567.0, 1.0), (0.15, 0.05), (100.0, 20.0), (2.5, 0.5), (0.0, 0.5)].map(|(value, tick)| number_text(value, tick));
        assert_eq!(texts, ["1,234,567", "0.15", "100", "2.5", "0.0"]);
    }

    #[test]
    fn a_place_without_a_figure_has_no_point_and_the_others_do() {
        let spread = |median| Some(Spread { median, least: median, most: median });
        let lines = vec![Line { name: "", points: vec![spread(1.0), None, spread(2.0)] }];
        let plot = Plot {
            title: "title",
            note: "note".to_owned(),
            axis: "things",
            places: vec![0, 10, 10_000],
            panels: vec![Panel { title: "figure", lines }],
        };
        let svg = plot.svg();
        assert_eq!(svg.matches("<circle").count(), 2);
        assert!(svg.contains(">10,000<") && svg.contains(">things<") && svg.contains(">figure<"), "{svg}");
    }
}
