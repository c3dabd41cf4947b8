//! Target `phi`: a neighbour whose heartbeats arrive at arbitrary times.

use core::time::Duration;

use gossip_core::{Config, Identity, Instant, Node, PhiModel};

use super::{FEW_SAMPLES, WALL, address};
use crate::bytes::Bytes;
use crate::forge::{self, message};

/// The maximum number of heartbeats per input.
const MAX_HEARTBEATS: usize = 160;
/// The maximum gap between heartbeats. Longer gaps would spend the fuzzer's time on the observer's
/// rounds.
const MAX_GAP: Duration = Duration::from_secs(30);
/// The length of the silence after the last heartbeat.
const FINAL_SILENCE: Duration = Duration::from_mins(2);

/// Target `phi`: for any heartbeat times, phi is finite, non-negative and never falls during
/// silence.
///
/// # Panics
/// If a node panics or phi violates these properties.
pub fn phi(bytes: &[u8]) {
    let mut bytes = Bytes(bytes);
    let model = *bytes.pick(&[PhiModel::StudentT, PhiModel::Normal, PhiModel::Exponential]);
    let window = bytes.byte() % 61 + 4;
    let (mut observer, mut subject) = (node(1, model, window), node(2, model, FEW_SAMPLES));
    let mut clocks = (Instant::ORIGIN, Instant::ORIGIN);
    // Let the two nodes discover each other.
    for _ in 0..3 {
        pass_all(&mut subject, clocks.1, &mut observer, clocks.0);
        pass_all(&mut observer, clocks.0, &mut subject, clocks.1);
    }
    for _ in 0..MAX_HEARTBEATS {
        if bytes.is_empty() {
            break;
        }
        silence(
            &mut observer,
            &mut clocks.0,
            subject.id(),
            bytes.time().min(MAX_GAP),
        );
        clocks.1 = clocks.1.saturating_add(Duration::from_millis(1050));
        subject.handle_timeout(clocks.1);
        let mut buffer = [0; 1400];
        while let Some(datagram) = subject.poll_transmit(clocks.1, &mut buffer) {
            if forge::kind(datagram.payload) == Some(message::HEARTBEAT) {
                observer.handle_datagram(clocks.0, address(2), datagram.payload);
            }
        }
    }
    silence(&mut observer, &mut clocks.0, subject.id(), FINAL_SILENCE);
}

/// Runs the observer without input for `lasts`, and checks phi at every timer.
fn silence(observer: &mut Node, now: &mut Instant, of: gossip_core::NodeId, lasts: Duration) {
    let end = now.saturating_add(lasts);
    let mut last = observer.phi(of).unwrap_or(0.0);
    while *now < end {
        *now = observer
            .poll_timeout()
            .map_or(end, |due| due.min(end))
            .max(*now);
        observer.handle_timeout(*now);
        let mut buffer = [0; 1400];
        while observer.poll_transmit(*now, &mut buffer).is_some() {}
        while observer.poll_event().is_some() {}
        let Some(phi) = observer.phi(of) else { return };
        assert!(phi.is_finite() && phi >= 0.0, "phi is {phi}");
        assert!(phi >= last, "phi fell from {last} to {phi} in silence");
        last = phi;
    }
}

fn pass_all(from: &mut Node, at: Instant, to: &mut Node, there: Instant) {
    let mut buffer = [0; 1400];
    while let Some(datagram) = from.poll_transmit(at, &mut buffer) {
        let sender = if datagram.to == address(1) { 2 } else { 1 };
        to.handle_datagram(there, address(sender), datagram.payload);
    }
}

fn node(number: u16, model: PhiModel, window: u8) -> Node {
    let mut config = Config::lan();
    config.phi_model = model;
    config.window = window;
    config.seeds = vec![address(1), address(2)];
    let identity = Identity::new(&format!("n{number}"), address(number)).expect("a valid identity");
    let mut seed = [7; 32];
    seed[0] = u8::try_from(number).unwrap_or(0);
    Node::new(config, identity, seed, Instant::ORIGIN, WALL).expect("a valid configuration")
}
