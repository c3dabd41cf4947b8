//! Sorts situations into the rows of the report.

use crate::situation::{
    Backlog, Cause, Download, Failure, Layout, Links, Situation, Stalls, Stream, Stress,
};

/// The total size of a sender's snapshots above which a situation tests its memory for them.
const SNAPSHOT_BUDGET: f64 = (16 << 20) as f64;

impl Situation {
    /// The rows of the report that count this situation.
    pub fn kinds(&self) -> Vec<&'static str> {
        if let Some(backlog) = &self.backlog {
            return self.kinds_of_backlog(backlog);
        }
        if self.small_writes.is_some() {
            return self.kinds_of_latency();
        }
        if !self.streams.is_empty() {
            return self.kinds_of_replicas();
        }
        if let Some(stalls) = &self.stalls {
            return self.kinds_of_stalls(stalls);
        }
        if self.layout == Layout::OneNetwork {
            let stress = match self.stress {
                None => "healthy observers",
                Some(Stress::Pauses(..1.0, _)) => "throttled observers",
                Some(Stress::Pauses(..)) => "pausing observers",
                Some(Stress::Loss(_)) => "lossy observers",
                Some(Stress::LargeAttributes) => "unequal max_state",
            };
            let failure = self.failure.map(|(failure, ..)| match failure {
                Failure::Crash => "victim crashes",
                Failure::CannotReceive => "victim cannot receive",
                Failure::CannotSend => "victim cannot send",
            });
            return failure.into_iter().chain([stress]).collect();
        }
        let main = match (self.layout == Layout::FarNode, self.load > 1.0) {
            (true, false) => "far node, light writes",
            (true, true) => "far node, overload",
            (false, false) => "far site, light writes",
            (false, true) => "far site, overload",
        };
        let others = [
            (self.layout == Layout::Gateways, "with gateways"),
            (
                self.download == Some(Download::WithWrites),
                "with a download, same way",
            ),
            (
                self.download == Some(Download::AgainstWrites),
                "with a download, other way",
            ),
            (self.rtt > 1.0, "with an RTT above 1 s"),
            (self.loss > 0.0, "with random loss"),
            (self.turn_periods.first() > Some(&0.0), "with a late writer"),
            (
                self.turn_periods.get(self.near) > Some(&0.0),
                "with a late replica",
            ),
            (self.has_irregular_turns, "with irregular turns"),
            (self.value > 1400, "with large values"),
            (self.is_member_state, "with member state"),
            (self.is_encrypted, "with encryption"),
            (self.stress.is_some(), "with a pausing process"),
            (self.failure.is_some(), "with a crash"),
        ];
        let others = others
            .into_iter()
            .filter_map(|(applies, kind)| applies.then_some(kind));
        others.chain([main]).collect()
    }

    fn kinds_of_stalls(&self, stalls: &Stalls) -> Vec<&'static str> {
        let main = match stalls.rack.len() {
            0 if self.nodes == 2 => "pair stalls",
            0 => "network stalls",
            1 => "host stalls",
            _ => "rack stalls",
        };
        let end = match self.failure {
            Some((.., at)) if stalls.times.iter().any(|it| it.contains(&at)) => {
                "with a crash meanwhile"
            }
            Some(_) => "with a later crash",
            None if self.lasting_cut().is_some() => "with a lasting cut",
            None => "without a failure",
        };
        let repeats = (stalls.times.len() > 1).then_some("with repeats");
        repeats.into_iter().chain([end, main]).collect()
    }

    fn kinds_of_backlog(&self, backlog: &Backlog) -> Vec<&'static str> {
        let cause = match backlog.cause {
            Cause::Import => "import",
            Cause::Outage => "outage",
            Cause::Newcomers => "newcomers",
        };
        let links = match backlog.links {
            Links::Equal => "with equal links",
            Links::FastPeers => "with fast peers",
            Links::Unequal => "with unequal links",
        };
        let size = match self.nodes {
            ..=6 => "with 2 to 6 members",
            7..=21 => "with 7 to 21 members",
            _ => "with over 21 members",
        };
        let has_large_values = self.streams.iter().any(|it| it.value > 1400);
        let others = [
            (self.is_encrypted, "with encryption"),
            (self.is_member_state, "with member state"),
            (has_large_values, "with large values"),
            (backlog.holders > 1, "with several holders"),
            (self.near < self.nodes, "with two datacenters"),
            (self.load > 0.0, "with a sustained load"),
        ];
        let others = others
            .into_iter()
            .filter_map(|(applies, kind)| applies.then_some(kind));
        others.chain([links, size, cause]).collect()
    }

    fn kinds_of_latency(&self) -> Vec<&'static str> {
        let slow = self.slow.iter().filter(|it| it.downlink.is_some()).count();
        let bursts = self.streams.iter().filter(|it| it.span.is_some()).count();
        let has_huge_values = self.streams.iter().any(|it| it.value > 100_000);
        let kinds = [
            (self.is_encrypted, "with encryption"),
            (has_huge_values, "with values over 100 kB"),
            (slow == 2, "with two slow replicas"),
            (slow > 2, "with more slow replicas"),
            (slow > 0 && bursts > 1, "large values in bursts"),
            (slow > 0 && bursts <= 1, "large values, steady"),
            (slow == 0, "imports"),
        ];
        let kinds = kinds.into_iter();
        kinds
            .filter_map(|(applies, kind)| applies.then_some(kind))
            .collect()
    }

    fn kinds_of_replicas(&self) -> Vec<&'static str> {
        let slow = self.slow.iter().filter(|it| it.downlink.is_some()).count();
        let uplink = self.slow.iter().find(|it| it.downlink.is_none());
        let flowing = || self.streams.iter().filter(|it| it.per_second > 0.0);
        let has_overwrites = flowing().any(|it| it.keys.is_some());
        let has_new_keys = flowing().any(|it| it.keys.is_none());
        let table: f64 = self.streams.iter().map(Stream::preloaded_bytes).sum();
        let far = self.nodes - self.near;
        let kinds = [
            (self.is_encrypted, "with encryption"),
            (self.max_map.is_some(), "with a full map"),
            (self.streams.iter().any(|it| it.ttl.is_some()), "with TTLs"),
            (far == 1, "with a site of one"),
            (far == 2, "with a site of two"),
            (
                table * slow as f64 > SNAPSHOT_BUDGET,
                "with snapshots over 16 MiB",
            ),
            (self.starts.iter().any(|it| it.is_restart), "restarts"),
            (self.starts.iter().any(|it| !it.is_restart), "newcomer"),
            (has_overwrites && has_new_keys, "mixed writes"),
            (has_overwrites && !has_new_keys, "rewritten table"),
            (slow == 1, "one slow member"),
            (slow > 1, "several slow members"),
            (
                uplink.is_some_and(|it| it.node == self.near),
                "slow uplink, importer",
            ),
            (
                uplink.is_some_and(|it| it.node != self.near),
                "slow uplink, other member",
            ),
        ];
        let kinds = kinds.into_iter();
        kinds
            .filter_map(|(applies, kind)| applies.then_some(kind))
            .collect()
    }
}
