//! The status page for browsers, which uses the same API as any other client.
//!
//! The page itself contains no cluster data, so it is served without authentication. It prompts for
//! the token if the agent has one. Otherwise it says which parts a token would show.

use std::io;

use crate::http::response::Response;

/// The page's HTML. Scripts and styles need a random nonce, so injected markup cannot run.
const PAGE_HTML: &str = include_str!("page.html");

/// The placeholder for the nonce.
const NONCE_PLACEHOLDER: &str = "NONCE";

pub(super) fn response() -> io::Result<Response> {
    let mut random = [0; 16];
    getrandom::fill(&mut random).map_err(io::Error::other)?;
    let nonce = format!("{:032x}", u128::from_ne_bytes(random));
    let headers = format!(
        "text/html; charset=utf-8\r\n\
         Content-Security-Policy: default-src 'none'; script-src 'nonce-{nonce}'; style-src 'nonce-{nonce}'; \
         connect-src 'self'; img-src data:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'\r\n\
         X-Content-Type-Options: nosniff\r\n\
         Referrer-Policy: no-referrer\r\n\
         Cache-Control: no-store"
    );
    let page = PAGE_HTML.replace(NONCE_PLACEHOLDER, &nonce);
    Ok(Response::new(200, headers, page.into_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// These DOM APIs would interpret untrusted text as markup.
    #[test]
    fn page_injects_no_html_and_loads_no_resources() {
        for word in [
            "innerHTML",
            "outerHTML",
            "insertAdjacentHTML",
            "document.write",
            "eval(",
            "src=",
        ] {
            assert!(!PAGE_HTML.contains(word), "{word}");
        }
        assert_eq!(PAGE_HTML.matches(NONCE_PLACEHOLDER).count(), 2);
        let html = PAGE_HTML.replace("--http-token-file", "");
        assert_eq!(
            html.matches("http").count(),
            html.matches("http://www.w3.org/2000/svg").count()
        );
    }
}
