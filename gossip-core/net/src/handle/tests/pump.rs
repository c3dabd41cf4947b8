//! The event loop's turn over a scripted transport.

use std::io;

use super::*;
use crate::host::turn::pump::*;
use crate::transport::Transport;

type Received = Poll<io::Result<()>>;

/// What the transport does, and what it has been offered.
struct Script {
    send: fn(&Datagrams) -> Poll<io::Result<usize>>,
    receive: Box<dyn FnMut(&mut Datagrams) -> Received + Send>,
    deadline: Option<std::time::Instant>,
    flush: Poll<()>,
    offered: Vec<Vec<u8>>,
}

#[derive(Clone)]
struct Scripted(Arc<Mutex<Script>>);

impl Scripted {
    fn script(&self) -> std::sync::MutexGuard<'_, Script> {
        self.0.lock().unwrap()
    }
}

impl Transport for Scripted {
    fn local_addr(&self) -> io::Result<SocketAddr> {
        Err(ErrorKind::Unsupported.into())
    }
    fn poll_send(&mut self, _: &mut Context<'_>, batch: &Datagrams) -> Poll<io::Result<usize>> {
        let mut script = self.script();
        script.offered.push(batch.get(0).unwrap().1.to_vec());
        (script.send)(batch)
    }
    fn poll_receive(&mut self, _: &mut Context<'_>, batch: &mut Datagrams) -> Received {
        assert!(batch.is_empty());
        (self.script().receive)(batch)
    }
    fn deadline(&self) -> Option<std::time::Instant> {
        self.script().deadline
    }
    fn poll_flush(&mut self, _: &mut Context<'_>) -> Poll<()> {
        self.script().flush
    }
}

/// A joining node, which has one datagram to send in its first turn.
fn pumped() -> (Owner, Scripted, Pump) {
    let (host, _, driver) = joining(None);
    let transport = Scripted(Arc::new(Mutex::new(Script {
        send: |batch| Poll::Ready(Ok(batch.len())),
        receive: Box::new(|_| Poll::Pending),
        deadline: None,
        flush: Poll::Ready(()),
        offered: Vec::new(),
    })));
    let pump = Pump::new(driver, Box::new(transport.clone()));
    (host, transport, pump)
}

fn step(pump: &mut Pump) -> io::Result<Next> {
    pump.turn(&mut Context::from_waker(Waker::noop()))
}

fn timeout(pump: &mut Pump) -> Duration {
    match step(pump).unwrap() {
        Next::Wait(timeout) => timeout.unwrap(),
        Next::Exit => panic!("the loop has exited"),
    }
}

fn stranger() -> SocketAddr {
    ([10, 0, 0, 9], 1).into()
}

#[test]
fn icmp_errors_never_stop_or_spin_the_node() {
    let errors: [fn() -> io::Error; 5] = [
        || io::Error::from_raw_os_error(10052),
        || ErrorKind::ConnectionReset.into(),
        || ErrorKind::ConnectionRefused.into(),
        || ErrorKind::HostUnreachable.into(),
        || ErrorKind::NetworkUnreachable.into(),
    ];
    for error in errors {
        let (host, transport, mut pump) = pumped();
        transport.script().receive = Box::new(move |_| Poll::Ready(Err(error())));
        for pauses in 1..=3 {
            assert!((0..100).any(|_| timeout(&mut pump) == STALL_DELAY));
            assert_eq!(
                handle(&host).faults().receive,
                pauses * u64::from(MAX_RECEIVE_ERRORS)
            );
        }
    }
}

#[test]
fn only_consecutive_receive_errors_mean_that_the_socket_is_lost() {
    let (host, transport, mut pump) = pumped();
    let mut calls = 0;
    transport.script().receive = Box::new(move |batch| {
        calls += 1;
        if calls == MAX_RECEIVE_ERRORS {
            batch.push(stranger(), &[0]);
            return Poll::Ready(Ok(()));
        }
        match calls == 2 * MAX_RECEIVE_ERRORS {
            true => Poll::Pending,
            false => Poll::Ready(Err(ErrorKind::NotConnected.into())),
        }
    });
    let lost = (0..100).find_map(|_| step(&mut pump).err());
    assert_eq!(lost.unwrap().kind(), ErrorKind::NotConnected);
    assert_eq!(
        handle(&host).faults().receive,
        u64::from(3 * MAX_RECEIVE_ERRORS - 2)
    );
}

#[test]
fn a_datagram_is_kept_until_it_is_sent_or_refused() {
    let (host, transport, mut pump) = pumped();
    transport.script().send = |_| Poll::Pending;
    assert!(timeout(&mut pump) > STALL_DELAY);
    transport.script().send = |_| Poll::Ready(Err(ErrorKind::WouldBlock.into()));
    assert_eq!(timeout(&mut pump), STALL_DELAY);
    transport.script().send = |_| Poll::Ready(Err(ErrorKind::Interrupted.into()));
    assert_eq!(timeout(&mut pump), STALL_DELAY);
    assert_eq!(handle(&host).faults().send, 0);
    transport.script().send = |_| Poll::Ready(Err(ErrorKind::PermissionDenied.into()));
    assert!((0..2).all(|_| timeout(&mut pump) > STALL_DELAY));
    let offered = &transport.script().offered;
    assert_eq!((offered.len(), handle(&host).faults().send), (4, 1));
    assert!(offered.iter().all(|payload| *payload == offered[0]));
}

#[test]
fn an_absurd_send_count_neither_panics_nor_spins() {
    let counts: [(fn(&Datagrams) -> _, _); 2] = [
        (|_| Poll::Ready(Ok(0)), 1),
        (|_| Poll::Ready(Ok(usize::MAX)), 0),
    ];
    for (send, faults) in counts {
        let (host, transport, mut pump) = pumped();
        transport.script().send = send;
        assert!((0..2).all(|_| timeout(&mut pump) > STALL_DELAY));
        assert_eq!(
            (
                transport.script().offered.len(),
                handle(&host).faults().send
            ),
            (1, faults)
        );
    }
}

#[test]
fn a_transport_that_is_always_ready_or_always_due_does_not_spin_the_loop() {
    let (_host, transport, mut pump) = pumped();
    transport.script().receive = Box::new(|_| Poll::Ready(Ok(())));
    assert_eq!(timeout(&mut pump), STALL_DELAY);
    transport.script().receive = Box::new(|_| Poll::Ready(Err(ErrorKind::WouldBlock.into())));
    assert_eq!(timeout(&mut pump), STALL_DELAY);
    transport.script().deadline = Some((CLOCK.monotonic)());
    assert_eq!(timeout(&mut pump), MIN_TRANSPORT_WAIT);
}

#[test]
fn replies_are_sent_before_a_burst_has_been_handled() {
    let (_host, transport, mut pump) = pumped();
    let mut is_first = true;
    transport.script().receive = Box::new(move |batch| {
        if !std::mem::take(&mut is_first) {
            return Poll::Pending;
        }
        (0..=RECEIVES_PER_REPLY).for_each(|_| batch.push(stranger(), &[0]));
        Poll::Ready(Ok(()))
    });
    transport.script().send = |_| Poll::Pending;
    step(&mut pump).unwrap();
    assert_eq!(
        transport.script().offered.len(),
        2,
        "within the burst, and after it"
    );
}

#[test]
fn a_flood_is_handled_in_bounded_turns_and_none_of_it_is_lost() {
    let (host, transport, mut pump) = pumped();
    let mut flood = 0..5 * MAX_RECEIVES_PER_TURN;
    transport.script().receive = Box::new(move |batch| {
        flood.by_ref().for_each(|_| batch.push(stranger(), &[0]));
        Poll::Pending
    });
    for turns in 1..=5 {
        assert_eq!(timeout(&mut pump), Duration::ZERO);
        let received = host.read(|node| node.metrics().datagrams_in);
        assert_eq!(
            received,
            u64::try_from(turns * MAX_RECEIVES_PER_TURN).unwrap()
        );
    }
    assert!(timeout(&mut pump) > STALL_DELAY);
}

/// A node that has left while its transport takes nothing.
fn left_while_blocked() -> (Owner, Scripted, Pump) {
    let (host, transport, mut pump) = pumped();
    transport.script().send = |_| Poll::Pending;
    transport.script().flush = Poll::Pending;
    timeout(&mut pump);
    host.command(Command::Leave).unwrap();
    let mut wait = Duration::ZERO;
    while host.read(Node::standing) != gossip_core::Standing::Left {
        ELAPSED.set(ELAPSED.get() + wait);
        wait = timeout(&mut pump);
    }
    (host, transport, pump)
}

#[test]
fn a_node_that_has_left_exits_when_its_datagrams_are_flushed() {
    let (_host, transport, mut pump) = left_while_blocked();
    transport.script().flush = Poll::Ready(());
    assert_eq!(timeout(&mut pump), FINAL_FLUSH_TIMEOUT);
    transport.script().send = |batch| Poll::Ready(Ok(batch.len()));
    transport.script().flush = Poll::Pending;
    assert_eq!(timeout(&mut pump), FINAL_FLUSH_TIMEOUT);
    transport.script().flush = Poll::Ready(());
    assert_eq!(step(&mut pump).unwrap(), Next::Exit);
}

#[test]
fn the_final_flush_is_bounded() {
    let (_host, _transport, mut pump) = left_while_blocked();
    assert_eq!(timeout(&mut pump), FINAL_FLUSH_TIMEOUT);
    ELAPSED.set(ELAPSED.get() + FINAL_FLUSH_TIMEOUT);
    assert_eq!(step(&mut pump).unwrap(), Next::Exit);
}
