//! An HTTP client that works with agents of any version.

use std::io::{self, Read, Write};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;

use serde_json::{Value, json};

use super::LIMIT;

/// The control socket of an agent.
#[derive(Clone, Debug)]
pub(crate) struct Control(pub(crate) PathBuf);

impl Control {
    /// Sends a request such as `GET /v1/status`, and returns the status and the body.
    pub(crate) fn try_request(&self, request: &str, body: &str) -> io::Result<(u16, String)> {
        let stream = UnixStream::connect(&self.0)?;
        stream.set_read_timeout(Some(LIMIT))?;
        exchange(stream, request, "", body)
    }

    /// The JSON response to a `GET` that must succeed.
    #[track_caller]
    pub(crate) fn get(&self, path: &str) -> Value {
        self.json(&format!("GET {path}"), "")
    }

    /// The JSON response to a `POST` that must succeed.
    #[track_caller]
    pub(crate) fn post(&self, path: &str, body: &Value) -> Value {
        self.json(&format!("POST {path}"), &body.to_string())
    }

    #[track_caller]
    fn json(&self, request: &str, body: &str) -> Value {
        let (status, response) = self.try_request(request, body).unwrap();
        assert_eq!(status, 200, "{request} {body}: {response}");
        serde_json::from_str(&response).expect(&response)
    }

    /// Every entry of the shared map whose key starts with `prefix`.
    pub(crate) fn entries(&self, prefix: &str) -> Vec<Value> {
        let mut entries: Vec<Value> = Vec::new();
        loop {
            let last = entries.last().and_then(|entry| entry["key"].as_str());
            let after = last.unwrap_or_default();
            let page = self.get(&format!("/v1/map?prefix={prefix}&after={after}"));
            match page.as_array().unwrap().as_slice() {
                [] => return entries,
                page => entries.extend_from_slice(page),
            }
        }
    }

    /// Writes a key of the member state.
    #[track_caller]
    pub(crate) fn put_member_state(&self, key: &str, value: &str) {
        let put = json!({ "operation": "put", "key": key, "value": value });
        self.post("/v1/update_state", &json!({ "operations": [put] }));
    }

    /// The value of a metric without labels.
    pub(crate) fn metric(&self, name: &str) -> Value {
        let metrics = self.get("/v1/metrics");
        let mut metrics = metrics.as_array().unwrap().iter();
        metrics.find(|metric| metric["name"] == name).unwrap()["value"].clone()
    }

    /// The member with this name, or `null`.
    pub(crate) fn member(&self, name: &str) -> Value {
        let members = self.get("/v1/members");
        let mut members = members.as_array().unwrap().iter();
        let member = members.find(|member| member["name"] == name);
        member.cloned().unwrap_or_default()
    }
}

/// One HTTP request and its response. Each line of `headers` ends in CRLF.
pub(crate) fn exchange(
    mut stream: impl Read + Write,
    request: &str,
    headers: &str,
    body: &str,
) -> io::Result<(u16, String)> {
    let length = body.len();
    let message = format!(
        "{request} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n{headers}\
         Content-Length: {length}\r\n\r\n{body}"
    );
    stream.write_all(message.as_bytes())?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    let parsed = response.split_once("\r\n\r\n").and_then(|(head, body)| {
        let status = head.split(' ').nth(1)?.parse().ok()?;
        Some((status, body.to_owned()))
    });
    parsed.ok_or_else(|| io::Error::other(format!("not an HTTP response: {response:?}")))
}
