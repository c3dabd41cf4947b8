//! Parses the output of `tcpdump -x`: a summary line per packet, followed by a hex dump that starts
//! at the IP header.

/// The length of the largest IP packet: an IPv6 header and a full payload.
pub(crate) const MAX_PACKET_BYTES: usize = 40 + 65_535;

/// The length of a UDP header.
const UDP_HEADER_BYTES: usize = 8;

/// The IP protocol number of UDP.
const IP_PROTOCOL_UDP: u8 = 17;

/// The hex digits of a dump line such as `0x0010:  7f00 0001  ....`, or `None` for other lines.
pub(crate) fn digits(line: &str) -> Option<&str> {
    let (_, rest) = line.trim_start().strip_prefix("0x")?.split_once(':')?;
    // With -X, an ASCII column follows.
    rest.trim_start().split("  ").next()
}

/// The UDP payload of an IP packet, or `None` if the packet is incomplete or not UDP.
pub(crate) fn payload(packet: &[u8]) -> Option<&[u8]> {
    let number = |at: usize| {
        let bytes = packet.get(at..at + 2)?.try_into().ok()?;
        Some(usize::from(u16::from_be_bytes(bytes)))
    };
    let first = *packet.first()?;
    let (header, length, carries) = match first >> 4 {
        4 => (4 * usize::from(first & 15), number(2)?, packet.get(9)?),
        6 => (40, 40 + number(4)?, packet.get(6)?),
        _ => return None,
    };
    let payload = packet.get(header + UDP_HEADER_BYTES..length)?;
    (*carries == IP_PROTOCOL_UDP).then_some(payload)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hex_digits_exclude_the_offset_and_ascii_columns() {
        let line = "\t0x0010:  7f00 0001 1f0a  ......";
        assert_eq!(digits(line), Some("7f00 0001 1f0a"));
        assert_eq!(digits("0x0010:  7f00 00"), Some("7f00 00"));
        assert_eq!(
            digits("01:35:00.1 IP 10.0.0.1.7946 > 10.0.0.2.7946: UDP"),
            None
        );
        assert_eq!(digits("0011ff"), None);
    }

    #[test]
    fn payload_requires_a_complete_packet() {
        let mut four = [&[0x45, 0, 0, 31][..], &[0; 16], &[0; 8], b"abc"].concat();
        let mut six = [&[0x60, 0, 0, 0, 0, 11][..], &[0; 34], &[0; 8], b"abc"].concat();
        assert_eq!(payload(&four), None, "it is not UDP");
        (four[9], six[6]) = (17, 17);
        for packet in [four, six] {
            assert_eq!(payload(&packet), Some(&b"abc"[..]));
            let (_, cut) = packet.split_last().unwrap();
            assert_eq!(payload(cut), None);
        }
        assert_eq!(payload(&[]), None);
        assert_eq!(payload(&[0xff; 100]), None);
    }
}
