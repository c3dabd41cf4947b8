//! Detection of members whose cluster-wide settings differ from this node's.
//!
//! There are two digests. A log without the first has the default settings. The second covers
//! `max_members` and `admit`; a log without it says nothing about them.
//! A node publishes the second digest if its values are not the defaults, or once it sees a member
//! with other values. Both sides of a mismatch then report it, and a cluster with the defaults pays
//! nothing.

use super::{Local, Standing};
use crate::api::config::{Config, SettingsDigest};
use crate::api::event::Event;
use crate::base::identity::NodeId;
use crate::context::{Effects, Env, Members, count};
use crate::model::member_log::attribute::{MEMBERSHIP_SETTINGS, SETTINGS, STATUS, decode_settings};
use crate::model::member_log::log::Log;

/// A member's settings digest and this node's, which differ.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Mismatch {
    theirs: SettingsDigest,
    ours: SettingsDigest,
}

/// Returns the first settings digest in a member's log that differs from this node's, if any.
pub(crate) fn mismatch(env: &Env, members: &Members, log: &Log) -> Option<Mismatch> {
    let [theirs, ours] = [log, members.own_log(env)?].map(|log| {
        let published = log.get(SETTINGS).and_then(decode_settings);
        published.map(|(_, digest)| digest)
    });
    if theirs != ours {
        let [theirs, ours] = [theirs, ours].map(Option::unwrap_or_default);
        if theirs != ours {
            return Some(Mismatch { theirs, ours });
        }
    }
    membership_mismatch(env, members, log)
}

fn membership_mismatch(env: &Env, members: &Members, log: &Log) -> Option<Mismatch> {
    let theirs = membership_digest(log)?;
    let ours = membership_digest(members.own_log(env)?)
        .unwrap_or_else(|| SettingsDigest::of_membership(&env.config));
    (theirs != ours).then_some(Mismatch { theirs, ours })
}

fn membership_digest(log: &Log) -> Option<SettingsDigest> {
    let bytes = log.get(MEMBERSHIP_SETTINGS)?.first_chunk()?;
    Some(SettingsDigest::from_bytes(*bytes))
}

/// The value of [`MEMBERSHIP_SETTINGS`] with which a node starts, if any.
pub(crate) fn first_membership_entry(config: &Config) -> Option<[u8; 4]> {
    let digest = SettingsDigest::of_membership(config);
    (digest != SettingsDigest::of_membership(&Config::lan())).then_some(digest.to_bytes())
}

impl Local {
    /// Publishes the digest of a new admission list, and reports the members that differ from it.
    pub(crate) fn on_admission_changed(
        &self,
        env: &Env,
        members: &mut Members,
        effects: &mut Effects,
    ) {
        // A leaving node pushes only its latest entry, which must remain its status.
        if !matches!(self.standing, Standing::Joining | Standing::Up) {
            return;
        }
        let digest = SettingsDigest::of_membership(&env.config).to_bytes();
        effects.publish(env, members, MEMBERSHIP_SETTINGS, Some(&digest));
        for record in members.table.iter() {
            if members.table.is_living(record.id())
                && let Some(Mismatch { theirs, ours }) =
                    membership_mismatch(env, members, record.log())
            {
                let id = record.id();
                count(&mut effects.metrics.settings_differed);
                effects.emit(Event::SettingsDiffer { id, theirs, ours });
            }
        }
    }

    /// Compares the settings of a member whose log has changed from `old`.
    pub(crate) fn compare_settings(
        &self,
        env: &Env,
        members: &mut Members,
        effects: &mut Effects,
        id: NodeId,
        old: &Log,
    ) {
        // The first digest precedes the status in a log, so a partial log with a status has it.
        let complete_mismatch = |log: &Log| {
            let found = mismatch(env, members, log)?;
            log.get(STATUS).map(|_| found)
        };
        let Some(log) = members.table.get(id).map(|record| record.log()) else {
            debug_assert!(false, "a member that has changed is in the table");
            return;
        };
        let Some(Mismatch { theirs, ours }) = complete_mismatch(log) else {
            return;
        };
        let is_reported = old.generation() == log.generation() && complete_mismatch(old).is_some();
        let is_unpublished = members.own_log(env).and_then(membership_digest).is_none();
        // `Left` must remain the last entry of the log.
        let may_write = matches!(self.standing, Standing::Joining | Standing::Up);
        if is_unpublished
            && may_write
            && let Some(membership) = membership_mismatch(env, members, log)
        {
            effects.publish(
                env,
                members,
                MEMBERSHIP_SETTINGS,
                Some(&membership.ours.to_bytes()),
            );
        }
        if !is_reported {
            count(&mut effects.metrics.settings_differed);
            effects.emit(Event::SettingsDiffer { id, theirs, ours });
        }
    }
}
