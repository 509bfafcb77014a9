//! Draws what `keelson bench node --json FILE` measured: `node_chart FILE benches/results/node.svg`.

use anyhow::{Context as _, Result};
use plotters::prelude::*;

#[derive(serde::Deserialize)]
struct Measured {
    runtime_ms: f64,
    pod_ms: f64,
    fewer_seconds: Vec<(f64, f64)>,
    pods: f64,
    together_seconds: f64,
    plain_loop_seconds: f64,
}

fn main() -> Result<()> {
    let mut files = std::env::args().skip(1);
    let (from, to) = files.next().zip(files.next()).context("name the JSON file to read and the SVG file to write")?;
    let all: Measured = serde_json::from_str(&std::fs::read_to_string(&from).context(from)?)?;
    let agent = [vec![(1.0, all.pod_ms / 1e3)], all.fewer_seconds, vec![(all.pods, all.together_seconds)]].concat();
    let alone = vec![(1.0, all.runtime_ms / 1e3), (all.pods, all.plain_loop_seconds)];
    let root = SVGBackend::new(&to, (700, 320)).into_drawing_area();
    root.fill(&WHITE)?;
    let mut chart = ChartBuilder::on(&root)
        .margin(16)
        .caption("seconds until so many pods run on one node", ("sans-serif", 18))
        .x_label_area_size(24)
        .y_label_area_size(36)
        .build_cartesian_2d(0.0..all.pods, 0.0..1.05 * all.together_seconds.max(all.plain_loop_seconds))?;
    chart.configure_mesh().light_line_style(WHITE).x_label_formatter(&|pods| format!("{pods}")).draw()?;
    for (label, points, color) in [
        ("the runtime's calls alone: so many times one pod's", alone, BLUE),
        ("through API and agent, all at once", agent, RED),
    ] {
        let line = chart.draw_series(LineSeries::new(points, color.stroke_width(2)).point_size(3))?;
        line.label(label).legend(move |(x, y)| PathElement::new([(x, y), (x + 16, y)], color));
    }
    chart.configure_series_labels().position(SeriesLabelPosition::UpperLeft).background_style(WHITE).draw()?;
    Ok(root.present()?)
}
