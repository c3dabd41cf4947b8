//! Parsers for command-line values. Each error is one sentence that says what is expected.

use std::error::Error;
use std::net::SocketAddr;
use std::num::ParseIntError;
use std::path::Path;
use std::time::Duration;

use anstream::ColorChoice;
use clap::ArgMatches;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use gossip_mio::gossip_core::{
    AddressRange, AddressRangeError, Compression, Encryption, Event, Key, MAX_KEY, MAX_VALUE, Value,
};
use gossip_net::internal::config_file::parse_whole;

use crate::base::invisible::is_easily_overlooked;
use crate::base::{entry, variables, variants};

/// `IP:PORT`.
pub(crate) fn address(text: &str) -> Result<SocketAddr, String> {
    gossip_net::parse_address(text)
        .ok_or_else(|| "expected IP:PORT, like 127.0.0.1:7946 or [::1]:7946".to_owned())
}

/// A CIDR range. The error suggests `--admit-name`, because a node name is a likely mistake.
pub(crate) fn range(text: &str) -> Result<AddressRange, String> {
    text.parse().map_err(|error| match error {
        AddressRangeError::NoRange(_) => {
            "expected an address range, like 10.0.0.0/8, 2001:db8::/32 or 10.0.0.1; for a node name, use --admit-name"
                .to_owned()
        }
        _ => error.to_string(),
    })
}

/// A duration with a unit.
pub(crate) fn duration(text: &str) -> Result<Duration, String> {
    gossip_net::internal::config_file::parse_duration(text)
        .ok_or_else(|| "expected a duration with a unit, like 500ms, 1s or 1m".to_owned())
}

/// Warns about the unit `M` in a duration, which is easily meant as minutes.
pub(crate) fn months_warning(text: &str) -> Option<String> {
    let mut units = text.split(|c: char| !c.is_alphabetic());
    (units.any(|unit| unit == "M") && duration(text).is_ok()).then(|| {
        format!(
            "M in {} means months: write {} for minutes, or {} to confirm months",
            shorten(text),
            shorten(&text.replace('M', "m")),
            shorten(&text.replace('M', "months"))
        )
    })
}

/// The warnings of [`months_warning`] for all durations on a command line.
pub(crate) fn duration_warnings(matches: &ArgMatches) -> Vec<String> {
    let ids = matches.ids().map(clap::Id::as_str);
    let durations = ids.filter(|id| matches!(matches.try_get_one::<Duration>(id), Ok(Some(_))));
    let texts = durations.filter_map(|id| matches.get_raw(id)).flatten();
    let mut warnings: Vec<_> = texts
        .filter_map(|text| months_warning(text.to_str()?))
        .collect();
    if let Some((_, matches)) = matches.subcommand() {
        warnings.extend(duration_warnings(matches));
    }
    // A global option appears at every level.
    warnings.dedup();
    warnings
}

/// Describes what an editor, an environment file or the lack of a shell has left in a value.
pub(crate) fn blemish(text: &str) -> Option<&'static str> {
    const QUOTES: [char; 6] = ['"', '\'', '“', '”', '‘', '’'];
    let starts_variable = |c: char| c.is_ascii_alphabetic() || matches!(c, '{' | '(');
    Some(if text.contains('\r') {
        "it contains a carriage return: save the file that sets it with Unix line endings"
    } else if text.trim() != text {
        "it starts or ends with whitespace: remove it"
    } else if text.contains(is_easily_overlooked) {
        "it contains an invisible character: retype it"
    } else if text.starts_with(QUOTES) || text.ends_with(QUOTES) {
        "the quotes are part of the value: remove them"
    } else if text.contains(" #") {
        "the comment is part of the value: move it to its own line"
    } else if text.starts_with('~') {
        "~ is not expanded: write the full path"
    } else if text
        .split('$')
        .skip(1)
        .any(|rest| rest.starts_with(starts_variable))
    {
        "variables such as $HOME are not expanded: write the value itself"
    } else {
        return None;
    })
}

/// A path that could not be opened, with the likely reason if it has a [`blemish`].
pub(crate) fn explain_path(path: &Path) -> String {
    let text = path.to_string_lossy();
    match blemish(&text) {
        Some(blemish) => format!("{text:?} ({blemish})"),
        None => text.into_owned(),
    }
}

/// A small count, such as the fanout.
pub(crate) fn count(text: &str) -> Result<u8, String> {
    parse_whole(text).ok_or_else(|| "expected a whole number from 1 to 16".to_owned())
}

/// A number of members or connections.
pub(crate) fn members(text: &str) -> Result<u16, String> {
    parse_whole(text).ok_or_else(|| "expected a whole number from 0 to 65535".to_owned())
}

/// Wraps the parser of a list element, so that a comma-separated environment variable may have a
/// space after each comma.
pub(crate) fn item<T, E>(
    read: impl Fn(&str) -> Result<T, E> + Clone,
) -> impl Fn(&str) -> Result<T, E> + Clone {
    move |text| read(text.trim_start())
}

/// A colour mode.
pub(crate) fn colour(text: &str) -> Result<ColorChoice, String> {
    match text {
        "auto" => Ok(ColorChoice::Auto),
        "always" => Ok(ColorChoice::Always),
        "never" => Ok(ColorChoice::Never),
        _ => Err("expected auto, always or never".to_owned()),
    }
}

/// A boolean, in any of the spellings common in environment variables.
pub(crate) fn truth(text: &str) -> Result<bool, String> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "yes" | "on" | "1" => Ok(true),
        "false" | "no" | "off" | "0" => Ok(false),
        _ => Err("expected true or false".to_owned()),
    }
}

/// A transport.
pub(crate) fn transport(text: &str) -> Result<gossip_mio::TransportKind, String> {
    text.parse()
        .map_err(|_| "expected udp, tcp or auto".to_owned())
}

/// An encryption level.
pub(crate) fn encryption(text: &str) -> Result<Encryption, String> {
    match text {
        "accept" => Ok(Encryption::Accept),
        "prefer" => Ok(Encryption::Prefer),
        "require" => Ok(Encryption::Require),
        _ => Err("expected accept, prefer or require".to_owned()),
    }
}

/// Parses when to compress.
pub(crate) fn compression(text: &str) -> Result<Compression, String> {
    match text {
        "auto" => Ok(Compression::Auto),
        "plaintext" => Ok(Compression::Plaintext),
        "on" => Ok(Compression::On),
        "off" => Ok(Compression::Off),
        _ => Err("expected auto, plaintext, on or off".to_owned()),
    }
}

/// `key=value`, within the limits of an attribute or a broadcast.
pub(crate) fn attribute(text: &str) -> Result<(Key, Value), Box<dyn Error + Send + Sync>> {
    let (key, value) = split_pair(text)?;
    match (key.len(), value.len()) {
        (size, _) if size > MAX_KEY => {
            Err(format!("the key is {size} bytes long: shorten it to at most {MAX_KEY}").into())
        }
        (_, size) if size > MAX_VALUE => Err(format!(
            "the value is {size} bytes long: shorten it to at most {MAX_VALUE}, or store a reference to the data"
        )
        .into()),
        _ => Ok((Key::new(key)?, Value::new(value)?)),
    }
}

/// `key=value`, within the limits of the map.
pub(crate) fn pair(text: &str) -> Result<(Key, Value), Box<dyn Error + Send + Sync>> {
    let (key, value) = split_pair(text)?;
    Ok((entry::key(key)?, entry::value(value)?))
}

fn split_pair(text: &str) -> Result<(&str, &str), &'static str> {
    text.split_once('=')
        .ok_or("missing '=': use key=value, like role=db")
}

/// A value of the attribute `role`.
pub(crate) fn role(text: &str) -> Result<(Key, Value), Box<dyn Error + Send + Sync>> {
    Ok((Key::new("role")?, Value::new(text)?))
}

/// `key=glob`.
pub(crate) fn attribute_glob(text: &str) -> Result<(Key, String), Box<dyn Error + Send + Sync>> {
    let (key, glob) = text
        .split_once('=')
        .ok_or("missing '=': use key=glob, like role=db*")?;
    Ok((Key::new(key)?, glob.to_owned()))
}

/// The events that the agent emits in addition to the node's.
pub(super) const AGENT_EVENTS: [&str; 15] = [
    "started",
    "ready",
    "not_ready",
    "seed_unresolved",
    "seed_silent",
    "datagrams_refused",
    "address_unreachable",
    "tcp_fallback",
    "udp_restored",
    "send_failed",
    "store_failed",
    "store_recovered",
    "tls_failed",
    "tls_reloaded",
    "tls_reload_failed",
];

/// An event name, as it appears in JSON.
pub(crate) fn event(text: &str) -> Result<String, String> {
    let known = [variants::names::<Event>("event"), &AGENT_EVENTS].concat();
    if known.contains(&text) {
        return Ok(text.to_owned());
    }
    if text.split(['_', '-', '.']).any(|word| word == "state") {
        return Err(format!(
            "unknown event {text}: member state has no events, so follow it with gossip state watch; for attributes, use attribute_changed"
        ));
    }
    // Users may type a label from the text output, such as `down`.
    let longer = known.iter().find(|known| known.ends_with(text));
    let meant = serf_equivalent(text).or(longer.copied());
    let remedy = match meant.or(nearest(text, known.iter().copied())) {
        Some(nearest) => format!("did you mean {nearest}?"),
        None => format!("use one of {}", known.join(", ")),
    };
    Err(format!("unknown event {text}: {remedy}"))
}

/// The event that corresponds to one of Serf. The most similar name often means something else.
fn serf_equivalent(event: &str) -> Option<&'static str> {
    let event = event.to_ascii_lowercase().replace('_', "-");
    Some(match event.split(':').next()? {
        "member-join" | "member-joined" => "member_up",
        "member-failed" | "member-fail" => "member_down",
        "member-leave" => "member_left",
        "member-update" | "member-updated" => "attribute_changed",
        "member-reap" | "member-reaped" => "member_removed",
        "user" => "broadcast",
        "query" => "query",
        _ => return None,
    })
}

/// The word in `known` that `wrong` is probably a typo of, if any.
pub(crate) fn nearest<'a>(wrong: &str, known: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    /// The similarity that a suggestion must exceed, from 0 to 1.
    const MIN_SIMILARITY: f64 = 0.5;
    let likeness = |word: &str| strsim::normalized_damerau_levenshtein(wrong, word);
    let nearest = known.max_by(|a, b| likeness(a).total_cmp(&likeness(b)));
    nearest.filter(|word| likeness(word) > MIN_SIMILARITY)
}

/// The number of answers that a query requires.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Need {
    All,
    Majority,
    Number(usize),
}

impl Need {
    /// The required number of answers, given that `all` members were queried.
    pub(crate) fn of(self, all: usize) -> usize {
        match self {
            Self::All => all.max(1),
            Self::Majority => all / 2 + 1,
            Self::Number(number) => number,
        }
    }
}

/// `all`, `majority` or a number.
pub(crate) fn need(text: &str) -> Result<Need, String> {
    match text {
        "all" => Ok(Need::All),
        "majority" => Ok(Need::Majority),
        number => number
            .parse()
            .map(Need::Number)
            .map_err(|_| "expected all, majority or a number".to_owned()),
    }
}

/// Formats a clap error as one sentence.
pub(crate) fn sentence(error: &clap::Error) -> String {
    let context = |kind| error.get(kind).map(ToString::to_string);
    let argument = context(ContextKind::InvalidArg).unwrap_or_default();
    let option = match argument.starts_with('-') {
        // Such as --bind <IP:PORT> or --bridge[=<BOOL>]
        true => argument.split([' ', '[', '=']).next().unwrap_or_default(),
        // Such as <KEY=VALUE>... or [PREFIX]
        false => argument.trim_matches(['<', '>', '[', ']', '.']),
    };
    let option = variables::source(option);
    match error.kind() {
        ErrorKind::ValueValidation => {
            let value = context(ContextKind::InvalidValue).unwrap_or_default();
            let reason = match error.source() {
                Some(reason) if reason.is::<ParseIntError>() => {
                    "expected a whole number without a unit, like 3".to_owned()
                }
                reason => reason.map(ToString::to_string).unwrap_or_default(),
            };
            let is_variable = option.starts_with(variables::VARIABLE_PREFIX);
            let blemish = blemish(&value).filter(|_| is_variable);
            let blemish = blemish.map(|blemish| format!("; {blemish}"));
            format!(
                "{option} {}: {reason}{}",
                shorten(&value),
                blemish.unwrap_or_default()
            )
        }
        ErrorKind::UnknownArgument if !argument.starts_with('-') => format!(
            "unexpected argument {}: quote a value that contains spaces, or see --help",
            shorten(&argument)
        ),
        ErrorKind::UnknownArgument => {
            let remedy = match context(ContextKind::SuggestedArg) {
                Some(similar) => format!("did you mean {similar}?"),
                None => "see --help".to_owned(),
            };
            format!("unknown option {argument}: {remedy}")
        }
        ErrorKind::InvalidSubcommand => {
            let task = context(ContextKind::InvalidSubcommand).unwrap_or_default();
            // The most similar one comes last.
            let similar = match error.get(ContextKind::SuggestedSubcommand) {
                Some(ContextValue::Strings(similar)) => similar.last(),
                _ => None,
            };
            let remedy = match similar {
                Some(similar) => format!("did you mean {similar}?"),
                None => "see --help".to_owned(),
            };
            format!("unknown command {task}: {remedy}")
        }
        // A required group, such as <--up <NAME>|--synced>
        ErrorKind::MissingRequiredArgument if argument.starts_with("<--") => {
            let choices = argument
                .split('|')
                .filter_map(|choice| choice.split(' ').next());
            let choices: Vec<_> = choices
                .map(|choice| choice.trim_matches(['<', '>']))
                .collect();
            format!(
                "a required option is missing: add one of {}",
                choices.join(", ")
            )
        }
        ErrorKind::MissingRequiredArgument => {
            format!("{argument} is missing: add it, or see --help")
        }
        ErrorKind::InvalidValue => {
            let value = context(ContextKind::InvalidValue).unwrap_or_default();
            match error.get(ContextKind::ValidValue) {
                Some(ContextValue::Strings(known)) if !value.is_empty() => {
                    format!(
                        "{option} {}: expected one of {}",
                        shorten(&value),
                        known.join(", ")
                    )
                }
                _ => format!("{option} needs a value: use {argument}"),
            }
        }
        ErrorKind::ArgumentConflict => {
            match context(ContextKind::PriorArg).filter(|prior| *prior != argument) {
                Some(prior) => format!("{option} cannot be used with {prior}: remove one of them"),
                None => format!("{option} is given more than once: give it once"),
            }
        }
        _ => {
            let text = error.to_string();
            let first = text.lines().next().unwrap_or_default();
            let first = first.trim_prefix("error: ");
            format!("{first}: see --help")
        }
    }
}

/// Quotes a value for an error message, truncated if it is long.
pub(crate) fn shorten(value: &str) -> String {
    const MAX_QUOTED_CHARS: usize = 40;
    match value.char_indices().nth(MAX_QUOTED_CHARS) {
        Some((end, _)) => format!("{:?}…", value.get(..end).unwrap_or_default()),
        None => format!("{value:?}"),
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::Cli;

    fn complaint(line: &str) -> String {
        let error = Cli::try_parse_from(line.split(' ')).unwrap_err();
        sentence(&error)
    }

    #[test]
    fn every_released_duration_keeps_its_meaning() {
        const SECOND: u128 = 1_000_000_000;
        let units = [
            ("nanos nsec ns", 1),
            ("usec us µs", 1_000),
            ("millis msec ms", 1_000_000),
            ("seconds second secs sec s", SECOND),
            ("minutes minute min mins m", 60 * SECOND),
            ("hours hour hr hrs h", 3_600 * SECOND),
            ("days day d", 86_400 * SECOND),
            ("weeks week wk wks w", 604_800 * SECOND),
            ("months month M", 2_630_016 * SECOND),
            ("years year yr yrs y", 31_557_600 * SECOND),
        ];
        let numbers = [
            ("0", 0),
            ("7", 700),
            (" 007 ", 700),
            ("1 000", 100_000),
            ("1.5", 150),
            ("0.050", 5),
            ("1. 25", 125),
            ("99999999", 9_999_999_900),
        ];
        let tails = [
            ("", 0),
            (" ", 0),
            ("3ms", 3_000_000),
            (" 1.5 h 2s", 5_402 * SECOND),
        ];
        for (names, unit_nanos) in units {
            for unit in names.split(' ') {
                for (number, hundredths) in numbers {
                    for (tail, tail_nanos) in tails {
                        let text = format!("{number}{unit}{tail}");
                        let product: u128 = hundredths * unit_nanos;
                        // A fraction of a nanosecond is refused.
                        let expected = product
                            .is_multiple_of(100)
                            .then_some(product / 100 + tail_nanos);
                        let parsed = duration(&text).ok().map(|it| it.as_nanos());
                        assert_eq!(parsed, expected, "{text}");
                    }
                }
            }
        }
    }

    #[test]
    fn an_attribute_is_split_at_the_first_equals_sign() {
        let (key, value) = attribute("a=b=c").unwrap();
        assert_eq!((key.as_str(), value.as_bytes()), ("a", &b"b=c"[..]));
        assert_eq!(attribute("a=").unwrap().1.as_bytes(), b"");
    }

    #[test]
    fn events_are_known_by_name() {
        for known in ["member_down", "isolated", "started", "map_conflict"] {
            assert_eq!(event(known).unwrap(), known);
        }
        assert!(event("member_dwon").is_err());
    }

    #[test]
    fn invalid_arguments_get_a_remedy() {
        let long_key = format!("gossip agent --name a --set {}=v", "k".repeat(65));
        let long_value = format!("gossip agent --name a --set k={}", "v".repeat(1025));
        for (line, expected) in [
            (
                "gossip events --count 1k",
                "--count \"1k\": expected a whole number without a unit, like 3",
            ),
            (
                "gossip agent --name",
                "--name needs a value: use --name <NAME>",
            ),
            (
                "gossip agent --name a --name b",
                "--name is given more than once: give it once",
            ),
            (
                "gossip agent --name a --bind 127.0.0",
                "--bind \"127.0.0\": expected IP:PORT, like 127.0.0.1:7946 or [::1]:7946",
            ),
            (
                "gossip agent --name a --set schema",
                "--set \"schema\": missing '=': use key=value, like role=db",
            ),
            (
                "gossip agent --name a --interval 5",
                "--interval \"5\": expected a duration with a unit, like 500ms, 1s or 1m",
            ),
            (
                "gossip agent --name a --fanout many",
                "--fanout \"many\": expected a whole number from 1 to 16",
            ),
            (
                "gossip agent --name a --admit b",
                "--admit \"b\": expected an address range, like 10.0.0.0/8, 2001:db8::/32 or 10.0.0.1; for a node name, use --admit-name",
            ),
            (
                "gossip agent --name a --admit 10.1.0.0/8",
                "--admit \"10.1.0.0/8\": the address has host bits set: use 10.0.0.0/8, or a longer prefix",
            ),
            (
                "gossip agent --fanuot 3",
                "unknown option --fanuot: did you mean --fanout?",
            ),
            (
                "gossip demo --frobnicate",
                "unknown option --frobnicate: see --help",
            ),
            (
                "gossip batch a",
                "KEY=VALUE \"a\": missing '=': use key=value, like role=db",
            ),
            (
                "gossip wait",
                "a required option is missing: add one of --members, --up, --agree, --synced, --ready, --replicated",
            ),
            (
                "gossip check --live --ready",
                "--live cannot be used with --ready: remove one of them",
            ),
            ("gossip agnet", "unknown command agnet: did you mean agent?"),
            (
                &long_key,
                "--set \"kkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkk\"…: the key is 65 bytes long: shorten it to at most 64",
            ),
            (
                &long_value,
                "--set \"k=vvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvv\"…: the value is 1025 bytes long: shorten it to at most 1024, or store a reference to the data",
            ),
        ] {
            assert_eq!(complaint(line), expected, "for: {line}");
        }
    }
}
