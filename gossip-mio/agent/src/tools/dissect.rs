//! `gossip dissect`: decodes captured datagrams.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind, Write};
use std::process::ExitCode;

use clap::Args;
use data_encoding::HEXLOWER_PERMISSIVE;
use gossip_mio::gossip_core::Dissection;

use crate::base::failure::Failure;
use crate::base::stream::{InputLine, LineReader};
use crate::client;
use crate::output::report::print_diagnostic;
use crate::tools::capture;

/// Decode gossip datagrams from a packet capture
#[derive(Debug, Args)]
#[command(after_help = DISSECT_EXAMPLES)]
pub(crate) struct Options {
    /// One UDP payload in hexadecimal. Without it, read one payload per line, or the output of
    /// tcpdump -x, from standard input
    #[arg(value_name = "HEX")]
    datagram: Option<String>,

    /// Replace node ids with the names that a local agent knows. Name the agent if several are
    /// running
    #[arg(long, value_name = "AGENT", num_args = 0..=1, require_equals = true, default_missing_value = "")]
    names: Option<String>,
}

const DISSECT_EXAMPLES: &str = "\
Spaces and colons between digits are ignored. Encrypted datagrams cannot be decoded.
An input line is limited to 256 KiB.

  tcpdump -i lo -l -n -x udp port 7946 | gossip dissect --names
  tshark -i lo -f 'udp port 7946' -l -T fields -e udp.payload | gossip dissect

Exit codes: 0 all datagrams were decoded, 1 some were not, 2 usage error.";

/// The maximum length of a line, in bytes. It holds the largest datagram with separators.
const MAX_CAPTURE_LINE_BYTES: usize = 256 << 10;

pub(crate) fn run(options: &Options) -> Result<ExitCode, Failure> {
    let mut out = io::stdout().lock();
    let names = match &options.names {
        Some(agent) => client::names(Some(agent.as_str()).filter(|name| !name.is_empty()))?,
        None => BTreeMap::new(),
    };
    if let Some(digits) = &options.datagram {
        let text = decode_hex(digits).map_err(Failure::Usage)?;
        writeln!(out, "{}", named(&text, &names))?;
        return Ok(ExitCode::SUCCESS);
    }
    let mut all_read = ExitCode::SUCCESS;
    let mut packet = Some(Vec::new());
    let mut input = LineReader::new(io::stdin().lock(), MAX_CAPTURE_LINE_BYTES);
    for number in 1_u64.. {
        let decoded = match input.read() {
            Ok(None) => break,
            Ok(Some(InputLine::Text(line))) => decode_line(&line, &mut packet),
            Ok(Some(InputLine::NotUtf8)) => Err("not valid UTF-8".to_owned()),
            Ok(Some(InputLine::TooLong)) => {
                return Err(Failure::Usage(format!(
                    "line {number} is longer than the limit of 256 KiB: give one datagram per line in hexadecimal, or the output of tcpdump -x"
                )));
            }
            Err(e) => return Err(Failure::Runtime(format!("cannot read standard input: {e}"))),
        };
        match decoded {
            Ok(None) => {}
            Ok(Some(text)) => match writeln!(out, "{}", named(&text, &names)) {
                // For example, when piped into `head`.
                Err(e) if e.kind() == ErrorKind::BrokenPipe => return Ok(all_read),
                result => result?,
            },
            Err(sentence) => {
                print_diagnostic("warning", &format!("line {number}: {sentence}"));
                all_read = ExitCode::FAILURE;
            }
        }
    }
    Ok(all_read)
}

/// Replaces node ids (16 hexadecimal digits) with names.
fn named(text: &str, names: &BTreeMap<String, String>) -> String {
    let pieces = text.split_inclusive(|letter: char| !letter.is_ascii_alphanumeric());
    let replaced = pieces.map(|piece| {
        let word = piece.trim_end_matches(|letter: char| !letter.is_ascii_alphanumeric());
        let (_, rest) = piece.split_at(word.len());
        names
            .get(word)
            .map_or_else(|| piece.to_owned(), |name| format!("{name}{rest}"))
    });
    replaced.collect()
}

/// Decodes one input line. For tcpdump output, `packet` accumulates the bytes of the current
/// packet, and is `None` once that has been decoded.
fn decode_line(line: &str, packet: &mut Option<Vec<u8>>) -> Result<Option<String>, String> {
    if let Some(digits) = capture::digits(line) {
        let Some(bytes) = packet else {
            // Link-layer padding of a short packet.
            return Ok(None);
        };
        bytes.extend(read(digits)?);
        let Some(datagram) = capture::payload(bytes) else {
            if bytes.len() > capture::MAX_PACKET_BYTES {
                *packet = None;
                return Err("the packet is longer than any UDP datagram".to_owned());
            }
            return Ok(None);
        };
        let decoded = decode_datagram(datagram);
        *packet = None;
        return decoded.map(Some);
    }
    if line.contains(" > ") {
        let before = packet.replace(Vec::new());
        return match before.is_none_or(|bytes| bytes.is_empty()) {
            // The summary line, with the source and destination.
            true => Ok(Some(line.to_owned())),
            false => Err("the previous packet is not a complete UDP datagram".to_owned()),
        };
    }
    match line.trim().is_empty() || line.trim_start().starts_with('#') {
        true => Ok(None),
        false => decode_hex(line).map(Some),
    }
}

/// Decodes a datagram from hexadecimal digits.
fn decode_hex(digits: &str) -> Result<String, String> {
    decode_datagram(&read(digits)?)
}

fn read(digits: &str) -> Result<Vec<u8>, String> {
    let is_digit = |byte: &u8| !byte.is_ascii_whitespace() && *byte != b':';
    let digits: Vec<u8> = digits.bytes().filter(is_digit).collect();
    let sentence = "not hexadecimal: use two digits per byte, as `xxd -p` does";
    HEXLOWER_PERMISSIVE
        .decode(&digits)
        .map_err(|_| sentence.to_owned())
}

fn decode_datagram(datagram: &[u8]) -> Result<String, String> {
    match Dissection::of(datagram) {
        Ok(read) => Ok(read.to_string()),
        Err(error) => Err(error.to_string()),
    }
}
