//! The links of a situation, and the path of a datagram across them.

use std::collections::BTreeMap;

use fastrand::Rng;

use crate::link::{Link, Shape};
use crate::situation::{Download, LOAD_FROM, Situation};

pub const LAN_LATENCY: f64 = 0.0003;
const LAN_QUEUE: f64 = 0.05;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LinkId {
    ToNear,
    ToFar,
    Uplink(usize),
    Downlink(usize),
}

pub struct Network<'a> {
    it: &'a Situation,
    /// Each link, with the bytes that it has delivered since [`LOAD_FROM`].
    links: BTreeMap<LinkId, (Link, usize)>,
}

impl<'a> Network<'a> {
    pub fn new(it: &'a Situation, rng: &mut Rng) -> Self {
        let mut links = BTreeMap::new();
        let mut add = |id, shape, has_download| {
            let mut link = Link::new(shape, rng.fork());
            if has_download {
                link.start_download();
            }
            links.insert(id, (link, 0));
        };
        let is_preloaded = it.streams.iter().any(|it| it.preloaded > 0);
        let bottleneck = Shape {
            rate: it.rate,
            rtt: it.rtt,
            queue: it.queue,
            loss: it.loss,
            outage: it.outage.clone(),
            slow_from: if is_preloaded { LOAD_FROM } else { 0.0 },
        };
        add(
            LinkId::ToNear,
            bottleneck.clone(),
            it.download == Some(Download::AgainstWrites),
        );
        add(
            LinkId::ToFar,
            bottleneck,
            it.download == Some(Download::WithWrites),
        );
        if let Some(rate) = it.far_lan_rate {
            let shape = Shape {
                rate,
                rtt: 2.0 * LAN_LATENCY,
                queue: LAN_QUEUE,
                slow_from: LOAD_FROM,
                ..Shape::default()
            };
            for node in it.near..it.nodes {
                add(LinkId::Downlink(node), shape.clone(), false);
            }
        }
        for member in &it.slow {
            let shape = |rate| Shape {
                rate,
                rtt: 2.0 * LAN_LATENCY,
                queue: member.queue,
                slow_from: LOAD_FROM,
                ..Shape::default()
            };
            if let Some(rate) = member.uplink {
                add(LinkId::Uplink(member.node), shape(rate), false);
            }
            if let Some(rate) = member.downlink {
                add(
                    LinkId::Downlink(member.node),
                    Shape {
                        loss: member.loss,
                        ..shape(rate)
                    },
                    member.has_download,
                );
            }
        }
        Self { it, links }
    }

    /// The slow links between two nodes, in order.
    pub fn path(&self, from: usize, to: usize) -> impl Iterator<Item = LinkId> {
        let bottleneck = match (from < self.it.near, to < self.it.near) {
            (true, false) => Some(LinkId::ToFar),
            (false, true) => Some(LinkId::ToNear),
            _ => None,
        };
        let links = [
            Some(LinkId::Uplink(from)),
            bottleneck,
            Some(LinkId::Downlink(to)),
        ];
        links
            .into_iter()
            .flatten()
            .filter(|id| self.links.contains_key(id))
    }

    /// Returns when a packet reaches the other end of a link, unless it is lost.
    pub fn send(&mut self, now: f64, id: LinkId, size: usize) -> Option<f64> {
        let (link, delivered) = self.links.get_mut(&id)?;
        let arrival = link.send(now, size)?;
        if now >= LOAD_FROM {
            *delivered += size;
        }
        Some(arrival)
    }

    pub fn describe(&self, now: f64, id: LinkId) -> String {
        format!("{id:?}, queue {:.3}", self.links[&id].0.backlog(now))
    }

    /// The bytes that have reached the far side. Without one, the average over the slow downlinks.
    pub fn crossed(&self) -> f64 {
        if self.it.near < self.it.nodes {
            return self.links[&LinkId::ToFar].1 as f64;
        }
        let downlinks = self.links.range(LinkId::Downlink(0)..);
        let bytes: usize = downlinks.clone().map(|(_, (_, bytes))| bytes).sum();
        bytes as f64 / downlinks.count().max(1) as f64
    }
}
