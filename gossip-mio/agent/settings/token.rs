//! The file with the bearer token of the HTTP listener.

use std::path::Path;

use zeroize::Zeroizing;

use crate::base::failure::Failure;
use crate::base::text;

/// Reads the token.
pub(super) fn read(path: &Path) -> Result<Zeroizing<String>, Failure> {
    let shown = path.display();
    let text = text::read(path, text::SETTINGS_LIMIT);
    let text =
        text.map_err(|e| Failure::Usage(format!("cannot read the token file {shown}: {e}")))?;
    match token_in(&text) {
        "" => Err(Failure::Usage(format!(
            "the token file {shown} is empty: write a long random token to it"
        ))),
        token => Ok(Zeroizing::new(token.to_owned())),
    }
}

/// A warning if the token is probably not the intended one.
pub(super) fn warning(path: &Path) -> Option<String> {
    // A pipe can be read only once.
    let token = path.is_file().then(|| read(path).ok())??;
    let (problem, remedy) = doubt(&token)?;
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
    } else {
        None
    }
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
