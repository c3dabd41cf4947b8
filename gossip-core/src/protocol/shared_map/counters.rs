//! The commands of counters.

use core::time::Duration;

use super::commands::{LocalWrite, Siblings, Stamping};
use super::machine::SharedMap;
use crate::api::command::CommandError;
use crate::base::hlc::Stamp;
use crate::base::key_value::Key;
use crate::base::time::millis;
use crate::context::{Effects, Env, Members};
use crate::model::replica::{AddError, Addition, Increment, are_receipts};
use crate::protocol::clock_skew::ClockSkew;

const fn command_error(error: AddError) -> CommandError {
    match error {
        AddError::NoCounter => CommandError::NoCounter,
        AddError::NeverExpires => CommandError::CounterNeverExpires,
    }
}

impl SharedMap {
    /// Works out the write of an increment.
    pub(super) fn plan_addition(
        &self,
        env: &Env,
        stamp: Stamp,
        key: &Key,
        (by, ttl): (i64, Option<Duration>),
    ) -> Result<Addition, CommandError> {
        let lag = self.expiry_clock.lag_ms(env, &self.map);
        let lifetime = ttl.map(|ttl| millis(ttl).saturating_add(lag));
        let planned = self
            .map
            .plan_addition(stamp, key, Increment { by, lifetime });
        planned.map_err(command_error)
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
        let next = self.next_stamp(env, effects, Stamping::Increment);
        let addition = self.plan_addition(env, next, key, (by, ttl))?;
        let write = LocalWrite {
            key,
            put: addition.put(),
            others: Siblings::Keep(&addition),
        };
        let stamp = self.admit(env, members, clocks, effects, &[write])?;
        let added = self.map.add(stamp, key, addition);
        self.on_written(env, effects);
        added.map(drop).map_err(command_error)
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
