//! The commands of counters.

use alloc::vec::Vec;
use core::time::Duration;

use super::commands::{LocalWrite, Siblings};
use super::counter_gate::receipt_limits;
use super::machine::SharedMap;
use crate::api::command::CommandError;
use crate::base::capability::Capability;
use crate::base::hlc::Stamp;
use crate::base::key_value::Key;
use crate::base::time::millis;
use crate::context::{Effects, Env, Members};
use crate::model::replica::{AddError, Addition, Increment, are_receipts};
use crate::protocol::capabilities::require;
use crate::protocol::clock_skew::ClockSkew;

fn command_error(error: AddError, members: &Members) -> CommandError {
    let capability = Capability::ExpiringCounters;
    match error {
        AddError::NoCounter => CommandError::NoCounter,
        AddError::NeverExpires => CommandError::CounterNeverExpires,
        AddError::CannotExpire => require(capability, members.table.lacking(capability))
            .err()
            .unwrap_or(CommandError::ClusterUnknown { capability }),
    }
}

impl SharedMap {
    /// Works out the write of an increment.
    pub(super) fn plan_addition(
        &self,
        members: &Members,
        stamp: Stamp,
        key: &Key,
        (by, ttl): (i64, Option<Duration>),
    ) -> Result<Addition, CommandError> {
        let lifetime = ttl.map(millis);
        let planned = self
            .map
            .plan_addition(stamp, key, Increment { by, lifetime });
        planned.map_err(|error| command_error(error, members))
    }

    /// Adds an amount to a counter, which gets the TTL if it is new.
    pub(crate) fn add(
        &mut self,
        env: &Env,
        members: &Members,
        clocks: &ClockSkew,
        effects: &mut Effects,
        key: &Key,
        (by, ttl): (i64, Option<Duration>),
    ) -> Result<(), CommandError> {
        // What is left of an inherited TTL may be arbitrarily short.
        if let Some(ttl) = ttl {
            clocks.check_ttl(env, members, effects, ttl)?;
        }
        self.map.set_receipt_limits(receipt_limits(env, members));
        let next = effects.hlc.next(&env.clock, env.now);
        let addition = self.plan_addition(members, next, key, (by, ttl))?;
        let write = LocalWrite {
            key,
            put: addition.put(),
            others: Siblings::Keep(&addition),
        };
        let stamp = self.admit(env, members, clocks, effects, &[write])?;
        let added = self.map.add(stamp, key, addition);
        self.on_written(env, effects);
        added
            .map(drop)
            .map_err(|error| command_error(error, members))
    }

    /// The receipts of a counter for an export. Empty while a member could not import them.
    pub(crate) fn counter_receipts(&self, env: &Env, members: &Members, key: &Key) -> Vec<u8> {
        let receipts = receipt_limits(env, members).map(|it| self.map.export_receipts(key, it));
        receipts.unwrap_or_default()
    }

    /// Whether [`import_receipts`](Self::import_receipts) would write anything.
    pub(crate) fn lacks_receipts(
        &self,
        env: &Env,
        members: &Members,
        key: &Key,
        receipts: &[u8],
    ) -> bool {
        receipt_limits(env, members).is_some() && self.map.lacks_receipts(key, receipts)
    }

    /// Writes the receipts of an exported counter.
    pub(crate) fn import_receipts(
        &mut self,
        env: &Env,
        members: &Members,
        clocks: &ClockSkew,
        effects: &mut Effects,
        key: &Key,
        receipts: &[u8],
    ) -> Result<(), CommandError> {
        if !are_receipts(receipts) {
            return Err(CommandError::InvalidReceipts);
        }
        let stamp = self.admit(env, members, clocks, effects, &[])?;
        if self.map.import_receipts(stamp, key, receipts).is_some() {
            self.on_written(env, effects);
        }
        Ok(())
    }
}
