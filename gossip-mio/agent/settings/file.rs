//! Reads and writes the config file. Errors give the line number and a remedy.

use std::fs;
use std::path::Path;

use gossip_mio::gossip_core::ProtocolTable;
#[cfg(unix)]
use toml::{Table, Value};

use super::Settings;
use crate::base::parse::{nearest, quoted};

impl Settings {
    /// Reads the settings from a TOML config file.
    pub(crate) fn read(path: &Path) -> Result<Self, String> {
        let shown = path.display();
        let text = fs::read_to_string(path)
            .map_err(|e| format!("cannot read the config file {shown}: {e}"))?;
        Self::parse(&text).map_err(|error| {
            let position = error.span().map(|span| {
                let before = text.get(..span.start).unwrap_or_default();
                format!(
                    "line {} of ",
                    before.matches('\n').count().saturating_add(1)
                )
            });
            format!(
                "{}{shown}: {}",
                position.unwrap_or_default(),
                sentence(error.message())
            )
        })
    }

    pub(crate) fn parse(text: &str) -> Result<Self, toml::de::Error> {
        let mut settings: Self = toml::from_str(text)?;
        // `config print` and reloads need the effective value of every key.
        settings.protocol = ProtocolTable::of(&settings.tuned_preset());
        Ok(settings)
    }
}

impl std::fmt::Display for Settings {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let text = toml::to_string(&self.effective()).map_err(|_| std::fmt::Error)?;
        f.write_str(text.trim_end())
    }
}

/// Appends the names of the fields in which two tables differ, prefixed with `section`.
#[cfg(unix)]
pub(super) fn differ(section: &str, one: &Table, other: &Table, names: &mut Vec<String>) {
    let added = other.keys().filter(|key| !one.contains_key(*key));
    for key in one.keys().chain(added) {
        let name = format!("{section}{key}");
        match (one.get(key), other.get(key)) {
            (Some(Value::Table(one)), Some(Value::Table(other))) => {
                differ(&format!("{name}."), one, other, names);
            }
            (one, other) if one != other => names.push(name),
            _ => {}
        }
    }
}

/// Keys that are often misplaced at the top level, with their correct sections.
const MISPLACED_KEYS: [(&str, &str); 9] = [
    ("key_file", "encryption"),
    ("socket", "control"),
    ("group", "control"),
    ("listen", "http"),
    ("token_file", "http"),
    ("max_outbound", "streams"),
    ("max_inbound", "streams"),
    ("interval", "protocol"),
    ("fanout", "protocol"),
];

/// Formats a parser error as one sentence with a remedy.
fn sentence(message: &str) -> String {
    // Such as: unknown field `a`, expected one of `b`, `c`
    let mut words = quoted(message);
    if let (true, Some(wrong)) = (message.starts_with("unknown "), words.next()) {
        if let Some((_, section)) = MISPLACED_KEYS.iter().find(|(key, _)| *key == wrong) {
            return format!("{wrong} is in the wrong section: put it under [{section}]");
        }
        let known: Vec<_> = words.collect();
        let remedy = match nearest(wrong, known.iter().copied()) {
            Some(nearest) => format!("did you mean {nearest}?"),
            None => format!("use one of {}", known.join(", ")),
        };
        return format!("unknown key or value {wrong}: {remedy}");
    }
    for (part, hint) in [
        (
            "expected a table of settings",
            "expected a section: write [protocol] on its own line, with its settings below",
        ),
        (
            "data did not match",
            "expected a string: put the value in quotes",
        ),
        (
            "expected a string",
            "expected a string: put the value in quotes",
        ),
        (
            "expected a sequence",
            "expected a list: put it in brackets, like [\"a\", \"b\"]",
        ),
        (
            "expected struct",
            "expected a section: write its name in brackets on its own line, with its settings below",
        ),
        (
            "invalid socket address",
            "expected IP:PORT, like \"127.0.0.1:7946\"",
        ),
    ] {
        if message.contains(part) {
            return hint.to_owned();
        }
    }
    message.replace('\n', ", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn complaint(text: &str) -> String {
        sentence(Settings::parse(text).unwrap_err().message())
    }

    #[test]
    fn typo_suggests_the_nearest_key() {
        for (text, expected) in [
            (
                "nmae = 'a'",
                "unknown key or value nmae: did you mean name?",
            ),
            (
                "[protocol]\nfan_out = 3",
                "unknown key or value fan_out: did you mean fanout?",
            ),
            (
                "preset = 'lna'",
                "unknown key or value lna: did you mean lan?",
            ),
            (
                "[log]\nx = 1",
                "unknown key or value x: use one of format, level",
            ),
            (
                "key_file = '/k'",
                "key_file is in the wrong section: put it under [encryption]",
            ),
            (
                "seeds = 'a:1'",
                "expected a list: put it in brackets, like [\"a\", \"b\"]",
            ),
            (
                "bind = '127.0.0.1'",
                "expected IP:PORT, like \"127.0.0.1:7946\"",
            ),
            (
                "[attributes]\nweight = 5",
                "expected a string: put the value in quotes",
            ),
            (
                "[[on]]\nevent = 'member_dwon'\nrun = ['x']",
                "unknown event member_dwon: did you mean member_down?",
            ),
            (
                "[[on]]\nevent = 'member_down'\nrun = []",
                "the handler has no program: use run = [\"/path/to/program\"]",
            ),
            (
                "[protocol]\ninterval = 'soon'",
                "invalid interval: found \"soon\", expected a duration with a unit (ms, s, m, h or d), like \"1s\"",
            ),
        ] {
            assert_eq!(complaint(text), expected, "{text}");
        }
    }

    #[test]
    fn file_overrides_its_preset() {
        let settings = Settings::parse("preset = 'wan'\n[protocol]\nfanout = 5").unwrap();
        let wan = gossip_core::Config::wan();
        assert_eq!(settings.protocol.fanout, Some(5));
        assert_eq!(settings.protocol.interval, Some(wan.interval));
        let settings = Settings::parse("preset = 'wan'").unwrap();
        assert_eq!(settings.tuned_preset(), wan);
    }

    #[test]
    fn the_library_reads_the_keys_that_it_shares_with_the_agent() {
        let text = "preset = 'wan'\nname = 'a'\nseeds = ['b:1']\ncluster = 'c'\nexpect = 2
            transport = 'auto'\nreceive_buffer = '1MiB'\nudp_offload = false
            [streams]\nmax_outbound = 4\nidle_timeout = '1m'
            [attributes]\nrole = 'db'\nraw = { hex = '00ff' }
            [admit]\nranges = ['10.0.0.0/8']\nnames = ['b']
            [protocol]\nmax_map = '1MiB'\ngc_grace = '60d'";
        let (agent, _) = Settings::parse(text).unwrap().config().ok().unwrap();
        let read = |text: &str| toml::from_str::<gossip_mio::Config>(text).unwrap();
        assert_eq!(read(text), agent);
        assert_eq!(read(&toml::to_string(&agent).unwrap()), agent);
    }

    #[test]
    fn settings_round_trip() {
        let text = "name = 'a'\nseeds = ['b:1']\nadvertise = '10.0.0.1:1'
            [attributes]\nrole = 'db'\nraw = { hex = '00ff' }
            [admit]\nranges = ['10.0.0.0/8']\nnames = ['b']
            [encryption]\nkey_file = '/k'\nlevel = 'prefer'
            [ready]\nmembers = 2
            [[on]]\nevent = 'member_down'\nwhere = { name = 'db-*', votes = 2 }\nrun = ['/page', 'me']
            [protocol]\nphi_convict = 9\nmode = 'pull'\ngc_grace = '5days 3h'";
        let settings = Settings::parse(text).unwrap();
        let written = settings.to_string();
        let again = Settings::parse(&written).unwrap();
        assert_eq!(again.to_string(), written);
        #[cfg(unix)]
        assert_eq!(again.table(), settings.table());
        for line in [
            "role = \"db\"",
            "phi_convict = 9.0",
            "mode = \"pull\"",
            "interval = \"1s\"",
        ] {
            assert!(
                written.lines().any(|one| one == line),
                "{line} in {written}"
            );
        }
    }
}
