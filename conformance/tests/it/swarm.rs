//! A few random clusters on every test run; `simulate swarm` plays as many as there is time for.

use core::time::Duration;

use conformance::swarm::{Plan, Recording, explore};

const SEEDS: u64 = 40;

/// Seeds that once failed, before there were streams of writes:
/// - 709, 6808: most had removed a dead member, and who still showed it waited for their votes;
/// - 13592, 15003: what is left of a removed member was asked to continue what nobody held;
/// - 20485: the one member that was missing came alone, and was too many for its datagram;
/// - 15428: a log of many datagrams, which overtook one another, never arrived, and was asked for
///   without end;
/// - 9457: a node that had left removed itself after a while, and rejoined;
/// - 13198: an answer of many datagrams was taken for an endless one;
/// - 1693: of values of one key that died together, the change was told for each;
/// - 3215: a delta of the shared map was ended by a datagram from before what its beginning left out
///   was replaced;
/// - 920136: who was suspended while others removed a dead member took the end of their votes for a
///   change of mind, and showed it up for ever.
const ONCE_FAILED: [u64; 11] = [
    709, 1693, 3215, 6808, 9457, 13_198, 13_592, 15_003, 15_428, 20_485, 920_136,
];

/// Seeds that failed since then:
/// - 9000911, 9001436: a node without live members in its datacenter asked all seeds again at each of their answers;
/// - 9002250: news whose beginning was missing had come in one of several datagrams, and was never asked for again;
/// - 9801811: a member was suspected that the application had not been told of, so nothing ended that;
/// - 691, 1066, 2212: where links are missing for good, whether a member was found silent depended on what else it sent,
///   and an answer in the form of a SYN counted as none;
/// - 773: a node that had heard nobody for long told a dead member up at the first message;
/// - 1107: a broadcast of a writer whose clock was behind was taken for an old one;
/// - 550: a node that had removed a live member of another datacenter never heard of it again, since their tables were the
///   same;
/// - 3713: what a corrected clock had changed in the map was told up to an interval late;
/// - 520: all votes against a dead member went by way of that member to one that it was to serve;
/// - 1361: members were told up late that had been down for others all the time, and a crowded list of votes removed some
///   that lived, so views changed for long after links had gone missing for good;
/// - 608: who had told that a member was down, and doubted that it was back, was asked to tell its death again;
/// - 301431: a path dropped all that told a newcomer of a death, and after a while it took the dead member's log at its word;
/// - 303701: with two neighbours each and links that are missing for good, one view changed after 300 intervals;
/// - 30777, 30798: a node whose clock was an hour wrong took a new broadcast for an old one;
/// - 304798: whoever voted against a dead member had missed the last that the member wrote, and a newcomer told it up;
/// - 312499, 313249: a process went on, and the simulator did not have it look at its clock, which had been set meanwhile;
/// - 321817: a suspected member restarted, and left before it had joined again: nobody told that it had left.
const FAILED_SINCE: [u64; 22] = [
    30_777, 30_798, 304_798, 321_817, 312_499, 313_249, 303_701, 301_431, 520, 550, 608, 691, 773,
    1066, 1107, 1361, 2212, 3713, 9_000_911, 9_001_436, 9_002_250, 9_801_811,
];

/// Seeds that have failed since clocks go wrong together:
/// - 93: a node forgot members for the time in which they had begun, and went on observing one in the life that it had
///   forgotten;
/// - 165: all had stored a write from the future, and none put it right after a restart;
/// - 600920: clocks were an hour behind for 20 s. Half a minute later nodes still took all that was right for future, and
///   wrote it anew, one after the other;
/// - 400310, 401001, 403281, 601185, 602307: what was written again under an earlier stamp was taken here for the write that
///   others had replaced;
/// - 603957: and a write that had replaced one from the future, for one that replaces it everywhere;
/// - 603667: a writer of broadcasts began a new series when its clock came right, and went on with the old numbers;
/// - 701768: a node started with a clock that was 90 s behind. It took an old entry of a dead member for new, and refused
///   the log with the votes;
/// - 702928: a value from the future was dropped, since its writer had a new log. That was of a new process.
const FAILED_BY_CLOCKS: [u64; 12] = [
    93, 165, 400_310, 401_001, 403_281, 600_920, 601_185, 602_307, 603_667, 603_957, 701_768,
    702_928,
];

/// Seeds that have failed since then:
/// - 900328: a process stood still for longer than a member in doubt waits for its introduction, and told it up at once;
/// - 820004, 831395: who had voted against a dead member restarted, and took it for alive. The other one held it down, but
///   had never come to vote, since it stood still or handled everything late;
/// - 920923: a bridge that had just started was taken for one that would know who has died in its datacenter;
/// - 901711: a writer of broadcasts was alone, and its clock behind for a while;
/// - 901963: nodes restarted before they had put right what others had written ahead of time;
/// - 800295: values from the future were dropped, though their writer had restarted without them;
/// - 940718: clocks went back and came right. An earlier log replaced the one with a broadcast, which was then told again;
/// - 942450: a writer knew no other clock, and its own was far behind. Who learned of its broadcast later took it for old;
/// - 1000529, 1002763: more had died than the last one had votes for, and a newcomer told the others up;
/// - 1001167, 1002643: clocks went back an hour, values were written again under new dots, and replaced ones came back;
/// - 2007594: the check took the farewell of an earlier life, under a greater generation, for a missed verdict;
/// - 1002224: a member was up only since a node heard it, and that lapsed before the node asked again;
/// - 2005613: a young observer held a member down, and was late with the vote for which another waited;
/// - 3000837: the heartbeats of a slow process were so irregular that its death was not told for twenty intervals;
/// - 3001211: two shared a wrong clock, and one died. By that one's clock, the other never believed its own to be right;
/// - 1003020: a dead node had left votes against all, so the news of the next death went by way of the member that had died.
const FAILED_LATELY: [u64; 19] = [
    1_003_020, 3_000_837, 3_001_211, 1_002_224, 2_005_613, 2_007_594, 1_001_167, 1_002_643,
    800_295, 820_004, 831_395, 900_328, 901_711, 901_963, 920_923, 940_718, 942_450, 1_000_529,
    1_002_763,
];

/// Seeds in which writes were read late:
/// - 430496, 600808: a request that nothing had answered was taken for the time that an answer takes;
/// - 901540: deltas were dropped whose first part had been overtaken;
/// - 1003464: the sender of a delta had forgotten its session, and was asked to go on with it for 15 s;
/// - 2000075: such a sender was not told the frontiers, since requests that were never sent had used up the turn;
/// - 840049: the check allowed less time than the way down a tree takes.
const READ_LATE: [u64; 6] = [430_496, 600_808, 840_049, 901_540, 1_003_464, 2_000_075];

#[test]
fn random_clusters_under_random_faults_come_to_rest_and_agree() {
    let then = ONCE_FAILED.map(|seed| Plan::draw_milder(seed).without_many_writes());
    let since = FAILED_SINCE.map(Plan::draw_milder);
    come_to_rest(
        (1..=SEEDS)
            .chain(FAILED_BY_CLOCKS)
            .chain(READ_LATE)
            .chain(FAILED_LATELY)
            .map(Plan::draw)
            .chain(since)
            .chain(then),
    );
}

/// Seeds that have failed with a key:
/// - 81, 127, 208, 252, 372: what was sealed for an earlier life of a node made it say that it was answered;
/// - 257: a node remembered the wrong clock of a member that it had removed, and could not hear that it was right again;
/// - 1066: answers took longer than a probe waited.
#[cfg(feature = "encryption")]
#[test]
fn random_clusters_that_encrypt_come_to_rest_and_agree() {
    let failed = [81, 127, 208, 252, 257, 372, 1066];
    come_to_rest((1..=20).chain(failed).map(Plan::draw).map(Plan::encrypted));
}

fn come_to_rest(plans: impl Iterator<Item = Plan>) {
    for plan in plans {
        let seed = plan.seed;
        let came = explore(&plan, Recording::Off);
        if let Some(failure) = came.failure {
            panic!(
                "{plan}\n{}\nsimulate swarm --seed {seed} --seeds 1{}",
                failure.describe(&plan),
                plan.option()
            );
        }
    }
}

#[test]
fn a_plan_plays_the_same_every_time_recorded_or_not() {
    for seed in [3, 7] {
        let plan = Plan::draw(seed);
        let once = explore(&plan, Recording::Off);
        let again = explore(&plan, Recording::On);
        assert_eq!(once.trace, again.trace);
        assert_eq!(once.steps, again.steps);
        assert!(!again.lines.is_empty());
    }
}

/// Of the plans with a stream that pushes have to keep up with.
fn plans_with_pushed_streams() -> impl Iterator<Item = Plan> {
    let plans = (1..).map(Plan::draw);
    plans.filter(|plan| plan.sustained.as_ref().is_some_and(|s| s.soon.is_some()))
}

#[test]
fn random_clusters_keep_up_with_streams_of_writes() {
    for plan in plans_with_pushed_streams().take(6) {
        let came = explore(&plan, Recording::Off);
        if let Some(failure) = came.failure {
            panic!("{plan}\n{}", failure.describe(&plan));
        }
    }
}

#[test]
fn a_death_that_is_told_late_is_found() {
    let mut plan = Plan::draw(1);
    plan.last_death.as_mut().expect("all have one").bound = Duration::from_secs(1);
    let failure = explore(&plan, Recording::Off).failure;
    let failure = failure.map(|failure| failure.describe(&plan));
    assert!(failure.is_some_and(|words| words.contains("has not told for")));
}

#[test]
fn writes_that_are_read_late_are_found() {
    let mut plan = plans_with_pushed_streams()
        .next()
        .expect("some plan has one");
    let fails = |plan: &Plan| {
        let failure = explore(plan, Recording::Off).failure;
        failure
            .map(|failure| failure.describe(plan))
            .unwrap_or_default()
    };
    let sustained = plan.sustained.as_mut().expect("it was looked for");
    sustained.soon = Some(Duration::ZERO);
    assert!(fails(&plan).contains("one in ten writes"));
    let sustained = plan.sustained.as_mut().expect("it was looked for");
    sustained.bound = Duration::ZERO;
    assert!(fails(&plan).contains("has not read a write"));
}

/// Three of five nodes are killed, and one of the two others leaves and comes back. It learns from the last one that a dead
/// member is up: the only vote against that member was its own, of its earlier life.
#[test]
fn a_dead_member_is_not_told_up_by_who_alone_had_voted_against_it() {
    let plan = Plan::draw_milder(1529).only(&[13, 4]);
    assert_eq!(explore(&plan, Recording::Off).failure, None);
}
