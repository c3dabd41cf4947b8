//! Commands that run as an ordinary user, among files that root has prepared.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, symlink};
use std::path::Path;
use std::process::{Command, Stdio};

use rustix::fs::{XattrFlags, setxattr};

use crate::agent::cluster;
use crate::harness::{GOSSIP, until};
use crate::map::ready;
use crate::settings::{Site, Unnamed};

/// The mirror's user and group, and its second group.
const MIRROR: u32 = 61236;
const SHARED: u32 = 61237;

/// A user and a group without an entry in the system's databases.
const APP: u32 = 61238;

/// A user of every Linux system, with a group of the same id.
const DAEMON: u32 = 1;

fn gossip_as(user: u32, groups: &str) -> Command {
    let mut command = Command::new("setpriv");
    // The user may have no access to the parents of the build directory.
    command.current_dir(Path::new(GOSSIP).parent().unwrap());
    command.args([format!("--reuid={user}"), format!("--regid={user}")]);
    command.args(["--groups", groups, "./gossip"]);
    command.env("GOSSIP_CLUSTER", cluster());
    command
}

fn install(path: &Path, (owner, group, mode): (u32, u32, u32)) {
    chown(path, Some(owner), Some(group)).unwrap();
    fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
}

/// Lets one user read a private file, as `setfacl -m u:USER:r` does.
fn grant(path: &Path, user: u32) {
    let mut acl = 2_u32.to_le_bytes().to_vec();
    // The owner, the user, the group, the mask and the others.
    for (tag, access) in [(1_u16, 6_u16), (2, 4), (4, 0), (0x10, 4), (0x20, 0)] {
        acl.extend([tag, access].map(u16::to_le_bytes).concat());
        acl.extend(user.to_le_bytes());
    }
    setxattr(path, "system.posix_acl_access", &acl, XattrFlags::empty()).unwrap();
}

#[test]
#[ignore = "requires root, setpriv"]
fn a_mirror_never_silently_takes_a_file_from_its_reader() {
    let (a, site) = (ready("a", &[]), Site::new());
    install(&site.path("."), (MIRROR, MIRROR, 0o755));
    fs::hard_link(&a.socket, site.path("socket")).unwrap();
    install(&site.path("socket"), (MIRROR, MIRROR, 0o600));
    let (file, log) = (site.path("file"), site.path("log"));
    for (before, acl_user, expected) in [
        ((APP, 0, 0o640), None, "user 61238 would lose"),
        ((APP, SHARED, 0o600), None, "user 61238 would lose"),
        ((APP, APP, 0o640), None, "61238 would lose"),
        ((0, APP, 0o640), None, "group 61238 would lose"),
        ((DAEMON, SHARED, 0o640), None, "user 1 would lose"),
        ((DAEMON, SHARED, 0o600), Some(APP), "user 1 would lose"),
        ((APP, SHARED, 0o640), None, "user 61238 may have lost"),
        ((0, 0, 0o640), None, "group 0 may have lost"),
        ((DAEMON, DAEMON, 0o640), None, ""),
        ((0, SHARED, 0o640), None, ""),
        ((MIRROR, SHARED, 0o640), None, ""),
        ((APP, APP, 0o644), None, ""),
        ((0, 0, 0o600), None, ""),
        ((0, APP, 0o600), Some(APP), ""),
    ] {
        let _ = fs::remove_file(&file);
        site.write("file", "old");
        install(&file, before);
        if let Some(user) = acl_user {
            grant(&file, user);
        }
        let mut command = gossip_as(MIRROR, &format!("{SHARED},{DAEMON}"));
        command.args(["mirror", ""]).arg(&file);
        command.env("GOSSIP_SOCKET", site.path("socket"));
        let stderr = Stdio::from(fs::File::create(&log).unwrap());
        let mut mirror = command.stderr(stderr).spawn().unwrap();
        let is_replaced = || fs::read(&file).unwrap() != b"old";
        until("a write or a refusal", || {
            mirror.try_wait().unwrap().is_some() || is_replaced()
        });
        let is_refused = !is_replaced();
        if !is_refused {
            // The mirror writes a change only after it has reported on the previous write.
            let value = format!("{before:?}");
            assert!(a.cli(&["put", "k", &value]).status.success());
            until(&value, || {
                fs::read_to_string(&file).unwrap().contains(&value)
            });
        }
        mirror.kill().unwrap();
        mirror.wait().unwrap();
        let log = fs::read_to_string(&log).unwrap();
        assert!(log.contains(expected), "{before:?}: {log}");
        assert_eq!(log.is_empty(), expected.is_empty(), "{before:?}: {log}");
        assert_eq!(is_refused, expected.contains("would"), "{before:?}");
    }
}

/// The first value of a field in a manifest.
fn field<'a>(manifest: &'a str, name: &str) -> &'a str {
    let mut words = manifest.split_whitespace();
    words.find(|word| word.strip_suffix(':') == Some(name));
    words.next().expect(name)
}

#[test]
#[ignore = "requires root, setpriv"]
fn a_pod_uses_a_secret_and_a_volume_without_a_warning() {
    let manifest = include_str!("../../../ops/kubernetes.yaml");
    let [user, group] = ["runAsUser", "fsGroup"].map(|it| field(manifest, it).parse().unwrap());
    let secret_mode = u32::from_str_radix(field(manifest, "defaultMode"), 8).unwrap();

    // The mounts as the kubelet leaves them.
    let site = Site::new();
    site.write("secret/..2027/keys", "0a".repeat(32));
    site.write("secret/..2027/token", "secret");
    symlink("..2027", site.path("secret/..data")).unwrap();
    for name in ["keys", "token"] {
        symlink(format!("..data/{name}"), site.path("secret").join(name)).unwrap();
        install(&site.path("secret").join(name), (0, group, secret_mode));
    }
    fs::create_dir(site.path("volume")).unwrap();
    for directory in [".", "secret", "secret/..2027", "volume"] {
        install(&site.path(directory), (0, group, 0o2775));
    }
    let log = || {
        let mut command = gossip_as(user, &group.to_string());
        command.envs([("GOSSIP_NAME", "a"), ("GOSSIP_HTTP", "127.0.0.1:0")]);
        for (variable, path) in [
            ("GOSSIP_SOCKET", "socket"),
            ("GOSSIP_KEY_FILE", "secret/keys"),
            ("GOSSIP_HTTP_TOKEN_FILE", "secret/token"),
            ("GOSSIP_STATE", "volume"),
        ] {
            command.env(variable, site.path(path));
        }
        Unnamed::start(command).stop().stderr
    };
    let assert_quiet = |log: String| assert!(!log.contains("other users"), "{log}");
    assert_quiet(log());

    // A storage driver may ignore fsGroupChangePolicy, and add group access at each start.
    let store = site.path("volume/a.redb");
    assert_eq!(store.metadata().unwrap().mode() & 0o777, 0o600);
    install(&store, (user, group, 0o660));
    assert_quiet(log());

    // The mode of a Secret without defaultMode.
    install(&site.path("secret/keys"), (0, group, 0o644));
    let log = log();
    assert!(
        log.contains("defaultMode") && !log.contains("chmod"),
        "{log}"
    );
}
