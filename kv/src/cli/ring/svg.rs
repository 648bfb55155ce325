//! SVG line charts, arranged in a grid of panels.

use std::fmt::Write as _;

/// A data series, drawn as a line.
pub struct Curve {
    /// The label in the legend. Curves with the same name have the same color in all panels.
    pub name: String,
    /// The (x, y) points, in ascending order of x.
    pub points: Vec<(f64, f64)>,
}

/// An axis of a panel.
pub struct Axis {
    /// The label, including the unit.
    pub name: String,
    /// The minimum value.
    pub from: f64,
    /// The maximum value.
    pub to: f64,
    /// Whether the scale is logarithmic.
    pub is_log: bool,
}

/// A chart of curves that share their axes.
pub struct Panel {
    /// The title, drawn above the chart.
    pub title: String,
    /// The horizontal axis.
    pub x: Axis,
    /// The vertical axis.
    pub y: Axis,
    /// The curves, in the order of the legend.
    pub curves: Vec<Curve>,
}

const COLOURS: [&str; 6] = ["#0b6e4f", "#c1440e", "#d9a441", "#5b7db1", "#7a4e8a", "#777777"];
/// In pixels: the size of a panel, the size of its plot area, and its left and top margins.
const PANEL: (f64, f64) = (420.0, 360.0);
const PLOT_AREA: (f64, f64) = (340.0, 260.0);
const MARGIN: (f64, f64) = (60.0, 40.0);
/// The height of a line of the legend.
const LINE_HEIGHT: f64 = 18.0;

/// Renders the panels in a grid with `columns` columns, above a shared legend.
pub fn svg(panels: &[Panel], columns: usize) -> String {
    let columns = columns.clamp(1, panels.len().max(1));
    let rows = panels.len().div_ceil(columns).max(1);
    let width = PANEL.0 * columns as f64;
    let below = PANEL.1 * rows as f64;
    let (legend, lines) = legend(&names(panels), (width, below));
    let height = below + LINE_HEIGHT * lines as f64;
    let mut out = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {width} {height}\" \
         width=\"{width}\" height=\"{height}\" font-family=\"sans-serif\" font-size=\"12\">\n\
         <rect width=\"{width}\" height=\"{height}\" fill=\"white\"/>\n"
    );
    let names = names(panels);
    for (index, panel) in panels.iter().enumerate() {
        let left = PANEL.0 * (index % columns) as f64 + MARGIN.0;
        let above = PANEL.1 * (index / columns) as f64 + MARGIN.1;
        let _ = writeln!(out, "<g transform=\"translate({left} {above})\">");
        panel.draw(&mut out);
        for curve in &panel.curves {
            let index = names.iter().position(|name| *name == curve.name).unwrap_or_default();
            panel.curve(&mut out, curve, COLOURS[index % COLOURS.len()]);
        }
        out.push_str("</g>\n");
    }
    out.push_str(&legend);
    out.push_str("</svg>\n");
    out
}

impl Axis {
    /// Maps a value to its position on the axis, from 0 to 1.
    fn position(&self, value: f64) -> f64 {
        let scale = |value: f64| if self.is_log { value.log10() } else { value };
        let span = scale(self.to) - scale(self.from);
        if span > 0.0 { (scale(value) - scale(self.from)) / span } else { 0.5 }
    }

    /// Returns the values to label.
    fn ticks(&self) -> Vec<f64> {
        if self.is_log { log_ticks(self.from, self.to) } else { ticks(self.from, self.to) }
    }
}

impl Panel {
    fn x(&self, value: f64) -> f64 {
        PLOT_AREA.0 * self.x.position(value)
    }

    fn y(&self, value: f64) -> f64 {
        PLOT_AREA.1 * (1.0 - self.y.position(value))
    }

    fn draw(&self, out: &mut String) {
        let (width, height) = PLOT_AREA;
        let _ = writeln!(
            out,
            "<text x=\"{}\" y=\"-14\" text-anchor=\"middle\" font-size=\"15\">{}</text>\n\
             <text x=\"{}\" y=\"{}\" text-anchor=\"middle\">{}</text>\n\
             <text transform=\"translate(-42 {}) rotate(-90)\" text-anchor=\"middle\">{}</text>",
            width / 2.0,
            self.title,
            width / 2.0,
            height + 36.0,
            self.x.name,
            height / 2.0,
            self.y.name,
        );
        for value in self.x.ticks() {
            let x = self.x(value);
            let _ = writeln!(
                out,
                "<text x=\"{x:.1}\" y=\"{}\" text-anchor=\"middle\">{}</text>",
                height + 18.0,
                format_compact(value)
            );
        }
        for value in self.y.ticks() {
            let y = self.y(value);
            let _ = writeln!(
                out,
                "<path d=\"M0 {y:.1}H{width}\" stroke=\"#ddd\"/>\
                 <text x=\"-8\" y=\"{:.1}\" text-anchor=\"end\">{}</text>",
                y + 4.0,
                format_compact(value)
            );
        }
        let _ = writeln!(out, "<path d=\"M0 0V{height}H{width}\" fill=\"none\" stroke=\"#333\"/>");
    }

    fn curve(&self, out: &mut String, curve: &Curve, colour: &str) {
        let points: Vec<String> = (curve.points.iter())
            .map(|(x, y)| format!("{:.1},{:.1}", self.x(*x), self.y(*y)))
            .collect();
        let points = points.join(" ");
        let _ = writeln!(
            out,
            "<polyline points=\"{points}\" fill=\"none\" stroke=\"{colour}\" stroke-width=\"1.8\"/>"
        );
    }
}

/// Returns the distinct names of the curves.
fn names(panels: &[Panel]) -> Vec<&str> {
    let mut names = Vec::new();
    for curve in panels.iter().flat_map(|panel| &panel.curves) {
        if !names.contains(&curve.name.as_str()) {
            names.push(&curve.name);
        }
    }
    names
}

/// Renders the legend, wrapped to `width`. Returns it with its number of lines.
fn legend(names: &[&str], (width, below): (f64, f64)) -> (String, usize) {
    let mut out = String::new();
    let mut x = MARGIN.0;
    let mut lines = 1;
    for (index, name) in names.iter().enumerate() {
        let entry_width = 26.0 + 6.0 * name.len() as f64;
        if x + entry_width > width && x > MARGIN.0 {
            x = MARGIN.0;
            lines += 1;
        }
        let y = below + LINE_HEIGHT * (lines as f64 - 0.6);
        let _ = writeln!(
            out,
            "<path d=\"M{x} {y}h14\" stroke=\"{}\" stroke-width=\"3\"/>\
             <text x=\"{}\" y=\"{}\" font-size=\"10\">{name}</text>",
            COLOURS[index % COLOURS.len()],
            x + 18.0,
            y + 3.5,
        );
        x += entry_width;
    }
    (out, lines)
}

/// Formats a number compactly: `2.5`, `30`, `100k`, `1M`.
fn format_compact(value: f64) -> String {
    let (value, unit) = match value.abs() {
        1e6.. => (value / 1e6, "M"),
        1e4.. => (value / 1e3, "k"),
        _ => (value, ""),
    };
    format!("{}{unit}", (value * 1_000.0).round() / 1_000.0)
}

/// Returns the ticks of a logarithmic axis: the powers of ten in range, and their multiples by 2 and 5 if there are
/// few.
fn log_ticks(from: f64, to: f64) -> Vec<f64> {
    let first = from.log10().floor() as i32;
    let last = to.log10().floor() as i32;
    let times: &[f64] = if last - first < 3 { &[1.0, 2.0, 5.0] } else { &[1.0] };
    let all = (first..=last).flat_map(|power| times.iter().map(move |n| n * 10f64.powi(power)));
    all.filter(|value| (from..=to * 1.000_001).contains(value)).collect()
}

/// Returns the ticks of a linear axis: four to nine round numbers from `first` to `last`.
fn ticks(first: f64, last: f64) -> Vec<f64> {
    let rough = (last - first) / 4.0;
    if rough <= 0.0 {
        return vec![first];
    }
    let power = 10f64.powf(rough.log10().floor());
    let step = [5.0, 2.0, 1.0].into_iter().map(|n| n * power).find(|step| *step <= rough);
    let step = step.unwrap_or(power);
    let count = ((last - first) / step + 1e-9).floor() as usize;
    (0..=count).map(|n| first + n as f64 * step).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn axis(from: f64, to: f64, is_log: bool) -> Axis {
        Axis { name: "axis".into(), from, to, is_log }
    }

    #[test]
    fn svg_has_every_curve_and_one_shared_legend() {
        let panel = |title: &str| {
            let curve =
                |name: &str| Curve { name: name.into(), points: vec![(1.0, 1.0), (9.0, 2.0)] };
            let x = axis(1.0, 9.0, title == "left");
            let y = axis(0.0, 2.0, false);
            Panel { title: title.into(), x, y, curves: vec![curve("one"), curve("other")] }
        };
        let text = svg(&[panel("left"), panel("right"), panel("below")], 2);
        assert_eq!(text.matches("<polyline").count(), 6);
        assert_eq!((text.matches(">one<").count(), text.matches(">other<").count()), (1, 1));
        assert!([">left<", ">right<", ">below<"].iter().all(|title| text.contains(title)));
        assert!(text.contains("width=\"840\" height=\"738\""), "{text}");
        assert!(!text.contains("NaN"), "{text}");
        assert!(!text.contains("inf"), "{text}");
        assert!(!svg(&[], 0).contains("NaN"));
    }

    #[test]
    fn ticks_are_round() {
        assert_eq!(ticks(0.0, 100.0), [0.0, 20.0, 40.0, 60.0, 80.0, 100.0]);
        assert_eq!(ticks(1.0, 3.1), [1.0, 1.5, 2.0, 2.5, 3.0]);
        assert_eq!(ticks(1.0, 1.0), [1.0]);
        assert_eq!(log_ticks(1.0, 1_000.0), [1.0, 10.0, 100.0, 1_000.0]);
        assert_eq!(log_ticks(8.0, 120.0), [10.0, 20.0, 50.0, 100.0]);
        assert_eq!(
            [0.0, 2.5, 30.0, 20_000.0, 1.5e6].map(format_compact),
            ["0", "2.5", "30", "20k", "1.5M"]
        );
    }

    /// An axis whose range is a single value must not divide by zero.
    #[test]
    fn single_value_axis_centers_the_value() {
        assert_eq!(
            [axis(3.0, 3.0, false).position(3.0), axis(1.0, 100.0, true).position(10.0)],
            [0.5; 2]
        );
    }
}
