//! Key changes requested through the control socket or by another member.
//!
//! They are applied to the key file, because a change in memory alone would be lost at a restart.

use std::path::Path;
use std::{fs, io};

use gossip_mio::Handle;
use gossip_mio::gossip_core::SecretKey;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use zeroize::Zeroizing;

use super::{KeyBytes, KeyFile, contents, fingerprint, read, without_comment};
use crate::base::{durable, text};

/// A change to the key file. It has no `Debug`, because it may hold a key.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Change {
    /// Also accept this key, given as text.
    #[serde(serialize_with = "serialize_key", deserialize_with = "deserialize_key")]
    Add(Zeroizing<String>),
    /// Make the key with this fingerprint the primary key.
    Use(String),
    /// Stop accepting the key with this fingerprint.
    Remove(String),
    /// Stop accepting all keys except the primary key, which has this fingerprint.
    Retain(String),
}

impl Change {
    /// The fingerprint of the key that the change is about. The error never quotes the input, which
    /// may be a key.
    pub(crate) fn fingerprint(&self) -> Result<String, String> {
        match self {
            Self::Add(text) => Ok(fingerprint(&new_key(text)?.secret())),
            Self::Use(which) | Self::Remove(which) | Self::Retain(which) => {
                let is_valid = which.len() == 8 && which.bytes().all(|b| b.is_ascii_hexdigit());
                let sentence = "invalid fingerprint: use the eight digits from gossip keys list";
                Ok(is_valid.then(|| which.clone()).ok_or(sentence)?)
            }
        }
    }
}

fn serialize_key<S: Serializer>(key: &str, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(key)
}

fn deserialize_key<'de, D: Deserializer<'de>>(from: D) -> Result<Zeroizing<String>, D::Error> {
    String::deserialize(from).map(Zeroizing::new)
}

fn new_key(text: &str) -> Result<KeyBytes, String> {
    KeyBytes::parse(text.trim()).map_err(|e| format!("invalid key: {e}"))
}

impl KeyFile {
    /// Applies a change to the file, and then to the node.
    ///
    /// # Errors
    /// A message for the operator.
    pub(crate) fn change(&self, change: &Change, handle: &Handle) -> Result<(), String> {
        let path = self.path();
        self.keyring().begin_change();
        self.complete_change(&path, change, handle)
    }

    /// Applies a change that has begun. The caller has locked the path.
    pub(super) fn complete_change(
        &self,
        path: &Path,
        change: &Change,
        handle: &Handle,
    ) -> Result<(), String> {
        let written = write(path, change);
        if written.is_ok() {
            self.reload(path, handle);
        }
        let mut keyring = self.keyring();
        keyring.is_changing = false;
        written?;
        // `reload` returns a problem only once, but `complaint` holds it while it lasts.
        let complaint = keyring.complaint.as_ref();
        complaint.map_or(Ok(()), |e| Err(without_path(e, path)))
    }
}

/// Durably applies a change to a key file.
fn write(path: &Path, change: &Change) -> Result<(), String> {
    let unwritable = |e: io::Error| {
        format!(
            "the agent cannot update its key file, {e}: edit the file instead, which applies within a second; for a systemd credential, edit its source and restart"
        )
    };
    // If the file is a symlink, its target is replaced.
    let path = fs::canonicalize(path).map_err(unwritable)?;
    if !path.is_file() {
        return Err(
            "the keys were not read from a regular file: restart the agent with a key file"
                .to_owned(),
        );
    }
    // Several agents may share the file, and a rotation changes it on all of them at once.
    let _lock = durable::lock(&path).map_err(unwritable)?;
    // A file that the agent would reject is left unchanged.
    let text = contents(&path).and_then(|text| read(&text, &path).map(|_| text));
    let text = text.map_err(|e| without_path(&e, &path))?;
    let changed = edited(&text, change)?;
    // The result must be a valid key file.
    read(&changed, Path::new("the key file"))?;
    if changed.len() > text::SETTINGS_LIMIT {
        return Err("the key file would exceed 1 MiB: shorten its comments".to_owned());
    }
    if changed != text {
        durable::replace(&path, changed.as_bytes()).map_err(unwritable)?;
    }
    Ok(())
}

/// Removes the file's location from a message for a client.
fn without_path(sentence: &str, path: &Path) -> String {
    sentence.replace(&path.display().to_string(), "KEY-FILE")
}

fn key_in(line: &str) -> Option<SecretKey> {
    Some(KeyBytes::parse(without_comment(line)).ok()?.secret())
}

/// The text of a key file after a change. Comments are preserved.
fn edited(text: &str, change: &Change) -> Result<Zeroizing<String>, String> {
    let is_it = |line: &str, which: &str| key_in(line).is_some_and(|k| fingerprint(&k) == which);
    let has = |which: &str| text.lines().any(|line| is_it(line, which));
    let primary = text.lines().find_map(key_in).map(|key| fingerprint(&key));
    let mut lines: Vec<&str> = text.lines().collect();
    let digits;
    match change {
        Change::Add(new) => {
            let new = new_key(new)?;
            let secret = Some(new.secret());
            digits = new.digits();
            if !lines.iter().any(|line| key_in(line) == secret) {
                lines.push(&digits);
            }
        }
        Change::Use(which) | Change::Remove(which) | Change::Retain(which) if !has(which) => {
            let which = change.fingerprint()?;
            return Err(format!(
                "this agent has no key {which}: run gossip keys list to see its keys"
            ));
        }
        Change::Use(which) => {
            let (used, others): (Vec<_>, Vec<_>) =
                text.lines().partition(|line| is_it(line, which));
            let first = lines.iter().position(|line| key_in(line).is_some());
            let (head, rest) = others.split_at(first.unwrap_or_default());
            lines = [head, used.as_slice(), rest].concat();
        }
        Change::Remove(which) if primary.as_ref() == Some(which) => {
            return Err(format!(
                "{which} is this agent's primary key: select another one first with gossip keys use"
            ));
        }
        Change::Retain(which) if primary.as_ref() != Some(which) => {
            return Err(format!(
                "{which} is not this agent's primary key: select it first with gossip keys use"
            ));
        }
        Change::Remove(_) | Change::Retain(_) => {}
    }
    let is_removed = |held: &String| match change {
        Change::Remove(which) => held == which,
        Change::Retain(which) => held != which,
        Change::Add(_) | Change::Use(_) => false,
    };
    let mut edited = Zeroizing::new(String::with_capacity(text.len() + 80));
    for line in lines {
        let removed = key_in(line).map(|key| fingerprint(&key)).filter(is_removed);
        match (removed, line.split_once('#')) {
            (None, _) => edited.extend([line, "\n"]),
            (Some(key), Some((_, comment))) => {
                edited.extend(["# removed key ", &key, ":", comment, "\n"]);
            }
            (Some(_), None) => {}
        }
    }
    Ok(edited)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn digits(byte: &str) -> String {
        byte.repeat(32)
    }

    fn shown(byte: &str) -> String {
        fingerprint(&key_in(&digits(byte)).unwrap())
    }

    #[test]
    fn add_appends_use_promotes_and_remove_deletes() {
        let (old, new) = (digits("0a"), digits("0b"));
        let begun = format!("# ours\n\n{old} # of May\n# end");
        let edit = |text: &str, change| edited(text, &change).map(|text| text.to_string());
        let add = || Change::Add(Zeroizing::new(new.clone()));
        let added = edit(&begun, add()).unwrap();
        assert_eq!(added, format!("# ours\n\n{old} # of May\n# end\n{new}\n"));
        assert_eq!(edit(&added, add()).unwrap(), added, "it is there already");
        let used = edit(&added, Change::Use(shown("0b"))).unwrap();
        assert_eq!(used, format!("# ours\n\n{new}\n{old} # of May\n# end\n"));
        assert_eq!(edit(&used, Change::Use(shown("0b"))).unwrap(), used);
        let removed = edit(&used, Change::Remove(shown("0a"))).unwrap();
        let note = format!("# removed key {}: of May", shown("0a"));
        assert_eq!(removed, format!("# ours\n\n{new}\n{note}\n# end\n"));
        let three = format!("{used}{}\n", digits("0c"));
        assert_eq!(edit(&three, Change::Retain(shown("0b"))).unwrap(), removed);

        let refused = |text: &str, change| edit(text, change).unwrap_err();
        assert!(refused(&used, Change::Remove(shown("0b"))).contains("keys use"));
        assert!(refused(&used, Change::Use(shown("0c"))).contains("keys list"));
        assert!(refused(&used, Change::Retain(shown("0a"))).contains("keys use"));
        let wrong = Change::Add(Zeroizing::new("0b".to_owned()));
        assert!(refused(&used, wrong).contains("64 hexadecimal digits"));
    }
}
