//! Reloads, and what they and an expiry mean for established connections.

use super::*;

#[test]
fn a_ca_rotation_never_fails_a_handshake() {
    let (old, new) = (Ca::new("old"), Ca::new("new"));
    let both = old.pem() + &new.pem();
    let disks = [Disk::of(&old), Disk::of(&old)];
    let [a, b] = disks.each_ref().map(Disk::start);
    let mut established = Link::new(&a, &b);
    for (bundle, issuer) in [(&both, &old), (&both, &new), (&new.pem(), &new)] {
        assert_eq!(established.exchange(), [true; 2]);
        for (disk, node) in disks.iter().zip([&a, &b]) {
            disk.write(bundle, &issuer.leaf());
            assert_eq!((node.reload(), node.reload()), (Ok(true), Ok(false)));
            assert_eq!(Link::new(&a, &b).delivered(), [true; 2]);
            assert_eq!(Link::new(&b, &a).delivered(), [true; 2]);
        }
    }
    assert_eq!(established.exchange(), [false; 2]);
    assert_eq!((a.status().reloads, causes(&a)), (3, vec![]));
}

#[test]
fn removing_a_ca_ends_the_connections_of_its_nodes() {
    let (old, new) = (Ca::new("old"), Ca::new("new"));
    let both = old.pem() + &new.pem();
    let disk = Disk::new(&both, &new.leaf());
    let (node, peer) = (disk.start(), Disk::new(&both, &old.leaf()).start());
    let (mut outbound, mut inbound) = (Link::new(&node, &peer), Link::new(&peer, &node));
    let mut kept = Link::new(&node, &node);
    assert_eq!([outbound.delivered(), inbound.delivered()], [[true; 2]; 2]);
    disk.write(&new.pem(), &new.leaf());
    node.reload().unwrap();

    assert_eq!(outbound.exchange(), [false; 2]);
    inbound.client.send(b"more").unwrap();
    inbound.run();
    assert_eq!(inbound.server.received, b"a greeting");
    let error = inbound.server.error.unwrap();
    assert_eq!(error.kind(), ErrorKind::ConnectionAborted);
    assert_eq!(Link::new(&peer, &node).delivered(), [false; 2]);
    assert_eq!(kept.exchange(), [true; 2]);
}

#[test]
fn a_connection_ends_when_the_peers_chain_expires() {
    let ca = Ca::new("ca");
    for (intermediate, expiry) in [(2050, 2040), (2035, 2035)] {
        let intermediate = ca.intermediate(intermediate);
        let mut leaf = intermediate.leaf();
        leaf.cert += &intermediate.pem();
        let peer = Disk::new(&ca.pem(), &leaf).start();
        assert_eq!(peer.status().valid_from.as_millis(), year(2020) * 1000);
        assert_eq!(peer.status().expires.as_millis(), year(expiry) * 1000);
        let disk = Disk::of(&ca);
        let node = disk.start();
        let mut links = [Link::new(&node, &peer), Link::new(&peer, &node)];
        disk.set_time(year(expiry));
        assert_eq!(links.each_mut().map(Link::exchange), [[true; 2]; 2]);
        disk.set_time(year(expiry) + 1);
        assert_eq!(links.each_mut().map(Link::exchange), [[false; 2]; 2]);
    }
}

#[test]
fn invalid_files_are_reported_and_leave_the_old_ones_in_use() {
    let ca = Ca::new("ca");
    let (disk, next) = (Disk::of(&ca), ca.leaf());
    let node = disk.start();
    for (text, expected) in [
        (&next.cert[..100], "truncated"),
        (&next.cert, "does not match"),
    ] {
        fs::write(&disk.files.cert, text).unwrap();
        let error = node.reload().unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
        assert_eq!(node.status().reload_error, Some(error));
        assert_eq!(Link::new(&node, &node).delivered(), [true; 2]);
    }
    fs::write(&disk.files.key, &next.key).unwrap();
    assert_eq!(node.reload(), Ok(true));
    assert_eq!(node.status().reload_error, None);
}

#[test]
fn a_certificate_from_the_future_is_loaded_once_it_is_valid() {
    let ca = Ca::new("ca");
    let disk = Disk::of(&ca);
    let node = disk.start();
    let early = ca.leaf_with(|params| params.not_before = date_time_ymd(2031, 1, 1));
    disk.write(&ca.pem(), &early);
    assert!(node.reload().is_err());
    disk.set_time(year(2031));
    assert_eq!(node.reload(), Ok(true));
}

#[test]
fn the_watcher_waits_until_the_files_stop_changing() {
    let (ca, other) = (Ca::new("ca"), Ca::new("other"));
    let disk = Disk::of(&ca);
    let (node, mut seen) = (disk.start(), None);
    let mut check = || (node.0.reload_if_settled(&mut seen), node.status().reloads);
    assert_eq!(check(), (true, 0));
    disk.write(&ca.pem(), &ca.leaf());
    assert_eq!(check(), (false, 0));
    fs::write(&disk.files.ca, ca.pem() + &other.pem()).unwrap();
    assert_eq!(check(), (false, 0));
    assert_eq!(check(), (true, 1));
}

/// As Kubernetes updates a mounted secret.
#[cfg(unix)]
#[test]
fn the_watcher_follows_a_swapped_symlink() {
    use std::os::unix::fs::symlink;

    let ca = Ca::new("ca");
    let renewed = ca.leaf_with(|params| params.not_after = date_time_ymd(2045, 1, 1));
    let (mut first, second) = (Disk::of(&ca), Disk::new(&ca.pem(), &renewed));
    let mount = tempfile::tempdir().unwrap();
    let (data, draft) = (mount.path().join("..data"), mount.path().join("..new"));
    symlink(first.folder.path(), &data).unwrap();
    let [ca, cert, key] = ["ca.pem", "cert.pem", "key.pem"].map(|name| data.join(name));
    first.files = TlsFiles::new(ca, cert, key);
    first.files.check_every = Duration::from_millis(1);
    let node = first.start();

    symlink(second.folder.path(), &draft).unwrap();
    fs::rename(draft, data).unwrap();
    let started = std::time::Instant::now();
    while node.status().expires.as_millis() != year(2045) * 1000 {
        assert!(started.elapsed().as_secs() < 40, "{:?}", node.status());
        std::thread::yield_now();
    }
}
