//! `gossip mirror`.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;
use std::{fs, io, thread};

use clap::Args;
use gossip_mio::gossip_core::Value;

use super::link::{Link, Stream, next_as};
use super::map::watch_target;
use crate::api::data::{ChangeKind, ChangedEntry, MapLine};
use crate::base::durable;
use crate::base::failure::Failure;
use crate::client::options::ClientOptions;
use crate::output::report::print_diagnostic;

const RECONNECT_DELAY: Duration = Duration::from_millis(500);

/// Keep a file equal to the map keys with a prefix
///
/// The file is one JSON object of keys and values, and is replaced atomically. The command runs
/// until it is stopped. If the agent restarts, the file stays as it is until the agent has synced.
#[derive(Args, Debug)]
pub(crate) struct Mirror {
    /// The prefix, or "" for the whole map
    prefix: String,

    /// The file. An existing one keeps its mode, and a new one is private. Without it, each state is
    /// printed as a line
    file: Option<PathBuf>,

    #[command(flatten)]
    client: ClientOptions,
}

impl Mirror {
    pub(super) fn run(&self) -> Result<(), Failure> {
        // Replacing a link or a device, such as /dev/stdout, would destroy it.
        if let Some(path) = &self.file
            && fs::symlink_metadata(path).is_ok_and(|found| !found.is_file())
        {
            return Err(Failure::Usage(format!(
                "{} is not a regular file: name one, or omit it to print",
                path.display()
            )));
        }
        let link = self.client.link()?;
        let target = watch_target(&link, &self.prefix)?;
        let mut stream = link.listen(&target)?;
        let mut published = String::new();
        loop {
            self.follow(stream, &mut published)?;
            print_diagnostic("warning", "the watch has ended: reconnecting");
            stream = reconnect(&link, &target);
        }
    }

    /// Publishes each complete state, until the stream ends or breaks.
    fn follow(&self, mut stream: Stream, published: &mut String) -> Result<(), Failure> {
        let mut entries = BTreeMap::<String, Value>::new();
        while let Ok(Some(line)) = next_as::<MapLine>(&mut stream) {
            let line = line.value;
            if matches!(line.change, ChangeKind::Snapshot) {
                entries.clear();
            }
            for ChangedEntry { key, value } in line.entries {
                match value {
                    Some(value) => entries.insert(key, value),
                    None => entries.remove(&key),
                };
            }
            if line.complete {
                let json = serde_json::to_string(&entries).map_err(io::Error::from)?;
                if json != *published {
                    self.publish(&json)?;
                    *published = json;
                }
            }
        }
        Ok(())
    }

    fn publish(&self, json: &str) -> Result<(), Failure> {
        let Some(path) = &self.file else {
            return Ok(self.client.report().text(json)?);
        };
        durable::replace(path, format!("{json}\n").as_bytes()).map_err(|e| {
            let path = path.display();
            Failure::Runtime(format!(
                "cannot write {path}, {e}: check that its directory is writable"
            ))
        })
    }
}

/// Retries until the agent is back, and reports each new reason why it is not.
fn reconnect(link: &Link, target: &str) -> Stream {
    let mut reported = String::new();
    loop {
        thread::sleep(RECONNECT_DELAY);
        match link.listen(target).map_err(|failure| failure.to_string()) {
            Ok(stream) => return stream,
            Err(reason) if reason == reported => {}
            Err(reason) => {
                print_diagnostic("warning", &reason);
                reported = reason;
            }
        }
    }
}
