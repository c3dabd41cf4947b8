//! The statistics of a UDP socket.

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::net::UdpSocket;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use socket2::SockRef;

use crate::transport::{Monitor, TransportStats};

/// Holds no descriptor, because a handle may outlive the node and must not keep its port.
#[derive(Debug)]
pub(super) struct UdpMonitor {
    receive_buffer: Option<u64>,
    /// The kernel's table that lists the socket, and the socket's inode in it.
    entry: Option<(&'static str, u64)>,
    send_offload: Arc<AtomicBool>,
    receive_offload: bool,
}

impl UdpMonitor {
    pub(super) fn new(
        socket: &UdpSocket,
        send_offload: Arc<AtomicBool>,
        receive_offload: bool,
    ) -> Self {
        let size = SockRef::from(socket).recv_buffer_size().ok();
        Self {
            receive_buffer: size.and_then(|size| size.try_into().ok()),
            entry: table_entry(socket),
            send_offload,
            receive_offload,
        }
    }
}

impl Monitor for UdpMonitor {
    fn report(&self, stats: &mut TransportStats) {
        stats.receive_buffer = self.receive_buffer;
        stats.send_offload = self.send_offload.load(Relaxed);
        stats.receive_offload = self.receive_offload;
        stats.kernel_drops = self.entry.and_then(|(table, inode)| {
            let lines = BufReader::new(File::open(table).ok()?).lines();
            lines
                .map_while(Result::ok)
                .find_map(|line| drops(&line, inode))
        });
    }
}

/// The `drops` column of a line of `/proc/net/udp`, if the line describes `inode`.
fn drops(line: &str, inode: u64) -> Option<u64> {
    let mut columns = line.split_ascii_whitespace();
    let is_match = columns.nth(9)?.parse() == Ok(inode);
    columns.nth(2).filter(|_| is_match)?.parse().ok()
}

#[cfg(target_os = "linux")]
fn table_entry(socket: &UdpSocket) -> Option<(&'static str, u64)> {
    use std::os::fd::OwnedFd;
    use std::os::unix::fs::MetadataExt;

    // A service with systemd's `ProcSubset=pid` has no `/proc/net`.
    let table = match socket.local_addr().ok()?.is_ipv6() {
        true => "/proc/self/net/udp6",
        false => "/proc/self/net/udp",
    };
    let file = File::from(OwnedFd::from(socket.try_clone().ok()?));
    Some((table, file.metadata().ok()?.ino()))
}

#[cfg(not(target_os = "linux"))]
fn table_entry(_: &UdpSocket) -> Option<(&'static str, u64)> {
    None
}
