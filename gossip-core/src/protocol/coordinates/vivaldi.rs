//! The Vivaldi spring model: finds the coordinate that best explains a set of measured RTTs.
//!
//! Each measured peer is a spring whose rest length is the RTT. The paper moves a node one step per
//! sample, which needs the peer's latest coordinate in every response. Here all springs are relaxed
//! together against published coordinates, so a few publications suffice. All values are in
//! microseconds.

use core::time::Duration;

use rand_core::Rng;

use crate::api::coordinate::{Coordinate, DIMENSIONS, MAX_COMPONENT_MICROS, euclidean_distance};

/// The maximum number of springs, and so of measured peers.
pub(super) const MAX_SPRINGS: usize = 24;

/// The minimum height, as in Serf.
const MIN_HEIGHT_MICROS: f64 = 10.0;

/// The number of steps of one relaxation.
const RELAXATION_STEPS: usize = 32;

/// The fraction of the mean force that one step applies. A force moves both the position and the
/// height, so a larger step would overshoot.
const STEP_FRACTION: f64 = 0.5;

/// The relative error within which a spring exerts no force. Without it, the jitter of long paths
/// would displace a node by more than its distance to nearby peers.
const SPRING_SLACK: f64 = 0.03;

/// The error, as a fraction of all RTTs together, above which a node corrects its long paths even
/// at the expense of short ones. Its nearby peers then follow.
const MISPLACED_ERROR: f64 = 0.08;

/// Such a correction must reduce the spring energy to this fraction. It is lenient because, while
/// the peers disagree with each other, no single move can remove most of the energy.
const REQUIRED_ENERGY_RATIO: f64 = 0.85;

/// Any other move must reduce the relative error to this fraction, less [`MIN_ERROR_GAIN`].
const REQUIRED_ERROR_RATIO: f64 = 0.7;

/// The smallest reduction of the relative error that justifies a publication.
const MIN_ERROR_GAIN: f64 = 0.03;

/// A coordinate during relaxation.
#[derive(Clone, Copy, Debug)]
struct Point {
    position: [f64; DIMENSIONS],
    height: f64,
}

impl Point {
    fn of(coordinate: &Coordinate) -> Self {
        let (position, height) = coordinate.micros();
        Self { position, height }
    }

    fn round(&self) -> Option<Coordinate> {
        Coordinate::from_micros(self.position.map(whole_micros), whole_micros(self.height))
    }
}

/// Converts to an integer within the range of a component.
fn whole_micros(micros: f64) -> i32 {
    let magnitude = Duration::try_from_secs_f64(micros.abs() / 1e6).unwrap_or_default();
    let magnitude = i32::try_from(magnitude.as_micros()).unwrap_or(i32::MAX);
    let magnitude = magnitude.min(MAX_COMPONENT_MICROS);
    match micros < 0.0 {
        true => magnitude.saturating_neg(),
        false => magnitude,
    }
}

/// The coordinate of the first member of a cluster.
pub(super) fn first_coordinate() -> Option<Coordinate> {
    Coordinate::from_micros([0; DIMENSIONS], whole_micros(MIN_HEIGHT_MICROS))
}

/// A measured peer.
#[derive(Clone, Copy, Debug)]
pub(super) struct Spring {
    peer: Point,
    rtt: f64,
    jitter: f64,
}

impl Spring {
    /// `jitter` is the typical deviation of a sample from `rtt`.
    pub(super) fn new(peer: &Coordinate, rtt: Duration, jitter: Duration) -> Self {
        Self {
            peer: Point::of(peer),
            rtt: (rtt.as_secs_f64() * 1e6).max(2.0 * MIN_HEIGHT_MICROS),
            jitter: jitter.as_secs_f64() * 1e6,
        }
    }

    /// The measured RTT less the estimate.
    fn residual(&self, at: &Point) -> f64 {
        let planar = euclidean_distance(&at.position, &self.peer.position);
        self.rtt - (planar + at.height + self.peer.height)
    }

    /// The force away from the peer.
    fn force(&self, at: &Point) -> f64 {
        let (residual, slack) = (self.residual(at), SPRING_SLACK * self.rtt);
        residual - residual.clamp(-slack, slack)
    }
}

/// The springs to the peers in this datacenter, or to those in all others.
pub(super) type SpringGroup = heapless::Vec<Spring, MAX_SPRINGS>;

/// How springs of different lengths are weighted.
#[derive(Clone, Copy, Debug)]
enum Stiffness {
    /// Equally, so that long paths decide the result.
    Uniform,
    /// By the inverse of the RTT, so that short paths are accurate too.
    Relative,
}

/// The springs of one node. The two groups have equal weight, whatever their sizes.
#[derive(Debug, Default)]
pub(super) struct Springs {
    pub(super) local: SpringGroup,
    pub(super) remote: SpringGroup,
}

impl Springs {
    /// A first coordinate. `None` if there are no springs.
    pub(super) fn place(&self, rng: &mut impl Rng) -> Option<Coordinate> {
        let coarse = self.relax(self.shortest()?.peer, Stiffness::Uniform, rng);
        self.relax(coarse, Stiffness::Relative, rng).round()
    }

    /// A coordinate that is enough of an improvement on `current` to publish, if there is one.
    pub(super) fn improve(&self, current: &Coordinate, rng: &mut impl Rng) -> Option<Coordinate> {
        let current = Point::of(current);
        let total = |term: &dyn Fn(&Spring) -> f64| self.sum(&current, term);
        let noise = total(&|spring| spring.jitter);
        let residuals = total(&|spring| spring.residual(&current).abs());
        if residuals > MISPLACED_ERROR * total(&|spring| spring.rtt) + noise {
            let moved = self.relax(current, Stiffness::Uniform, rng);
            if self.energy(&moved) < REQUIRED_ENERGY_RATIO * self.energy(&current) {
                return moved.round();
            }
        }
        // Part of any gain merely fits the jitter of these samples.
        let noise = total(&|spring| spring.jitter / spring.rtt) / 2.0;
        let target = REQUIRED_ERROR_RATIO * self.relative_error(&current) - MIN_ERROR_GAIN - noise;
        if target <= 0.0 {
            return None;
        }
        let moved = self.relax(current, Stiffness::Relative, rng);
        moved
            .round()
            .filter(|_| self.relative_error(&moved) < target)
    }

    fn shortest(&self) -> Option<&Spring> {
        let all = self.local.iter().chain(&self.remote);
        all.min_by(|a, b| a.rtt.total_cmp(&b.rtt))
    }

    fn energy(&self, at: &Point) -> f64 {
        self.sum(at, &|spring| spring.force(at) * spring.force(at))
    }

    fn relative_error(&self, at: &Point) -> f64 {
        self.sum(at, &|spring| spring.residual(at).abs() / spring.rtt)
    }

    /// The weighted sum of `term` over the springs that are not outliers at this point.
    fn sum(&self, at: &Point, term: &dyn Fn(&Spring) -> f64) -> f64 {
        let inliers = self.inliers(at);
        inliers.map(|(spring, weight)| weight * term(spring)).sum()
    }

    /// The springs with their weights, without the sixth of each group that fits worst. A few peers
    /// with wrong coordinates or delayed responses therefore exert no force (rule R4).
    fn inliers(&self, at: &Point) -> impl Iterator<Item = (&Spring, f64)> {
        [&self.local, &self.remote].into_iter().flat_map(|group| {
            let ranked = group.iter().map(|it| (it.residual(at).abs(), it));
            let mut ranked: heapless::Vec<_, MAX_SPRINGS> = ranked.collect();
            ranked.sort_unstable_by(|a, b| a.0.total_cmp(&b.0));
            let outliers = group.len().saturating_add(2).div_euclid(6);
            ranked.truncate(group.len().saturating_sub(outliers));
            let weight = 1.0 / f64::from(u8::try_from(ranked.len()).unwrap_or(u8::MAX));
            ranked.into_iter().map(move |(_, spring)| (spring, weight))
        })
    }

    /// Moves a point towards the equilibrium of the springs.
    fn relax(&self, mut at: Point, stiffness: Stiffness, rng: &mut impl Rng) -> Point {
        // A random offset gives a direction to a point that coincides with a peer, and lets it leave
        // the line or plane in which its peers lie.
        let offset = self.shortest().map_or(0.0, |spring| spring.rtt / 50.0);
        for component in &mut at.position {
            *component += offset * (f64::from(rng.next_u32()) / f64::from(u32::MAX) - 0.5);
        }
        for _ in 0..RELAXATION_STEPS {
            at = self.step(&at, stiffness);
        }
        at
    }

    fn step(&self, at: &Point, stiffness: Stiffness) -> Point {
        let (mut shift, mut lift, mut weights) = ([0.0; DIMENSIONS], 0.0, 0.0);
        for (spring, weight) in self.inliers(at) {
            let weight = match stiffness {
                Stiffness::Uniform => weight,
                Stiffness::Relative => weight / spring.rtt,
            };
            let force = weight * spring.force(at);
            let planar = euclidean_distance(&at.position, &spring.peer.position);
            let axes = at.position.iter().zip(&spring.peer.position);
            for (shift, (own, peer)) in shift.iter_mut().zip(axes) {
                *shift += force * (own - peer) / planar.max(f64::EPSILON);
            }
            lift += force;
            weights += weight;
        }
        let scale = STEP_FRACTION / f64::max(weights, f64::EPSILON);
        let mut next = *at;
        for (component, shift) in next.position.iter_mut().zip(shift) {
            *component += scale * shift;
        }
        next.height = (at.height + scale * lift).max(MIN_HEIGHT_MICROS);
        next
    }
}
