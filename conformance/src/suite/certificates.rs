//! A temporary certificate authority, and one certificate for all nodes on 127.0.0.1.

use std::error::Error;
use std::net::TcpStream;
use std::sync::Arc;
use std::{fs, io};

use gossip_net::TlsFiles;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use rustls::pki_types::PrivateKeyDer;
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use tempfile::TempDir;

#[derive(Debug)]
pub(super) struct Certificates {
    directory: TempDir,
    client: Arc<ClientConfig>,
}

impl Certificates {
    pub(super) fn generate() -> Self {
        Self::try_generate().expect("the test certificates could not be created")
    }

    fn try_generate() -> Result<Self, Box<dyn Error>> {
        let mut authority = CertificateParams::default();
        authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        authority.distinguished_name.push(DnType::CommonName, "CA");
        let authority = CertifiedIssuer::self_signed(authority, generate_key()?)?;
        let key = generate_key()?;
        let node = CertificateParams::new(["127.0.0.1".to_owned()])?.signed_by(&key, &authority)?;

        let mut roots = RootCertStore::empty();
        roots.add(authority.der().clone())?;
        #[allow(deprecated, reason = "the nodes use the same provider")]
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let client = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots)
            .with_client_auth_cert(
                vec![node.der().clone()],
                PrivateKeyDer::Pkcs8(key.serialize_der().into()),
            )?;
        let certificates = Self {
            directory: TempDir::new()?,
            client: Arc::new(client),
        };
        let files = certificates.files();
        fs::write(files.ca, authority.pem())?;
        fs::write(files.cert, node.pem())?;
        fs::write(files.key, key.serialize_pem())?;
        Ok(certificates)
    }

    pub(super) fn files(&self) -> TlsFiles {
        let path = |name| self.directory.path().join(name);
        TlsFiles::new(path("ca.pem"), path("cert.pem"), path("key.pem"))
    }

    pub(super) fn client(
        &self,
        socket: TcpStream,
    ) -> io::Result<StreamOwned<ClientConnection, TcpStream>> {
        let name = socket.peer_addr()?.ip().into();
        let session = ClientConnection::new(Arc::clone(&self.client), name);
        Ok(StreamOwned::new(session.map_err(io::Error::other)?, socket))
    }
}

/// A P-256 key. With P-384, the handshakes of fifty nodes overload a two-core host.
fn generate_key() -> Result<KeyPair, rcgen::Error> {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
}
