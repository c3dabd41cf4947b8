//! The `auto` transport: UDP, and TCP for the peers that the pool has found UDP not to reach.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use super::connection_pool::Route;
use super::tcp::Tcp;
use super::udp::Udp;
use super::{Datagrams, Monitor, Transport, TransportStats};

#[derive(Debug)]
pub(crate) struct Auto {
    udp: Udp,
    tcp: Tcp,
    /// The routes of the datagrams that the event loop will offer again. The pool must see each
    /// datagram once, however many calls UDP needs for the batch.
    routes: VecDeque<Route>,
    /// The UDP part of a batch, in either direction.
    scratch: Datagrams,
}

impl Auto {
    pub(crate) fn new(udp: Udp, tcp: Tcp) -> Self {
        Self {
            udp,
            tcp,
            routes: VecDeque::new(),
            scratch: Datagrams::new(),
        }
    }

    /// Drops the probes that the socket does not take. The pool repeats them.
    fn send_probes(&mut self, cx: &mut Context<'_>) {
        let probes = &mut self.tcp.probes;
        while !probes.is_empty() {
            match self.udp.poll_send(cx, probes) {
                Poll::Ready(result) => probes.advance(result.unwrap_or(1)),
                Poll::Pending => break,
            }
        }
        probes.clear();
    }

    /// Sends the leading datagrams that share a route.
    fn send_run(&mut self, cx: &mut Context<'_>, datagrams: &Datagrams) -> Poll<io::Result<usize>> {
        let first = self.routes.front();
        let same = self.routes.iter().take_while(|it| Some(*it) == first);
        let run = same.count();
        if first == Some(&Route::Stream) {
            return Poll::Ready(Ok(run));
        }
        if run == datagrams.len() {
            return self.udp.poll_send(cx, datagrams);
        }
        self.scratch.clear();
        for (to, payload) in datagrams.iter().take(run) {
            self.scratch.push(to, payload);
        }
        // UDP may take one datagram per call, and the run must not be copied for each.
        let mut sent = 0;
        while !self.scratch.is_empty() {
            match self.udp.poll_send(cx, &self.scratch) {
                Poll::Ready(Ok(count @ 1..)) => {
                    self.scratch.advance(count);
                    sent += count;
                }
                result if sent == 0 => return result,
                // The next call retries this datagram, and reports its result.
                _ => break,
            }
        }
        Poll::Ready(Ok(sent))
    }
}

impl Transport for Auto {
    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.udp.local_addr()
    }

    fn poll_send(
        &mut self,
        cx: &mut Context<'_>,
        datagrams: &Datagrams,
    ) -> Poll<io::Result<usize>> {
        if self.routes.len() < datagrams.len() {
            let now = self.tcp.now();
            for (to, payload) in datagrams.iter().skip(self.routes.len()) {
                self.routes.push_back(self.tcp.route(now, to, payload));
            }
            self.tcp.finish_turn(now, cx);
            self.send_probes(cx);
        }
        let result = std::task::ready!(self.send_run(cx, datagrams));
        let taken = *result.as_ref().unwrap_or(&1);
        self.routes.drain(..taken.min(self.routes.len()));
        Poll::Ready(result)
    }

    fn poll_receive(
        &mut self,
        cx: &mut Context<'_>,
        datagrams: &mut Datagrams,
    ) -> Poll<io::Result<()>> {
        // UDP comes first, so that the pool's timers do not mistake unread datagrams for silence.
        self.scratch.clear();
        let received = self.udp.poll_receive(cx, &mut self.scratch);
        while let Some(to) = self.udp.poll_refusal() {
            self.tcp.handle_udp_refusal(to);
        }
        if received?.is_ready() {
            let now = self.tcp.now();
            let queue_times = self.scratch.queue_times();
            for ((from, payload), queue_time) in self.scratch.iter().zip(queue_times) {
                if self.tcp.handle_udp(now, from, payload) {
                    datagrams.push_queued(from, payload, queue_time);
                }
            }
            // The socket has not registered the waker, and the batch held only probes.
            if datagrams.is_empty() {
                cx.waker().wake_by_ref();
            }
        }
        let result = self.tcp.poll_receive(cx, datagrams);
        self.send_probes(cx);
        result
    }

    fn poll_refusal(&mut self) -> Option<SocketAddr> {
        self.tcp.poll_refusal()
    }

    fn deadline(&self) -> Option<std::time::Instant> {
        let deadlines = [self.udp.deadline(), self.tcp.deadline()];
        deadlines.into_iter().flatten().min()
    }

    fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let result = self.tcp.poll_flush(cx);
        self.send_probes(cx);
        result
    }

    fn set_node(&mut self, advertised: SocketAddr, interval: Duration) {
        self.tcp.set_node(advertised, interval);
    }

    fn detach_from_reactor(&mut self) -> bool {
        let is_udp_detached = self.udp.detach_from_reactor();
        self.tcp.detach_from_reactor() && is_udp_detached
    }

    fn has_segmentation_offload(&self) -> bool {
        self.udp.has_segmentation_offload()
    }

    fn carries_large_datagrams(&self) -> bool {
        self.udp.carries_large_datagrams()
    }

    fn monitor(&self) -> Option<Arc<dyn Monitor>> {
        Some(Arc::new(Both([self.udp.monitor(), self.tcp.monitor()])))
    }
}

#[derive(Debug)]
struct Both([Option<Arc<dyn Monitor>>; 2]);

impl Monitor for Both {
    fn report(&self, stats: &mut TransportStats) {
        for monitor in self.0.iter().flatten() {
            monitor.report(stats);
        }
    }
}
