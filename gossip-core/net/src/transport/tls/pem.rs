//! Reads certificates and keys from PEM files. Errors give the remedy, and never quote a file,
//! because it may hold a key.

use std::fs::{self, File};
use std::io::Read;
use std::path::Path;

use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use zeroize::Zeroizing;

/// The size limit of a file. A bundle of all public CAs takes about 220 KiB.
const MAX_FILE_BYTES: u64 = 1 << 20;

/// The contents of a file, erased on drop.
pub(super) type Contents = Zeroizing<Vec<u8>>;

/// Reads a regular file of at most [`MAX_FILE_BYTES`].
pub(super) fn read(path: &Path) -> Result<Contents, String> {
    let unreadable = |error| format!("{error}; check the path and its permissions");
    // Opening a FIFO blocks, so the type is checked first.
    let metadata = fs::metadata(path).map_err(unreadable)?;
    if !metadata.is_file() {
        return Err("it is not a regular file; give the path of a PEM file".to_owned());
    }
    let capacity = usize::try_from(metadata.len().min(MAX_FILE_BYTES)).unwrap_or_default();
    let mut bytes = Zeroizing::new(Vec::with_capacity(capacity));
    let mut file = File::open(path)
        .map_err(unreadable)?
        .take(MAX_FILE_BYTES + 1);
    file.read_to_end(&mut bytes).map_err(unreadable)?;
    match file.limit() {
        0 => Err("it exceeds the limit of 1 MiB; give the path of a PEM file".to_owned()),
        _ => Ok(bytes),
    }
}

/// All certificates in a file, at least one. Other blocks are ignored.
pub(super) fn certificates(bytes: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    find_certificates(bytes).map_err(|problem| unless_der(bytes, "x509", problem))
}

/// The only private key in a file. Other blocks are ignored.
pub(super) fn key(bytes: &[u8]) -> Result<PrivateKeyDer<'static>, String> {
    find_key(bytes).map_err(|problem| unless_der(bytes, "pkey", problem))
}

/// Replaces the problem of a binary file, whose bytes can resemble any damage to a PEM file.
fn unless_der(bytes: &[u8], openssl_command: &str, problem: String) -> String {
    if !is_der(bytes) {
        return problem;
    }
    format!(
        "it is binary (DER or PKCS#12), not PEM; convert it with openssl {openssl_command} \
         -inform der, or openssl pkcs12 -nodes"
    )
}

fn find_certificates(bytes: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    let text = normalise(bytes)?;
    let found: Vec<_> = parse(&text)?;
    if !found.is_empty() {
        return Ok(found);
    }
    let problem = if contains(&text, "PRIVATE KEY-----") {
        "it holds a private key but no certificate; check whether the files are swapped"
    } else if contains(&text, "CERTIFICATE REQUEST-----") {
        "it holds a signing request; use the certificate that the CA issued for it"
    } else if contains(&text, "BEGIN PKCS7") {
        "it is a PKCS#7 bundle; convert it with openssl pkcs7 -print_certs"
    } else if contains(&text, "BEGIN TRUSTED CERTIFICATE") {
        "it is in OpenSSL's trusted certificate format; convert it with openssl x509"
    } else {
        "it holds no certificate; expected a line -----BEGIN CERTIFICATE-----"
    };
    Err(problem.to_owned())
}

fn find_key(bytes: &[u8]) -> Result<PrivateKeyDer<'static>, String> {
    let text = normalise(bytes)?;
    if contains(&text, "BEGIN ENCRYPTED PRIVATE KEY") || contains(&text, "Proc-Type: 4,ENCRYPTED") {
        return Err("the key is encrypted; decrypt it with openssl pkey".to_owned());
    }
    let mut found: Vec<_> = parse(&text)?;
    let problem = match found.pop() {
        Some(key) if found.is_empty() => return Ok(key),
        Some(_) => "it holds several private keys; keep only the certificate's key",
        None if contains(&text, "BEGIN CERTIFICATE-----") => {
            "it holds a certificate but no private key; check whether the files are swapped"
        }
        None => "it holds no private key; expected a line -----BEGIN PRIVATE KEY-----",
    };
    Err(problem.to_owned())
}

fn parse<T: PemObject>(text: &[u8]) -> Result<Vec<T>, String> {
    let truncated = "a PEM block is incomplete; check whether the file is truncated or has lost its line breaks";
    // The parser skips a block that lacks its END line if another follows, and a cut BEGIN line.
    let lines = || text.split(|byte| *byte == b'\n');
    let count = |start: &[u8]| lines().filter(|line| line.starts_with(start)).count();
    let last = lines().rfind(|line| !line.is_empty());
    let is_cut = last.is_some_and(|line| b"-----BEGIN ".starts_with(line));
    if is_cut || count(b"-----BEGIN ") != count(b"-----END ") {
        return Err(truncated.to_owned());
    }
    let blocks: Result<_, _> = T::pem_slice_iter(text).collect();
    blocks.map_err(|error| match error {
        pem::Error::MissingSectionEnd { .. } => truncated.to_owned(),
        _ => "a PEM block is damaged; copy the file again, with its line breaks".to_owned(),
    })
}

/// Removes what editors, shells and `cat` add: byte order marks, CR, white space around lines, and
/// blocks joined without a line break.
fn normalise(bytes: &[u8]) -> Result<Contents, String> {
    // The parser would skip a block in UTF-16 as commentary, even within a bundle.
    if contains(bytes, "-\0-\0-\0-\0-") {
        return Err("it is in UTF-16; save it as ASCII or UTF-8".to_owned());
    }
    // PEM is ASCII, so other text can only be commentary.
    let mut ascii = Zeroizing::new(Vec::with_capacity(bytes.len()));
    ascii.extend(bytes.iter().filter(|byte| byte.is_ascii()));
    let mut text = Zeroizing::new(Vec::with_capacity(ascii.len() * 2 + 1));
    for line in ascii.split(|byte| matches!(byte, b'\n' | b'\r')) {
        let mut line = line.trim_ascii();
        if line.starts_with(b"-----END ")
            && let Some(next) = position(line, "-----BEGIN ")
        {
            let (end, begin) = line.split_at(next);
            text.extend(end);
            text.push(b'\n');
            line = begin;
        }
        text.extend(line);
        text.push(b'\n');
    }
    Ok(text)
}

/// Whether the bytes start like an ASN.1 sequence.
fn is_der(bytes: &[u8]) -> bool {
    matches!(bytes, [0x30, 0x80..=0x84, ..] | [0x30, _, 0x02, ..])
}

fn position(text: &[u8], part: &str) -> Option<usize> {
    let mut windows = text.windows(part.len());
    windows.position(|window| window == part.as_bytes())
}

fn contains(text: &[u8], part: &str) -> bool {
    position(text, part).is_some()
}
