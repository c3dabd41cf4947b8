//! Warns about a preset that `[protocol]` cancels, as in the edited output of `config print`.

use gossip_mio::gossip_core::{Config, ProtocolTable};
use toml::Table;

use super::{Settings, file};

/// Overriding single keys is normal. So this warns only if `given` sets every key that distinguishes
/// its preset from another one, and most of them to the other's values.
pub(super) fn warning(given: &Table, settings: &Settings) -> Option<String> {
    let name = given.get("preset")?.as_str()?;
    let overrides = given.get("protocol")?.as_table()?;
    let table = |config: &Config| Table::try_from(ProtocolTable::of(config)).ok();
    let (chosen, used) = (
        table(&settings.preset.config())?,
        table(&settings.tuned_preset())?,
    );
    let presets = [
        ("lan", Config::lan()),
        ("wan", Config::wan()),
        ("local", Config::local()),
        ("low_traffic", Config::low_traffic()),
    ];
    presets.iter().find_map(|(other_name, other)| {
        let (other, mut keys) = (table(other)?, Vec::new());
        file::differ("", &chosen, &other, &mut keys);
        let copied = keys.iter().filter(|key| used.get(*key) == other.get(*key));
        let is_cancelled =
            keys.iter().all(|key| overrides.contains_key(key)) && copied.count() * 2 > keys.len();
        is_cancelled.then(|| format!(
            "preset {name} has no effect, because [protocol] sets {}: remove these keys, or set preset = \"{other_name}\"",
            keys.join(", ")
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn warns(text: &str) -> bool {
        warning(&text.parse().unwrap(), &Settings::parse(text).unwrap()).is_some()
    }

    #[test]
    fn changing_the_preset_of_a_printed_config_warns_but_tuning_does_not() {
        let lines = ["lan", "wan", "local", "low_traffic", "tolerant"]
            .map(|it| format!("preset = \"{it}\""));
        for old in &lines {
            let printed = Settings::parse(old).unwrap().to_string();
            for new in &lines {
                assert_eq!(
                    warns(&printed.replace(old, new)),
                    old != new,
                    "{old}, {new}"
                );
            }
            assert!(!warns(&format!(
                "{old}\n[protocol]\ninterval = '1s'\nfanout = 3"
            )));
        }
    }
}
