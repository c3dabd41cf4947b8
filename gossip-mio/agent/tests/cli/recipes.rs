//! The recipes of the handlers page, with real nginx and the restrictions of the shipped unit.
//!
//! A mount namespace and `setpriv` imitate the unit. In place of systemd, a root process reloads the
//! units that the polkit rule names.

use std::fs;
use std::io::{Read, Write};
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::UnixStream;
use std::process::Command;

use crate::agent::{Agent, LIMIT, cluster};
use crate::harness::{GOSSIP, until};

const UNIT: &str = include_str!("../../../ops/gossip.service");
const DROP_IN: &str = include_str!("../../../ops/handlers.conf");
const POLKIT: &str = include_str!("../../../ops/gossip-reload.rules");
const POOL: &str = "Maintaining a pool";
const MAP: &str = "Following the map";
const APP_GROUP: u32 = 61235;

/// The code blocks in a section of the handlers page.
pub(crate) fn recipe(heading: &str, language: &str) -> Vec<String> {
    let page = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../docs/operations/handlers.md"
    );
    let page = fs::read_to_string(page).unwrap();
    let section = page
        .split("\n## ")
        .find(|it| it.starts_with(heading))
        .unwrap();
    let blocks = section
        .split("```")
        .filter_map(|it| it.strip_prefix(language));
    blocks.map(str::to_owned).collect()
}

#[test]
fn the_drop_in_lifts_the_restrictions_that_break_ordinary_programs() {
    for (name, lifted) in [
        ("ProcSubset=", "all"),
        ("ProtectProc=", "default"),
        ("MemoryDenyWriteExecute=", "no"),
    ] {
        let mut lines = UNIT.lines().chain(DROP_IN.lines());
        let last = lines.rfind(|line| line.starts_with(name));
        assert_eq!(last, Some(format!("{name}{lifted}").as_str()));
    }
}

#[test]
#[ignore = "requires root, namespaces, setpriv, nginx, jq"]
fn the_recipes_write_files_and_reload_services_under_the_unit() {
    let folder = tempfile::tempdir().unwrap();
    let setup = recipe("Under systemd", "sh")
        .concat()
        .replace("-g app", &format!("-g {APP_GROUP}"));
    for (name, text) in [
        ("unit", [UNIT, DROP_IN].concat()),
        ("polkit", POLKIT.to_owned()),
        ("setup", setup),
        ("upstream", recipe(POOL, "nginx").concat()),
        ("pool.sh", recipe(POOL, "sh").concat()),
        ("config.sh", recipe(MAP, "sh").concat()),
        (
            "gossip.toml",
            [POOL, MAP].map(|it| recipe(it, "toml").concat()).concat(),
        ),
    ] {
        fs::write(folder.path().join(name), text).unwrap();
    }
    let mut command = Command::new("unshare");
    command.args([
        "--mount",
        "--net",
        "--pid",
        "--fork",
        "--kill-child",
        "--mount-proc",
    ]);
    command.args(["sh", "-c", include_str!("recipes.sh"), GOSSIP]);
    command
        .current_dir(&folder)
        .env("GOSSIP_CLUSTER", cluster());
    let flags = [
        "--config=/etc/gossip/gossip.toml",
        "--socket=/run/gossip/socket",
    ];
    let mut agent = Agent::spawn(command, "100ms", "a", &flags);
    let root = format!("/proc/{}/root", agent.child.id());
    agent.socket = format!("{root}/run/gossip/socket").into();
    let run = |words: &[&str]| crate::map::succeeded(&agent.cli(words));
    let await_status = |status: &str| {
        until(status, || {
            let mut stream = UnixStream::connect(format!("{root}/run/front")).unwrap();
            stream.set_read_timeout(Some(LIMIT)).unwrap();
            let mut response = String::new();
            stream.write_all(b"GET / HTTP/1.0\r\n\r\n").is_ok()
                && stream.read_to_string(&mut response).is_ok()
                && response.contains(status)
        });
    };
    agent.wait_for("ready", |_| true);
    run(&["set", "role=web"]);
    await_status("200 OK");

    let typo = format!("{root}/etc/nginx/pool/typo.conf");
    fs::write(&typo, "typo").unwrap();
    run(&["unset", "role"]);
    until("the reload fails", || {
        agent.records().contains("for members failed")
    });
    await_status("200 OK");
    fs::remove_file(typo).unwrap();
    await_status("502 Bad Gateway");

    run(&["put", "config/k=v"]);
    until("the application has read its file", || {
        fs::read_to_string(format!("{root}/run/loaded")).is_ok_and(|it| it.contains("config/k"))
    });
    let file = fs::metadata(format!("{root}/var/lib/app-config/config.json")).unwrap();
    assert_eq!((file.mode() & 0o777, file.gid()), (0o640, APP_GROUP));
}
