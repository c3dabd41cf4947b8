//! The key file: the secrets that the members of a cluster share.
//!
//! The file has one key per line, in hexadecimal or base64. The first is the primary key, which
//! encrypts; all are accepted for decryption. Empty lines and `#` comments are ignored. The agent
//! reloads the file while it runs. To rotate keys, append the new key, move it to the top, and
//! remove the old one, completing each step on all nodes before the next.

mod edit;
mod encoding;
mod remote;

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use gossip_mio::Handle;
use gossip_mio::gossip_core::{Command, CommandError, MAX_KEYS, SecretKey};
use zeroize::Zeroizing;

use crate::base::access::{self, Others, others};
use crate::base::text;

pub(crate) use edit::Change;
pub(crate) use encoding::KeyBytes;
pub(crate) use remote::Consent;

/// The public identifier of a key: eight hexadecimal digits.
pub(crate) fn fingerprint(key: &SecretKey) -> String {
    format!("{:08x}", key.fingerprint())
}

/// The inverse of [`fingerprint`]. The error never quotes the input, which may be a key.
pub(crate) fn parse_fingerprint(text: &str) -> Result<u32, &'static str> {
    let is_valid = text.len() == 8 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    let number = u32::from_str_radix(text, 16).ok().filter(|_| is_valid);
    number.ok_or("use a key's fingerprint, the eight digits that gossip store check prints")
}

/// A key file and the keys last loaded from it.
#[derive(Debug)]
pub(crate) struct KeyFile {
    /// Locked during file I/O, so that a slow read cannot bring older keys back.
    path: Mutex<PathBuf>,
    /// Never locked during file I/O, because the event loop needs it to answer other members.
    keyring: Mutex<Keyring>,
}

/// The keys in use, and whether other members may change them.
#[derive(Debug, Default)]
pub(crate) struct Keyring {
    keys: Vec<SecretKey>,
    /// The problem found by the last reload.
    complaint: Option<String>,
    consent: Consent,
    /// The ticket that a change by another member needs.
    ticket: Option<u64>,
    /// Whether a change is being written, so that `keys` is about to be out of date.
    is_changing: bool,
}

impl KeyFile {
    /// Reads the file.
    pub(crate) fn read(path: &Path) -> Result<Self, String> {
        let keyring = Keyring {
            keys: load(path)?,
            ..Keyring::default()
        };
        Ok(Self {
            path: Mutex::new(path.to_owned()),
            keyring: Mutex::new(keyring),
        })
    }

    fn path(&self) -> MutexGuard<'_, PathBuf> {
        self.path.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The keys in use. Unlike the other methods, this never waits for the disk.
    pub(crate) fn keyring(&self) -> MutexGuard<'_, Keyring> {
        self.keyring.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A problem that does not prevent using the file.
    pub(crate) fn warning(&self) -> Option<String> {
        access::warning("the key file", &self.path())
    }

    /// Like [`KeyFile::refresh`] with a new path. Returns whether the keys have changed.
    pub(crate) fn move_to(&self, new: &Path, handle: &Handle) -> Result<bool, String> {
        let mut path = self.path();
        new.clone_into(&mut path);
        let before = self.keyring().keys.clone();
        match self.reload(&path, handle) {
            Some(complaint) => Err(complaint),
            None => Ok(self.keyring().keys != before),
        }
    }

    /// Reloads the file and applies any changes to the node. Returns a problem with the file, but
    /// only the first time that it occurs.
    pub(crate) fn refresh(&self, handle: &Handle) -> Option<String> {
        self.reload(&self.path(), handle)
    }

    /// [`KeyFile::refresh`] for a caller that has locked the path.
    fn reload(&self, path: &Path, handle: &Handle) -> Option<String> {
        // A pipe can be read only once.
        if fs::metadata(path).is_ok_and(|file| !file.is_file()) {
            return None;
        }
        let loaded = load(path);
        self.keyring().apply(loaded, handle)
    }
}

impl Keyring {
    /// The keys, primary key first.
    pub(crate) fn keys(&self) -> &[SecretKey] {
        &self.keys
    }

    /// The fingerprints of the keys, primary key first.
    pub(crate) fn fingerprints(&self) -> Vec<String> {
        self.keys.iter().map(fingerprint).collect()
    }

    /// Passes the result of a reload to the node. Returns a problem, unless it is a repeated one.
    fn apply(&mut self, loaded: Result<Vec<SecretKey>, String>, handle: &Handle) -> Option<String> {
        let complaint = match loaded {
            Ok(keys) if keys == self.keys => None,
            Ok(keys) => {
                let mut steps = steps(&self.keys, &keys).into_iter();
                self.keys = keys;
                self.ticket = None;
                match steps.try_for_each(|step| handle.command(step)) {
                    // A node that is leaving needs no new keys.
                    Ok(()) | Err(CommandError::Left | CommandError::Stopped) => None,
                    Err(error) => Some(format!("the keys were only partly updated: {error}")),
                }
            }
            Err(sentence) => Some(format!("keeping the previous keys: {sentence}")),
        };
        let is_repeated = complaint == self.complaint;
        self.complaint.clone_from(&complaint);
        complaint.filter(|_| !is_repeated)
    }
}

/// The commands that take a node from the `old` keys to the `new` ones without exceeding
/// [`MAX_KEYS`]. The first key of each list is the primary key.
fn steps(old: &[SecretKey], new: &[SecretKey]) -> Vec<Command> {
    let [add, make_primary, remove] = [
        |key: &SecretKey| Command::AddKey { key: key.clone() },
        |key: &SecretKey| Command::UseKey { key: key.clone() },
        |key: &SecretKey| Command::RemoveKey { key: key.clone() },
    ];
    let (Some(used), Some(first)) = (old.first(), new.first()) else {
        return Vec::new();
    };
    let drops = !new.contains(used);
    let mut steps: Vec<Command> = Vec::new();
    let dropped = old.iter().skip(1).filter(|key| !new.contains(key));
    steps.extend(dropped.map(remove));
    let mut kept = old.iter().filter(|key| new.contains(key));
    let is_full = drops && kept.clone().count().saturating_add(1) >= MAX_KEYS;
    if let (true, Some(stopgap)) = (is_full, kept.next()) {
        // The new primary key does not fit until the old one is removed.
        steps.extend([make_primary(stopgap), remove(used)]);
    }
    steps.extend([add(first), make_primary(first)]);
    if drops && !is_full {
        steps.push(remove(used));
    }
    steps.extend(new.iter().skip(1).filter(|key| !old.contains(key)).map(add));
    steps
}

/// The keys in a file.
fn load(path: &Path) -> Result<Vec<SecretKey>, String> {
    read(&contents(path)?, path)
}

/// The text of a key file. It and everything derived from it are zeroed when dropped.
fn contents(path: &Path) -> Result<Zeroizing<String>, String> {
    if others(path) == Others::Write && path.is_file() {
        return Err(format!(
            "{} is world-writable: {}, and replace its keys",
            path.display(),
            access::remedy(path)
        ));
    }
    let text = text::read(path, text::SETTINGS_LIMIT);
    let shown = path.display();
    let has_key_size = || fs::metadata(path).is_ok_and(|file| file.len() == 32);
    text.map_err(|e| match e.kind() {
        ErrorKind::InvalidData if has_key_size() => format!(
            "the key file {shown} seems to hold a key as raw bytes: use the output of `base64 < {shown}`"
        ),
        _ => format!("cannot read the key file {shown}: {e}"),
    })
}

/// Parses the text of a key file. `path` is for error messages.
fn read(text: &str, path: &Path) -> Result<Vec<SecretKey>, String> {
    let mut keys = Vec::new();
    for (number, line) in text.lines().enumerate() {
        let line = without_comment(line);
        if line.is_empty() {
            continue;
        }
        let key = KeyBytes::parse(line).map_err(|problem| {
            let (number, shown) = (number.saturating_add(1), path.display());
            format!("line {number} of {shown} is not a valid key: {problem}")
        })?;
        let key = key.secret();
        if !keys.contains(&key) {
            keys.push(key);
        }
    }
    if keys.is_empty() {
        return Err(format!(
            "{} contains no key: add one, generated by `gossip keygen`",
            path.display()
        ));
    }
    if keys.len() > MAX_KEYS {
        return Err(format!(
            "{} contains {} keys: keep at most {MAX_KEYS}",
            path.display(),
            keys.len()
        ));
    }
    Ok(keys)
}

/// The only key in a file, with its fingerprint.
pub(crate) fn single(path: &Path) -> Result<(String, Zeroizing<String>), String> {
    let text = text::read(path, text::SETTINGS_LIMIT);
    let text = text.map_err(|e| format!("cannot read {}: {e}", path.display()))?;
    let keys = read(&text, path)?;
    let [key] = keys.as_slice() else {
        return Err(format!(
            "{} contains several keys: specify a file with only the new key",
            path.display()
        ));
    };
    let mut lines = text.lines().map(without_comment);
    let line = lines.find(|line| !line.is_empty()).unwrap_or_default();
    Ok((fingerprint(key), KeyBytes::parse(line)?.digits()))
}

fn without_comment(line: &str) -> &str {
    line.split('#').next().unwrap_or_default().trim()
}

#[cfg(test)]
mod tests {
    use super::*;
    use gossip_mio::gossip_core::{Config, Identity, Instant, Node, UnixTime};

    fn secret(n: u8) -> SecretKey {
        SecretKey::new([n; 32])
    }

    /// For any two key lists, including full ones, the node accepts every step and ends up with the
    /// new keys and the new primary key.
    #[test]
    fn any_key_list_can_replace_any_other() {
        let lists: [&[u8]; 9] = [
            &[1],
            &[2],
            &[2, 1],
            &[1, 2, 3, 4, 5, 6, 7, 8],
            &[9, 2, 3, 4, 5, 6, 7, 8],
            &[2, 3, 4, 5, 6, 7, 8, 9],
            &[8, 7, 6, 5, 4, 3, 2, 1],
            &[11, 12, 13, 14, 15, 16, 17, 18],
            &[18, 1, 2, 3, 4, 5, 6, 7],
        ];
        for (old, new) in lists
            .iter()
            .flat_map(|old| lists.iter().map(move |new| (old, new)))
        {
            let [before, after] = [old, new].map(|keys| keys.iter().map(|n| secret(*n)));
            let (before, after): (Vec<_>, Vec<_>) = (before.collect(), after.collect());
            let mut config = Config::lan();
            config.keys.clone_from(&before);
            let identity = Identity::new("a", "10.0.0.1:1".parse().unwrap()).unwrap();
            let wall = UnixTime::from_millis(1_800_000_000_000);
            let now = Instant::ORIGIN;
            let mut node = Node::new(config, identity, [1; 32], now, wall).unwrap();
            for step in steps(&before, &after) {
                let done = node.handle_command(now, step.clone());
                assert_eq!(done, Ok(()), "{step:?} from {old:?} to {new:?}");
            }
            let mut remove =
                |n: u8| node.handle_command(now, Command::RemoveKey { key: secret(n) });
            for n in 1..20 {
                let expected = match new.iter().position(|held| *held == n) {
                    None => Err(CommandError::UnknownKey),
                    Some(0) => Err(CommandError::KeyInUse),
                    Some(_) => Ok(()),
                };
                assert_eq!(remove(n), expected, "{n} from {old:?} to {new:?}");
            }
        }
    }

    #[cfg(unix)]
    #[test]
    fn readable_key_file_warns_and_writable_is_refused() {
        use std::os::unix::fs::PermissionsExt;
        let path = std::env::temp_dir().join(format!("gossip-keys-{}", std::process::id()));
        fs::write(&path, "a5".repeat(32)).unwrap();
        let read = |mode| {
            fs::set_permissions(&path, fs::Permissions::from_mode(mode)).unwrap();
            KeyFile::read(&path).map(|file| file.warning().is_some())
        };
        let found = [0o600, 0o640, 0o644, 0o666].map(read);
        fs::remove_file(&path).unwrap();
        assert_eq!(found[..3], [Ok(false), Ok(true), Ok(true)]);
        assert!(found[3].clone().unwrap_err().contains("chmod 600"));
    }
}
