//! Sending, with segmentation offload where it works.

use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use quinn_udp::{Transmit, UdpSocketState};
use socket2::Socket;

use super::error_queue::ErrorQueue;
use crate::transport::Datagrams;

/// A segmented send must fit one IP packet, with the headers of either IP version.
const MAX_SEGMENTED_BYTES: usize = 65_000;

/// The datagrams that are sent singly after a segmented send has failed. The cause may be one
/// destination's route, so offload is tried again afterwards.
const OFFLOAD_PAUSE_DATAGRAMS: u32 = 1024;

#[derive(Debug)]
pub(super) struct Sender {
    offload: Option<Arc<UdpSocketState>>,
    /// Read once, because `quinn-udp` lowers its own limit for good after any failure.
    max_segments: usize,
    /// The datagrams left to send singly.
    pause: u32,
    /// Whether offload is available and its latest use has succeeded.
    is_offloading: Arc<AtomicBool>,
}

impl Sender {
    pub(super) fn new(offload: Option<Arc<UdpSocketState>>) -> Self {
        let max_segments = offload.as_ref().map_or(1, |state| state.max_gso_segments());
        Self {
            offload,
            max_segments,
            pause: 0,
            is_offloading: Arc::new(AtomicBool::new(max_segments > 1)),
        }
    }

    /// Whether the next send may be segmented.
    pub(super) const fn is_offloading(&self) -> bool {
        self.max_segments > 1 && self.pause == 0
    }

    pub(super) fn offload_flag(&self) -> Arc<AtomicBool> {
        Arc::clone(&self.is_offloading)
    }

    #[cfg(test)]
    pub(super) const fn set_max_segments(&mut self, count: usize) {
        self.max_segments = count;
    }

    /// Sends the first datagram, and as many more as fit the same call. Returns their number.
    pub(super) fn send(
        &mut self,
        socket: &Socket,
        errors: &mut ErrorQueue,
        datagrams: &Datagrams,
    ) -> io::Result<usize> {
        let Some((to, first)) = datagrams.get(0) else {
            return Ok(0);
        };
        if let Some(offload) = self.offload.as_ref().filter(|_| self.pause == 0)
            && let count @ 2.. = segment_count(datagrams, self.max_segments)
            && let Some(contents) = datagrams.payloads(0..count)
        {
            let transmit = Transmit {
                destination: to,
                ecn: None,
                contents,
                segment_size: Some(first.len()),
                src_ip: None,
            };
            match errors.send(socket, || offload.try_send(socket.into(), &transmit)) {
                Ok(()) => {
                    self.is_offloading.store(true, Relaxed);
                    return Ok(count);
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Err(error),
                // The driver may lack offload, or the segments may exceed the MTU. If a plain send
                // fails too, offload is not the cause.
                Err(_) => {
                    errors.send(socket, || socket.send_to(first, &to.into()))?;
                    self.pause = OFFLOAD_PAUSE_DATAGRAMS;
                    self.is_offloading.store(false, Relaxed);
                    return Ok(1);
                }
            }
        }
        errors.send(socket, || socket.send_to(first, &to.into()))?;
        self.pause = self.pause.saturating_sub(1);
        Ok(1)
    }
}

/// The number of datagrams at the front that can be the segments of one send: they have one
/// destination and one size, except that the last may be shorter.
fn segment_count(datagrams: &Datagrams, max_segments: usize) -> usize {
    let Some((destination, size)) = datagrams.get(0).map(|(to, first)| (to, first.len())) else {
        return 0;
    };
    let limit = max_segments.min(MAX_SEGMENTED_BYTES / size.max(1));
    let mut previous = size;
    let fits = |(to, payload): &(_, &[u8])| {
        let follows_full_segment = std::mem::replace(&mut previous, payload.len()) == size;
        follows_full_segment && *to == destination && (1..=size).contains(&payload.len())
    };
    datagrams.iter().take(limit).take_while(fits).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn segments_share_a_destination_and_a_size_except_for_a_shorter_last_one() {
        let count = |datagrams: &[(u16, usize)]| {
            let mut batch = Datagrams::new();
            for &(port, size) in datagrams {
                batch.push(([127, 0, 0, 1], port).into(), &vec![0; size]);
            }
            segment_count(&batch, 64)
        };
        assert_eq!(count(&[(1, 9), (1, 9), (1, 5), (1, 5)]), 3);
        assert_eq!(count(&[(1, 9), (1, 9), (2, 9)]), 2);
        assert_eq!(count(&[(1, 5), (1, 9)]), 1);
        assert_eq!(count(&[(1, 5), (1, 0)]), 1);
        assert_eq!(count(&[(1, 0), (1, 0)]), 0);
        assert_eq!(count(&[(1, 10); 100]), 64);
        assert_eq!(count(&[(1, 1400); 100]), 46);
    }
}
