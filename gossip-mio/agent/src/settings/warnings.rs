//! Warnings about settings that are valid, but probably not what the operator meant.
//!
//! Values are never corrected: running clusters and existing directories depend on them.

use std::env;

use gossip_mio::gossip_core::Encryption;
use serde_json::Value;

use super::{Settings, host};
use crate::base::access;
use crate::base::parse::{self, shorten};
use crate::base::variables::VARIABLE_PREFIX;

/// The keys that hold paths.
pub(super) const PATH_KEYS: [&str; 7] = [
    "state_dir",
    "encryption.key_file",
    "tls.ca",
    "tls.cert",
    "tls.key",
    "control.socket",
    "http.token_file",
];

impl Settings {
    /// All warnings, one sentence each. They are logged at start and on reload, and make
    /// `config check --strict` fail.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let mut warnings = self.public_warnings();
        warnings.extend(self.notes.iter().cloned());
        warnings.extend(self.path_warnings());
        warnings.extend(self.http.token_warning());
        warnings.extend(super::rule::warnings(&self.on));
        warnings
    }

    /// The warnings that name no path or handler command, and that API clients may see.
    pub(crate) fn public_warnings(&self) -> Vec<String> {
        let mut warnings = Vec::from_iter(self.encryption_warning());
        warnings.extend(self.key_change_warning());
        let from_host = self.node.name.as_ref().filter(|_| self.is_named_after_host);
        warnings.extend(from_host.and_then(host::warning));
        let tls = &self.node.tls;
        // As when the node's name follows an empty `[tls]` section.
        if tls.name.is_some() && tls.ca.is_none() && tls.cert.is_none() && tls.key.is_none() {
            warnings.push(
                "name under [tls] is the certificates' DNS name: to name the node, move it above the first [section]".to_owned(),
            );
        }
        for (key, text) in self.texts() {
            if !PATH_KEYS.contains(&key.as_str()) {
                warnings.extend(text_warning(&key, &text));
            }
        }
        for (key, value) in &self.node.attributes {
            warnings.extend(text_warning("the attribute key", key.as_str()));
            // Unusual values are assumed to be intentional, except in variables.
            let value = String::from_utf8_lossy(value.as_bytes());
            if let Some(blemish) = parse::blemish(&value)
                && let Some(variable) = variable_with(&format!("{}={value}", key.as_str()))
            {
                // Warnings reach the log and support bundles, so this one omits the value.
                warnings.push(format!(
                    "the value of the attribute {key} (from {variable}) is used as written, but {blemish}"
                ));
            }
        }
        warnings
    }

    /// Warnings about a token or a TLS key that other users can access. They are logged at start
    /// only, because `config check` often runs on a copy of the files.
    pub(crate) fn access_warnings(&self) -> Vec<String> {
        let secrets = [
            ("the TLS key", self.node.tls.key.as_deref()),
            ("the token file", self.http.token_file()),
        ];
        let secrets = secrets.into_iter();
        secrets
            .filter_map(|(what, path)| access::warning(what, path?))
            .collect()
    }

    fn encryption_warning(&self) -> Option<String> {
        if self.node.encryption.key_file.is_some() || self.node.tls.is_on() {
            return None;
        }
        let level = serde_json::to_string(&self.node.encryption.level?).ok()?;
        Some(format!(
            "traffic is NOT ENCRYPTED: level = {level} has no effect without a key file; set key_file under [encryption], or remove level"
        ))
    }

    fn key_change_warning(&self) -> Option<String> {
        let keys = &self.node.encryption;
        let is_protected =
            keys.key_file.is_some() && self.encryption_level() == Encryption::Require;
        (keys.accept_key_changes && !is_protected).then(|| {
            "accept_key_changes has no effect: it needs a key file and the encryption level require"
                .to_owned()
        })
    }

    fn path_warnings(&self) -> Vec<String> {
        let mut paths = self.texts();
        paths.retain(|(key, _)| PATH_KEYS.contains(&key.as_str()));
        let warning = |(key, path): &(String, String)| match path.as_str() {
            "" => Some(format!("{key} is empty: give a path, or remove the key")),
            _ => text_warning(key, path),
        };
        paths.iter().filter_map(warning).collect()
    }

    /// Every string in the settings with its key, apart from attributes and handlers.
    pub(super) fn texts(&self) -> Vec<(String, String)> {
        let mut texts = Vec::new();
        for (key, value) in self.flattened() {
            let items = value
                .as_array()
                .map_or(std::slice::from_ref(&value), Vec::as_slice);
            let items = items.iter().filter_map(Value::as_str);
            texts.extend(items.map(|text| (key.clone(), text.to_owned())));
        }
        texts
    }
}

fn text_warning(key: &str, text: &str) -> Option<String> {
    let blemish = parse::blemish(text)?;
    let source = variable_with(text).map(|name| format!(" (from {name})"));
    let (text, source) = (shorten(text), source.unwrap_or_default());
    Some(format!(
        "{key} {text}{source} is used as written, but {blemish}"
    ))
}

/// The variable that has this text as its value, or as an item of its list.
fn variable_with(text: &str) -> Option<String> {
    env::vars_os().find_map(|(name, value)| {
        let (name, value) = (name.into_string().ok()?, value.into_string().ok()?);
        let has_it = value == text || value.split(',').any(|item| item.ends_with(text));
        (name.starts_with(VARIABLE_PREFIX) && has_it).then_some(name)
    })
}
