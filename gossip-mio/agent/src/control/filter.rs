//! The member filters that `GET /v1/members`, `GET /v1/discovery` and `gossip members` share.

use data_encoding::HEXLOWER;
use gossip_mio::gossip_core::{MemberSnapshot, Status, Value};
use wildmatch::WildMatch;

use crate::base::parse;
use crate::http::message::Request;
use crate::http::refusal::{Refusal, wrong};
use crate::output::printable::plain_bytes;

/// The statuses that a filter accepts. The last two are Serf's.
pub(crate) const STATUS_FILTERS: [&str; 8] = [
    "up", "suspect", "down", "joining", "leaving", "left", "alive", "failed",
];

/// The maximum number of query parameters, each of which is matched against every member.
const MAX_MEMBER_PARAMETERS: usize = 32;

/// Conditions that a member must all meet. Patterns are globs with `*` and `?`.
#[derive(Debug, Default)]
pub(crate) struct MemberFilter {
    /// Any of these, or any status if it is empty.
    pub(crate) statuses: Vec<String>,
    pub(crate) name: Option<String>,
    pub(crate) role: Option<String>,
    pub(crate) datacenter: Option<String>,
    /// Attributes that must be set, each with a pattern for its value.
    pub(crate) attributes: Vec<(String, String)>,
}

impl MemberFilter {
    pub(super) fn of(request: &Request) -> Result<Self, Refusal> {
        if request.parameters.len() > MAX_MEMBER_PARAMETERS {
            return Err(wrong(format!(
                "too many parameters: send at most {MAX_MEMBER_PARAMETERS}"
            )));
        }
        let mut filter = Self::default();
        for (name, value) in &request.parameters {
            let once = |slot: &mut Option<String>| match slot.replace(value.clone()) {
                Some(_) => Err(wrong(format!(
                    "{name} is given more than once: give it once"
                ))),
                None => Ok(()),
            };
            match name.as_str() {
                "status" => filter.statuses.extend(value.split(',').map(str::to_owned)),
                "name" => once(&mut filter.name)?,
                "role" => once(&mut filter.role)?,
                "dc" => once(&mut filter.datacenter)?,
                "where" => {
                    let pair = value.split_once('=');
                    let remedy = "where has no '=': use where=KEY=GLOB, like where=role=db*";
                    let (key, glob) = pair.ok_or_else(|| wrong(remedy))?;
                    filter.attributes.push((key.to_owned(), glob.to_owned()));
                }
                // Clients may send parameters of their own, such as cache busters.
                _ => {}
            }
        }
        let is_unknown = |status: &&String| !STATUS_FILTERS.contains(&status.as_str());
        if let Some(status) = filter.statuses.iter().find(is_unknown) {
            let error = format!("unknown status {}", parse::shorten(status));
            let remedy = format!("use one of {}", STATUS_FILTERS.join(", "));
            return Err(Refusal::with_remedy(400, error, remedy));
        }
        filter.statuses.sort_unstable();
        filter.statuses.dedup();
        Ok(filter)
    }

    /// Whether a member meets all conditions.
    pub(crate) fn accepts(&self, member: &MemberSnapshot) -> bool {
        let attribute = |key: &str| member.attribute(key).map(Value::as_bytes);
        let fits = |glob: &Option<String>, value: Option<&[u8]>| {
            let value = value.unwrap_or_default();
            glob.as_ref().is_none_or(|glob| matches_glob(glob, value))
        };
        let has = |(key, glob): &(String, String)| {
            attribute(key).is_some_and(|value| matches_glob(glob, value))
        };
        let has_status = |wanted: &String| match wanted.as_str() {
            "alive" => matches!(member.status, Status::Up | Status::Suspect),
            "failed" => member.status == Status::Down,
            wanted => member.status.to_string() == wanted,
        };
        let datacenter = member.datacenter.as_deref();
        (self.statuses.is_empty() || self.statuses.iter().any(has_status))
            && fits(&self.name, Some(member.name.as_str().as_bytes()))
            && fits(&self.role, attribute("role"))
            && fits(&self.datacenter, datacenter.map(str::as_bytes))
            && self.attributes.iter().all(has)
    }
}

/// Whether a value matches as it is in JSON, or as it is printed in a table.
pub(crate) fn matches_glob(glob: &str, value: &[u8]) -> bool {
    let glob = WildMatch::new(glob);
    let matches_json = match str::from_utf8(value) {
        Ok(text) => glob.matches(text),
        Err(_) => glob.matches(&HEXLOWER.encode(value)),
    };
    matches_json || glob.matches(&plain_bytes(value))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn filter(query: &str) -> Result<MemberFilter, Refusal> {
        let target = format!("/v1/members?{query}");
        MemberFilter::of(&Request::new("GET", &target, Vec::new()))
    }

    #[test]
    fn a_member_must_meet_every_condition() {
        let member = json!({
            "name": "db-1", "status": "suspect", "datacenter": "north",
            "attributes": { "role": "db", "note": "a\tb=c", "blob": { "hex": "00ff" } },
        });
        let member = crate::api::cluster::Member::example(member).snapshot;
        for (query, expected) in [
            ("_=1700000000", true),
            ("status=up,suspect&name=db-*&dc=n*&role=d?", true),
            ("status=down&status=alive", true),
            ("status=failed", false),
            ("name=db", false),
            ("dc=south", false),
            ("role=web", false),
            ("cb=1&state=x", true),
            ("where=role=db&where=zone=*", false),
            ("where=note=a%09b=c&where=note=a%5Ctb*", true),
            ("where=blob=00ff&where=blob=*%5Cxff", true),
        ] {
            assert_eq!(filter(query).unwrap().accepts(&member), expected, "{query}");
        }
    }

    #[test]
    fn a_mistyped_filter_is_refused() {
        let many = "where=a=b&".repeat(MAX_MEMBER_PARAMETERS + 1);
        for query in ["status=dead", "where=role", "name=a&name=b", &many] {
            assert_eq!(filter(query).unwrap_err().status, 400, "{query}");
        }
    }
}
