//! The results of a run: measurements and plots.

use serde::ser::{Serialize, SerializeMap, Serializer};

use crate::num::count;

/// The measurements of one run, in display order.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Report {
    figures: Vec<(&'static str, Figure)>,
}

/// One measurement.
#[derive(Clone, Debug, PartialEq)]
pub enum Figure {
    /// A count.
    Count(u64),
    /// A real number.
    Real(f64),
    /// A string.
    Text(String),
    /// No value, because the measured event did not occur. `null` in JSON.
    Missing,
}

impl From<u64> for Figure {
    fn from(figure: u64) -> Self {
        Self::Count(figure)
    }
}

impl From<usize> for Figure {
    fn from(figure: usize) -> Self {
        Self::Count(count(figure))
    }
}

impl From<f64> for Figure {
    fn from(figure: f64) -> Self {
        Self::Real(figure)
    }
}

impl From<String> for Figure {
    fn from(figure: String) -> Self {
        Self::Text(figure)
    }
}

impl<T: Into<Self>> From<Option<T>> for Figure {
    fn from(figure: Option<T>) -> Self {
        figure.map_or(Self::Missing, Into::into)
    }
}

impl Report {
    /// Appends a measurement.
    #[must_use]
    pub fn with(mut self, key: &'static str, figure: impl Into<Figure>) -> Self {
        self.figures.push((key, figure.into()));
        self
    }

    /// Appends the measurements of another report.
    #[must_use]
    pub fn and(mut self, other: Self) -> Self {
        self.figures.extend(other.figures);
        self
    }

    /// All measurements, with their keys.
    pub fn figures(&self) -> impl Iterator<Item = (&'static str, &Figure)> {
        self.figures.iter().map(|(key, figure)| (*key, figure))
    }

    /// The measurement with this key.
    #[must_use]
    pub fn figure(&self, key: &str) -> Option<&Figure> {
        self.figures().find(|(k, _)| *k == key).map(|(_, f)| f)
    }
}

impl Serialize for Report {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(Some(self.figures.len()))?;
        for (key, figure) in self.figures() {
            map.serialize_entry(key, figure)?;
        }
        map.end()
    }
}

impl Serialize for Figure {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Count(figure) => serializer.serialize_u64(*figure),
            // Round to six decimals, which is a microsecond. More digits would be noise.
            Self::Real(figure) => serializer.serialize_f64((figure * 1e6).round() / 1e6),
            Self::Text(figure) => serializer.serialize_str(figure),
            Self::Missing => serializer.serialize_none(),
        }
    }
}

/// A plot of curves that share their axes.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Panel {
    /// The title.
    pub title: &'static str,
    /// The label of the x axis.
    pub x: &'static str,
    /// The label of the y axis.
    pub y: &'static str,
    /// The curves.
    pub curves: Vec<Curve>,
}

/// One data series of a plot.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Curve {
    /// The name in the legend.
    pub name: String,
    /// The points, from left to right.
    pub points: Vec<(f64, f64)>,
}

impl Panel {
    /// Creates an empty plot.
    #[must_use]
    pub const fn new(title: &'static str, x: &'static str, y: &'static str) -> Self {
        Self {
            title,
            x,
            y,
            curves: Vec::new(),
        }
    }

    /// Adds a curve.
    #[must_use]
    pub fn with(mut self, name: impl Into<String>, points: Vec<(f64, f64)>) -> Self {
        let name = name.into();
        self.curves.push(Curve { name, points });
        self
    }
}

/// The points of a step curve: the fraction of `total` events that had occurred by each time.
pub(crate) fn steps_up(mut times: Vec<f64>, total: usize) -> Vec<(f64, f64)> {
    times.sort_by(f64::total_cmp);
    let share = |n: usize| crate::num::amount(n) / crate::num::amount(total.max(1));
    let mut points = vec![(0.0, 0.0)];
    for (i, time) in times.into_iter().enumerate() {
        points.push((time, share(i)));
        points.push((time, share(i.saturating_add(1))));
    }
    points
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_is_one_json_object_in_the_order_given() {
        let report = Report::default()
            .with("scenario", "join".to_owned())
            .with("nodes", 3_u64)
            .with("loss", 0.1)
            .with("heal_s", None::<f64>)
            .and(Report::default().with("max_s", 1.0 / 3.0));
        assert_eq!(
            serde_json::to_string(&report).unwrap(),
            r#"{"scenario":"join","nodes":3,"loss":0.1,"heal_s":null,"max_s":0.333333}"#
        );
    }
}
