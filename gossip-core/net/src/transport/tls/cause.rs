//! Turns rustls errors into a cause and a message with the remedy.

use gossip_core::logging::escape;
use rustls::pki_types::UnixTime;
use rustls::{AlertDescription, CertificateError, Error, InvalidMessage};

use crate::config::tls::TlsCause;

/// The limit on text from a peer in a message, in characters.
const MAX_QUOTED_CHARS: usize = 200;

const USAGE_REMEDY: &str = "reissue it with extendedKeyUsage = serverAuth, clientAuth";

pub(super) const CLOSED_MESSAGE: &str = "the peer closed the connection during the TLS handshake; \
    check that it has TLS enabled, and see its log";

/// Explains why a connection failed.
pub(super) fn of_connection(error: &Error) -> (TlsCause, String) {
    match error {
        Error::InvalidCertificate(error) => {
            let (cause, problem) = of_certificate(error);
            (cause, format!("the peer's certificate {problem}"))
        }
        Error::AlertReceived(alert) => of_alert(*alert),
        Error::NoCertificatesPresented => (
            TlsCause::NoCertificate,
            "the peer presented no client certificate; give it one from the cluster's CA".into(),
        ),
        Error::InvalidMessage(
            InvalidMessage::InvalidContentType | InvalidMessage::UnknownProtocolVersion,
        ) => (
            TlsCause::Plaintext,
            "the peer speaks plaintext, but this node requires TLS; enable TLS on the peer".into(),
        ),
        _ => (
            TlsCause::Other,
            format!(
                "{}; check that the peer is a gossip node and that nothing in between alters TLS 1.3",
                quote(&error.to_string())
            ),
        ),
    }
}

/// Explains why a certificate is invalid. The text continues "the certificate".
pub(super) fn of_certificate(error: &CertificateError) -> (TlsCause, String) {
    match error {
        CertificateError::ExpiredContext { time, not_after } => (
            TlsCause::Expired,
            format!(
                "expired {} ago; renew it, or correct this node's clock",
                span(*not_after, *time)
            ),
        ),
        CertificateError::Expired => (TlsCause::Expired, "has expired; renew it".into()),
        CertificateError::NotValidYetContext { time, not_before } => (
            TlsCause::NotYetValid,
            format!(
                "is not yet valid, for another {}; check the clocks of this node and of the CA",
                span(*time, *not_before)
            ),
        ),
        // A signature fails if the issuer has the same name as a trusted CA, but another key.
        CertificateError::UnknownIssuer | CertificateError::BadSignature => (
            TlsCause::WrongCa,
            "is not from a trusted CA; add its CA to this node's CA file, or its intermediates to \
             the certificate file"
                .into(),
        ),
        CertificateError::NotValidForNameContext {
            expected,
            presented,
        } => {
            let names: Vec<_> = presented.iter().map(|name| bare_name(name)).collect();
            let names = match names.is_empty() {
                true => "no name".to_owned(),
                false => quote(&names.join(", ")),
            };
            let expected = expected.to_str();
            let problem = format!(
                "has the wrong name: it is valid for {names}, not for {expected}; add that as a \
                 subjectAltName, or set the TLS name to one that all nodes carry"
            );
            (TlsCause::WrongName, problem)
        }
        CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => (
            TlsCause::KeyUsage,
            format!("lacks a required key usage; {USAGE_REMEDY}"),
        ),
        CertificateError::UnsupportedSignatureAlgorithmContext { .. }
        | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => (
            TlsCause::Other,
            "has a signature in its chain that is not supported, such as SHA-1, ECDSA with SHA-512 \
             or one from a P-521 CA; sign with SHA-256 or SHA-384 and a P-256, P-384 or RSA key, \
             or with Ed25519. RSA-PSS needs `-sigopt rsa_pss_saltlen:digest`"
                .into(),
        ),
        _ => (TlsCause::Other, of_other_certificate_error(error)),
    }
}

/// Explains the errors that rustls passes on from webpki, and quotes any other.
fn of_other_certificate_error(error: &CertificateError) -> String {
    let cause = match error {
        CertificateError::Other(other) => other.0.downcast_ref::<webpki::Error>(),
        _ => None,
    };
    match cause {
        Some(webpki::Error::CaUsedAsEndEntity) => {
            "is a CA certificate; issue a node certificate with basicConstraints = CA:FALSE".into()
        }
        Some(webpki::Error::UnsupportedCertVersion) => {
            "is X.509 version 1; reissue it with a subjectAltName extension".into()
        }
        Some(webpki::Error::NameConstraintViolation) => {
            "violates a name constraint of its CA, or falls under one that is not supported, such \
             as for URIs; reissue it with only permitted DNS names and IP addresses, or use a CA \
             without that constraint"
                .into()
        }
        Some(webpki::Error::UnsupportedCriticalExtension) => {
            "has a critical extension in its chain that is not supported, such as \
             certificatePolicies; reissue it with that extension not marked critical"
                .into()
        }
        _ => format!("is invalid ({}); reissue it", quote(&error.to_string())),
    }
}

fn of_alert(alert: AlertDescription) -> (TlsCause, String) {
    let (cause, reason) = match alert {
        AlertDescription::CertificateExpired => (
            TlsCause::Expired,
            "as expired or not yet valid; renew it, or correct the peer's clock".into(),
        ),
        AlertDescription::UnknownCA | AlertDescription::DecryptError => (
            TlsCause::WrongCa,
            "as not from a trusted CA; add this node's CA to the peer's CA file".into(),
        ),
        AlertDescription::BadCertificate => (
            TlsCause::WrongName,
            "for a wrong name, most likely; it must carry the peer's TLS name or, without one, \
             the IP address that the peer dials"
                .into(),
        ),
        AlertDescription::UnsupportedCertificate => (
            TlsCause::KeyUsage,
            format!("for its key usage; {USAGE_REMEDY}"),
        ),
        _ => {
            let message = format!("the peer sent the TLS alert {alert:?}; see its log");
            return (TlsCause::Other, message);
        }
    };
    let message = format!("the peer rejected this node's certificate {reason}");
    (cause, message)
}

/// The name in `DnsName("a.example")` or `IpAddress(10.0.0.1)`.
fn bare_name(name: &str) -> &str {
    let inner = name.split_once('(').map_or(name, |(_, inner)| inner);
    inner.trim_end_matches(')').trim_matches('"')
}

fn quote(text: &str) -> String {
    escape(text).chars().take(MAX_QUOTED_CHARS).collect()
}

fn span(from: UnixTime, to: UnixTime) -> String {
    match to.as_secs().saturating_sub(from.as_secs()) {
        seconds @ ..120 => format!("{seconds} s"),
        seconds @ ..7200 => format!("{} min", seconds / 60),
        seconds @ ..172_800 => format!("{} h", seconds / 3600),
        seconds => format!("{} days", seconds / 86_400),
    }
}
