//! Key files, token files and standard input as people write them, and their size limits.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::process::Output;

use gossip_mio::gossip_core::SecretKey;
use tempfile::TempDir;

use crate::agent::{Agent, gossip, output};
use crate::http::{ask, readable};

/// Writes a file that only its owner can read, and returns its path.
pub(crate) fn write(folder: &TempDir, name: &str, contents: impl AsRef<[u8]>) -> String {
    let path = folder.path().join(name);
    fs::write(&path, contents).unwrap();
    fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
    path.to_str().unwrap().to_owned()
}

pub(crate) fn fingerprint(digits: &str) -> String {
    format!("{:08x}", digits.parse::<SecretKey>().unwrap().fingerprint())
}

#[track_caller]
pub(crate) fn assert_exits(output: &Output, code: i32, message: &str) {
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(code), "{stderr}");
    assert!(stderr.contains(message), "{stderr}");
}

fn utf16(text: &str) -> Vec<u8> {
    let text = format!("\u{feff}{text}");
    text.encode_utf16().flat_map(u16::to_le_bytes).collect()
}

/// The files that editors and shells make of one line.
fn variants(line: &str) -> Vec<Vec<u8>> {
    let texts = [
        line.to_owned(),
        format!("\u{feff}{line}\r\n"),
        format!("\n\n\t{line} \u{a0}\n \n"),
        format!("\u{feff}# für prod\r\n\r\n{line}  \r\n  # end\r\n"),
        format!("# ours\r{line}\r"),
    ];
    let wide = utf16(&format!("# ours\r\n{line}\r\n"));
    let texts = texts.into_iter().map(String::into_bytes);
    texts.chain([wide]).collect()
}

#[test]
fn every_form_of_a_key_file_gives_the_same_key() {
    let folder = tempfile::tempdir().unwrap();
    let (old, digits) = ("0a".repeat(32), "fb".repeat(32));
    let base64 = format!("{}+/s=", "+/v7".repeat(10));
    let held = write(
        &folder,
        "held",
        utf16(&format!("# ours\r\n{old} # May\r\n")),
    );
    let a = Agent::start("a", &["--key-file", &held]);
    let forms = [digits.to_uppercase(), format!("{base64} # Serf"), base64];
    for contents in forms.iter().flat_map(|form| variants(form)) {
        let add = ["keys", "add", "--key-file", "/dev/stdin"];
        let added = a.piped(&add, &contents);
        assert_exits(&added, 0, "");
        assert!(added.stdout.starts_with(fingerprint(&digits).as_bytes()));
    }
    let expected = format!("# ours\n{old} # May\n{digits}\n");
    assert_eq!(fs::read_to_string(held).unwrap(), expected);
}

#[test]
fn every_form_of_a_token_file_gives_the_same_token() {
    let folder = tempfile::tempdir().unwrap();
    let files = variants("s3cret").into_iter().map(|file| (file, "s3cret"));
    // A file of one line is the token, whatever it contains.
    let literal = ["#s3cret", "s3cret # too", "\u{feff}s3cret"];
    let literal = literal.map(|token| (format!("{token}\n").into_bytes(), token));
    for (contents, token) in files.chain(literal) {
        let file = write(&folder, "token", contents);
        let (_a, address) = readable("a", &["--http-token-file", &file]);
        for (sent, status) in [(token, " 200 "), ("# ours", " 401 "), ("", " 401 ")] {
            let headers = format!("Connection: close\r\nAuthorization: Bearer {sent}\r\n");
            let (head, _) = ask(address, "GET /v1/status", &headers);
            assert!(head.contains(status), "{sent:?} for {token:?}: {head}");
        }
    }
}

#[test]
fn an_ambiguous_token_file_or_an_ineffective_opt_in_fails_only_a_strict_check() {
    let folder = tempfile::tempdir().unwrap();
    let token = write(&folder, "token", "old\nnew\n");
    let http = format!("[http]\nlisten = '127.0.0.1:0'\ntoken_file = '{token}'");
    for (settings, warning) in [
        (http.as_str(), "no request can authenticate"),
        ("[encryption]\naccept_key_changes = true", "has no effect"),
    ] {
        let file = write(&folder, "agent.toml", format!("name = 'a'\n{settings}"));
        assert_exits(&output(&["config", "check", &file]), 0, warning);
        assert_exits(&output(&["config", "check", "--strict", &file]), 2, warning);
    }
}

#[test]
fn key_and_token_files_can_be_pipes() {
    let folder = tempfile::tempdir().unwrap();
    let digits = "0a".repeat(32);
    for flag in ["--key-file", "--http-token-file"] {
        let (pipe, mut writer) = io::pipe().unwrap();
        writeln!(writer, "{digits}").unwrap();
        drop(writer);
        let socket = folder.path().join(format!("{flag}.sock"));
        let mut agent = gossip(&["agent", "--name=a", "--json", "--bind=127.0.0.1:0"]);
        agent.args([flag, "/dev/stdin", "--http=127.0.0.1:0"]);
        agent.env("GOSSIP_SOCKET", &socket).stdin(pipe);
        let status = Agent::launch(agent, socket).json(&["status"]);
        assert_eq!(status["encryption"] == "require", flag == "--key-file");
    }
}

#[test]
fn oversized_and_endless_files_are_refused_with_their_limit() {
    let folder = tempfile::tempdir().unwrap();
    let large = write(&folder, "large", "# padding\n".repeat(1_200_000));
    let agent = ["agent", "--name", "a", "--bind", "127.0.0.1:0"];
    for path in ["/dev/zero", &large] {
        for flags in [
            &["--key-file"][..],
            &["--http", "127.0.0.1:0", "--http-token-file"],
        ] {
            let refused = output(&[&agent[..], flags, &[path]].concat());
            assert_exits(&refused, 2, "limit of 1 MiB");
        }
    }
    let zeros = File::open("/dev/zero").unwrap();
    let dissected = gossip(&["dissect"]).stdin(zeros).output().unwrap();
    assert_exits(&dissected, 2, "limit of 256 KiB");

    let dump = write(&folder, "dump", "0x0000:  ffff ffff\n".repeat(17_000));
    let dump = File::open(dump).unwrap();
    let dissected = gossip(&["dissect"]).stdin(dump).output().unwrap();
    assert_exits(&dissected, 1, "longer than any UDP datagram");

    let value = write(&folder, "value", vec![0; 1 << 20]);
    let files = (0..5).map(|n| format!("--file=k{n}={value}"));
    let batch = gossip(&["batch"]).args(files).output().unwrap();
    assert_exits(&batch, 2, "4 MiB");
}

#[test]
fn commands_on_standard_input_may_have_a_byte_order_mark_and_comments() {
    let mut a = Agent::start("a", &["--stdin"]);
    a.send_line("\u{feff}put first=1\r\n# put commented=2\r\n\r\n  put last=3\r");
    for (key, value) in [("first", "1"), ("last", "3")] {
        let changed = a.wait_for("map_changed", |_| true);
        assert_eq!(
            (&changed["key"], &changed["new"]),
            (&key.into(), &value.into())
        );
    }
}

#[test]
fn commands_that_end_in_cr_alone_get_a_warning() {
    let folder = tempfile::tempdir().unwrap();
    let input = File::open(write(&folder, "input", "put a=1\rput b=2\nleave\n")).unwrap();
    let mut agent = gossip(&["agent", "--name", "a", "--bind", "127.0.0.1:0", "--stdin"]);
    let ended = agent.stdin(input).output().unwrap();
    assert_exits(&ended, 0, "does not end a command");
}

#[test]
fn batch_files_are_stored_byte_for_byte() {
    let folder = tempfile::tempdir().unwrap();
    let a = Agent::start("a", &[]);
    for contents in variants("value") {
        let file = format!("k={}", write(&folder, "value", &contents));
        assert_exits(&a.cli(&["batch", "--file", &file]), 0, "");
        assert_eq!(a.cli(&["get", "k", "--raw"]).stdout, contents);
    }
}

#[test]
fn keygen_makes_new_private_keys_and_overwrites_nothing() {
    let printed = || String::from_utf8(output(&["keygen"]).stdout).unwrap();
    assert_ne!(fingerprint(&printed()), fingerprint(&printed()));

    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("keys");
    let created = output(&["keygen", path.to_str().unwrap()]);
    assert_exits(&created, 0, "");
    assert!(created.stdout.is_empty());
    let mode = fs::metadata(&path).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
    let key = fingerprint(&fs::read_to_string(&path).unwrap());
    assert_exits(&output(&["keygen", path.to_str().unwrap()]), 2, "exists");
    let a = Agent::start("a", &["--key-file", path.to_str().unwrap()]);
    assert_eq!(a.json(&["keys", "list"])["keys"][0]["fingerprint"], key);
}
