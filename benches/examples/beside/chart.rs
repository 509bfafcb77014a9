//! How many times as good as Kubernetes' each figure is.

use std::path::Path;

use anyhow::{Result, anyhow};
use plotters::prelude::*;

use super::report::Report;

const WIDTH: u32 = 900;
const BAR: u32 = 26;
const MOST: f64 = 200.0;

/// A bar for each figure, and a line where it must end.
pub(crate) fn draw(report: &Report, path: &Path) -> Result<()> {
    let mut bars = Vec::new();
    for compared in &report.rows {
        for figure in compared.row.figures {
            if let Some(ratio) = compared.ratio(figure) {
                bars.push((
                    format!("{}: {}", compared.row.name, figure.what),
                    ratio.clamp(0.5, MOST),
                    compared.needed(figure).clamp(0.5, MOST),
                ));
            }
        }
    }
    let count = bars.len() as f64;
    let root = SVGBackend::new(path, (WIDTH, BAR * bars.len() as u32 + 80)).into_drawing_area();
    root.fill(&WHITE).map_err(failed)?;
    let mut chart = ChartBuilder::on(&root)
        .margin(10)
        .margin_right(30)
        .caption("times as good as Kubernetes' own; black: what it must be", ("sans-serif", 16))
        .x_label_area_size(24)
        .y_label_area_size(300)
        .build_cartesian_2d((0.5..MOST).log_scale(), 0.0..count)
        .map_err(failed)?;
    // Labels stand in the middle of their bars.
    let name = |y: &f64| {
        let at = bars.len().checked_sub(1 + *y as usize).filter(|_| y.fract() > 0.4);
        at.map_or(String::new(), |at| bars[at].0.clone())
    };
    let mut mesh = chart.configure_mesh();
    mesh.disable_y_mesh().y_labels(2 * bars.len() + 1).y_label_formatter(&name).x_label_formatter(&|x| format!("{x}"));
    mesh.light_line_style(WHITE).draw().map_err(failed)?;
    let place = |at: usize| count - at as f64 - 0.5;
    let ratios = bars.iter().enumerate().map(|(at, (_, ratio, must))| {
        let color = if ratio >= must { RGBColor(60, 150, 80) } else { RGBColor(220, 120, 60) };
        Rectangle::new([(1.0, place(at) - 0.3), (*ratio, place(at) + 0.3)], color.filled())
    });
    chart.draw_series(ratios).map_err(failed)?;
    let musts = bars.iter().enumerate().map(|(at, (.., must))| {
        PathElement::new([(*must, place(at) - 0.4), (*must, place(at) + 0.4)], BLACK.stroke_width(2))
    });
    chart.draw_series(musts).map_err(failed)?;
    root.present().map_err(failed)
}

fn failed(error: impl std::fmt::Display) -> anyhow::Error {
    anyhow!("drawing the chart: {error}")
}
