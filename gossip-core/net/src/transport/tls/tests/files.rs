//! PEM files as people save them, and the errors for those that cannot be used.

use rcgen::CustomExtension;
use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};

use super::*;
use crate::transport::tls::pem;

#[track_caller]
fn assert_refused(disk: &Disk, role: &str, text: &str) {
    let error = disk.try_start().unwrap_err().to_string();
    let start = format!("cannot use the TLS {role} file");
    assert!(error.starts_with(&start) && error.contains(text), "{error}");
}

#[test]
fn the_way_a_file_was_saved_does_not_matter() {
    let (ca, other) = (Ca::new("ca"), Ca::new("other"));
    let (bundle, leaf) = (other.pem() + &ca.pem(), ca.leaf());
    let forms: [fn(&str) -> Vec<u8>; 8] = [
        |text| text.replace("-----BEGIN", "\u{feff}-----BEGIN").into(),
        |text| text.replace('\n', "\r\n").into(),
        |text| text.replace('\n', "\r").into(),
        |text| text.replace('\n', " \t\u{a0}\n\n    ").into(),
        |text| text.trim_end().replace("-\n-", "--").into(),
        |text| format!("# Zoë's\nBag Attributes\n    Issuer: CN=ca\n{text}# end").into(),
        |text| [b"\xe9\n", text.as_bytes()].concat(),
        |text| {
            let curve =
                "-----BEGIN EC PARAMETERS-----\nBggqhkjOPQMBBw==\n-----END EC PARAMETERS-----";
            format!("{curve}\n{text}").into()
        },
    ];
    let disk = Disk::of(&ca);
    for (index, form) in forms.iter().enumerate() {
        fs::write(&disk.files.ca, form(&bundle)).unwrap();
        fs::write(&disk.files.cert, form(&leaf.cert)).unwrap();
        fs::write(&disk.files.key, form(&leaf.key)).unwrap();
        assert_eq!(disk.try_start().err(), None, "form {index}");
        assert_eq!(pem::certificates(&form(&bundle)).unwrap().len(), 2);
    }
}

#[test]
fn utf16_is_refused_by_name() {
    let ca = Ca::new("ca");
    for order in [u16::to_le_bytes, u16::to_be_bytes] {
        let marked = format!("\u{feff}{}{}", ca.pem(), ca.leaf().key);
        let wide: Vec<u8> = marked.encode_utf16().flat_map(order).collect();
        let appended = [ca.pem().as_bytes(), &wide].concat();
        for bytes in [&wide, &wide[2..], &appended] {
            assert!(pem::certificates(bytes).unwrap_err().contains("UTF-16"));
            assert!(pem::key(bytes).unwrap_err().contains("UTF-16"));
        }
    }
}

#[test]
fn der_is_refused_by_name_whatever_text_its_bytes_resemble() {
    for tail in [
        "\n-",
        "\n-----END ",
        "-\0-\0-\0-\0-",
        "Proc-Type: 4,ENCRYPTED",
    ] {
        let der = [b"\x30\x81\x87\x02\x01\x00", tail.as_bytes()].concat();
        let errors = [
            pem::certificates(&der).unwrap_err(),
            pem::key(&der).unwrap_err(),
        ];
        for error in errors {
            assert!(error.contains("-inform der"), "{tail:?}: {error}");
        }
    }
}

#[test]
fn one_file_may_hold_the_key_and_the_chain_in_any_order() {
    let ca = Ca::new("ca");
    let intermediate = ca.intermediate(2050);
    let Leaf { cert, key } = intermediate.leaf();
    let mut disk = Disk::of(&ca);
    disk.files.key = disk.files.cert.clone();
    let mut parts = [key, ca.pem(), intermediate.pem(), cert];
    for _ in 0..parts.len() {
        parts.rotate_left(1);
        fs::write(&disk.files.cert, parts.concat()).unwrap();
        let link = Link::new(&disk.start(), &Disk::of(&ca).start());
        assert_eq!(link.delivered(), [true; 2]);
    }
}

#[test]
fn a_bundle_that_is_cut_inside_a_block_is_refused() {
    let (first, second) = (Ca::new("ca").pem(), Ca::new("other").pem());
    for length in 1..second.trim_end().len() {
        let cut = format!("{first}{}", &second[..length]);
        assert!(pem::certificates(cut.as_bytes()).is_err(), "{cut}");
    }
    let joined = format!("{}\n{second}", &first[..100]);
    assert!(pem::certificates(joined.as_bytes()).is_err());
}

#[test]
fn an_unusable_key_is_explained_and_never_quoted() {
    let ca = Ca::new("ca");
    let leaf = ca.leaf();
    let disk = Disk::new(&ca.pem(), &leaf);
    let legacy = "KEY-----\nProc-Type: 4,ENCRYPTED\n";
    let cases: [(Vec<u8>, &str); 8] = [
        (Vec::new(), "holds no private key"),
        (KeyPair::generate().unwrap().serialize_der(), "DER"),
        (leaf.cert.into(), "swapped"),
        (ca.leaf().key.into(), "does not match"),
        (leaf.key.repeat(2).into(), "several"),
        (leaf.key.replace('\n', " ").into(), "line breaks"),
        (
            leaf.key.replacen("KEY-----\n", legacy, 1).into(),
            "encrypted",
        ),
        (
            leaf.key.replace("PRIV", "ENCRYPTED PRIV").into(),
            "encrypted",
        ),
    ];
    for (contents, expected) in cases {
        fs::write(&disk.files.key, contents).unwrap();
        assert_refused(&disk, "key", expected);
        let error = disk.try_start().unwrap_err().to_string();
        assert!(!error.contains(leaf.key.lines().nth(1).unwrap()));
    }
}

#[test]
fn a_certificate_that_peers_would_reject_is_refused_at_start() {
    let ca = Ca::new("ca");
    type Change = fn(&mut CertificateParams);
    let cases: [(Change, &str); 7] = [
        (|p| p.not_after = date_time_ymd(2029, 1, 1), "expired"),
        (|p| p.not_before = date_time_ymd(2031, 1, 1), "not yet"),
        (|p| p.extended_key_usages = vec![ServerAuth], "key usage"),
        (|p| p.extended_key_usages = vec![ClientAuth], "key usage"),
        (|p| p.subject_alt_names.clear(), "valid for no name"),
        (|p| p.is_ca = Ca::params("").is_ca, "is a CA certificate"),
        (
            |p| {
                let mut unknown = CustomExtension::from_oid_content(&[1, 2, 3], vec![5, 0]);
                unknown.set_criticality(true);
                p.custom_extensions.push(unknown);
            },
            "has a critical extension",
        ),
    ];
    for (change, expected) in cases {
        let disk = Disk::new(&ca.pem(), &ca.leaf_with(change)).named(NAME);
        assert_refused(&disk, "certificate", expected);
    }
    let mut leaf = Ca::new("other").leaf();
    let refused =
        |leaf: &Leaf, text| assert_refused(&Disk::new(&ca.pem(), leaf), "certificate", text);
    refused(&leaf, "not from a trusted CA");
    leaf.cert += &ca.pem().repeat(200);
    refused(&leaf, "32 KiB");
    std::mem::swap(&mut leaf.cert, &mut leaf.key);
    refused(&leaf, "swapped");
    let error = Disk::of(&ca).named("10.0.0.1").try_start().unwrap_err();
    assert_eq!(error, TlsError::Name("10.0.0.1".into()));
}

#[test]
fn only_regular_files_within_the_limit_are_read() {
    let ca = Ca::new("ca");
    let mut disk = Disk::of(&ca);
    let padded = |length: usize| ca.pem() + &"#".repeat(length - ca.pem().len());
    fs::write(&disk.files.ca, padded(1 << 20)).unwrap();
    assert_eq!(pem::read(&disk.files.ca).unwrap().len(), 1 << 20);
    fs::write(&disk.files.ca, padded((1 << 20) + 1)).unwrap();
    assert_refused(&disk, "CA", "limit of 1 MiB");
    fs::remove_file(&disk.files.ca).unwrap();
    assert_refused(&disk, "CA", "check the path");
    #[cfg(unix)]
    {
        let mut mkfifo = std::process::Command::new("mkfifo");
        assert!(mkfifo.arg(&disk.files.ca).status().unwrap().success());
        assert_refused(&disk, "CA", "not a regular file");
        disk.files.ca = "/dev/zero".into();
        assert_refused(&disk, "CA", "not a regular file");
    }
    disk.files.ca = disk.folder.path().to_owned();
    assert_refused(&disk, "CA", "not a regular file");
}
