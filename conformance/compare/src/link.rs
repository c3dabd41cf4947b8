//! One direction of a link: a drop-tail queue, which a TCP connection may share.

use std::ops::Range;

use fastrand::Rng;

use crate::situation::LOAD_FROM;

const TCP_SEGMENT: usize = 1500;

/// A paced connection with additive increase, and the multiplicative decrease of CUBIC.
struct Tcp {
    window: f64,
    next_send: f64,
    recovery_end: Option<f64>,
}

#[derive(Clone, Default)]
pub struct Shape {
    pub rate: f64,
    pub rtt: f64,
    pub queue: f64,
    pub loss: f64,
    pub outage: Range<f64>,
    /// Until then, the link only delays packets.
    pub slow_from: f64,
}

pub struct Link {
    shape: Shape,
    rng: Rng,
    busy_until: f64,
    tcp: Option<Tcp>,
}

impl Link {
    pub fn new(shape: Shape, rng: Rng) -> Self {
        Self {
            shape,
            rng,
            busy_until: 0.0,
            tcp: None,
        }
    }

    pub fn start_download(&mut self) {
        self.tcp = Some(Tcp {
            window: 10.0,
            next_send: LOAD_FROM,
            recovery_end: None,
        });
    }

    /// The time that a packet would wait in the queue.
    pub fn backlog(&self, now: f64) -> f64 {
        (self.busy_until - now).max(0.0)
    }

    /// Returns when a packet arrives, unless it is lost.
    pub fn send(&mut self, now: f64, size: usize) -> Option<f64> {
        while let Some(mut tcp) = self.tcp.take_if(|it| it.next_send <= now) {
            let at = tcp.next_send;
            let is_lost = self.enqueue(at, TCP_SEGMENT).is_none();
            let rtt = self.shape.rtt + self.backlog(at);
            if self.shape.outage.contains(&at) {
                (tcp.window, tcp.recovery_end) = (2.0, None);
            } else if tcp.recovery_end.is_none_or(|end| end < at) {
                if is_lost {
                    (tcp.window, tcp.recovery_end) = ((0.7 * tcp.window).max(2.0), Some(at + rtt));
                } else {
                    tcp.window += tcp.recovery_end.map_or(1.0, |_| 1.0 / tcp.window);
                }
            }
            tcp.next_send += rtt / tcp.window;
            self.tcp = Some(tcp);
        }
        self.enqueue(now, size)
    }

    fn enqueue(&mut self, now: f64, size: usize) -> Option<f64> {
        let it = &self.shape;
        if now < it.slow_from {
            return Some(now + it.rtt / 2.0);
        }
        let sent = self.busy_until.max(now) + size as f64 / it.rate;
        if it.outage.contains(&now) || sent - now > it.queue {
            return None;
        }
        self.busy_until = sent;
        (self.rng.f64() >= it.loss).then_some(sent + it.rtt / 2.0)
    }
}
