use super::testing::{head, step, summary};
use super::*;
use crate::protocol::testing::{Context, address, context, generation};

const HASH: u128 = 5;

/// The plan in response to a summary of member 1, whose log has two entries.
fn plan_after_summary(mode: ModeTag, number: u8, frontier: u64) -> Vec<Planned> {
    let mut context = context(|_| ());
    let id = context.learn(1);
    let mut step = step(&context, number, mode, HASH);
    let theirs = summary(HASH, id, generation(), frontier);
    assert_eq!(
        step.recognise(&context.members, theirs),
        Some((id, generation()))
    );
    step.on_known(&context.env, &context.members, id, generation(), frontier);
    step.plan
}

#[test]
fn side_that_is_behind_gets_the_newer_entries() {
    let id = NodeId::from_u64(1);
    let send_delta = [Planned::Delta {
        origin: id,
        after: 1,
    }];
    let request = [Planned::Want(id)];
    let both = ModeTag::PushPull;
    assert_eq!(plan_after_summary(both, 1, 1), send_delta);
    assert_eq!(plan_after_summary(both, 1, 2), []);
    assert_eq!(plan_after_summary(both, 1, 3), request);
}

#[test]
fn mode_decides_who_sends_and_who_requests() {
    let (push, pull) = (ModeTag::Push, ModeTag::Pull);
    // This node receives step 1 as the responder, and step 2 as the initiator.
    for (mode, number, sends, has_requests) in [
        (push, 1, false, true),
        (push, 2, true, false),
        (pull, 1, true, false),
        (pull, 2, false, true),
    ] {
        let deltas = plan_after_summary(mode, number, 1);
        assert_eq!(!deltas.is_empty(), sends, "{mode:?}, step {number}");
        let requested = plan_after_summary(mode, number, 3);
        assert_eq!(
            !requested.is_empty(),
            has_requests,
            "{mode:?}, step {number}"
        );
    }
}

#[test]
fn a_hash_difference_is_resolved_once_every_differing_log_is_listed() {
    let mut ours = context(|_| ());
    let mut theirs = context(|_| ());
    for member in [1, 2] {
        ours.learn(member);
        theirs.learn(member);
    }
    let id = NodeId::from_u64(2);
    theirs.members.table.change_log(id, |log| {
        log.write(0, b"a", None);
    });
    let hash = theirs.members.table.hash();
    let mut step = step(&ours, 1, ModeTag::PushPull, hash);
    assert!(!step.is_explained());
    step.on_known(&ours.env, &ours.members, id, generation(), 3);
    assert!(step.is_explained());
    assert_eq!(step.overlay, hash);
}

#[test]
fn unknown_origin_is_sent_whole() {
    let mut context = context(|_| ());
    let id = context.learn(1);
    let mut step = step(&context, 2, ModeTag::PushPull, HASH);
    let unknown = Summary {
        prefix: id.prefix(),
        check: 0,
        frontier: 0,
    };
    step.on_want(&context.members, unknown);
    // This node's id also starts with zeros, and all origins with the prefix are sent.
    let deltas = [id, context.env.own_id].map(|origin| Planned::Delta { origin, after: 0 });
    assert_eq!(step.plan, deltas);
}

#[test]
fn resume_restarts_if_the_base_was_collected() {
    let mut context = context(|_| ());
    let id = context.learn(1);
    context.members.table.change_log(id, |log| {
        log.write(0, b"a", Some(b"1"));
        log.write(0, b"a", None);
        log.collect(0);
        log.write(0, b"b", Some(b"1"));
    });
    let resume = |least_frontier| Resume {
        told: summary(HASH, id, generation(), 1),
        least_frontier,
    };
    for (least_frontier, after) in [(4, 1), (3, 0)] {
        let mut step = step(&context, 2, ModeTag::PushPull, HASH);
        step.on_resume(&context.members, resume(least_frontier));
        assert_eq!(step.plan, [Planned::Rest { origin: id, after }]);
    }
}

#[test]
fn hashes_show_which_regions_differ() {
    let mut context = context(|_| ());
    context.learn(1);
    let salt = Salt::of(&HASH.to_le_bytes());
    let mut digests = Vec::new();
    for part in Region::ALL.parts() {
        digests.extend(salt.digest(context.members.table.region_hash(part)));
    }
    let region = Region::ALL;
    let mut same = step(&context, 3, ModeTag::PushPull, HASH);
    let equal = Split {
        region,
        digests: &digests,
    };
    same.on_split(&context.members, equal);
    assert!(same.differing.is_empty() && same.compared == REGION_PARTS);
    digests[REGION_DIGEST_BYTES] ^= 1;
    let mut other = step(&context, 3, ModeTag::PushPull, HASH);
    let different = Split {
        region,
        digests: &digests,
    };
    other.on_split(&context.members, different);
    assert_eq!(other.differing[..], [Region::ALL.parts().nth(1).unwrap()]);
    let mut short = step(&context, 3, ModeTag::PushPull, HASH);
    let cut = Split {
        region,
        digests: &digests[1..],
    };
    short.on_split(&context.members, cut);
    assert_eq!(short.compared, 0, "a wrong length is ignored");
}

#[test]
fn table_is_learned_when_nothing_is_left_to_request() {
    let context = context(|_| ());
    let learned = |number, extent, planned: Option<Planned>| {
        let mut step = step(&context, number, ModeTag::PushPull, HASH);
        step.head.extent = extent;
        step.plan.extend(planned);
        step.overlay = HASH;
        step.learned(&context.members)
    };
    let own = context.env.own_id;
    let send_delta = Planned::Delta {
        origin: own,
        after: 0,
    };
    assert_eq!(learned(2, Extent::Whole, Some(send_delta)), Learned::All);
    assert_eq!(learned(2, Extent::Last, None), Learned::AllSoon);
    assert_eq!(learned(2, Extent::Part, None), Learned::Part);
    assert_eq!(learned(2, Extent::Truncated, None), Learned::Part);
    assert_eq!(learned(1, Extent::Whole, None), Learned::Part, "a question");
    let want = Some(Planned::Want(own));
    assert_eq!(learned(2, Extent::Whole, want), Learned::Part);
    let one_answer = step(&context, 8, ModeTag::PushPull, HASH);
    assert_eq!(
        one_answer.learned(&context.members),
        Learned::Part,
        "it explains nothing"
    );
    let push = step(
        &context,
        2,
        ModeTag::Push,
        context.members.table.hash().wrapping_add(1),
    );
    assert_eq!(
        push.learned(&context.members),
        Learned::Part,
        "it may not ask"
    );
}

#[test]
fn table_is_learned_when_a_member_has_the_same_hash() {
    let mut context = context(|_| ());
    let id = context.learn(1);
    let head = head(4, ModeTag::PushPull, context.members.table.hash());
    let generation = generation();
    let learned = |context: &Context, id| {
        let sender = Origin { id, generation };
        let mut step = ExchangeStep::new(&context.members, address(1), sender, head);
        step.head.extent = Extent::Truncated;
        step.learned(&context.members)
    };
    assert_eq!(learned(&context, id), Learned::All);
    let stranger = NodeId::from_u64(2);
    assert_eq!(learned(&context, stranger), Learned::Part);
    context.learn(3);
    assert_eq!(learned(&context, id), Learned::Part, "another table");
}

#[test]
fn clock_is_sent_to_strangers_and_skewed_members() {
    let mut context = context(|_| ());
    context.learn(1);
    for (number, is_stranger, is_skewed, expected) in [
        (1, true, false, true),
        (1, false, true, true),
        (1, false, false, false),
        (2, true, true, true),
        (2, true, false, false),
        (2, false, true, false),
        (3, true, true, false),
    ] {
        let mut step = step(&context, number, ModeTag::PushPull, HASH);
        step.is_stranger = is_stranger;
        let ahead = context.env.config.max_clock_skew * u32::from(is_skewed);
        let theirs = context
            .env
            .clock
            .wall(context.env.now)
            .saturating_add(ahead);
        step.plan_clock(&context.env, Some(theirs));
        let has_clock = step.plan.contains(&Planned::Clock);
        assert_eq!(
            has_clock, expected,
            "step {number}, {is_stranger}, {is_skewed}"
        );
    }
}

#[test]
fn catch_up_progress_is_derived_from_the_final_step_of_an_exchange() {
    let mut context = context(|_| ());
    (1..=100).for_each(|member| _ = context.learn(member));
    let progress = |extent, new, hash, full, has_requests: bool| {
        let mut step = step(&context, 2, ModeTag::PushPull, hash);
        step.head.extent = extent;
        (step.new_bytes, step.full) = (new, full);
        step.plan
            .extend(has_requests.then_some(Planned::Want(NodeId::from_u64(1))));
        step.progress(&context.members)
    };
    let (same, much) = (
        context.members.table.hash(),
        context.members.table.state_bytes() / 10,
    );
    let (last, truncated) = (Extent::Last, Extent::Truncated);
    for (expected, extent, new, hash, full, has_requests) in [
        (
            CatchUpProgress::Continues,
            Extent::Part,
            much,
            HASH,
            false,
            false,
        ),
        (CatchUpProgress::Continues, last, much, HASH, false, true),
        (
            CatchUpProgress::Incomplete,
            truncated,
            1,
            HASH,
            false,
            false,
        ),
        (CatchUpProgress::Incomplete, last, 1, HASH, true, false),
        (CatchUpProgress::Ends, truncated, 0, HASH, true, false),
        (CatchUpProgress::LargeGain, last, much, HASH, false, false),
        (CatchUpProgress::Ends, last, much, same, false, false),
        (CatchUpProgress::Ends, last, much / 2, HASH, false, false),
    ] {
        assert_eq!(progress(extent, new, hash, full, has_requests), expected);
    }
}
