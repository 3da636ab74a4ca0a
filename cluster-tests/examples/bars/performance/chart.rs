//! The chart of the large channel. It has its own background, because an image cannot know the
//! theme of the page that shows it. Lengths are in pixels. Pure.

use anyhow::Result;

use super::FLOOR;
use super::results::{Results, rounded};
use super::tables::{FIGURES, SCHEMES, parameter};
use crate::rows::CPU;
use crate::variant::Program::Centrifugo;
use crate::variant::{CLUSTER, SERVER, Variant};

const MARGIN: usize = 16;
const LEFT: usize = 112;
const TOP: usize = 108;
const PANEL_WIDTH: usize = 226;
const GROUP_HEIGHT: usize = 68;
const BAR_HEIGHT: usize = 17;
const BAR_WIDTH_MAX: f64 = 164.0;
/// Names and colours, in the order of the bars of a group.
const SERIES: [(&str, &str); 3] = [
    ("Dunlin", "#0b62a4"),
    ("Centrifugo", "#e69f00"),
    ("floor: bare send(2)", "#8c959f"),
];

pub(super) fn svg(results: &Results) -> Result<String> {
    let title = format!(
        "One channel, {} subscribers, {} publications a second. Shorter is better.",
        parameter(results, "fanout", "/subscribers")?,
        parameter(results, "fanout", "/rate")?,
    );
    let mut shapes = heading(MARGIN, 28, &title);
    for (index, (name, colour)) in SERIES.into_iter().enumerate() {
        shapes += &bar(MARGIN + 120 * index, 44, 15.0, colour, name);
    }
    let mut groups = Vec::new();
    for (name, shape) in [("one process", SERVER), ("cluster", CLUSTER)] {
        for (scheme, has_tls) in SCHEMES {
            let y = TOP + GROUP_HEIGHT * groups.len() + 12;
            shapes += &text(MARGIN, y, name);
            shapes += &text(MARGIN, y + BAR_HEIGHT, scheme);
            groups.push(Variant { has_tls, ..shape });
        }
    }
    let [cpu, _, p99, memory] = FIGURES;
    for (index, (name, figure)) in [cpu, p99, memory].into_iter().enumerate() {
        let x = LEFT + PANEL_WIDTH * index;
        shapes += &heading(x, TOP - 14, name);
        shapes += &panel(results, &groups, figure, x)?;
    }
    let (width, height) = (
        LEFT + 3 * PANEL_WIDTH + 3 * MARGIN,
        TOP + GROUP_HEIGHT * groups.len(),
    );
    Ok(format!(
        r##"<svg xmlns="http://www.w3.org/2000/svg" width="{width}" height="{height}" viewBox="0 0 {width} {height}" role="img" font-family="Helvetica, Arial, sans-serif" font-size="14" fill="#1f2328">
<title>{title}</title>
<rect width="{width}" height="{height}" rx="8" fill="#f6f8fa"/>
{shapes}</svg>
"##
    ))
}

/// The bars of one figure, on one linear scale from zero.
fn panel(results: &Results, groups: &[Variant], figure: &str, x: usize) -> Result<String> {
    let mut bars = Vec::new();
    for (group, &own) in groups.iter().enumerate() {
        let mut sources = vec![(own, figure), (own.by(Centrifugo), figure)];
        let shape = SERVER.shape;
        sources.extend((figure == CPU).then_some((Variant { shape, ..own }, FLOOR)));
        for (series, (variant, figure)) in sources.into_iter().enumerate() {
            let value = results.median("fanout", variant, figure)?;
            let y = TOP + GROUP_HEIGHT * group + BAR_HEIGHT * series;
            bars.push((y, SERIES[series].1, value));
        }
    }
    let largest = bars.iter().map(|(.., value)| *value).fold(0.0, f64::max);
    let shapes = bars.into_iter().map(|(y, colour, value)| {
        let width = (BAR_WIDTH_MAX * value / largest).max(0.0);
        bar(x, y, width, colour, &rounded(value))
    });
    Ok(shapes.collect())
}

fn bar(x: usize, y: usize, width: f64, colour: &str, label: &str) -> String {
    let (height, label) = (BAR_HEIGHT - 2, text(x + width as usize + 6, y + 12, label));
    format!(
        r#"<rect x="{x}" y="{y}" width="{width:.1}" height="{height}" fill="{colour}"/>{label}"#
    )
}

fn heading(x: usize, y: usize, words: &str) -> String {
    text(
        x,
        y,
        &format!(r#"<tspan font-weight="bold">{words}</tspan>"#),
    )
}

fn text(x: usize, y: usize, words: &str) -> String {
    format!("<text x=\"{x}\" y=\"{y}\">{words}</text>\n")
}
