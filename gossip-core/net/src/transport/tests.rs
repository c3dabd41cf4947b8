//! The queue times that the built-in transports report, on loopback.

use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::thread;
use std::time::{Duration, Instant};

use super::auto::Auto;
use super::builtin::{Sockets, bind};
use super::detached::NoReactor;
use super::tcp::Tcp;
use super::tls::Tls;
use super::udp::Udp;
use super::{Datagrams, Transport, TransportKind};
use crate::address::mapping::AddressMap;
use crate::config::settings::Config;
use crate::reactor::Reactor;

const STALL: Duration = Duration::from_millis(20);
const LIMIT: Duration = Duration::from_secs(30);

pub(super) fn config(kind: TransportKind) -> Config {
    let mut config = Config::new("a", "127.0.0.1:0".parse().unwrap());
    config.transport = kind;
    config
}

fn open(config: &Config, tls: Option<Tls>) -> Box<dyn Transport> {
    let reactor: Arc<dyn Reactor> = Arc::new(NoReactor);
    let sockets = bind(config, None).unwrap();
    let addresses = AddressMap::new(sockets.local_addr().unwrap());
    let udp = |socket| Udp::new(socket, config, &NoReactor).unwrap();
    let tcp = |listener| Tcp::new(listener, config, addresses, tls, &reactor).unwrap();
    let mut transport: Box<dyn Transport> = match sockets {
        Sockets::Udp(socket) => Box::new(udp(socket)),
        Sockets::Tcp(listener) => Box::new(tcp(listener)),
        Sockets::Auto(socket, listener) => Box::new(Auto::new(udp(socket), tcp(listener))),
    };
    // It then tries every connection in each turn, without waiting for a waker.
    assert!(transport.detach_from_reactor());
    transport
}

fn receive(transport: &mut dyn Transport) -> Datagrams {
    let mut batch = Datagrams::new();
    let cx = &mut Context::from_waker(Waker::noop());
    if let Poll::Ready(result) = transport.poll_receive(cx, &mut batch) {
        result.unwrap();
    }
    batch
}

/// Sends a datagram while the receiver stalls. Returns the time that it is reported to have waited,
/// which must not exceed the time since it was sent.
fn reported_wait(from: &mut dyn Transport, to: &mut dyn Transport, stall: Duration) -> Duration {
    let mut batch = Datagrams::new();
    batch.push(to.local_addr().unwrap(), b"request");
    let sent_at = Instant::now();
    let sent = from.poll_send(&mut Context::from_waker(Waker::noop()), &batch);
    assert_eq!(sent.map(Result::unwrap), Poll::Ready(1));
    thread::sleep(stall);
    loop {
        if let Some(queue_time) = receive(to).queue_times().next() {
            let reported = *queue_time
                .within(|| Duration::ZERO..=Duration::ZERO)
                .start();
            assert!(reported <= sent_at.elapsed(), "{reported:?}");
            return reported;
        }
        assert!(sent_at.elapsed() < LIMIT, "the datagram is lost");
        receive(from);
    }
}

/// Checks both directions, because one end of a connection has dialled and the other accepted.
pub(super) fn assert_reports_stalls(config: &Config, tls: Option<Tls>) {
    let mut a = open(config, tls.clone());
    let mut b = open(config, tls);
    for _ in 0..2 {
        // A handshake delays the first datagram, and Linux turns timestamps on in the background.
        let is_reported = (0..100).any(|_| reported_wait(&mut *a, &mut *b, STALL) >= STALL / 2);
        assert!(is_reported, "the stall is never reported");
        // A fresh datagram inherits neither the earlier wait nor the idle time.
        thread::sleep(STALL);
        reported_wait(&mut *a, &mut *b, Duration::ZERO);
        std::mem::swap(&mut a, &mut b);
    }
}

#[test]
fn udp_reports_a_stall_with_and_without_offload() {
    for has_offload in [true, false] {
        let mut config = config(TransportKind::Udp);
        config.udp_offload = has_offload;
        assert_reports_stalls(&config, None);
    }
}

#[test]
fn tcp_reports_a_stall() {
    assert_reports_stalls(&config(TransportKind::Tcp), None);
}

#[test]
fn auto_reports_a_stall() {
    assert_reports_stalls(&config(TransportKind::Auto), None);
}
