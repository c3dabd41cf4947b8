//! The admission list, which is part of a command and of the configuration.

use alloc::string::String;
use alloc::vec::Vec;

use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::api::config::{AddressRange, Admission};
use crate::base::identity::Name;

#[derive(Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Lists {
    ranges: Vec<AddressRange>,
    names: Vec<Name>,
}

impl Serialize for Admission {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let mut names: Vec<Name> = self.names().cloned().collect();
        names.sort_unstable_by(|a, b| a.as_str().cmp(b.as_str()));
        let ranges = self.ranges().to_vec();
        Lists { ranges, names }.serialize(to)
    }
}

impl<'de> Deserialize<'de> for Admission {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let lists = Lists::deserialize(from)?;
        let mut admit = Self::everybody();
        for range in lists.ranges {
            admit.allow_range(range);
        }
        for name in &lists.names {
            admit.allow_name(name);
        }
        Ok(admit)
    }
}

impl Serialize for AddressRange {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for AddressRange {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        // Serde's own error would quote the input, which may be a misplaced secret.
        let text = String::deserialize(from)
            .map_err(|_| D::Error::custom("expected a string: put the value in quotes"))?;
        text.parse().map_err(D::Error::custom)
    }
}
