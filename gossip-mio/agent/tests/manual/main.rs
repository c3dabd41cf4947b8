//! Runs the commands and programs of the README, the getting-started page, the scenarios, the
//! simulation tutorial and the procedures for nodes and backups.
//!
//! Each page becomes one shell script, with free ports and private control sockets. The paragraph
//! after a block states the outcome of its last command: see [`expectation`].
//!
//! The quick tests skip the commands that download or compile, and run the binaries that Cargo has
//! already built (see `prelude.sh`). The ignored `long::` tests run those commands too, against the
//! committed `HEAD` where a page uses a git URL. `linked::` compiles only the programs of a page.
#![expect(clippy::unwrap_used, reason = "a test may panic")]

#[path = "../../../examples/service.rs"]
mod service;

use std::net::UdpSocket;
use std::path::Path;
use std::process::{Command, ExitCode, Stdio};
use std::{env, fs};

use libtest_mimic::{Arguments, Failed, Trial};

/// The ports that the pages use.
const PORTS: [&str; 6] = [":7946", ":7947", ":7948", ":7949", ":7950", ":7951"];

/// The agent names that the pages use.
const AGENTS: [&str; 6] = ["a", "b", "c", "d", "e", "f"];

const GETTING_STARTED: &str = "docs/getting-started.md";

#[derive(Clone, Copy)]
struct Page {
    path: &'static str,
    /// The headings of the sections to run. If there are none, the whole page is run.
    sections: &'static [&'static str],
    /// The prebuilt example that stands in for the program on the page.
    example: Option<&'static str>,
    start: Start,
    /// The minimum number of outcomes that the page states, so that rewording drops no check.
    outcomes: usize,
}

/// Where the reader runs the commands.
#[derive(Clone, Copy)]
enum Start {
    /// A checkout in an otherwise empty directory. The quick test ends where the page leaves it.
    Checkout,
    EmptyDirectory,
    /// An empty directory, with the agent installed.
    Installed,
    /// An empty directory, after starting the three nodes of the getting-started page.
    Cluster,
    /// A directory with a checkout in `gossip`. The page is run up to its commands for cargo-fuzz.
    BesideCheckout,
}

const PAGES: [Page; 6] = [
    Page {
        path: "README.md",
        sections: &[],
        example: None,
        start: Start::Checkout,
        outcomes: 4,
    },
    Page {
        path: GETTING_STARTED,
        sections: &[],
        example: Some(include_str!("../../../examples/service.rs")),
        start: Start::EmptyDirectory,
        outcomes: 9,
    },
    Page {
        path: "docs/scenarios.md",
        sections: &[],
        example: None,
        start: Start::Installed,
        outcomes: 10,
    },
    Page {
        path: "docs/operations/nodes.md",
        sections: &[
            "Add a node",
            "Replace or move a node",
            "Decommission a node",
        ],
        example: None,
        start: Start::Cluster,
        outcomes: 2,
    },
    Page {
        path: "docs/operations/data.md",
        sections: &["Back up", "Restore", "Copies of a store"],
        example: None,
        start: Start::Cluster,
        outcomes: 5,
    },
    Page {
        path: "docs/simulation.md",
        sections: &[],
        example: None,
        start: Start::BesideCheckout,
        outcomes: 1,
    },
];

fn main() -> ExitCode {
    // The scripts run this executable in place of the example, which Cargo does not always build.
    if env::var("MANUAL_EXAMPLE").as_deref() == Ok("service") {
        return service::main();
    }
    let trials = PAGES.into_iter().flat_map(|page| {
        let long = format!("long::{}", page.path);
        if matches!(page.start, Start::Cluster) {
            // A procedure compiles nothing, but waits for seconds at the default interval.
            return vec![Trial::test(long, move || run(page, "quick")).with_ignored_flag(true)];
        }
        if matches!(page.start, Start::BesideCheckout) {
            return vec![Trial::test(long, move || run(page, "linked")).with_ignored_flag(true)];
        }
        let quick =
            Trial::test(page.path, move || run(page, "quick")).with_ignored_flag(!cfg!(unix));
        if matches!(page.start, Start::Installed) {
            return vec![quick];
        }
        let mut trials = vec![
            quick,
            Trial::test(long, move || run(page, "long")).with_ignored_flag(true),
        ];
        if matches!(page.start, Start::Checkout) {
            let name = format!("linked::{}", page.path);
            trials.push(Trial::test(name, move || run(page, "linked")).with_ignored_flag(true));
        }
        trials
    });
    libtest_mimic::run(&Arguments::from_args(), trials.collect()).exit()
}

fn run(page: Page, mode: &str) -> Result<(), Failed> {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    let root = package.ancestors().nth(2).unwrap();
    let scratch = tempfile::tempdir()?;
    let mut text = fs::read_to_string(root.join(page.path))?;
    if !page.sections.is_empty() {
        let sections = page.sections.iter();
        text = sections.map(|heading| section(&text, heading)).collect();
    }
    if matches!(page.start, Start::Cluster) {
        let guide = fs::read_to_string(root.join(GETTING_STARTED))?;
        text.insert_str(0, section(&guide, "Start three nodes"));
    }
    if matches!(page.start, Start::BesideCheckout) {
        text.truncate(text.find("## Fuzz your service").unwrap());
    }
    let mut script = isolate(script(page, &text));
    if matches!(page.start, Start::Checkout) && mode == "quick" {
        script.truncate(script.find("cd ..").unwrap());
    }
    let enter = match page.start {
        Start::Checkout => "link_checkout\ncd gossip\n",
        Start::BesideCheckout => "link_checkout\n",
        Start::Cluster | Start::Installed => "link_agent bin\n",
        Start::EmptyDirectory => "",
    };
    // A file, unlike a pipe, does not make this process wait for the script's background jobs.
    let log_path = scratch.path().join("log");
    let log = fs::File::create(&log_path)?;
    let status = Command::new("bash")
        .args(["-c", &[include_str!("prelude.sh"), enter, &script].concat()])
        .current_dir(scratch.path())
        .env_remove("GOSSIP_SOCKET")
        .env("MODE", mode)
        .env("SCRATCH", scratch.path())
        .env("BUILD_CACHE", env!("CARGO_TARGET_TMPDIR"))
        .env("BUILT_AGENT", env!("CARGO_BIN_EXE_gossip"))
        .env("BUILT_EXAMPLES", env::current_exe()?)
        .env("REPOSITORY", format!("file://{}", root.display()))
        .stdin(Stdio::null())
        .stdout(log.try_clone()?)
        .stderr(log)
        .status()?;
    if status.success() {
        Ok(())
    } else {
        Err(format!("{status}\n{}", fs::read_to_string(log_path)?).into())
    }
}

/// The text under a second-level heading, with its subsections.
fn section<'a>(text: &'a str, heading: &str) -> &'a str {
    let (_, rest) = text.split_once(&format!("\n## {heading}\n")).unwrap();
    rest.split("\n## ").next().unwrap()
}

/// Translates every code block of a page to shell commands.
fn script(page: Page, text: &str) -> String {
    let (mut commands, mut outcomes) = (Vec::new(), 0);
    let mut parts = text.split("```").skip(1);
    while let (Some(block), Some(prose)) = (parts.next(), parts.next()) {
        match block.split_once('\n').unwrap() {
            ("sh", code) => {
                // `set -e` ignores a failure on the left of `&&`.
                commands.extend(code.lines().map(|line| line.replace(" && ", "; ")));
                if let Some(check) = expectation(prose.trim().split("\n\n").next().unwrap()) {
                    commands.last_mut().unwrap().insert_str(0, &check);
                    outcomes += 1;
                }
            }
            ("rust", code) if code.contains("fn main") => {
                if let Some(example) = page.example {
                    let (_header, program) = example.split_once("\n\n").unwrap();
                    assert_eq!(code, program.replace("pub(crate) ", ""));
                }
                commands.push(format!("cat > src/main.rs <<'END'\n{code}END"));
            }
            ("rust", code)
                if code.starts_with("#[test]") && matches!(page.start, Start::Checkout) =>
            {
                commands.push(format!("cat > src/lib.rs <<'END'\n{code}END"));
            }
            // Excerpts are compared with their sources by the test of the documents.
            ("rust" | "text", _) => {}
            (language, _) => panic!("{}: cannot run a `{language}` block", page.path),
        }
    }
    assert!(outcomes >= page.outcomes, "only {outcomes} outcomes found");
    commands.join("\n")
}

/// The function of `prelude.sh` that checks what a paragraph says, with its first argument.
///
/// The expected output is the code span after "prints" or "fails with". A command that the reader
/// ends with Ctrl-C runs until it has printed that text. The number after "exits with" is the
/// expected exit code.
fn expectation(paragraph: &str) -> Option<String> {
    let span_after = |words| Some(paragraph.split_once(words)?.1.split_once('`')?.0);
    if let Some((_, rest)) = paragraph.split_once("exits with ") {
        let code: String = rest.chars().take_while(char::is_ascii_digit).collect();
        return Some(format!(
            "exits {code} '{}' ",
            span_after("prints `").unwrap()
        ));
    }
    let (function, text) = match span_after("fails with `") {
        Some(text) => ("fails", text),
        None if paragraph.contains("Ctrl-C") => ("runs_until", span_after("prints `")?),
        None => ("prints", span_after("prints `")?),
    };
    Some(format!("{function} '{text}' "))
}

/// Keeps the script away from other tests, and from agents that the developer is running.
fn isolate(mut script: String) -> String {
    let sockets = PORTS.map(|_| UdpSocket::bind("127.0.0.1:0").unwrap());
    for (port, socket) in PORTS.iter().zip(&sockets) {
        script = script.replace(port, &format!(":{}", socket.local_addr().unwrap().port()));
    }
    for name in AGENTS {
        let socket = format!("--socket \"$SCRATCH/{name}.sock\"");
        let named = format!("--name {name} ");
        let lines = script.lines().map(|line| match line.contains("--socket") {
            true => line.to_owned(),
            false => line
                .replace(&format!("--agent {name}"), &socket)
                .replace(&named, &format!("{named}{socket} ")),
        });
        script = lines.collect::<Vec<_>>().join("\n");
    }
    assert!(!script.contains("--agent"), "add the name to AGENTS");
    script
}
