//! The choice between plaintext and encrypted frames.

#[cfg(feature = "encryption")]
use alloc::vec::Vec;

#[cfg(feature = "encryption")]
use super::encryption::{Addressee, Keyring, SEALED_HEADER_BYTES, SEALED_TRAILER_BYTES, Seal};
use super::frame::{self, ClusterTag, Refused};
#[cfg(feature = "encryption")]
use super::frame::{FRAME_HEADER_BYTES, SEALED_FLAG, check_header};
use crate::base::origin::Origin;

/// Adds and removes frames, both plaintext and encrypted.
#[derive(Debug)]
pub(crate) struct Framing {
    pub(crate) tag: ClusterTag,
    #[cfg(feature = "encryption")]
    pub(crate) keyring: Keyring,
}

/// A body without its frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Opened<'a> {
    pub(crate) body: &'a [u8],
    /// The authenticated metadata, if the frame was encrypted.
    #[cfg(feature = "encryption")]
    pub(crate) seal: Option<Seal>,
}

impl Framing {
    /// Validates a frame and returns its body. An encrypted body is decrypted into `buffer`.
    #[cfg(feature = "encryption")]
    pub(crate) fn open<'a>(
        &self,
        max: usize,
        datagram: &'a [u8],
        buffer: &'a mut Vec<u8>,
    ) -> Result<Opened<'a>, Refused> {
        let flags = check_header(self.tag, max, datagram)?;
        if flags == SEALED_FLAG && !self.keyring.is_empty() {
            let (seal, body) = self.keyring.open(datagram, buffer).ok_or(Refused::Key)?;
            let seal = Some(seal);
            return Ok(Opened { body, seal });
        }
        let body = frame::open(self.tag, max, datagram)?;
        if !self.keyring.accepts_plaintext() {
            return Err(Refused::Plaintext);
        }
        Ok(Opened { body, seal: None })
    }

    /// Validates a frame and returns its body.
    #[cfg(not(feature = "encryption"))]
    pub(crate) fn open<'a>(&self, max: usize, datagram: &'a [u8]) -> Result<Opened<'a>, Refused> {
        frame::open(self.tag, max, datagram).map(|body| Opened { body })
    }

    /// The part of `buffer` that is available for the body.
    pub(crate) fn body<'b>(&self, buffer: &'b mut [u8]) -> &'b mut [u8] {
        #[cfg(feature = "encryption")]
        if self.keyring.seals() {
            let end = buffer.len().saturating_sub(SEALED_TRAILER_BYTES);
            return buffer.get_mut(SEALED_HEADER_BYTES..end).unwrap_or_default();
        }
        frame::body(buffer)
    }

    /// Frames a body of `len` bytes that was written to [`Framing::body`]. `None` if the buffer is
    /// too small. An encrypted frame is bound to the receiver `to`, if known, and has a sequence
    /// number if it is evidence of liveness (`is_liveness_proof`).
    #[cfg_attr(
        not(feature = "encryption"),
        expect(unused_variables, reason = "plaintext is for whoever reads it")
    )]
    pub(crate) fn seal<'b>(
        &mut self,
        buffer: &'b mut [u8],
        len: usize,
        to: Option<Origin>,
        is_liveness_proof: bool,
    ) -> Option<&'b [u8]> {
        #[cfg(feature = "encryption")]
        if self.keyring.seals() {
            *buffer.first_chunk_mut::<FRAME_HEADER_BYTES>()? = self.tag.header(SEALED_FLAG);
            let to = to.map_or(Addressee::ANYBODY, Addressee::of);
            let total = self.keyring.seal(buffer, len, to, is_liveness_proof)?;
            return buffer.get(..total);
        }
        frame::seal(self.tag, buffer, len)
    }
}
