//! Fails the check of each health condition that this agent or another one has.

use gossip_mio::gossip_core::{MemberSnapshot, Node};

use super::{Control, Finding, names};
use crate::services::diagnosis::conditions::Condition;
use crate::services::health::Health;
use crate::services::peers::Reply;

impl Control {
    pub(super) fn add_conditions(
        &self,
        members: &[MemberSnapshot],
        replies: &[Reply],
        findings: &mut Vec<Finding>,
    ) {
        let readiness = self.handle.read(Node::readiness);
        findings.push(
            Finding::new("readiness", readiness.is_ready(), readiness.to_string())
                .advised("ready", "gossip status shows what this agent waits for"),
        );
        // Only a wait reveals a stalled disk. Its failure becomes a condition.
        let _ = self.flush();
        let (own, present) = (self.config.name.as_str(), self.diagnosis.conditions());
        let reports = replies.iter().filter_map(|reply| {
            let reported = Some(Health::of(&reply.body).conditions).filter(|it| !it.is_empty())?;
            let member = members
                .iter()
                .find(|one| one.id == reply.from && one.name != own)?;
            Some((member.name.as_str(), reported))
        });
        let reports: Vec<_> = reports.collect();
        // A check that has failed by itself has the more specific text.
        let failed = Vec::from_iter(findings.iter().filter(|it| !it.is_fine).map(|it| it.what));
        for condition in Condition::ALL
            .iter()
            .filter(|it| !failed.contains(&it.check))
        {
            let here =
                present
                    .contains(condition)
                    .then(|| match self.diagnosis.cause_of(condition) {
                        Some(cause) => format!("{own} ({cause})"),
                        None => own.to_owned(),
                    });
            let others = reports
                .iter()
                .filter(|(_, all)| all.iter().any(|it| it == condition.name));
            let others = others.map(|(name, _)| *name);
            let affected = Vec::from_iter(here.as_deref().into_iter().chain(others));
            if !affected.is_empty() {
                fail(findings, condition, &affected);
            }
        }
    }
}

fn fail(findings: &mut Vec<Finding>, condition: &Condition, affected: &[&str]) {
    let value = format!("{} on {}", condition.summary, names(affected));
    let finding = Finding::new(condition.check, false, value);
    match findings
        .iter_mut()
        .find(|it| it.is_fine && it.what == condition.check)
    {
        Some(passed) => *passed = finding.advised(passed.advised, condition.remedy),
        None => findings.push(finding.advised("no fault", condition.remedy)),
    }
}
