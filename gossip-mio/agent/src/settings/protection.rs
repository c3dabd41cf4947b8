//! The settings that protect a cluster. An agent that was asked for one never runs without it.

use gossip_net::internal::config_file::ConfigFile;

use super::{Settings, Sources};
use crate::base::failure::Failure;
use crate::base::variables;

/// What a security setting asks for.
#[derive(Clone, Copy, Debug)]
pub(super) enum Protection {
    /// A key or TLS.
    Encryption,
    Admission,
    Token,
}

/// The key and the flag of each setting that turns a protection on.
const SWITCHES: &[(&str, &str, Protection)] = &[
    ("encryption.key_file", "--key-file", Protection::Encryption),
    ("tls.ca", "--tls-ca", Protection::Encryption),
    ("tls.cert", "--tls-cert", Protection::Encryption),
    ("tls.key", "--tls-key", Protection::Encryption),
    ("admit.ranges", "--admit", Protection::Admission),
    ("admit.names", "--admit-name", Protection::Admission),
    ("http.token_file", "--http-token-file", Protection::Token),
];

/// The key and the flag of the security settings whose default is the strictest value.
const MODIFIERS: [(&str, &str); 2] = [
    ("encryption.level", "--encryption"),
    ("encryption.accept_key_changes", "--accept-key-changes"),
];

/// The key and the flag of the store. If it were skipped, `--in-memory` would win over it.
const STORE: (&str, &str) = ("state_dir", "--state");

/// Whether the variable of this key must take effect: it is a security setting or the store, and no
/// flag overrides it.
pub(super) fn is_mandatory(key: &str) -> bool {
    let switches = SWITCHES.iter().map(|(key, flag, _)| (*key, *flag));
    let mut all = switches.chain(MODIFIERS).chain([STORE]);
    all.any(|(known, flag)| known == key && !variables::is_set(flag))
}

/// Fails if the files set an encryption level, and the key may have been lost with an empty source.
/// A level alone is only a warning, because nothing then suggests that a key is missing.
pub(super) fn check_empty_sources(sources: &Sources, settings: &Settings) -> Result<(), Failure> {
    match (sources.empty.first(), Protection::Encryption.risk(settings)) {
        (Some(path), Some(risk)) if settings.node.encryption.level.is_some() => {
            Err(Failure::Usage(format!(
                "{risk} because no key is set and {} has no settings: check that it is mounted, or remove level under [encryption]",
                path.display()
            )))
        }
        _ => Ok(()),
    }
}

/// The warning for an unencrypted agent with an empty source, which may also be intentional.
pub(super) fn empty_source_warning(sources: &Sources, settings: &Settings) -> Option<String> {
    Protection::Encryption.risk(settings)?;
    Some(format!(
        "traffic is NOT ENCRYPTED, and {} has no settings: check that it is mounted, and set GOSSIP_ENCRYPTION_LEVEL=require to make this an error",
        sources.empty.first()?.display()
    ))
}

impl Settings {
    /// Fails if the admission list of `used` is gone, and may have been lost with an empty source,
    /// such as a file that is being rewritten.
    pub(crate) fn check_admission_kept(&self, used: &Self) -> Result<(), Failure> {
        let had_list = Protection::Admission.risk(used).is_none();
        match (&self.empty_source, Protection::Admission.risk(self)) {
            (Some(path), Some(risk)) if had_list => Err(Failure::Usage(format!(
                "nothing was reloaded because {} has no settings, and {risk}: restore it, or write names = [] under [admit] in it",
                path.display()
            ))),
            _ => Ok(()),
        }
    }
}

impl Protection {
    /// What a variable asks for. Case, underscores and a final `FILE` are ignored, so that
    /// `GOSSIP_KEYFILE` and `GOSSIP_TLS_CA_FILE` count too.
    pub(super) fn requested_by(variable: &str) -> Option<Self> {
        let stem = |name: &str| {
            let letters = name.to_uppercase().replace('_', "");
            letters.trim_end_matches("FILE").to_owned()
        };
        let wanted = stem(variable);
        SWITCHES.iter().find_map(|(key, flag, protection)| {
            let names = [variables::of_key(key), variables::of_flag(flag)];
            names
                .iter()
                .any(|name| stem(name) == wanted)
                .then_some(*protection)
        })
    }

    /// The consequence of running with these settings, if they lack the protection.
    pub(super) fn risk(self, settings: &Settings) -> Option<&'static str> {
        let ConfigFile {
            encryption,
            tls,
            admit,
            ..
        } = &settings.node;
        match self {
            Self::Encryption => (encryption.key_file.is_none() && !tls.is_on())
                .then_some("traffic would not be encrypted"),
            Self::Admission => {
                (admit.ranges.is_empty() && admit.names.is_empty()).then_some("any node could join")
            }
            Self::Token => (settings.http.is_on() && settings.http.token_file().is_none())
                .then_some("HTTP requests would need no token"),
        }
    }
}
