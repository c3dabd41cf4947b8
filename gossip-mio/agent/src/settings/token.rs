//! The file with the bearer token of the HTTP listener.

use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError, RwLock};

use subtle::ConstantTimeEq;
use zeroize::Zeroizing;

use crate::base::failure::Failure;
use crate::base::text;
use crate::output::report::print_diagnostic;

/// The minimum length of a token that other hosts can try to guess.
const MIN_EXPOSED_TOKEN_CHARS: usize = 16;

/// Who can connect to the listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Exposure {
    Loopback,
    Network,
}

/// A token file and the token last read from it.
#[derive(Debug)]
pub(crate) struct TokenFile {
    /// `None` for a pipe, which can be read only once. Locked during a refresh, so that a slow read
    /// cannot bring an older token back.
    path: Option<Mutex<PathBuf>>,
    /// `None` while the file is unusable. The previous token may have been revoked.
    token: RwLock<Option<Zeroizing<String>>>,
    exposure: Exposure,
}

impl TokenFile {
    pub(crate) fn read(path: &Path, exposure: Exposure) -> Result<Self, Failure> {
        Ok(Self {
            path: path.is_file().then(|| Mutex::new(path.to_owned())),
            token: RwLock::new(Some(read(path, exposure)?)),
            exposure,
        })
    }

    /// Compares a client's token in constant time.
    pub(crate) fn accepts(&self, sent: &[u8]) -> bool {
        let token = self.token.read().unwrap_or_else(PoisonError::into_inner);
        token
            .as_ref()
            .is_some_and(|token| sent.ct_eq(token.as_bytes()).into())
    }

    /// Rereads the file, and logs a change. Returns whether there was one.
    pub(crate) fn refresh(&self) -> bool {
        let Some(path) = &self.path else {
            return false;
        };
        let path = path.lock().unwrap_or_else(PoisonError::into_inner);
        let new = read(&path, self.exposure);
        let mut token = self.token.write().unwrap_or_else(PoisonError::into_inner);
        if new.as_ref().ok() == token.as_ref() {
            return false;
        }
        let problem = match &new {
            Ok(new) => describe_doubt(&path, new),
            Err(failure) => Some(format!("no HTTP token is accepted: {failure}")),
        };
        *token = new.ok();
        match problem {
            Some(problem) => print_diagnostic("warning", &problem),
            None => print_diagnostic("reloaded", "the HTTP token"),
        }
        true
    }
}

/// Reads the token.
fn read(path: &Path, exposure: Exposure) -> Result<Zeroizing<String>, Failure> {
    let shown = path.display();
    let text = text::read(path, text::SETTINGS_LIMIT);
    let text =
        text.map_err(|e| Failure::Usage(format!("cannot read the token file {shown}: {e}")))?;
    match token_in(&text) {
        "" => Err(Failure::Usage(format!(
            "the token file {shown} is empty: write a long random token to it"
        ))),
        token
            if exposure == Exposure::Network && token.chars().count() < MIN_EXPOSED_TOKEN_CHARS =>
        {
            Err(Failure::Usage(format!(
                "the token in {shown} has fewer than {MIN_EXPOSED_TOKEN_CHARS} characters, so other hosts could guess it: write a random one with gossip keygen FILE"
            )))
        }
        token => Ok(Zeroizing::new(token.to_owned())),
    }
}

/// A warning if the token is probably not the intended one.
pub(super) fn warning(path: &Path, exposure: Exposure) -> Option<String> {
    // A pipe can be read only once.
    let token = path.is_file().then(|| read(path, exposure).ok())??;
    describe_doubt(path, &token)
}

fn describe_doubt(path: &Path, token: &str) -> Option<String> {
    let (problem, remedy) = doubt(token)?;
    let shown = path.display();
    Some(format!("the token file {shown} {problem}: {remedy}"))
}

/// The only line that is not a comment, or else the whole text. A lone line is therefore the token
/// even if it starts with `#`, and an ambiguous file gives a token that no header can carry.
fn token_in(text: &str) -> &str {
    let lines = text.lines().map(str::trim);
    let mut lines = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
    match (lines.next(), lines.next()) {
        (Some(token), None) => token,
        _ => text.trim(),
    }
}

fn doubt(token: &str) -> Option<(&'static str, &'static str)> {
    let mut words = token.split_whitespace();
    if token.contains('\n') {
        Some((
            "does not have exactly one line that is not a comment, so no request can authenticate",
            "keep one token that does not start with #",
        ))
    } else if words.next() == Some("#") || words.any(|word| word.starts_with('#')) {
        Some((
            "seems to have a comment, which counts as part of the token",
            "put the token and the comment on separate lines",
        ))
    } else if token.starts_with(['"', '\'']) && token.ends_with(['"', '\'']) {
        Some((
            "has quotes, which count as part of the token",
            "remove them",
        ))
    } else if token
        .split(' ')
        .rev()
        .skip(1)
        .any(|word| word.eq_ignore_ascii_case("bearer"))
    {
        Some((
            "has the word Bearer, which counts as part of the token",
            "keep only the token",
        ))
    } else if is_assignment(token) {
        Some((
            "starts with NAME=, which counts as part of the token",
            "keep only the token",
        ))
    } else {
        None
    }
}

/// Whether the text looks like `TOKEN=value`. The padding of base64 has no value after it.
fn is_assignment(text: &str) -> bool {
    let pair = text.trim_end_matches('=').split_once('=');
    pair.is_some_and(|(name, _)| {
        name.chars()
            .all(|c| c.is_ascii_alphabetic() || "_ ".contains(c))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn comments_are_skipped_unless_they_can_be_the_token() {
        for (text, token, is_doubtful) in [
            ("# monitoring\n\n  s3cret \t\n# end", "s3cret", false),
            ("#s3cret\n\n", "#s3cret", false),
            ("s3#cret two\n", "s3#cret two", false),
            ("s3cret # ours\n", "s3cret # ours", true),
            ("# put it here\n", "# put it here", true),
            ("# ours\n#s3cret\n", "# ours\n#s3cret", true),
            ("old\nnew\n", "old\nnew", true),
        ] {
            assert_eq!(token_in(text), token);
            assert_eq!(doubt(token).is_some(), is_doubtful, "{text}");
        }
    }
}
