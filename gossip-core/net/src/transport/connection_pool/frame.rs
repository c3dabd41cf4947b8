//! The stream format: a preamble, then frames of `kind (1) | length (3) | body`, with little-endian
//! numbers.

use std::fmt;
use std::net::{Ipv6Addr, SocketAddr};

/// The first bytes that either side of a plaintext stream sends.
pub(crate) const STREAM_MAGIC: [u8; 4] = *b"GSPS";
/// The maximum length of a datagram on a stream, in bytes.
pub const MAX_PAYLOAD_BYTES: usize = 65_535;
const STREAM_VERSION: u8 = 1;
const PREAMBLE_BYTES: usize = 48;
const STREAM_HEADER_BYTES: usize = 4;
/// The preamble flag of a node that also receives UDP and answers UDP probes.
const HAS_UDP_FLAG: u8 = 1;

const DATAGRAM_FRAME: u8 = 0;
const PING_FRAME: u8 = 1;
const PONG_FRAME: u8 = 2;
const CLOSE_FRAME: u8 = 3;

/// Why the bytes of a stream were rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StreamError {
    /// The stream starts with a TLS record.
    Tls,
    /// The stream starts with an HTTP request or response.
    Http,
    /// The stream belongs to some other protocol.
    Foreign,
    /// The preamble has this unsupported version.
    Version(u8),
    /// A frame announces this length, which exceeds [`MAX_PAYLOAD_BYTES`].
    Oversized(usize),
    /// A frame has an unknown kind, or a length that its kind does not allow.
    Malformed,
}

impl fmt::Display for StreamError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tls => f.write_str(
                "the peer uses TLS but this node does not; configure TLS on both or on neither",
            ),
            Self::Http => f.write_str("the peer uses HTTP, but this port carries gossip traffic"),
            Self::Foreign => f.write_str("the peer is not a gossip node; check the address"),
            Self::Version(version) => write!(
                f,
                "the peer uses stream version {version}, but this node supports only version \
                 {STREAM_VERSION}; upgrade the older node"
            ),
            Self::Oversized(len) => write!(
                f,
                "the peer sent a frame of {len} bytes; the limit is {MAX_PAYLOAD_BYTES}"
            ),
            Self::Malformed => f.write_str("the peer sent a malformed frame"),
        }
    }
}

impl core::error::Error for StreamError {}

/// The first message in each direction. Nothing in it is authenticated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Preamble {
    /// Flag bits. Unknown bits are ignored.
    pub flags: u8,
    /// A random number that changes when the sender restarts.
    pub instance: u64,
    /// The address that the sender advertises.
    pub address: SocketAddr,
    /// A ticket with which the receiver can later prove that it listens at the dialled address, or
    /// zero.
    pub issued: u64,
    /// A ticket that the receiver issued to the sender earlier, or zero.
    pub presented: u64,
}

impl Preamble {
    pub(super) const fn new(address: SocketAddr, instance: u64) -> Self {
        Self {
            flags: 0,
            instance,
            address,
            issued: 0,
            presented: 0,
        }
    }

    pub(super) const fn with_udp(mut self) -> Self {
        self.flags |= HAS_UDP_FLAG;
        self
    }

    pub(super) const fn has_udp(&self) -> bool {
        self.flags & HAS_UDP_FLAG != 0
    }

    /// Decodes the start of a stream. Fails as soon as the magic number or the version is wrong.
    fn decode(bytes: &[u8]) -> Result<Option<Self>, StreamError> {
        let Some((magic, rest)) = bytes.split_first_chunk::<4>() else {
            return Ok(None);
        };
        match (magic, rest) {
            (&STREAM_MAGIC, []) => Ok(None),
            (&STREAM_MAGIC, [STREAM_VERSION, fields @ ..]) => Ok(Self::decode_fields(fields)),
            (&STREAM_MAGIC, [version, ..]) => Err(StreamError::Version(*version)),
            // An alert or a handshake record.
            ([0x15 | 0x16, 3, ..], _) => Err(StreamError::Tls),
            (
                b"GET " | b"HEAD" | b"POST" | b"PUT " | b"DELE" | b"OPTI" | b"PATC" | b"CONN"
                | b"PRI " | b"HTTP",
                _,
            ) => Err(StreamError::Http),
            _ => Err(StreamError::Foreign),
        }
    }

    fn decode_fields(bytes: &[u8]) -> Option<Self> {
        let (flags, bytes) = bytes.split_first()?;
        let (instance, bytes) = bytes.split_first_chunk()?;
        let (address, bytes) = bytes.split_first_chunk()?;
        let (issued, bytes) = bytes.split_first_chunk()?;
        Some(Self {
            flags: *flags,
            instance: u64::from_le_bytes(*instance),
            address: address_from_bytes(*address),
            issued: u64::from_le_bytes(*issued),
            presented: u64::from_le_bytes(*bytes.first_chunk()?),
        })
    }
}

/// An IPv6 or IPv4-mapped address, followed by the port.
pub(super) fn address_to_bytes(address: SocketAddr) -> [u8; 18] {
    let ip = match address {
        SocketAddr::V4(address) => address.ip().to_ipv6_mapped(),
        SocketAddr::V6(address) => *address.ip(),
    };
    let mut bytes = [0; 18];
    let [octets @ .., low, high] = &mut bytes;
    *octets = ip.octets();
    [*low, *high] = address.port().to_le_bytes();
    bytes
}

pub(super) fn address_from_bytes([octets @ .., low, high]: [u8; 18]) -> SocketAddr {
    let ip = Ipv6Addr::from(octets).to_canonical();
    SocketAddr::new(ip, u16::from_le_bytes([low, high]))
}

/// One unit of a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Frame<'a> {
    /// The start of the stream.
    Preamble(Preamble),
    /// A datagram of the gossip protocol.
    Datagram(&'a [u8]),
    /// A request to echo this number.
    Ping(u64),
    /// The number of the latest ping that has been read.
    Pong(u64),
    /// No more datagrams or pings follow.
    Close,
}

impl<'a> Frame<'a> {
    /// Appends the encoded frame. A datagram above [`MAX_PAYLOAD_BYTES`] appends nothing.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let mut append = |kind: u8, body: &[u8]| {
            if let Ok([low, high]) = u16::try_from(body.len()).map(u16::to_le_bytes) {
                out.extend_from_slice(&[kind, low, high, 0]);
                out.extend_from_slice(body);
            }
        };
        match self {
            Self::Datagram(payload) => append(DATAGRAM_FRAME, payload),
            Self::Ping(number) => append(PING_FRAME, &number.to_le_bytes()),
            Self::Pong(number) => append(PONG_FRAME, &number.to_le_bytes()),
            Self::Close => append(CLOSE_FRAME, &[]),
            Self::Preamble(preamble) => {
                out.extend_from_slice(&STREAM_MAGIC);
                out.extend_from_slice(&[STREAM_VERSION, preamble.flags]);
                out.extend_from_slice(&preamble.instance.to_le_bytes());
                out.extend_from_slice(&address_to_bytes(preamble.address));
                out.extend_from_slice(&preamble.issued.to_le_bytes());
                out.extend_from_slice(&preamble.presented.to_le_bytes());
            }
        }
    }

    /// Decodes the frame at the start of `bytes`. Fails as soon as its header is invalid.
    fn decode(bytes: &'a [u8]) -> Result<Decoded<'a>, StreamError> {
        let Some((&[kind, low, middle, high], rest)) = bytes.split_first_chunk() else {
            return Ok((None, STREAM_HEADER_BYTES));
        };
        let len = usize::try_from(u32::from_le_bytes([low, middle, high, 0])).unwrap_or(usize::MAX);
        let number = || rest.first_chunk().copied().map(u64::from_le_bytes);
        let frame = match (kind, len) {
            _ if len > MAX_PAYLOAD_BYTES => return Err(StreamError::Oversized(len)),
            (DATAGRAM_FRAME, _) => rest.get(..len).map(Self::Datagram),
            (PING_FRAME, 8) => number().map(Self::Ping),
            (PONG_FRAME, 8) => number().map(Self::Pong),
            (CLOSE_FRAME, 0) => Some(Self::Close),
            _ => return Err(StreamError::Malformed),
        };
        Ok((frame, len.saturating_add(STREAM_HEADER_BYTES)))
    }
}

/// A frame, if it is complete, and its length as far as that is known.
type Decoded<'a> = (Option<Frame<'a>>, usize);

/// The preamble of a `tcp` node that advertises this address and has no tickets.
#[must_use]
pub fn preamble(advertised: SocketAddr) -> Vec<u8> {
    let mut out = Vec::new();
    Frame::Preamble(Preamble::new(advertised, 0)).encode(&mut out);
    out
}

/// Appends a datagram frame. A payload above [`MAX_PAYLOAD_BYTES`] appends nothing.
pub fn encode_datagram(payload: &[u8], out: &mut Vec<u8>) {
    Frame::Datagram(payload).encode(out);
}

/// An incremental decoder. It buffers at most one incomplete frame, and copies no others.
#[derive(Debug, Default)]
pub struct Decoder {
    partial: Vec<u8>,
    has_preamble: bool,
    error: Option<StreamError>,
}

impl Decoder {
    /// Consumes the next bytes of the stream, and passes each completed frame to `on_frame`.
    ///
    /// # Errors
    /// The first violation of the format. Every later call returns it again.
    pub fn decode(
        &mut self,
        bytes: &[u8],
        on_frame: impl FnMut(Frame<'_>),
    ) -> Result<(), StreamError> {
        if self.error.is_none() {
            self.error = self.consume(bytes, on_frame).err();
        }
        self.error.map_or(Ok(()), Err)
    }

    /// The number of buffered bytes of an incomplete frame.
    #[must_use]
    pub const fn buffered(&self) -> usize {
        self.partial.len()
    }

    fn consume(
        &mut self,
        mut bytes: &[u8],
        mut on_frame: impl FnMut(Frame<'_>),
    ) -> Result<(), StreamError> {
        loop {
            let is_buffered = !self.partial.is_empty();
            let input = if is_buffered { &self.partial } else { bytes };
            let (frame, len) = match self.has_preamble {
                true => Frame::decode(input)?,
                false => (
                    Preamble::decode(input)?.map(Frame::Preamble),
                    PREAMBLE_BYTES,
                ),
            };
            if let Some(frame) = frame {
                on_frame(frame);
                self.has_preamble = true;
                match is_buffered {
                    true => self.partial.clear(),
                    false => bytes = bytes.get(len..).unwrap_or_default(),
                }
            } else if bytes.is_empty() {
                return Ok(());
            } else {
                let missing = len.saturating_sub(self.partial.len());
                let (taken, rest) = bytes.split_at(missing.min(bytes.len()));
                self.partial.extend_from_slice(taken);
                bytes = rest;
            }
        }
    }
}
