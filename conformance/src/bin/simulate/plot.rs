//! Plots curves as SVG.

use std::error::Error;
use std::path::Path;

use conformance::scenario::Panel;
use plotters::prelude::*;
use plotters::style::text_anchor::{HPos, Pos, VPos};

/// The panels of one run.
pub(crate) type Panels = Vec<Panel>;

/// The size of a panel, in pixels.
const WIDTH: u32 = 960;
const HEIGHT: u32 = 400;

/// The colours of the curves. All are dark enough for a white background.
const COLOURS: [RGBColor; 8] = [
    RGBColor(0, 114, 178),
    RGBColor(213, 94, 0),
    RGBColor(0, 138, 100),
    RGBColor(150, 60, 170),
    RGBColor(60, 60, 60),
    RGBColor(200, 30, 70),
    RGBColor(140, 100, 20),
    RGBColor(70, 160, 210),
];

/// The share of each range that lies between the data and the axis, so that no curve hides in it.
const AXIS_GAP: f64 = 0.02;

/// Few enough that the labels of two or three decades fall on whole powers.
const LOGARITHMIC_LABELS: usize = 4;

/// Options for a figure of the manual.
#[derive(Default)]
pub(crate) struct Layout<'a> {
    /// Points to mark, each with a text to its left.
    pub(crate) notes: &'a [((f64, f64), &'a str)],
    /// Where the legend goes. The default is the upper left.
    pub(crate) legend: Option<SeriesLabelPosition>,
    /// Whether each x is a decimal logarithm. The axis then shows the powers of ten.
    pub(crate) is_x_logarithmic: bool,
}

/// Draws the panels below one another, each with the curves of all runs.
pub(crate) fn draw(path: &Path, runs: &[Panels]) -> Result<(), Box<dyn Error>> {
    draw_with(path, runs, &Layout::default())
}

pub(crate) fn draw_with(
    path: &Path,
    runs: &[Panels],
    layout: &Layout<'_>,
) -> Result<(), Box<dyn Error>> {
    let Some(first) = runs.first() else {
        return Err("no run has finished".into());
    };
    let rows = u32::try_from(first.len())?;
    let area = SVGBackend::new(path, (WIDTH, HEIGHT.saturating_mul(rows))).into_drawing_area();
    area.fill(&WHITE)?;
    let parts = area.split_evenly((first.len(), 1));
    for (row, part) in parts.iter().enumerate() {
        let panels: Vec<&Panel> = runs.iter().filter_map(|run| run.get(row)).collect();
        panel(part, &panels, layout)?;
    }
    area.present()?;
    Ok(())
}

type Area<'a> = DrawingArea<SVGBackend<'a>, plotters::coord::Shift>;

fn panel(area: &Area<'_>, panels: &[&Panel], layout: &Layout<'_>) -> Result<(), Box<dyn Error>> {
    let Some(first) = panels.first() else {
        return Ok(());
    };
    let points = || {
        let curves = panels.iter().flat_map(|panel| &panel.curves);
        curves.flat_map(|curve| curve.points.iter().copied())
    };
    let right = points().map(|(x, _)| x).fold(0.0, f64::max);
    let top = points().map(|(_, y)| y).fold(0.0, f64::max);
    let (right, top) = (right.max(1e-3), top.max(1e-9));
    let left = match layout.is_x_logarithmic {
        true => points().map(|(x, _)| x).fold(right, f64::min),
        false => 0.0,
    };
    let mut chart = ChartBuilder::on(area)
        .caption(first.title, ("sans-serif", 20))
        .margin(12)
        .x_label_area_size(44)
        .y_label_area_size(64)
        .build_cartesian_2d(
            left - AXIS_GAP * right..(1.0 + AXIS_GAP) * right,
            -AXIS_GAP * top..1.05 * top,
        )?;
    let power_of_ten = |x: &f64| format!("{:.0}", libm::exp10(*x));
    let mut mesh = chart.configure_mesh();
    if layout.is_x_logarithmic {
        mesh.x_labels(LOGARITHMIC_LABELS)
            .x_label_formatter(&power_of_ten);
    }
    mesh.max_light_lines(0)
        .label_style(("sans-serif", 16))
        .x_desc(first.x)
        .y_desc(first.y)
        .draw()?;
    let curves = panels.iter().flat_map(|panel| &panel.curves);
    let mut shown = 0_usize;
    for (number, (curve, colour)) in curves.zip(COLOURS.into_iter().cycle()).enumerate() {
        let line = LineSeries::new(curve.points.iter().copied(), colour.stroke_width(2));
        let drawn = chart.draw_series(line)?;
        // A longer legend would cover the plot.
        if number < COLOURS.len() {
            drawn.label(curve.name.clone()).legend(move |(x, y)| {
                PathElement::new([(x, y), (x + 16, y)], colour.stroke_width(2))
            });
            shown = shown.saturating_add(1);
        }
    }
    let text = TextStyle::from(("sans-serif", 16)).pos(Pos::new(HPos::Right, VPos::Bottom));
    chart.draw_series(layout.notes.iter().map(|(point, note)| {
        EmptyElement::at(*point)
            + Circle::new((0, 0), 4, BLACK.filled())
            + Text::new((*note).to_owned(), (-6, -6), text.clone())
    }))?;
    if shown > 1 {
        chart
            .configure_series_labels()
            .position(
                layout
                    .legend
                    .clone()
                    .unwrap_or(SeriesLabelPosition::UpperLeft),
            )
            .label_font(("sans-serif", 16))
            .background_style(WHITE.mix(0.8))
            .border_style(BLACK.mix(0.3))
            .draw()?;
    }
    Ok(())
}
