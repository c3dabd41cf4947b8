//! What a trial receives and returns.

use std::collections::BTreeMap;

use clap::ValueEnum;
use gossip_bench::Outcome;

use crate::programs::Programs;
use crate::variant::Variant;

/// A system under test.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(crate) enum Side {
    /// The working tree over UDP
    Udp,
    /// The working tree over TCP
    Tcp,
    /// The working tree with the `low_traffic` preset
    LowTraffic,
    /// The commit of --baseline, over UDP
    Baseline,
    /// Redis
    Redis,
    /// Redis with TLS between its servers
    RedisTls,
    /// Serf
    Serf,
}

/// The results of one run of one side, by name.
pub(crate) type Figures = Vec<(&'static str, f64)>;

/// One experiment, which starts its own processes each time it runs.
pub(crate) struct Trial {
    pub(crate) name: &'static str,
    /// Also receives the results of earlier runs.
    pub(crate) run: fn(&Bench, Side, Variant, &Results) -> Outcome<Figures>,
    /// Whether the sides run at the same time. This suits trials that mostly wait.
    pub(crate) is_concurrent: bool,
}

/// The programs and settings that all trials share.
pub(crate) struct Bench {
    pub(crate) current: Programs,
    pub(crate) baseline: Option<Programs>,
    pub(crate) rate: u32,
    pub(crate) agents: u16,
}

impl Bench {
    pub(crate) fn programs(&self, side: Side) -> &Programs {
        match (side, &self.baseline) {
            (Side::Baseline, Some(baseline)) => baseline,
            _ => &self.current,
        }
    }
}

/// One sample per run, for each figure and side.
#[derive(Default)]
pub(crate) struct Results(BTreeMap<(&'static str, Side), Vec<f64>>);

impl Results {
    pub(crate) fn add(&mut self, side: Side, figures: &[(&'static str, f64)]) {
        for &(figure, value) in figures {
            self.0.entry((figure, side)).or_default().push(value);
        }
    }

    pub(crate) fn samples(&self, figure: &'static str, side: Side) -> &[f64] {
        self.0.get(&(figure, side)).map_or(&[], Vec::as_slice)
    }
}
