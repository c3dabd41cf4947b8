//! Consistent hashing: maps keys to members, identically on all nodes with the same member list.
//!
//! A [`Ring`] is built from the members that may own keys, and ranks the owners of each key. When a
//! member joins or leaves, only the keys that it gains or loses change owners.
//!
//! # Act on agreement, not on events
//!
//! Nodes learn of a membership change at different times. Until all have, a key may have two owners
//! or none. Each node should therefore advertise the digest of its ring, and switch to that ring
//! once all participants advertise the same digest. [`AgreedRing`] does this:
//!
//! ```
//! use gossip_core::placement::{AgreedRing, Ring, Site};
//! use gossip_core::{CommandError, Instant, Node, Status};
//!
//! /// Call this after the node has emitted events. `agreed` comes from `AgreedRing::among_sites`.
//! fn follow(now: Instant, node: &mut Node, agreed: &mut AgreedRing) -> Result<(), CommandError> {
//!     // Every member of the ring must run this code, so select them by role.
//!     let workers = node.members().filter(|member| {
//!         matches!(member.status(), Status::Up | Status::Suspect)
//!             && member.attributes().any(|it| it == ("role", b"worker"))
//!     });
//!     for command in agreed.show(Ring::new(workers.map(|member| Site::of(&member)))) {
//!         node.handle_command(now, command)?;
//!     }
//!     if let Some(old) = agreed.settle(node) {
//!         for shard in 0..1024_u32 {
//!             for to in old.moved(agreed.ring(), &shard.to_le_bytes(), 3) {
//!                 println!("shard {shard} has to be handed over to {to}");
//!             }
//!         }
//!     }
//!     Ok(())
//! }
//! ```
//!
//! Agreement is not a lock: a partitioned node keeps acting on its own view. See [what gossip must
//! not be used for](crate::split#what-gossip-must-not-be-used-for).
//!
//! # Algorithm
//!
//! This is multi-probe consistent hashing (Appleton and O'Reilly, 2015), stated in terms of scores.
//! Keys and members are hashed to points on a circle of 2³² positions.
//!
//! - A member of weight *w* has 24 *w* points. Point *n*, counting from 0, is the upper half of the
//!   SipHash-2-4, with the key (0, 1), of its id and *n*, each as eight little-endian bytes.
//! - A key has 21 probes, *a* + *i b* for *i* from 0 to 20. Here *a* and *b* are the upper and
//!   lower halves of the SipHash-2-4 of its bytes with the key (0, 1), and *b* is made odd.
//! - A member's score for a key is the shortest distance along the circle, in either direction,
//!   from any probe to any of the member's points. The lowest score owns the key, and the lower id
//!   breaks ties.
//!
//! A score does not depend on other members, so no other keys move when a member leaves. Placement
//! is stable across all versions of this library.
//!
//! Members own keys in proportion to their weights, with a standard deviation of 2 % in addition to
//! sampling noise. More points would reduce it, but make the ring larger.

mod agreed;

use alloc::string::String;
use alloc::vec::Vec;

use siphasher::sip::SipHasher24;

use crate::base::identity::NodeId;
use crate::base::time::UnixTime;
use crate::node::{Member, MemberSnapshot, Node, Status};

pub use agreed::AgreedRing;

/// The number of positions on the circle to which a key is hashed. The member with the nearest
/// point owns the key.
const PROBES_PER_KEY: usize = 21;

/// The number of points per unit of a member's weight.
const POINTS_PER_WEIGHT: u64 = 24;

/// A member that may own keys.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Site {
    /// The member.
    pub id: NodeId,
    /// Its relative share of the keys: 1 by default, or 0 to drain it. Prefer small numbers,
    /// because a ring takes 300 bytes per unit.
    pub weight: u8,
    /// Its datacenter. Empty by default.
    pub datacenter: String,
    /// Its failure domain within the datacenter, such as a rack, zone or host. Empty by default.
    pub zone: String,
    /// Its [`Member::up_since`], by which [`Ring::moved`] recognises a restart. It affects neither
    /// placement nor the digest. `None` by default, which never counts as a restart.
    pub up_since: Option<UnixTime>,
}

impl Site {
    /// A site of weight 1 with no datacenter or zone.
    #[must_use]
    pub const fn new(id: NodeId) -> Self {
        Self {
            id,
            weight: 1,
            datacenter: String::new(),
            zone: String::new(),
            up_since: None,
        }
    }

    /// A site of weight 1 in the member's datacenter. The application can set the zone and weight
    /// from attributes of its own.
    #[must_use]
    pub fn of(member: &Member<'_>) -> Self {
        Self {
            datacenter: String::from(member.datacenter().unwrap_or_default()),
            up_since: member.up_since(),
            ..Self::new(member.id())
        }
    }
}

impl From<&MemberSnapshot> for Site {
    /// As [`Site::of`].
    fn from(member: &MemberSnapshot) -> Self {
        Self {
            datacenter: member.datacenter.clone().unwrap_or_default(),
            up_since: member.up_since,
            ..Self::new(member.id)
        }
    }
}

/// A consistent hash ring, which maps keys to members.
#[derive(Clone, Debug)]
pub struct Ring {
    /// Sorted by id.
    owners: Vec<Candidate>,
    /// Each owner's [`Site::up_since`]. It is kept apart, because lookups copy the candidates.
    up_since: Vec<Option<UnixTime>>,
    /// The owners' points, sorted by position.
    points: Vec<RingPoint>,
    /// For each equal arc of the circle, the index of the first point in or after it.
    parts: Vec<u32>,
    datacenters: usize,
    zones: usize,
    digest: u64,
}

#[derive(Clone, Copy, Debug)]
struct Candidate {
    id: NodeId,
    /// The index of its datacenter.
    datacenter: usize,
    /// The index of its zone.
    zone: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct RingPoint {
    at: u32,
    owner: u32,
}

impl Ring {
    /// Builds the ring of all members that are up, each with weight 1 in its datacenter. O(n log
    /// n).
    #[must_use]
    pub fn of(node: &Node) -> Self {
        let is_up = |member: &Member<'_>| matches!(member.status(), Status::Up | Status::Suspect);
        Self::new(node.members().filter(is_up).map(|member| Site::of(&member)))
    }

    /// Builds a ring like [`Ring::of`] from those of `members` that are up, such as the list that a
    /// membership watch yields.
    #[must_use]
    pub fn from_members<'a>(members: impl IntoIterator<Item = &'a MemberSnapshot>) -> Self {
        let is_up = |it: &&MemberSnapshot| matches!(it.status, Status::Up | Status::Suspect);
        Self::new(members.into_iter().filter(is_up).map(Site::from))
    }

    /// Builds a ring from sites in any order. If an id is repeated, the first site wins. O(n log n)
    /// in the total weight.
    #[must_use]
    pub fn new(sites: impl IntoIterator<Item = Site>) -> Self {
        let mut sites: Vec<Site> = sites.into_iter().filter(|site| site.weight > 0).collect();
        sites.sort_by_key(|site| site.id);
        sites.dedup_by_key(|site| site.id);
        let datacenters = distinct(sites.iter().map(|site| (site.datacenter.as_str(), "")));
        let zones = distinct(sites.iter().map(zone_of));
        let number = |all: &[(&str, &str)], name| all.binary_search(&name).unwrap_or_default();
        let owners: Vec<Candidate> = sites
            .iter()
            .map(|site| Candidate {
                id: site.id,
                datacenter: number(&datacenters, (site.datacenter.as_str(), "")),
                zone: number(&zones, zone_of(site)),
            })
            .collect();
        let mut points: Vec<RingPoint> = (0_u32..)
            .zip(&sites)
            .flat_map(|(owner, site)| {
                let point = move |n| RingPoint {
                    at: point_position(site.id, n),
                    owner,
                };
                (0..point_count(site)).map(point)
            })
            .collect();
        points.sort_unstable();
        Self {
            parts: parts(&points),
            datacenters: datacenters.len(),
            zones: zones.len(),
            digest: digest(&sites),
            up_since: sites.iter().map(|site| site.up_since).collect(),
            owners,
            points,
        }
    }

    /// The number of members that own keys.
    #[must_use]
    pub const fn len(&self) -> usize {
        self.owners.len()
    }

    /// Whether no member owns keys.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.owners.is_empty()
    }

    /// A hash of the ring's sites. Different rings collide with probability 2⁻⁶⁴.
    ///
    /// It covers only what decides placement, so a member's restart does not change it.
    #[must_use]
    pub const fn digest(&self) -> u64 {
        self.digest
    }

    /// The primary owner of a key, or `None` if the ring is empty. O(1).
    #[must_use]
    pub fn owner(&self, key: &[u8]) -> Option<NodeId> {
        // Zones and datacenters constrain only the later owners.
        Ranking::new(self, key).next().map(|owner| owner.id)
    }

    /// As [`Ring::owner`], for a string key.
    #[must_use]
    pub fn owner_of(&self, key: impl AsRef<str>) -> Option<NodeId> {
        self.owner(key.as_ref().as_bytes())
    }

    /// The members that own keys, in id order.
    pub fn members(&self) -> impl Iterator<Item = NodeId> {
        self.owners.iter().map(|owner| owner.id)
    }

    /// Whether a member owns keys. O(log n).
    #[must_use]
    pub fn contains(&self, id: NodeId) -> bool {
        (self.owners.binary_search_by_key(&id, |owner| owner.id)).is_ok()
    }

    /// The `n` owners of a key in order of preference, or all members if there are fewer.
    ///
    /// Owners are spread over as many datacenters as possible, then over as many zones as possible,
    /// and are always distinct. O(n²), or O(members) if nearly all share one datacenter or zone.
    #[must_use]
    pub fn owners(&self, key: &(impl AsRef<[u8]> + ?Sized), n: usize) -> Vec<NodeId> {
        let n = n.min(self.owners.len());
        let mut chosen: Vec<Candidate> = Vec::with_capacity(n);
        let mut passed: Vec<Candidate> = Vec::new();
        let mut ranking = Ranking::new(self, key.as_ref());
        let (mut datacenters, mut zones) = (0_usize, 0_usize);
        while chosen.len() < n {
            let is_new = |part: fn(&Candidate) -> usize, owner: &Candidate| {
                chosen.iter().all(|chosen| part(chosen) != part(owner))
            };
            let is_eligible = |owner: &Candidate| {
                if datacenters < self.datacenters {
                    is_new(|owner| owner.datacenter, owner)
                } else if zones < self.zones {
                    is_new(|owner| owner.zone, owner)
                } else {
                    chosen.iter().all(|chosen| chosen.id != owner.id)
                }
            };
            let next = match passed.iter().position(is_eligible) {
                Some(at) => Some(passed.remove(at)),
                None => ranking.by_ref().find(|owner| {
                    let is_eligible = is_eligible(owner);
                    if !is_eligible && chosen.iter().all(|chosen| chosen.id != owner.id) {
                        passed.push(*owner);
                    }
                    is_eligible
                }),
            };
            let Some(next) = next else {
                debug_assert!(false, "there are more members, datacenters or zones");
                break;
            };
            datacenters = datacenters.saturating_add(usize::from(is_new(|o| o.datacenter, &next)));
            zones = zones.saturating_add(usize::from(is_new(|o| o.zone, &next)));
            chosen.push(next);
        }
        chosen.iter().map(|owner| owner.id).collect()
    }

    /// The members that own a key in `new` but not in this ring, and so must receive its data. `n`
    /// is the number of owners per key.
    ///
    /// An owner that has restarted between the two rings is included, because the new process may
    /// be empty. One that has only [raised its generation](crate::Generation) is not.
    #[must_use]
    pub fn moved(&self, new: &Self, key: &(impl AsRef<[u8]> + ?Sized), n: usize) -> Vec<NodeId> {
        let old = self.owners(key, n);
        let mut receivers = new.owners(key, n);
        receivers.retain(|id| !old.contains(id) || self.has_restarted(new, *id));
        receivers
    }

    /// Whether a member of both rings is another process in `new`.
    fn has_restarted(&self, new: &Self, id: NodeId) -> bool {
        match (self.up_since_of(id), new.up_since_of(id)) {
            (Some(old), Some(new)) => old != new,
            _ => false,
        }
    }

    fn up_since_of(&self, id: NodeId) -> Option<UnixTime> {
        let index = self.owners.binary_search_by_key(&id, |owner| owner.id);
        *self.up_since.get(index.ok()?)?
    }
}

/// Traversal of the circle.
impl Ring {
    /// The index of the preceding point. Among colliding points, the one with the lowest owner
    /// comes first, as it does going up.
    fn below(&self, point: u32) -> u32 {
        let last = u32::try_from(self.points.len()).unwrap_or(u32::MAX);
        let below = point.checked_sub(1).unwrap_or(last.saturating_sub(1));
        self.lowest_beside(below)
    }

    /// The index that follows `point` in a downward traversal.
    fn after_going_down(&self, point: u32) -> u32 {
        let next = point.saturating_add(1);
        if self.share(point, next) {
            next
        } else {
            self.below(self.lowest_beside(point))
        }
    }

    /// The first index among the points at the same position as `point`.
    fn lowest_beside(&self, point: u32) -> u32 {
        let mut lowest = point;
        while lowest > 0 && self.share(lowest.saturating_sub(1), lowest) {
            lowest = lowest.saturating_sub(1);
        }
        lowest
    }

    fn share(&self, one: u32, other: u32) -> bool {
        let at = |point| self.points.get(position(point)).map(|point| point.at);
        at(one) == at(other)
    }
}

fn zone_of(site: &Site) -> (&str, &str) {
    (&site.datacenter, &site.zone)
}

/// Sorts and deduplicates names.
fn distinct<'a>(names: impl Iterator<Item = (&'a str, &'a str)>) -> Vec<(&'a str, &'a str)> {
    let mut names: Vec<_> = names.collect();
    names.sort_unstable();
    names.dedup();
    names
}

/// The number of points of a site.
fn point_count(site: &Site) -> u64 {
    u64::from(site.weight).saturating_mul(POINTS_PER_WEIGHT)
}

/// The position of one of a member's points.
fn point_position(id: NodeId, number: u64) -> u32 {
    let mut bytes = [0; 16];
    let (first, second) = bytes.split_at_mut(8);
    first.copy_from_slice(&id.as_u64().to_le_bytes());
    second.copy_from_slice(&number.to_le_bytes());
    halves(SipHasher24::new_with_keys(0, 1).hash(&bytes)).0
}

/// The upper and the lower half of a hash.
const fn halves(hash: u64) -> (u32, u32) {
    let [a, b, c, d, e, f, g, h] = hash.to_be_bytes();
    (
        u32::from_be_bytes([a, b, c, d]),
        u32::from_be_bytes([e, f, g, h]),
    )
}

fn digest(sites: &[Site]) -> u64 {
    let mut hasher = SipHasher24::new_with_keys(0, 1);
    let mut write = |bytes: &[u8]| {
        let length = u64::try_from(bytes.len()).unwrap_or(u64::MAX);
        core::hash::Hasher::write(&mut hasher, &length.to_le_bytes());
        core::hash::Hasher::write(&mut hasher, bytes);
    };
    for site in sites {
        write(&site.id.as_u64().to_le_bytes());
        write(&[site.weight]);
        write(site.datacenter.as_bytes());
        write(site.zone.as_bytes());
    }
    core::hash::Hasher::finish(&hasher)
}

/// For each equal arc of the circle, the index of the first point in or after it. An arc has one or
/// two points on average.
fn parts(points: &[RingPoint]) -> Vec<u32> {
    let shift = shift_of(points.len());
    let mut parts = Vec::new();
    for (at, point) in (0_u32..).zip(points) {
        let part = part_of(point.at, shift);
        while parts.len() <= part {
            parts.push(at);
        }
    }
    parts
}

/// The shift that converts a position to its arc.
const fn shift_of(points: usize) -> u32 {
    let parts = points.div_ceil(2).next_power_of_two();
    32_u32.saturating_sub(parts.trailing_zeros())
}

fn part_of(at: u32, shift: u32) -> usize {
    let part = at.checked_shr(shift).unwrap_or(0);
    usize::try_from(part).unwrap_or(usize::MAX)
}

/// Iterates over the members in order of their score for a key. A member recurs for each of its
/// points.
///
/// Two cursors start at each probe, one in each direction. Each step advances the cursor whose next
/// point is nearest.
struct Ranking<'a> {
    ring: &'a Ring,
    /// For each cursor, the distance to its next point in the upper half and the point's owner in
    /// the lower half. One comparison finds the nearest and breaks ties by id.
    next: [u64; RING_CURSORS],
    cursors: [RingCursor; RING_CURSORS],
}

const RING_CURSORS: usize = PROBES_PER_KEY * 2;

/// The distance of an exhausted cursor.
const EXHAUSTED: u64 = u64::MAX;

/// A cursor that moves along the circle from one probe.
#[derive(Clone, Copy, Debug, Default)]
struct RingCursor {
    from: u32,
    /// The index of the next point.
    next: u32,
    /// The number of points left, including the next one.
    left: u32,
}

#[derive(Clone, Copy, Debug)]
enum WalkDirection {
    Up,
    Down,
}

impl WalkDirection {
    /// Cursors with even indices move up.
    const fn of(cursor: usize) -> Self {
        if cursor.is_multiple_of(2) {
            Self::Up
        } else {
            Self::Down
        }
    }

    /// Encodes a point as an entry of [`Ranking::next`].
    fn measure(self, from: u32, point: RingPoint) -> u64 {
        let length = match self {
            Self::Up => point.at.wrapping_sub(from),
            Self::Down => from.wrapping_sub(point.at),
        };
        u64::from(length) << 32 | u64::from(point.owner)
    }
}

impl<'a> Ranking<'a> {
    fn new(ring: &'a Ring, key: &[u8]) -> Self {
        let mut ranking = Self {
            ring,
            next: [EXHAUSTED; RING_CURSORS],
            cursors: [RingCursor::default(); RING_CURSORS],
        };
        let points = ring.points.as_slice();
        if points.is_empty() {
            return ranking;
        }
        let (mut from, step) = halves(SipHasher24::new_with_keys(0, 1).hash(key));
        let shift = shift_of(points.len());
        let left = u32::try_from(points.len()).unwrap_or(u32::MAX);
        let (next, _) = ranking.next.as_chunks_mut::<2>();
        let (cursors, _) = ranking.cursors.as_chunks_mut::<2>();
        for (next, cursors) in next.iter_mut().zip(cursors) {
            let part = ring.parts.get(part_of(from, shift));
            let start = part.map_or(points.len(), |at| position(*at));
            let behind = points.get(start..).unwrap_or_default();
            let above =
                start.saturating_add(behind.iter().take_while(|point| point.at < from).count());
            let above = if above == points.len() { 0 } else { above };
            let above = u32::try_from(above).unwrap_or(u32::MAX);
            let below = ring.below(above);
            let measure = |direction: WalkDirection, at| {
                let point = points.get(position(at));
                point.map_or(EXHAUSTED, |point| direction.measure(from, *point))
            };
            *next = [
                measure(WalkDirection::Up, above),
                measure(WalkDirection::Down, below),
            ];
            let cursor = |next| RingCursor { from, next, left };
            *cursors = [cursor(above), cursor(below)];
            from = from.wrapping_add(step | 1);
        }
        ranking
    }
}

impl Iterator for Ranking<'_> {
    type Item = Candidate;

    fn next(&mut self) -> Option<Candidate> {
        let (number, nearest) =
            (self.next.iter_mut().enumerate()).min_by_key(|(_, next)| **next)?;
        if *nearest == EXHAUSTED {
            return None;
        }
        let cursor = self.cursors.get_mut(number)?;
        let owner = self.ring.points.get(position(cursor.next))?.owner;
        let last = u32::try_from(self.ring.points.len())
            .ok()?
            .saturating_sub(1);
        let direction = WalkDirection::of(number);
        cursor.left = cursor.left.saturating_sub(1);
        cursor.next = match direction {
            WalkDirection::Up if cursor.next >= last => 0,
            WalkDirection::Up => cursor.next.saturating_add(1),
            WalkDirection::Down => self.ring.after_going_down(cursor.next),
        };
        let next = self.ring.points.get(position(cursor.next));
        *nearest = next
            .filter(|_| cursor.left > 0)
            .map_or(EXHAUSTED, |point| direction.measure(cursor.from, *point));
        self.ring.owners.get(position(owner)).copied()
    }
}

/// Converts a `u32` to an index.
fn position(number: u32) -> usize {
    usize::try_from(number).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::string::ToString;
    use std::{format, vec};

    use proptest::prelude::*;

    use super::*;
    use crate::base::identity::Name;

    fn named(name: &str) -> Site {
        Site::new(NodeId::of(&Name::new(name).unwrap()))
    }

    fn numbered(count: usize) -> Vec<Site> {
        (0..count).map(|n| named(&format!("node {n}"))).collect()
    }

    fn keys(count: usize) -> impl Iterator<Item = Vec<u8>> {
        (0..count).map(|n| format!("key {n}").into_bytes())
    }

    /// A literal implementation of the algorithm in the module documentation.
    fn reference_owners(sites: &[Site], key: &[u8]) -> Vec<NodeId> {
        let (a, b) = halves(SipHasher24::new_with_keys(0, 1).hash(key));
        let from = |i: u32| a.wrapping_add(i.wrapping_mul(b | 1));
        let score = |site: &Site| {
            let points = (0..u64::from(site.weight) * 24).map(|n| point_position(site.id, n));
            let cursors = points.flat_map(|point| {
                (0..21).map(move |i| {
                    let up = point.wrapping_sub(from(i));
                    up.min(up.wrapping_neg())
                })
            });
            cursors.min()
        };
        let mut sites: Vec<_> = sites.iter().map(|site| (score(site), site.id)).collect();
        sites.sort_unstable();
        sites.into_iter().map(|(_, id)| id).collect()
    }

    #[test]
    fn placement_is_stable_across_versions() {
        let ring = Ring::new(["a", "b", "c", "d", "e"].map(named));
        let name = |id: NodeId| {
            let names = ["a", "b", "c", "d", "e"];
            names.into_iter().find(|name| named(name).id == id).unwrap()
        };
        let owners = |key: &str| -> Vec<_> {
            let owners = ring.owners(key.as_bytes(), 3);
            owners.into_iter().map(name).collect()
        };
        let placed: Vec<_> = ["", "x", "user/1", "user/2"].map(owners).into();
        let expected = [
            ["b", "d", "c"],
            ["b", "e", "a"],
            ["b", "a", "c"],
            ["c", "b", "d"],
        ];
        assert_eq!(placed, expected, "changing it moves data in every cluster");
        assert_eq!(ring.digest(), 17_509_554_968_699_328_348);
    }

    /// With 20,000 members, a few dozen pairs of points collide.
    #[test]
    #[ignore = "long"]
    fn colliding_points_are_ordered_by_id() {
        let sites = numbered(20_000);
        let points = sites.iter().flat_map(|site| {
            (0..POINTS_PER_WEIGHT).map(move |n| (point_position(site.id, n), site))
        });
        let mut points: Vec<_> = points.collect();
        points.sort_unstable_by_key(|(point, site)| (*point, site.id));
        let mut pairs = points.windows(2).filter(|pair| pair[0].0 == pair[1].0);
        for pair in [pairs.next().unwrap(), pairs.next().unwrap()] {
            let pair: Vec<Site> = pair.iter().map(|(_, site)| (*site).clone()).collect();
            let ring = Ring::new(pair.clone());
            for key in keys(2000) {
                assert_eq!(ring.owners(&key, 2), reference_owners(&pair, &key));
            }
        }
    }

    proptest! {
        #[test]
        fn the_ring_matches_the_reference_implementation(weights in prop::collection::vec(0_u8..5, 0..40), key: Vec<u8>) {
            let mut sites = numbered(weights.len());
            for (site, weight) in sites.iter_mut().zip(weights) {
                site.weight = weight;
            }
            let ring = Ring::new(sites.clone());
            sites.retain(|site| site.weight > 0);
            prop_assert_eq!(ring.owners(&key, usize::MAX), reference_owners(&sites, &key));
        }

        #[test]
        fn owners_are_spread_over_failure_domains(points in prop::collection::vec((0_u8..3, 0_u8..3), 1..30), n in 1_usize..6) {
            let mut sites = numbered(points.len());
            for (site, (datacenter, zone)) in sites.iter_mut().zip(&points) {
                (site.datacenter, site.zone) = (datacenter.to_string(), zone.to_string());
            }
            let ring = Ring::new(sites.clone());
            let owners = ring.owners(b"key", n);
            let site_of = |id: &NodeId| sites.iter().find(|site| site.id == *id).unwrap();
            let count = |names: Vec<(&str, &str)>| distinct(names.into_iter()).len();
            let of_owners = |part: fn(&Site) -> (&str, &str)| count(owners.iter().map(|id| part(site_of(id))).collect());
            let of_all = |part: fn(&Site) -> (&str, &str)| count(sites.iter().map(part).collect());
            prop_assert_eq!(owners.len(), n.min(sites.len()));
            prop_assert_eq!(of_owners(|site| (&site.datacenter, "")), n.min(of_all(|site| (&site.datacenter, ""))));
            prop_assert_eq!(of_owners(zone_of), n.min(of_all(zone_of)));
            prop_assert_eq!(distinct_ids(&owners), owners.len());
        }
    }

    fn distinct_ids(owners: &[NodeId]) -> usize {
        let mut owners = owners.to_vec();
        owners.sort_unstable();
        owners.dedup();
        owners.len()
    }

    #[test]
    #[ignore = "long"]
    fn removing_a_member_moves_only_its_keys() {
        let all = numbered(50);
        let (gone, rest) = all.split_first().unwrap();
        let (before, after) = (Ring::new(all.clone()), Ring::new(rest.to_vec()));
        let mut moved = 0;
        for key in keys(20_000) {
            let old = before.owners(&key, 3);
            let new = before.moved(&after, &key, 3);
            assert_eq!(new.len(), usize::from(old.contains(&gone.id)));
            moved += new.len();
        }
        // Expected: 3/50 of 20,000 keys, or 1,200.
        assert!((1000..1400).contains(&moved), "{moved}");
        assert_ne!(before.digest(), after.digest());
    }

    #[test]
    fn ownership_is_proportional_to_weight() {
        let mut sites = numbered(40);
        for site in &mut sites[..20] {
            site.weight = 3;
        }
        let ring = Ring::new(sites.clone());
        let mut owned: BTreeMap<NodeId, usize> = BTreeMap::new();
        for key in keys(80_000) {
            *owned.entry(ring.owner(&key).unwrap()).or_default() += 1;
        }
        let heavy: usize = sites[..20].iter().map(|site| owned[&site.id]).sum();
        assert!((58_000..62_000).contains(&heavy), "{heavy} of 60,000");
    }

    #[test]
    fn an_empty_ring_has_no_owners() {
        let mut drained = named("a");
        drained.weight = 0;
        for ring in [Ring::new([]), Ring::new([drained])] {
            assert!(ring.is_empty());
            assert_eq!(ring.owner(b"key"), None);
            assert_eq!(ring.owners(b"key", 3), vec![]);
        }
    }
}
