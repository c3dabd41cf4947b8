//! `gossip export` and `gossip import`.

use std::io::{self, IsTerminal, Write};
use std::path::PathBuf;

use clap::Args;

use super::input;
use super::link::{Link, Received, Stream, encoded, next_as, refused};
use super::options::{AgentSelector, ClientOptions, SyncOptions};
use super::progress::Progress;
use super::spool::SpooledOutput;
use crate::api::cluster::Status;
use crate::api::data::{ImportLine, ImportProgress, ImportResult};
use crate::base::bulk_json;
use crate::base::failure::Failure;
use crate::base::record_set::{MapSize, ReadError, RecordSet};
use crate::base::records::{INCOMPLETE_MARKER, IfCut, RecordLine};
use crate::http::message;
use crate::output::printable::count;
use crate::output::report::print_diagnostic;

const NO_KEY_HAS_PREFIX: &str =
    "no key has this prefix. To write the whole map to a file, run: gossip export > FILE";

/// Write the shared map to standard output as JSON Lines
///
/// Each line is one key, with its policy and expiry time, or a counter's total. Older siblings
/// follow on lines of their own. The export is the agent's map at one instant, so it has all of a
/// batch or none. If the agent stops answering, the export fails. It also fails if the agent has
/// not synced the map, or if none of its seeds answers. An export that has failed or was cut is
/// refused by gossip import. For a pipe or a terminal, an export over 1 MiB is buffered in a private
/// temporary file, if one can be written.
#[derive(Args, Debug)]
pub(crate) struct Export {
    /// Only keys with this prefix
    #[arg(default_value = "")]
    prefix: String,

    #[command(flatten)]
    sync: SyncOptions,

    #[command(flatten)]
    selector: AgentSelector,
}

/// Write the keys of an export to the shared map
///
/// All lines are checked before the first is written. Existing keys are overwritten, and other
/// keys are kept. A counter is set to the exported total, so a second import changes nothing if it
/// uses the same agent or the first has reached every agent. Values keep their expiry time, and
/// expired ones are skipped; a ttl_s starts again. A key with siblings gets all of them back.
/// An import that would replace differing siblings of several writers is refused. Blank lines and
/// lines that start with # or // are skipped. The input is limited to 1 GiB, and a line to 8 MiB.
#[derive(Args, Debug)]
pub(crate) struct Import {
    /// A JSON Lines file, or - for standard input
    path: PathBuf,

    /// Check the input against the map and print the result, but write nothing
    #[arg(long)]
    dry_run: bool,

    /// Import the complete lines of an export that has failed, or was cut or filtered
    #[arg(long)]
    allow_incomplete: bool,

    #[command(flatten)]
    sync: SyncOptions,

    #[command(flatten)]
    client: ClientOptions,
}

impl Export {
    pub(super) fn run(&self) -> Result<(), Failure> {
        let mut out = SpooledOutput::new();
        let copied = self.copy(&mut out);
        let printed = out.print().map_err(Failure::from);
        let result = copied.and(printed);
        if result.is_err() && !io::stdout().is_terminal() {
            // The next command of a pipeline does not see the exit code.
            let _ = writeln!(io::stdout(), "{INCOMPLETE_MARKER}");
        }
        result
    }

    fn copy(&self, out: &mut SpooledOutput) -> Result<(), Failure> {
        let link = self.sync.apply(self.selector.link()?);
        if self.sync.allow_unsynced {
            warn_if_incomplete(&link.get_as::<Status>("/v1/status")?.value);
        }
        let mut body = link.download(&format!("/v1/export?prefix={}", encoded(&self.prefix)))?;
        let mut progress = Progress::beside_output();
        let mut lines = 0;
        loop {
            let chunk =
                message::read_chunk(&mut body).map_err(|e| link.incomplete("export", &e))?;
            if chunk.is_empty() {
                if lines == 0 && !self.prefix.is_empty() {
                    print_diagnostic("warning", NO_KEY_HAS_PREFIX);
                }
                return Ok(());
            }
            out.push(&chunk)?;
            lines += chunk.iter().filter(|byte| **byte == b'\n').count();
            progress.show(|| format!("exported {lines} keys"));
        }
    }
}

impl Import {
    pub(super) fn run(&self) -> Result<(), Failure> {
        let link = self.sync.apply(self.client.link()?).for_bulk();
        // The agent's timeouts must not depend on how fast the input arrives.
        let records = self.read(&link)?;
        if records.is_empty() {
            print_diagnostic("warning", &format!("{} is empty", input::label(&self.path)));
        }
        if let Some(warning) = records.warning {
            print_diagnostic("warning", warning);
        }
        // A dry run has its own route, so that a lost parameter cannot turn it into a write.
        let target = match self.dry_run {
            true => "/v1/import/check",
            false => "/v1/import?progress",
        };
        let has_bare_counters =
            (records.iter()).any(|(_, it)| it.counter.is_some() && it.receipts.is_empty());
        let answer = link.upload(target, move |out| send(&records, out))?;
        let result = await_result(&link, answer)?;
        if has_bare_counters && result.written > 0 {
            let sentence = "a counter without receipts is counted twice if an absent member returns with its old subtotals: after restoring a lost cluster, delete the old state directories";
            print_diagnostic("warning", sentence);
        }
        self.summarise(&result)
    }

    /// Reads the input. Parsing it here refuses wrong or endless input at its first bad line.
    fn read(&self, link: &Link) -> Result<RecordSet, Failure> {
        let input = input::open(&self.path)?;
        let status = link.get_as::<Status>("/v1/status")?.value;
        let bytes = |size: u64| usize::try_from(size).unwrap_or(usize::MAX);
        let size = MapSize {
            used: bytes(status.map_bytes),
            max: bytes(status.map_limit_bytes.into()),
        };
        let mut progress = Progress::new();
        let on_line = |line| progress.show(|| format!("read {line} lines"));
        let source = input::label(&self.path);
        let sentence = |bad| format!("nothing was imported from {source}; {bad}");
        let if_cut = IfCut::from_flag(self.allow_incomplete);
        RecordSet::read(input, size, if_cut, on_line).map_err(|error| match error {
            ReadError::Invalid(bad) => Failure::Usage(sentence(bad)),
            ReadError::TooLarge(bad) => Failure::Runtime(sentence(bad)),
        })
    }

    fn summarise(&self, answer: &Received<ImportResult>) -> Result<(), Failure> {
        if answer.siblings_skipped > 0 {
            let skipped = count(answer.siblings_skipped, "older sibling");
            return Err(Failure::Runtime(format!(
                "the agent is older than this command, and skips {skipped}: upgrade and restart it, then import again"
            )));
        }
        let mut report = self.client.report();
        if self.client.is_json() {
            return Ok(report.text(&answer.to_string())?);
        }
        let verb = if self.dry_run {
            "would import"
        } else {
            "imported"
        };
        let mut summary = format!("{verb} {}", count(answer.written, "key"));
        for (number, label) in [(answer.unchanged, "unchanged"), (answer.expired, "expired")] {
            if number > 0 {
                summary += &format!(", {number} {label}");
            }
        }
        Ok(report.text(&summary)?)
    }
}

fn warn_if_incomplete(status: &Status) {
    let cause = if status.map_synced == Some(false) {
        "this agent has not synced the map"
    } else if !status.silent_seeds.is_empty() {
        "no seed answers this agent"
    } else {
        return;
    };
    print_diagnostic("warning", &format!("{cause}, so the export may lack keys"));
}

/// Writes each record on its original line, so that the agent's errors refer to the input.
fn send(records: &RecordSet, out: &mut dyn Write) -> io::Result<()> {
    let (mut line, mut progress) = (1, Progress::new());
    for (_, record) in records.iter() {
        (line..record.line).try_for_each(|_| out.write_all(b"\n"))?;
        line = record.line;
        bulk_json::to_writer(&mut *out, &RecordLine::from(record))?;
        progress.show(|| format!("checking line {line}"));
    }
    Ok(())
}

/// Shows the progress lines of an import's response, and returns its last line.
fn await_result(link: &Link, mut lines: Stream) -> Result<Received<ImportResult>, Failure> {
    let mut progress = Progress::new();
    loop {
        let line =
            next_as(&mut lines).and_then(|line| Ok(line.ok_or(io::ErrorKind::UnexpectedEof)?));
        let Received { value, json } = line.map_err(|error| {
            let cause = link.broken(&error);
            Failure::NoAgent(format!("the import may be incomplete, because {cause}"))
        })?;
        match value {
            ImportLine::Failed(error) => return Err(refused(409, &error)),
            ImportLine::Done(value) => return Ok(Received { value, json }),
            ImportLine::Progress(ImportProgress { done, total }) => {
                progress.show(|| format!("written {done} of {total} values"));
            }
        }
    }
}
