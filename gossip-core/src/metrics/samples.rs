//! The metrics as a list, for programs that pass them on without knowing each.

use core::fmt;

use super::{Dropped, Metrics};

/// One number of [`Metrics::samples`].
#[derive(Clone, Copy, Debug, PartialEq)]
#[non_exhaustive]
pub struct Sample {
    /// The name of its metric, after the customs of Prometheus: in snake case, with the unit, and with `_total` at the end
    /// of a counter.
    pub name: &'static str,
    /// What the metric says, in a sentence.
    pub help: &'static str,
    /// How it behaves.
    pub kind: SampleKind,
    /// What tells the samples of one metric apart: the name of a label, and its value. The samples of one metric follow one
    /// another, and each counts what the others do not: their sum says something.
    pub label: Option<(&'static str, &'static str)>,
    /// The number, in the unit that the name tells.
    pub value: f64,
}

/// How a number behaves over time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum SampleKind {
    /// It only rises while the node runs.
    Counter,
    /// It rises and falls.
    Gauge,
}

impl fmt::Display for SampleKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Counter => "counter",
            Self::Gauge => "gauge",
        })
    }
}

impl Sample {
    const fn counter(name: &'static str, help: &'static str, value: u64) -> Self {
        let value = float(value);
        Self {
            name,
            help,
            kind: SampleKind::Counter,
            label: None,
            value,
        }
    }

    const fn gauge(name: &'static str, help: &'static str, value: f64) -> Self {
        Self {
            name,
            help,
            kind: SampleKind::Gauge,
            label: None,
            value,
        }
    }

    const fn of(mut self, label: &'static str, value: &'static str) -> Self {
        self.label = Some((label, value));
        self
    }
}

#[expect(
    clippy::as_conversions,
    reason = "a monitor holds floating-point numbers anyway"
)]
const fn float(number: u64) -> f64 {
    number as f64
}

impl Metrics {
    /// All counters and gauges, each with its name and what it says. For Prometheus:
    ///
    /// ```
    /// # use gossip_core::Metrics;
    /// use std::fmt::Write;
    ///
    /// # let metrics = Metrics::default();
    /// let (mut text, mut described) = (String::new(), "");
    /// for sample in metrics.samples() {
    ///     let (name, value) = (sample.name, sample.value);
    ///     if name != described {
    ///         writeln!(text, "# HELP {name} {}\n# TYPE {name} {}", sample.help, sample.kind)?;
    ///         described = name;
    ///     }
    ///     match sample.label {
    ///         Some((label, of)) => writeln!(text, "{name}{{{label}=\"{of}\"}} {value}")?,
    ///         None => writeln!(text, "{name} {value}")?,
    ///     }
    /// }
    /// # assert!(text.contains("\n# TYPE gossip_members gauge\ngossip_members{status=\"live\"} 0\n"));
    /// # Ok::<(), std::fmt::Error>(())
    /// ```
    pub fn samples(&self) -> impl Iterator<Item = Sample> + use<> {
        // Without `..`: the compiler asks for every new field.
        let Self {
            datagrams_in,
            datagrams_out,
            bytes_in,
            bytes_out,
            liveness_bytes_out,
            dropped,
            items_skipped,
            exchanges,
            exchanges_in_agreement,
            entries_applied,
            refused_state,
            refused_members,
            refused_skew,
            settings_differed,
            challenges,
            outlived,
            regions_crowded,
            index_collisions,
            map_runs_held_back,
            map_deltas_applied,
            map_pushes_skipped,
            map_repairs_asked,
            map_repairs_answered,
            map_logs_forgotten,
            #[cfg(feature = "map")]
            map_bytes,
            #[cfg(feature = "map")]
            map_keys,
            #[cfg(feature = "map")]
            map_dead_bytes,
            #[cfg(feature = "map")]
            map_tombstones_collected,
            #[cfg(feature = "map")]
            map_conflicts,
            #[cfg(feature = "queries")]
            questions_refused,
            staging_dropped,
            outbox_dropped,
            events_lost,
            suspicions,
            heartbeats_leapt,
            votes_cast,
            refutations,
            verdicts,
            flaps,
            pauses,
            members,
            live,
            down,
            state_bytes,
            clock_ahead_ms,
            narrow_paths,
        } = *self;
        let counter = Sample::counter;
        let gauge = |name, help, value| Sample::gauge(name, help, float(value));
        let sent = |plane, value| {
            let help = "Payload bytes sent: for liveness (heartbeats, pings) or state.";
            counter("gossip_sent_bytes_total", help, value).of("plane", plane)
        };
        let refused = |reason, value| {
            let help =
                "State over a limit, members without a place, and stamps from the future (skew).";
            counter("gossip_refused_total", help, value).of("reason", reason)
        };
        let held = |status, value| {
            let help = "Members in the table, this node included. Those that are gone have left or were removed.";
            gauge("gossip_members", help, value).of("status", status)
        };
        let ahead = float(clock_ahead_ms.unsigned_abs()) / 1000.0;
        let ahead = if clock_ahead_ms < 0 { -ahead } else { ahead };
        #[rustfmt::skip]
        let samples = [
            counter("gossip_datagrams_received_total", "Datagrams received, the dropped ones included.", datagrams_in),
            counter("gossip_datagrams_sent_total", "Datagrams sent.", datagrams_out),
            counter("gossip_received_bytes_total", "Payload bytes received.", bytes_in),
            sent("liveness", liveness_bytes_out),
            sent("state", bytes_out.saturating_sub(liveness_bytes_out)),
            counter("gossip_items_skipped_total", "Items of a kind that this version does not know.", items_skipped),
            counter("gossip_exchanges_total", "Exchanges begun.", exchanges),
            counter("gossip_exchanges_agreed_total", "Exchanges of others that found both tables equal.", exchanges_in_agreement),
            counter("gossip_entries_applied_total", "Entries of other members that were applied.", entries_applied),
            refused("state", refused_state),
            refused("members", refused_members),
            refused("skew", refused_skew),
            counter("gossip_settings_differed_total", "Members configured otherwise than this node.", settings_differed),
            counter("gossip_challenges_total", "Senders asked to prove their address.", challenges),
            counter("gossip_outlived_total", "Times others knew what this node had not written under its name.", outlived),
            counter("gossip_regions_crowded_total", "Regions of ids that begin alike, split unevenly.", regions_crowded),
            counter("gossip_index_collisions_total", "Ids that collide in the hash index.", index_collisions),
            counter("gossip_map_runs_held_back_total", "Runs of map writes that waited for others.", map_runs_held_back),
            counter("gossip_map_deltas_applied_total", "Deltas of the map that were applied.", map_deltas_applied),
            counter("gossip_map_pushes_skipped_total", "Own map writes that were not pushed.", map_pushes_skipped),
            counter("gossip_map_repairs_asked_total", "Ranges of missing map writes asked for.", map_repairs_asked),
            counter("gossip_map_repairs_answered_total", "Requests for map writes answered.", map_repairs_answered),
            counter("gossip_map_logs_forgotten_total", "Empty logs of departed writers forgotten.", map_logs_forgotten),
            #[cfg(feature = "map")]
            gauge("gossip_map_bytes", "Bytes of the keys and values of the shared map.", map_bytes),
            #[cfg(feature = "map")]
            gauge("gossip_map_keys", "Keys of the shared map, deleted ones included while their tombstones are kept.", map_keys),
            #[cfg(feature = "map")]
            gauge("gossip_map_dead_bytes", "Bytes of the tombstones of the shared map, and of what has expired.", map_dead_bytes),
            #[cfg(feature = "map")]
            counter("gossip_map_tombstones_collected_total", "Tombstones of the shared map that were collected.", map_tombstones_collected),
            #[cfg(feature = "map")]
            counter("gossip_map_conflicts_total", "Writes of the map that did not know of each other.", map_conflicts),
            #[cfg(feature = "queries")]
            counter("gossip_questions_refused_total", "Questions that the application was not told.", questions_refused),
            counter("gossip_staging_dropped_total", "Deltas received in part and dropped.", staging_dropped),
            counter("gossip_outbox_dropped_total", "Messages dropped because the outbox was full.", outbox_dropped),
            counter("gossip_events_lost_total", "Events that the application took too late.", events_lost),
            counter("gossip_suspicions_total", "Times this node began to suspect a neighbour.", suspicions),
            counter("gossip_heartbeats_leapt_total", "Heartbeats whose counter leapt.", heartbeats_leapt),
            counter("gossip_votes_cast_total", "Votes that this node cast.", votes_cast),
            counter("gossip_refutations_total", "Votes against this node that it refuted.", refutations),
            counter("gossip_verdicts_total", "Times a member went down in this node's view.", verdicts),
            counter("gossip_flaps_total", "Times a member that was down came up without a restart.", flaps),
            counter("gossip_pauses_total", "Times this node was paused for more than an interval.", pauses),
            held("live", live),
            held("down", down),
            held("gone", members.saturating_sub(live).saturating_sub(down)),
            gauge("gossip_state_bytes", "Bytes of the state of all members.", state_bytes),
            Sample::gauge("gossip_clock_ahead_seconds", "How far this node's clock is ahead of its peers'.", ahead),
            gauge("gossip_narrow_paths", "Addresses that long datagrams do not reach.", narrow_paths),
        ];
        samples.into_iter().chain(dropped.samples())
    }
}

impl Dropped {
    /// Each count with the name of its reason.
    pub(super) const fn by_reason(self) -> [(&'static str, u64); 14] {
        let Self {
            stranger,
            length,
            version,
            flags,
            cluster,
            checksum,
            malformed,
            unknown,
            unrecognised,
            key,
            plaintext,
            replayed,
            misdirected,
            own,
        } = self;
        [
            ("stranger", stranger),
            ("length", length),
            ("version", version),
            ("flags", flags),
            ("cluster", cluster),
            ("checksum", checksum),
            ("malformed", malformed),
            ("unknown", unknown),
            ("unrecognised", unrecognised),
            ("key", key),
            ("plaintext", plaintext),
            ("replayed", replayed),
            ("misdirected", misdirected),
            ("own", own),
        ]
    }

    fn samples(self) -> impl Iterator<Item = Sample> {
        self.by_reason().into_iter().map(|(reason, count)| {
            let help = "Datagrams dropped on arrival.";
            let sample = Sample::counter("gossip_datagrams_dropped_total", help, count);
            sample.of("reason", reason)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;
    use std::vec::Vec;

    #[test]
    fn samples_are_named_after_the_customs_of_prometheus_and_each_stands_once() {
        let samples: Vec<_> = Metrics::default().samples().collect();
        let mut series = BTreeSet::new();
        for sample in &samples {
            let name = sample.name;
            assert!(name.starts_with("gossip_"), "{name}");
            let is_total = name.ends_with("_total");
            assert_eq!(is_total, sample.kind == SampleKind::Counter, "{name}");
            assert!(sample.help.ends_with('.') && !sample.help.contains('\n'));
            assert!(series.insert((name, sample.label)), "{sample:?} twice");
        }
        // Those of one metric follow one another.
        let mut names: Vec<_> = samples.iter().map(|sample| sample.name).collect();
        names.dedup();
        assert_eq!(names.len(), names.iter().collect::<BTreeSet<_>>().len());
    }

    #[test]
    fn parts_of_a_whole_add_up() {
        let metrics = Metrics {
            bytes_out: 10,
            liveness_bytes_out: 3,
            members: 7,
            live: 4,
            down: 1,
            clock_ahead_ms: -1500,
            dropped: Dropped {
                length: 2,
                own: 3,
                ..Dropped::default()
            },
            ..Metrics::default()
        };
        let sum = |name: &str| -> f64 {
            let of = metrics.samples().filter(|sample| sample.name == name);
            of.map(|sample| sample.value).sum()
        };
        assert_eq!(sum("gossip_sent_bytes_total"), 10.0);
        assert_eq!(sum("gossip_members"), 7.0);
        assert_eq!(sum("gossip_datagrams_dropped_total"), 5.0);
        assert_eq!(sum("gossip_clock_ahead_seconds"), -1.5);
    }
}
