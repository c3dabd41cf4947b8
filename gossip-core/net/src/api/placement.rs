//! The rule by which a handle builds a ring from the members.

use gossip_core::hosting::OFFER_PREFIX;
use gossip_core::placement::Site;
use gossip_core::{Member, Status};

use super::items::MemberFilter;

pub(crate) fn offer_attribute(topic: &str) -> String {
    format!("{OFFER_PREFIX}{topic}")
}

/// Selects the members of a [`Ring`](gossip_core::placement::Ring), and their zones and weights. Only
/// members that are up take part. A [`MemberFilter`] converts into one with equal weights.
///
/// ```
/// # use gossip_net::{MemberFilter, Placement};
/// let databases = MemberFilter::up().attribute("role", "db");
/// let replicas = Placement::from(databases).zone_from("zone").weight_from("disks");
/// ```
///
/// Nodes agree on the owners of a key only if they use the same placement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Placement {
    filter: MemberFilter,
    zone: Option<String>,
    weight: Option<String>,
}

impl From<MemberFilter> for Placement {
    fn from(filter: MemberFilter) -> Self {
        Self {
            filter,
            zone: None,
            weight: None,
        }
    }
}

impl Placement {
    /// The members that serve a topic, with the weights of their [`Server`](crate::Server)s. This
    /// is the ring by which `Handle::call` finds the owner of a key.
    #[must_use]
    pub fn serving(topic: impl AsRef<str>) -> Self {
        let offer = offer_attribute(topic.as_ref());
        Self::from(MemberFilter::up().has_attribute(&offer)).weight_from(offer)
    }

    /// Spreads the [owners](gossip_core::placement::Ring::owners) of a key over the values of this
    /// attribute. The members that lack it form one zone.
    #[must_use]
    pub fn zone_from(mut self, attribute: impl Into<String>) -> Self {
        self.zone = Some(attribute.into());
        self
    }

    /// Gives each member a share of the keys in proportion to this attribute, a whole number. A
    /// member with 0 owns nothing, and a number above 255 counts as 255. Any other value, or none,
    /// counts as 1.
    #[must_use]
    pub fn weight_from(mut self, attribute: impl Into<String>) -> Self {
        self.weight = Some(attribute.into());
        self
    }

    /// The member's place in the ring, if it has one.
    pub(crate) fn site_of(&self, member: &Member<'_>) -> Option<Site> {
        let is_up = matches!(member.status(), Status::Up | Status::Suspect);
        if !is_up || !self.filter.matches(member) {
            return None;
        }
        let mut site = Site::of(member);
        if let Some(zone) = attribute(member, self.zone.as_deref()) {
            site.zone = String::from_utf8_lossy(zone).into_owned();
        }
        if let Some(weight) = attribute(member, self.weight.as_deref()).and_then(parse_weight) {
            site.weight = weight;
        }
        (site.weight > 0).then_some(site)
    }
}

fn attribute<'a>(member: &Member<'a>, key: Option<&str>) -> Option<&'a [u8]> {
    let key = key?;
    let (_, value) = member.attributes().find(|(held, _)| *held == key)?;
    Some(value)
}

fn parse_weight(value: &[u8]) -> Option<u8> {
    let weight: u64 = str::from_utf8(value).ok()?.trim().parse().ok()?;
    Some(u8::try_from(weight).unwrap_or(u8::MAX))
}
