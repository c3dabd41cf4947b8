//! Who is accepted, what both sides report, and how much a session buffers.

use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use rustls::client::{ResolvesClientCert, Resumption};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, ClientConnection, HandshakeKind, NamedGroup, SignatureScheme};

use super::*;

/// Checks that no data passes in either role, and the cause that each side reports.
#[track_caller]
fn assert_rejects(judge: &Disk, other: &Disk, [found, alerted]: [TlsCause; 2], text: &str) {
    for is_inbound in [false, true] {
        let (judge, other) = (judge.start(), other.start());
        let link = match is_inbound {
            true => Link::new(&other, &judge),
            false => Link::new(&judge, &other),
        };
        assert_eq!(link.delivered(), [false; 2]);
        assert_eq!(causes(&judge), [found], "inbound: {is_inbound}");
        assert_eq!(causes(&other), [alerted], "inbound: {is_inbound}");
        let failure = &judge.status().recent[0];
        assert_eq!(failure.is_inbound, is_inbound);
        assert!(failure.message.contains(text), "{failure:?}");
        let message = &other.status().recent[0].message;
        assert!(message.starts_with("the peer rejected this node's"));
    }
}

#[test]
fn data_passes_both_ways_and_is_encrypted() {
    let ca = Ca::new("ca");
    let (a, b) = (Disk::of(&ca).start(), Disk::of(&ca).start());
    let mut link = Link::new(&a, &b);
    assert_eq!(link.delivered(), [true; 2]);
    assert!(!link.wire.windows(8).any(|part| part == b"greeting"));
    link.client.session.close(&mut link.client.pipe);
    link.run();
    let end = link.server.session.read(&mut link.server.pipe, &mut [0]);
    assert_eq!(end.unwrap(), 0);
    assert_eq!((causes(&a), causes(&b)), (vec![], vec![]));
}

#[test]
fn a_certificate_from_another_ca_is_rejected() {
    // The second CA has the trusted one's name, as after generating a CA twice.
    for name in ["other", "ca"] {
        let (ca, other) = (Ca::new("ca"), Ca::new(name));
        let stranger = Disk::new(&(ca.pem() + &other.pem()), &other.leaf());
        let expected = [TlsCause::WrongCa; 2];
        assert_rejects(&Disk::of(&ca), &stranger, expected, "not from a trusted CA");
    }
}

#[test]
fn a_certificate_outside_its_validity_is_rejected() {
    let ca = Ca::new("ca");
    let old = ca.leaf_with(|params| params.not_after = date_time_ymd(2029, 1, 1));
    let old = Disk::new(&ca.pem(), &old);
    old.set_time(year(2028));
    let expected = [TlsCause::Expired; 2];
    assert_rejects(&Disk::of(&ca), &old, expected, "expired 365 days ago");

    let early = ca.leaf_with(|params| params.not_before = date_time_ymd(2031, 1, 1));
    let early = Disk::new(&ca.pem(), &early);
    early.set_time(year(2032));
    let expected = [TlsCause::NotYetValid, TlsCause::Expired];
    assert_rejects(&Disk::of(&ca), &early, expected, "not yet valid");
}

#[test]
fn the_cluster_name_is_required_of_servers_and_clients() {
    let ca = Ca::new("company");
    let web = CertificateParams::new(["web.test".into(), "127.0.0.1".into()]).unwrap();
    let web = ca.leaf_with(|params| params.subject_alt_names = web.subject_alt_names);
    assert_rejects(
        &Disk::of(&ca).named(NAME),
        &Disk::new(&ca.pem(), &web),
        [TlsCause::WrongName; 2],
        "valid for web.test, 127.0.0.1, not for gossip.test",
    );
}

#[test]
fn the_dialled_address_is_verified_unless_there_is_a_cluster_name() {
    let ca = Ca::new("ca");
    let (plain, named) = (Disk::of(&ca).start(), Disk::of(&ca).named(NAME).start());
    let passes = |dialled, tls| Link::to(dialled, tls, tls).delivered() == [true; 2];
    assert!(passes("[::ffff:127.0.0.1]:1", &plain));
    assert!(passes("127.0.0.2:1", &named));
    assert!(!passes("127.0.0.2:1", &plain));
    assert_eq!(plain.status().failures, [(TlsCause::WrongName, 2)]);
}

#[derive(Debug)]
struct Anonymous;

impl ResolvesClientCert for Anonymous {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        None
    }

    fn has_certs(&self) -> bool {
        false
    }
}

/// Connects a client that is not a node, and sends a greeting.
fn visit(config: &ClientConfig, server: &Tls) -> (ClientConnection, End) {
    let config = Arc::new(config.clone());
    let mut client = ClientConnection::new(config, NAME.try_into().unwrap()).unwrap();
    let mut server = End::new(server.accept(address("127.0.0.9:1")));
    client.writer().write_all(b"a greeting").unwrap();
    for _ in 0..3 {
        while client.write_tls(&mut server.pipe.incoming).unwrap() > 0 {}
        server.drain();
        let mut sent = VecDeque::from(std::mem::take(&mut server.pipe.outgoing));
        while !sent.is_empty() {
            client.read_tls(&mut sent).unwrap();
            let _ = client.process_new_packets();
        }
    }
    (client, server)
}

#[test]
fn a_client_needs_a_certificate_for_client_authentication() {
    let ca = Ca::new("ca");
    let presenting = |usage| -> Arc<dyn ResolvesClientCert> {
        let leaf = ca.leaf_with(|params| params.extended_key_usages = vec![usage]);
        let chain = vec![CertificateDer::from_pem_slice(leaf.cert.as_bytes()).unwrap()];
        let key = PrivateKeyDer::from_pem_slice(leaf.key.as_bytes()).unwrap();
        let provider = crate::transport::tls::credentials::provider();
        let key = CertifiedKey::from_der(chain, key, &provider).unwrap();
        Arc::new(SingleCertAndKey::from(key))
    };
    for (resolver, expected) in [
        (presenting(ClientAuth), None),
        (presenting(ServerAuth), Some(TlsCause::KeyUsage)),
        (Arc::new(Anonymous), Some(TlsCause::NoCertificate)),
    ] {
        let node = Disk::of(&ca).start();
        let mut config = ClientConfig::clone(&node.0.credentials().client);
        config.client_auth_cert_resolver = resolver;
        let (_, server) = visit(&config, &node);
        assert_eq!(server.received.is_empty(), expected.is_some());
        assert_eq!(causes(&node), Vec::from_iter(expected));
    }
}

#[test]
fn nodes_negotiate_x25519_and_accept_p384_without_a_retry() {
    let ca = Ca::new("ca");
    let node = Disk::of(&ca).start();
    let negotiate = |config: &ClientConfig| {
        let (client, server) = visit(config, &node);
        assert_eq!(server.received, b"a greeting");
        assert_eq!(client.handshake_kind(), Some(HandshakeKind::Full));
        client.negotiated_key_exchange_group().unwrap().name()
    };
    let own = node.0.credentials().client.clone();
    assert_eq!(negotiate(&own), NamedGroup::X25519);

    let mut provider = crate::transport::tls::credentials::provider();
    (provider.kx_groups).sort_by_key(|it| it.name() != NamedGroup::secp384r1);
    let mut roots = rustls::RootCertStore::empty();
    roots.add(ca.0.der().clone()).unwrap();
    let other = ClientConfig::builder_with_details(provider.into(), own.time_provider.clone())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_client_cert_resolver(own.client_auth_cert_resolver.clone());
    assert_eq!(negotiate(&other), NamedGroup::secp384r1);
}

#[test]
fn a_session_is_never_resumed() {
    let node = Disk::of(&Ca::new("ca")).start();
    let mut config = ClientConfig::clone(&node.0.credentials().client);
    config.resumption = Resumption::in_memory_sessions(256);
    for _ in 0..2 {
        let (client, server) = visit(&config, &node);
        assert_eq!(server.received, b"a greeting");
        assert_eq!(client.handshake_kind(), Some(HandshakeKind::Full));
    }
}

#[test]
fn a_plaintext_peer_is_named_and_receives_no_data() {
    let node = Disk::of(&Ca::new("ca")).start();
    let peer = address("127.0.0.1:1");
    for session in [node.accept(peer), node.connect(peer)] {
        let mut end = End::new(session);
        end.send(b"a greeting").unwrap();
        end.pipe.incoming.extend(b"GET / HTTP/1.1\r\n\r\n");
        end.drain();
        assert!(end.received.is_empty());
        assert!(!end.pipe.outgoing.windows(8).any(|part| part == b"greeting"));
        assert!(end.error.unwrap().to_string().contains("speaks plaintext"));
    }
    assert_eq!(node.status().failures, [(TlsCause::Plaintext, 2)]);
}

#[test]
fn a_hangup_during_the_handshake_counts_only_for_a_dialled_peer() {
    let node = Disk::of(&Ca::new("ca")).start();
    let peer = address("127.0.0.1:1");
    for (session, expected) in [(node.accept(peer), 0), (node.connect(peer), 1)] {
        let mut end = End::new(session);
        end.drain();
        end.pipe.is_closed = true;
        end.drain();
        assert_eq!(causes(&node), vec![TlsCause::Closed; expected]);
    }
}

#[test]
fn an_alert_is_reported_even_if_a_write_fails_first() {
    let (ca, other) = (Ca::new("ca"), Ca::new("other"));
    let stranger = Disk::new(&(ca.pem() + &other.pem()), &other.leaf()).start();
    let peer = address("127.0.0.1:1");
    let mut client = End::new(stranger.connect(peer));
    let mut server = End::new(Disk::of(&ca).start().accept(peer));
    for _ in 0..2 {
        client.drain();
        server.pipe.incoming.extend(client.pipe.outgoing.drain(..));
        server.drain();
        client.pipe.incoming.extend(server.pipe.outgoing.drain(..));
    }
    client.pipe.is_closed = true;
    assert!(client.send(b"data").is_err());
    client.drain();
    assert_eq!(stranger.status().failures, [(TlsCause::WrongCa, 1)]);
}

#[test]
fn a_stalled_peer_bounds_the_buffer_and_loses_nothing() {
    let node = Disk::of(&Ca::new("ca")).start();
    let fill = |end: &mut End| {
        let mut sent = Vec::new();
        for byte in 0..=u8::MAX {
            match end.send(&[byte; 1000]) {
                Ok(length) => sent.extend(vec![byte; length]),
                Err(error) => assert_eq!(error.kind(), ErrorKind::WouldBlock),
            }
        }
        assert!((1..=32 << 10).contains(&sent.len()), "{}", sent.len());
        sent
    };
    fill(&mut End::new(node.connect(address("127.0.0.1:1"))));

    let mut link = Link::new(&node, &node);
    link.server.received.clear();
    link.client.pipe.is_full = true;
    let sent = fill(&mut link.client);
    assert!(link.client.session.wants_write());
    link.client.pipe.is_full = false;
    link.run();
    assert_eq!(link.server.received, sent);
}

#[test]
fn an_endless_handshake_message_is_cut_off() {
    let node = Disk::of(&Ca::new("ca")).start();
    let mut end = End::new(node.accept(address("127.0.0.1:1")));
    // A ClientHello that announces 65,535 bytes, followed by one record for each of them.
    end.pipe.incoming.extend([22, 3, 1, 0, 4, 1, 0, 255, 255]);
    end.pipe.incoming.extend([22, 3, 1, 0, 1, 0].repeat(65_535));
    let first = end.session.read(&mut end.pipe, &mut [0]).unwrap_err();
    assert_eq!(first.kind(), ErrorKind::Interrupted);
    end.drain();
    assert!(end.error.is_some());
    assert!(end.pipe.incoming.len() > 300_000);
}

#[test]
fn the_list_of_failures_is_bounded_and_merges_repeats() {
    let node = Disk::of(&Ca::new("ca")).start();
    for host in 1..=40 {
        for port in 1..=3 {
            let mut end = End::new(node.accept(SocketAddr::from(([127, 0, 0, host], port))));
            end.pipe.incoming.extend(b"plaintext");
            end.drain();
        }
    }
    let status = node.status();
    assert_eq!(status.failures, [(TlsCause::Plaintext, 120)]);
    assert_eq!(status.recent.len(), 16);
    let last = &status.recent[15];
    assert_eq!((last.peer, last.count), (address("127.0.0.40:3"), 3));
}

#[test]
fn a_peers_last_data_is_readable_after_a_write_has_failed() {
    let node = Disk::of(&Ca::new("ca")).start();
    let Link {
        mut client,
        mut server,
        ..
    } = Link::new(&node, &node);
    server.received.clear();
    assert_eq!(client.send(&[7; 20_000]).unwrap(), 20_000);
    server.pipe.incoming.extend(client.pipe.outgoing);
    server.pipe.is_closed = true;
    assert!(server.send(b"a reply").is_err());
    server.session.close(&mut server.pipe);
    server.drain();
    assert_eq!(server.received.len(), 20_000, "{:?}", server.error);
}

#[test]
#[cfg(target_os = "linux")]
fn a_connection_reports_a_stall() {
    use crate::transport::TransportKind;
    use crate::transport::tests::{assert_reports_stalls, config};

    let disk = Disk::of(&Ca::new("ca"));
    assert_reports_stalls(&config(TransportKind::Tcp), Some(disk.start()));
}
