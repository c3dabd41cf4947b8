//! The uninhabited types of a build without the `tls` feature.

use std::io::{self, Read, Write};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use crate::config::tls::{TlsError, TlsFiles, TlsStatus};

#[derive(Debug)]
pub(super) enum Shared {}

impl Shared {
    pub(super) fn start(_: &TlsFiles, _: &str) -> Result<Arc<Self>, TlsError> {
        Err(TlsError::Unsupported)
    }

    pub(super) fn covers(&self, _: IpAddr) -> bool {
        match *self {}
    }

    pub(super) fn set_advertised(&self, _: IpAddr) -> Result<(), TlsError> {
        match *self {}
    }

    pub(super) fn reload(&self) -> Result<bool, TlsError> {
        match *self {}
    }

    pub(super) fn status(&self) -> TlsStatus {
        match *self {}
    }
}

#[derive(Debug)]
pub(crate) enum Session {}

impl Session {
    pub(super) fn connect(shared: &Shared, _: SocketAddr) -> io::Result<Self> {
        match *shared {}
    }

    pub(super) fn accept(shared: &Shared, _: SocketAddr) -> io::Result<Self> {
        match *shared {}
    }

    pub(crate) fn read(&mut self, _: &mut (impl Read + Write), _: &mut [u8]) -> io::Result<usize> {
        match *self {}
    }

    pub(crate) fn write(&mut self, _: &mut (impl Read + Write), _: &[u8]) -> io::Result<usize> {
        match *self {}
    }

    pub(crate) fn flush(&mut self, _: &mut (impl Read + Write)) -> io::Result<()> {
        match *self {}
    }

    pub(crate) fn wants_write(&self) -> bool {
        match *self {}
    }

    pub(crate) fn close(&mut self, _: &mut (impl Read + Write)) {
        match *self {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_build_without_tls_refuses_the_settings() {
        let started = Shared::start(&TlsFiles::new("ca.pem", "cert.pem", "key.pem"), "a");
        assert_eq!(started.unwrap_err(), TlsError::Unsupported);
    }
}
