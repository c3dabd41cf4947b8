//! Headless Chromium for tests of pages. Mark such tests `#[ignore = "requires chromium"]`.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::mpsc::{self, Receiver};
use std::thread;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::agent::LIMIT;

/// The DevTools events that report console output and errors.
const CONSOLE_EVENTS: [&str; 3] = [
    "Runtime.consoleAPICalled",
    "Runtime.exceptionThrown",
    "Log.entryAdded",
];

static OPENED: AtomicU32 = AtomicU32::new(0);

/// A browser with one page, controlled through the DevTools protocol on its file descriptors 3 and
/// 4.
///
/// Its methods panic if the browser fails or does not respond.
pub(crate) struct Browser {
    process: Child,
    folder: PathBuf,
    orders: File,
    replies: Receiver<Value>,
    session: Value,
    count: u64,
    console: Vec<Value>,
}

impl Browser {
    /// Opens a page.
    pub(crate) fn open(url: &str) -> Self {
        let program = ["chromium", "chromium-browser", "google-chrome"]
            .into_iter()
            .find(|name| Command::new(name).arg("--version").output().is_ok())
            .expect("chromium is installed");
        let number = OPENED.fetch_add(1, Ordering::Relaxed);
        let folder = format!("gossip-browser-{}-{number}", std::process::id());
        let folder = std::env::temp_dir().join(folder);
        fs::create_dir_all(&folder).expect("a folder for the browser");
        let pipes = [folder.join("orders"), folder.join("replies")];
        let made = Command::new("mkfifo").args(&pipes).status();
        assert!(made.expect("mkfifo runs").success());
        let process = Command::new("sh")
            .args(["-c", "exec \"$@\" 3<\"$0/orders\" 4>\"$0/replies\""])
            .args([folder.as_os_str(), program.as_ref()])
            .args([
                "--headless",
                "--disable-gpu",
                "--disable-quic",
                "--no-first-run",
                "--disable-background-networking",
                "--disable-component-update",
                "--disable-sync",
                "--remote-debugging-pipe",
            ])
            // Chromium refuses to use its sandbox as root.
            .args(
                rustix::process::geteuid()
                    .is_root()
                    .then_some("--no-sandbox"),
            )
            .arg(format!(
                "--user-data-dir={}",
                folder.join("profile").display()
            ))
            .stderr(Stdio::null())
            .spawn()
            .expect("the browser starts");
        let [orders, replies] = pipes;
        // Opening a FIFO blocks until its other end is opened, so use the same order as the shell.
        let orders = File::options().write(true).open(orders);
        let replies = File::open(replies).expect("the browser answers");
        let messages = BufReader::new(replies).split(0);
        let (sender, replies) = mpsc::channel();
        thread::spawn(move || {
            for message in messages.map_while(Result::ok) {
                let _ = sender.send(serde_json::from_slice(&message).expect("JSON"));
            }
        });
        let mut browser = Self {
            process,
            folder,
            orders: orders.expect("the browser listens"),
            replies,
            session: Value::Null,
            count: 0,
            console: Vec::new(),
        };
        let target = browser.order("Target.createTarget", json!({ "url": "about:blank" }));
        let attach = json!({ "targetId": target["targetId"], "flatten": true });
        browser.session = browser.order("Target.attachToTarget", attach)["sessionId"].take();
        for domain in ["Runtime.enable", "Log.enable"] {
            browser.order(domain, json!({}));
        }
        let clock = json!({ "timeDomain": "threadTicks" });
        browser.order("Performance.enable", clock);
        browser.order("Page.navigate", json!({ "url": url }));
        browser
    }

    /// Sends a DevTools command and returns its result.
    pub(crate) fn order(&mut self, method: &str, params: Value) -> Value {
        self.count = self.count.saturating_add(1);
        let mut order = json!({ "id": self.count, "method": method, "params": params });
        if !self.session.is_null() {
            order["sessionId"] = self.session.clone();
        }
        self.orders
            .write_all(format!("{order}\0").as_bytes())
            .expect("the browser listens");
        loop {
            let mut message = self.replies.recv_timeout(LIMIT).expect(method);
            if message["id"] == self.count {
                return message["result"].take();
            }
            if CONSOLE_EVENTS
                .iter()
                .any(|method| message["method"] == *method)
            {
                self.console.push(message);
            }
        }
    }

    /// Evaluates an expression on the page. Only primitive values are returned, not objects.
    pub(crate) fn evaluate(&mut self, expression: &str) -> Value {
        self.order("Runtime.evaluate", json!({ "expression": expression }))["result"]["value"]
            .take()
    }

    /// Waits until an expression is true on the page, and returns the elapsed time.
    pub(crate) fn wait_for(&mut self, expression: &str) -> Duration {
        let begun = Instant::now();
        loop {
            let found = self.evaluate(expression);
            if found == true {
                return begun.elapsed();
            }
            let console = &self.console;
            assert!(
                begun.elapsed() < LIMIT,
                "{expression}: {found}, {console:?}"
            );
            thread::sleep(Duration::from_millis(50));
        }
    }

    /// The CPU time that the page has used for scripts, layout and painting.
    pub(crate) fn processor_time(&mut self) -> Duration {
        let metrics = self.order("Performance.getMetrics", json!({}))["metrics"].take();
        let mut metrics = metrics.as_array().into_iter().flatten();
        let taken = metrics.find(|metric| metric["name"] == "TaskDuration");
        let seconds = taken.and_then(|metric| metric["value"].as_f64());
        Duration::from_secs_f64(seconds.expect("the browser measures it"))
    }

    /// The page's errors and console output.
    pub(crate) fn console(&self) -> &[Value] {
        &self.console
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
        let _ = fs::remove_dir_all(&self.folder);
    }
}
