//! A picture of the rates over time.

use std::fmt::Write;

const WIDTH: f64 = 760.0;
const HEIGHT: f64 = 120.0;
const LEFT: f64 = 70.0;
/// For the title of a chart.
const ABOVE: f64 = 30.0;
const COLOURS: [&str; 3] = ["#0a7d4f", "#b35c00", "#8a8f98"];

/// One chart for each workload, and one line in it for each server: its name, and answers per second in each part of the time.
pub(crate) struct Chart {
    pub(crate) title: &'static str,
    pub(crate) lines: Vec<(&'static str, Vec<f64>)>,
}

/// All of them as SVG.
pub(crate) fn draw(charts: &[Chart], seconds: u32) -> String {
    let (width, height) = (LEFT + WIDTH + 20.0, charts.len() as f64 * (HEIGHT + ABOVE) + 30.0);
    let mut svg = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {width} {height}\" font-family=\"sans-serif\" \
         font-size=\"12\">\n<rect width=\"100%\" height=\"100%\" fill=\"white\"/>\n"
    );
    for (number, chart) in charts.iter().enumerate() {
        let top = number as f64 * (HEIGHT + ABOVE) + ABOVE;
        let _ = writeln!(
            svg,
            "<text x=\"{LEFT}\" y=\"{}\" font-weight=\"bold\">{}</text>",
            top - 8.0,
            chart.title
        );
        draw_chart(&mut svg, chart, top);
    }
    let _ = writeln!(svg, "<text x=\"{LEFT}\" y=\"{}\">0 to {seconds} s</text>\n</svg>", height - 8.0);
    svg
}

fn draw_chart(svg: &mut String, chart: &Chart, top: f64) {
    let most = chart.lines.iter().flat_map(|(_, rates)| rates).copied().fold(1.0, f64::max);
    let step = WIDTH / chart.lines.iter().map(|(_, rates)| rates.len()).fold(1, usize::max) as f64;
    let (bottom, right) = (top + HEIGHT, LEFT + WIDTH);
    let _ = writeln!(
        svg,
        "<path d=\"M{LEFT} {top}V{bottom}H{right}\" fill=\"none\" stroke=\"black\"/>\n\
         <text x=\"{x}\" y=\"{y}\" text-anchor=\"end\">{most:.0}/s</text>",
        x = LEFT - 6.0,
        y = top + 10.0,
    );
    for (index, (name, rates)) in chart.lines.iter().enumerate().rev() {
        let colour = COLOURS[index % COLOURS.len()];
        let point = |(at, rate): (usize, &f64)| {
            format!("{:.1},{:.1}", LEFT + (at as f64 + 0.5) * step, bottom - rate / most * HEIGHT)
        };
        let points: Vec<String> = rates.iter().enumerate().map(point).collect();
        let _ = writeln!(
            svg,
            "<polyline points=\"{}\" fill=\"none\" stroke=\"{colour}\"/>\n\
             <text x=\"{x}\" y=\"{y}\" fill=\"{colour}\" text-anchor=\"end\">{name}</text>",
            points.join(" "),
            x = right - index as f64 * 110.0,
            y = top - 8.0,
        );
    }
}
