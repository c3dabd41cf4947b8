//! Puts input before timers after the process was suspended.
//!
//! A suspension interrupts tokio's wait for I/O, and tokio then fires timers without polling the
//! sockets again. The node would miss the heartbeats that are already in its socket.

use std::mem::replace;
use std::pin::pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::task::yield_now;
use tokio::time::Sleep;

/// A timer that is later than this may have been delayed by a suspension.
const MAX_TIMER_LAG: Duration = Duration::from_millis(10);

/// Defers a late turn until tokio has polled the sockets.
#[derive(Debug, Default)]
pub(super) struct Gate {
    was_late: bool,
}

impl Gate {
    pub(super) fn poll(&mut self, cx: &mut Context<'_>, timer: Option<&Sleep>) -> Poll<()> {
        let is_late = timer.is_some_and(|it| it.deadline().elapsed() > MAX_TIMER_LAG);
        // Consecutive late turns indicate a busy runtime, where deferring would add to the lag.
        if replace(&mut self.was_late, is_late) || !is_late {
            return Poll::Ready(());
        }
        // Unlike a plain wake-up, this one follows the next poll of the I/O driver.
        pin!(yield_now()).poll(cx)
    }
}

// Other systems deliver loopback datagrams asynchronously.
#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::future::poll_fn;

    use super::*;

    #[test]
    fn a_late_turn_sees_the_datagrams_that_have_arrived() {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        runtime.enable_all().build().unwrap().block_on(async {
            let socket = tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();
            let peer = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
            peer.send_to(b"x", socket.local_addr().unwrap()).unwrap();
            socket2::SockRef::from(&socket)
                .set_nonblocking(false)
                .unwrap();
            socket2::SockRef::from(&socket).peek_sender().unwrap();
            assert!(socket.try_recv(&mut [0]).is_err(), "tokio has not noticed");
            let timer = tokio::time::sleep_until(tokio::time::Instant::now() - 2 * MAX_TIMER_LAG);
            let mut gate = Gate::default();
            poll_fn(|cx| gate.poll(cx, Some(&timer))).await;
            assert_eq!(socket.try_recv(&mut [0]).unwrap(), 1);
        });
    }
}
