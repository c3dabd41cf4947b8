//! Verifies certificate chains and names, in handshakes and again for established connections.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore,
    SignatureScheme,
};

/// The side of a connection that presents a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    Client,
    Server,
}

/// The trusted CAs and the cluster-wide name.
#[derive(Debug)]
pub(super) struct Verifier {
    roots: Arc<RootCertStore>,
    algorithms: WebPkiSupportedAlgorithms,
    clients: Arc<dyn ClientCertVerifier>,
    name: Option<ServerName<'static>>,
}

impl Verifier {
    pub(super) fn new(
        roots: Arc<RootCertStore>,
        name: Option<ServerName<'static>>,
        provider: &Arc<CryptoProvider>,
    ) -> Result<Self, Error> {
        let clients = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider.clone());
        Ok(Self {
            roots,
            algorithms: provider.signature_verification_algorithms,
            clients: clients.build().map_err(|e| Error::General(e.to_string()))?,
            name,
        })
    }

    /// The name that a node dialled at `ip` must carry.
    pub(super) fn server_name(&self, ip: IpAddr) -> ServerName<'static> {
        let name = self.name.clone();
        name.unwrap_or_else(|| ip.to_canonical().into())
    }

    /// Verifies the name of a chain as a peer that dials `ip` does.
    pub(super) fn verify_dialled(
        &self,
        ip: IpAddr,
        chain: &[CertificateDer<'_>],
    ) -> Result<(), Error> {
        let leaf = chain.first().ok_or(Error::NoCertificatesPresented)?;
        verify_server_name(&ParsedCertificate::try_from(leaf)?, &self.server_name(ip))
    }

    /// Verifies a chain and the cluster-wide name. Returns the last second at which it is valid.
    pub(super) fn valid_until(
        &self,
        now: UnixTime,
        role: Role,
        chain: &[CertificateDer<'_>],
    ) -> Result<UnixTime, Error> {
        let (leaf, rest) = chain.split_first().ok_or(Error::NoCertificatesPresented)?;
        self.verify(now, role, leaf, rest)?;
        // rustls exposes an expiry only in an error. Stepping back from the far future finds the
        // earliest one on the path in use, and ignores surplus certificates in the chain.
        let mut until = UnixTime::since_unix_epoch(Duration::MAX);
        while let Err(error) = self.verify(until, role, leaf, rest) {
            match error {
                Error::InvalidCertificate(CertificateError::ExpiredContext {
                    not_after, ..
                }) if (now..until).contains(&not_after) => until = not_after,
                // Another path fails for another reason, so the chain is checked again soon.
                _ => return Ok(now),
            }
        }
        Ok(until)
    }

    /// The first second at which the first certificate of a chain is valid.
    pub(super) fn valid_from(&self, chain: &[CertificateDer<'_>]) -> UnixTime {
        let epoch = UnixTime::since_unix_epoch(Duration::ZERO);
        match self.valid_until(epoch, Role::Server, chain) {
            Err(Error::InvalidCertificate(CertificateError::NotValidYetContext {
                not_before,
                ..
            })) => not_before,
            _ => epoch,
        }
    }

    fn verify(
        &self,
        now: UnixTime,
        role: Role,
        leaf: &CertificateDer<'_>,
        rest: &[CertificateDer<'_>],
    ) -> Result<(), Error> {
        let parsed = ParsedCertificate::try_from(leaf)?;
        match role {
            Role::Client => {
                self.clients.verify_client_cert(leaf, rest, now)?;
            }
            Role::Server => {
                let all = self.algorithms.all;
                verify_server_cert_signed_by_trust_anchor(&parsed, &self.roots, rest, now, all)?;
            }
        }
        let name = self.name.as_ref();
        name.map_or(Ok(()), |name| verify_server_name(&parsed, name))
    }
}

/// The standard verification of clients, plus the cluster-wide name. Without the name, any holder
/// of a certificate from a shared CA could join.
impl ClientCertVerifier for Verifier {
    /// None, because a node has only one certificate, and a large bundle would not fit.
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        rest: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.verify(now, Role::Client, leaf, rest)?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.clients.verify_tls12_signature(message, cert, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.clients.verify_tls13_signature(message, cert, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.clients.supported_verify_schemes()
    }
}
