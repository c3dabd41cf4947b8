//! How `gossip mirror` treats its file.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::fs::symlink;
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};

use serde_json::json;
use tempfile::TempDir;

use crate::agent::gossip;
use crate::harness::until;
use crate::map::{assert_fails, ready, run};

/// A running mirror of the whole map.
pub(crate) struct Mirror {
    pub(crate) file: PathBuf,
    child: Child,
    folder: TempDir,
}

impl Mirror {
    pub(crate) fn start(socket: &Path, contents: Option<&str>) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("file");
        if let Some(contents) = contents {
            fs::write(&file, contents).unwrap();
        }
        let child = gossip(&["mirror", "", file.to_str().unwrap()])
            .env("GOSSIP_SOCKET", socket)
            .stderr(fs::File::create(folder.path().join("log")).unwrap())
            .spawn()
            .unwrap();
        Self {
            file,
            child,
            folder,
        }
    }

    pub(crate) fn wait_for(&self, text: &str) {
        wait_for_text(&self.file, text);
    }

    pub(crate) fn wait_for_warning(&self, text: &str) {
        wait_for_text(&self.folder.path().join("log"), text);
    }
}

impl Drop for Mirror {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn wait_for_text(file: &Path, text: &str) {
    until(text, || {
        fs::read_to_string(file).is_ok_and(|all| all.contains(text))
    });
}

#[test]
fn a_mirror_outlasts_a_late_agent_and_failing_writes() {
    let folder = tempfile::tempdir().unwrap();
    let socket = folder.path().join("socket");
    let mirror = Mirror::start(&socket, None);
    mirror.wait_for_warning("no agent is listening");
    let a = ready("a", &[]);
    symlink(&a.socket, socket).unwrap();
    mirror.wait_for("{}");

    // A directory in place of the temporary file stops even root.
    let obstruction = mirror.file.with_extension("gossip-draft");
    fs::create_dir(&obstruction).unwrap();
    run(&a, "put k newest");
    mirror.wait_for_warning("cannot write");
    drop(a);
    fs::remove_dir(obstruction).unwrap();
    mirror.wait_for("newest");
}

#[test]
fn a_mirror_that_can_never_write_fails() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("absent/file");
    let output = ready("a", &[]).cli(&["mirror", "", file.to_str().unwrap()]);
    assert_fails(&output, 1, "create its directory");
}

#[test]
fn a_mirror_skips_the_states_in_its_backlog() {
    const STATES: usize = 80;
    let folder = tempfile::tempdir().unwrap();
    let socket = folder.path().join("socket");
    let listener = UnixListener::bind(&socket).unwrap();
    let mut response = "HTTP/1.1 200 OK\r\n\r\n".to_owned();
    for n in (0..STATES).rev() {
        let entries = json!([{ "key": "k", "value": n.to_string() }]);
        response +=
            &json!({ "change": "snapshot", "entries": entries, "complete": true }).to_string();
        response.push('\n');
    }
    let mut command = gossip(&["mirror", "", "--socket", socket.to_str().unwrap()]);
    let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
    // The first connection only tests whether an agent listens.
    let mut streams = listener.incoming().map(Result::unwrap);
    let stream = streams.find(|it| {
        BufReader::new(it)
            .lines()
            .any(|line| line.unwrap().is_empty())
    });
    stream
        .as_ref()
        .unwrap()
        .write_all(response.as_bytes())
        .unwrap();
    let printed = BufReader::new(child.stdout.take().unwrap()).lines();
    let outdated = printed
        .map(Result::unwrap)
        .position(|line| line == r#"{"k":"0"}"#);
    child.kill().unwrap();
    child.wait().unwrap();
    assert!(outdated.unwrap() < STATES / 4, "{outdated:?}");
}
