//! Tests that need their own network interfaces or name service.

use std::process::Command;
use std::{env, fs};

/// Set in the process that runs inside the namespaces.
const INSIDE: &str = "GOSSIPTEST_IN_NAMESPACE";

/// Gives the namespace a writable `/etc/hosts` and a name server at its own loopback address.
const PRELUDE: &str = r#"set -e
ip link set lo up
echo '127.0.0.1 localhost' >"$0/hosts"
echo 'hosts: files dns' >"$0/nsswitch.conf"
echo 'nameserver 127.0.0.1' >"$0/resolv.conf"
for file in hosts nsswitch.conf resolv.conf; do
  [ ! -e "/etc/$file" ] || mount --bind "$0/$file" "/etc/$file"
done"#;

/// The kernel marks a link as operational up to a second after it has a carrier, and address
/// detection ignores it until then.
const AWAIT_LINKS: &str =
    "while ip -o link show type veth | grep LOWER_UP | grep -qv 'state UP'; do sleep 0.02; done";

/// Runs the body of a libtest test in new Linux network and mount namespaces.
///
/// The test binary is started again for the test named `test` alone, after the shell commands in
/// `setup`. There the body has only the interfaces that `setup` creates, may overwrite `/etc/hosts`,
/// and sends DNS queries to `127.0.0.1`. Mark the test `#[ignore = "requires namespaces"]`.
///
/// # Panics
/// If namespaces are unavailable, `setup` or the body fails, or no test has that name.
pub fn in_namespace(test: &str, setup: &str, body: impl FnOnce()) {
    if env::var_os(INSIDE).is_some() {
        return body();
    }
    let name = format!("gossip-{}-{}", std::process::id(), test.replace(':', "-"));
    let folder = env::temp_dir().join(name);
    fs::create_dir_all(&folder).expect("the temporary directory is writable");
    let output = Command::new("unshare")
        .args(["--map-root-user", "--net", "--mount", "sh", "-c"])
        .arg(format!("{PRELUDE}\n{setup}\n{AWAIT_LINKS}\nexec \"$@\""))
        .arg(&folder)
        .arg(env::current_exe().expect("the test binary has a path"))
        .args(["--include-ignored", "--exact", test])
        .env(INSIDE, "1")
        .env("RESOLV_MULTI", "on")
        .output();
    let _ = fs::remove_dir_all(&folder);
    let output = output.expect("unshare is installed");
    let [out, err] = [&output.stdout, &output.stderr].map(|text| String::from_utf8_lossy(text));
    assert!(out.contains("ok. 1 passed"), "{out}{err}");
}
