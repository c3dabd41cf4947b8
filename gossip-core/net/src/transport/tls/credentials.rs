//! One consistent set of CA bundle, certificate chain and key, validated as a peer would.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::IpAddr;
use std::sync::Arc;

use rustls::client::Resumption;
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::{CertificateDer, DnsName, ServerName, UnixTime};
use rustls::server::NoServerSessionStorage;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::time_provider::TimeProvider;
use rustls::version::TLS13;
use rustls::{ClientConfig, Error, NamedGroup, RootCertStore, ServerConfig};

use super::verifier::{Role, Verifier};
use super::{cause, pem};
use crate::config::tls::{TlsError, TlsFiles};

/// The size limit of a node's chain. rustls accepts handshake messages of up to 64 KiB.
const MAX_CHAIN_BYTES: usize = 32 << 10;

/// The contents of the three files.
pub(super) struct Snapshot {
    ca: pem::Contents,
    cert: pem::Contents,
    key: pem::Contents,
}

impl Snapshot {
    pub(super) fn read(files: &TlsFiles) -> Result<Self, TlsError> {
        Ok(Self {
            ca: pem::read(&files.ca).map_err(|problem| bad_ca(files, problem))?,
            cert: pem::read(&files.cert).map_err(|problem| bad_cert(files, problem))?,
            key: pem::read(&files.key).map_err(|problem| bad_key(files, problem))?,
        })
    }

    /// A hash that detects changes. Timestamps would miss a swapped symlink or a quick rewrite.
    pub(super) fn fingerprint(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        (&*self.ca, &*self.cert, &*self.key).hash(&mut hasher);
        hasher.finish()
    }
}

#[derive(Debug)]
pub(super) struct Credentials {
    pub(super) client: Arc<ClientConfig>,
    pub(super) server: Arc<ServerConfig>,
    pub(super) verifier: Arc<Verifier>,
    pub(super) valid_from: UnixTime,
    pub(super) expires: UnixTime,
    pub(super) fingerprint: u64,
    chain: Vec<CertificateDer<'static>>,
}

impl Credentials {
    pub(super) fn new(
        files: &TlsFiles,
        snapshot: &Snapshot,
        clock: &Arc<dyn TimeProvider>,
    ) -> Result<Self, TlsError> {
        let system = |error: Error| TlsError::System(error.to_string());
        let provider = Arc::new(provider());
        let roots = Arc::new(roots(files, snapshot)?);
        let verifier = Verifier::new(roots.clone(), name(files)?, &provider).map_err(system)?;
        let verifier = Arc::new(verifier);
        let own = certified_key(files, snapshot, &provider)?;

        // A set that this node would reject from a peer would cut it off from the cluster.
        let now = clock.current_time().ok_or(Error::FailedToGetCurrentTime);
        let now = now.map_err(system)?;
        let check = |role| verifier.valid_until(now, role, &own.cert);
        let expires = check(Role::Server).and_then(|_| check(Role::Client));
        let expires = expires.map_err(|error| invalid_cert(files, &error))?;

        let valid_from = verifier.valid_from(&own.cert);

        let chain = own.cert.clone();
        let own = Arc::new(SingleCertAndKey::from(own));
        let mut client =
            ClientConfig::builder_with_details(client_provider().into(), clock.clone())
                .with_protocol_versions(&[&TLS13])
                .map_err(system)?
                .with_root_certificates(roots)
                .with_client_cert_resolver(own.clone());
        let mut server = ServerConfig::builder_with_details(provider, clock.clone())
            .with_protocol_versions(&[&TLS13])
            .map_err(system)?
            .with_client_cert_verifier(verifier.clone())
            .with_cert_resolver(own);
        // A resumed handshake would skip certificate verification.
        client.resumption = Resumption::disabled();
        server.session_storage = Arc::new(NoServerSessionStorage {});
        server.send_tls13_tickets = 0;
        Ok(Self {
            client: Arc::new(client),
            server: Arc::new(server),
            verifier,
            valid_from,
            expires,
            fingerprint: snapshot.fingerprint(),
            chain,
        })
    }

    /// Checks that peers accept the certificate when they dial this node at `ip`.
    pub(super) fn check_address(&self, files: &TlsFiles, ip: IpAddr) -> Result<(), TlsError> {
        let verified = self.verifier.verify_dialled(ip, &self.chain);
        verified.map_err(|error| invalid_cert(files, &error))
    }
}

#[allow(
    deprecated,
    reason = "ring lacks post-quantum key exchange, which the manual states"
)]
pub(super) fn provider() -> CryptoProvider {
    ring::default_provider()
}

/// Offers no P-384 key exchange, which is much slower than X25519. A rustls server chooses P-384
/// whenever it is offered, so listing it last would only add a round trip. This node's server keeps
/// the provider's defaults.
fn client_provider() -> CryptoProvider {
    let mut provider = provider();
    provider
        .kx_groups
        .retain(|group| group.name() != NamedGroup::secp384r1);
    provider
}

fn name(files: &TlsFiles) -> Result<Option<ServerName<'static>>, TlsError> {
    let parse = |name: &String| match DnsName::try_from(name.clone()) {
        Ok(name) => Ok(ServerName::DnsName(name)),
        Err(_) => Err(TlsError::Name(name.clone())),
    };
    files.name.as_ref().map(parse).transpose()
}

fn roots(files: &TlsFiles, snapshot: &Snapshot) -> Result<RootCertStore, TlsError> {
    let bundle = pem::certificates(&snapshot.ca).map_err(|problem| bad_ca(files, problem))?;
    let mut roots = RootCertStore::empty();
    for (number, certificate) in (1..).zip(bundle) {
        roots.add(certificate).map_err(|_| {
            let problem = format!("certificate {number} is damaged; replace or remove it");
            bad_ca(files, problem)
        })?;
    }
    Ok(roots)
}

/// The key and its chain. The key's certificate is moved to the front.
fn certified_key(
    files: &TlsFiles,
    snapshot: &Snapshot,
    provider: &CryptoProvider,
) -> Result<CertifiedKey, TlsError> {
    let chain = pem::certificates(&snapshot.cert).map_err(|problem| bad_cert(files, problem))?;
    if chain.iter().map(|der| der.len()).sum::<usize>() > MAX_CHAIN_BYTES {
        let problem = "the chain exceeds the limit of 32 KiB; keep only this node's certificate \
                       and its intermediates";
        return Err(bad_cert(files, problem));
    }
    let key = pem::key(&snapshot.key).map_err(|problem| bad_key(files, problem))?;
    let key = provider.key_provider.load_private_key(key).map_err(|_| {
        let problem = "the key is damaged or of an unsupported type; use ECDSA P-256 or P-384, \
                       Ed25519, or RSA of 2048 to 4096 bits. An ECDSA key must include its public \
                       part, which Java's keytool omits: add it with `openssl ec -in KEY -out NEW`";
        bad_key(files, problem)
    })?;
    let mut own = CertifiedKey::new(chain, key);
    let mut malformed = None;
    for _ in 0..own.cert.len() {
        match own.keys_match() {
            Ok(()) => return Ok(own),
            Err(Error::InconsistentKeys(_)) => {}
            Err(error) => malformed = malformed.or(Some(error)),
        }
        own.cert.rotate_left(1);
    }
    Err(match malformed {
        Some(error) => invalid_cert(files, &error),
        None => bad_key(
            files,
            "the key does not match the certificate; use the key that it was issued for, and \
             check whether the CA and certificate files are swapped",
        ),
    })
}

fn invalid_cert(files: &TlsFiles, error: &Error) -> TlsError {
    let problem = match error {
        Error::InvalidCertificate(error) => cause::of_certificate(error).1,
        _ => format!("is invalid ({error}); reissue it"),
    };
    bad_cert(files, format!("the certificate {problem}"))
}

fn bad_ca(files: &TlsFiles, problem: impl Into<String>) -> TlsError {
    TlsError::file("CA", &files.ca, problem)
}

fn bad_cert(files: &TlsFiles, problem: impl Into<String>) -> TlsError {
    TlsError::file("certificate", &files.cert, problem)
}

fn bad_key(files: &TlsFiles, problem: impl Into<String>) -> TlsError {
    TlsError::file("key", &files.key, problem)
}
