//! The checks of TLS: the certificate's expiry, the name, reloads and failed connections.

use std::time::{Duration, SystemTime};

use gossip_mio::TlsStatus;
use gossip_mio::gossip_core::UnixTime;

use super::{Control, Finding, SECONDS_PER_DAY};
use crate::output::table::span;
use crate::services::tls::{between, current_failures, direction, reload_error};

/// How long before its expiry a long-lived certificate is due for renewal.
const RENEWAL_WARNING: Duration = Duration::from_secs(14 * SECONDS_PER_DAY);

impl Control {
    pub(super) fn check_tls(&self) -> Vec<Finding> {
        let (Some(tls), Some(files)) = (self.handle.tls(), &self.config.tls) else {
            return Vec::new();
        };
        let (now, status) = (SystemTime::now().into(), tls.status());
        let name = files.name.as_deref();
        let name = Finding::new("tls name", name.is_some(), name.unwrap_or("none")).advised(
            "one for the cluster",
            "any client certificate from the CA can join: issue certificates with a common DNS name, and set --tls-name",
        );
        let mut findings = vec![check_expiry(now, &status), name];
        findings.extend(reload_error(&status).map(|error| {
            Finding::new("tls files", false, "not reloaded").advised("in use", error)
        }));
        findings.extend(current_failures(now, &status).map(|one| {
            let value = format!("{} {}", one.cause.as_str(), direction(one));
            let remedy = format!("{}: {}", direction(one), one.message);
            Finding::new("tls", false, value).advised("no failures", remedy)
        }));
        findings
    }
}

/// Issuers renew a short-lived certificate with about a third of its validity left, so it is
/// overdue only in the last quarter.
fn check_expiry(now: UnixTime, status: &TlsStatus) -> Finding {
    let margin = RENEWAL_WARNING.min(between(status.valid_from, status.expires) / 4);
    let left = between(now, status.expires);
    let value = match left.is_zero() {
        true => "expired".to_owned(),
        false => format!("expires in {}", span(left.as_secs())),
    };
    Finding::new("certificate", left > margin, value).advised(
        "not about to expire",
        "renew this node's certificate and replace its files; no restart is needed",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_expiry_warning_scales_with_the_validity() {
        let hours = |hours: u64| UnixTime::from_millis(hours * 3_600_000);
        for (validity, now, is_fine) in [
            (24, 17, true),
            (24, 19, false),
            (24, 25, false),
            (365 * 24, 350 * 24, true),
            (365 * 24, 352 * 24, false),
        ] {
            let mut status = TlsStatus::default();
            status.expires = hours(validity);
            let finding = check_expiry(hours(now), &status);
            assert_eq!(finding.is_fine, is_fine, "{validity}, {now}");
        }
    }
}
