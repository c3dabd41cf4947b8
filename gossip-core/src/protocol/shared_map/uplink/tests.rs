use super::*;
use crate::base::identity::Generation;
use crate::base::origin::Origin;
use crate::model::membership::MemberState;
use crate::protocol::testing::context;

const CHUNKS: u32 = 16;

fn demand(id: u64, location: Location) -> Demand {
    let id = NodeId::from_u64(id);
    Demand {
        peer: Origin {
            id,
            generation: Generation::ZERO,
        },
        location,
        part: Part::Start,
        follows_offer: false,
        sent_bytes: 0,
        left_bytes: 1 << 20,
        window: WindowRequest {
            peer: id,
            chunks: CHUNKS,
            has_loss: false,
        },
    }
}

#[test]
fn only_the_first_delta_to_another_datacenter_passes_waiting_peers() {
    let (env, mut uplink) = (context(|_| ()).env, Uplink::default());
    let mut admit = |id, location| uplink.admit(&env, demand(id, location));
    assert_eq!(
        [1, 2, 3, 4].map(|id| admit(id, Location::Local)),
        [CHUNKS, CHUNKS, CHUNKS, 0]
    );
    assert_eq!(admit(5, Location::FirstRemote), CHUNKS);
    assert_eq!(admit(6, Location::FurtherRemote), 0);
}

#[test]
fn an_offered_value_does_not_wait_for_the_first_trial() {
    let (env, mut uplink) = (context(|_| ()).env, Uplink::default());
    for id in 1..=5 {
        let mut demand = demand(id, Location::Local);
        demand.follows_offer = true;
        demand.left_bytes = 100_000;
        assert_eq!(uplink.admit(&env, demand), CHUNKS);
    }
}

#[test]
fn a_fast_peer_that_is_gone_does_not_keep_out_the_others() {
    let (mut context, mut uplink) = (context(|_| ()), Uplink::default());
    let [fast, other] = [1, 2].map(|member| context.learn(member));
    let (env, members) = (&context.env, &mut context.members);
    (uplink.uploads).on_delivered(env, fast, 1 << 20, Duration::from_millis(1));
    let admitted = [MemberState::Live, MemberState::Down].map(|state| {
        if state == MemberState::Down {
            members.table.set_state(fast, env.now, state);
        }
        uplink.on_round(env, members);
        uplink.uploads.admits_offered(other, 100_000)
    });
    assert_eq!(admitted, [false, true]);
}

#[test]
fn one_delta_without_a_flow_continues_after_a_shared_loss() {
    let (env, mut uplink) = (context(|_| ()).env, Uplink::default());
    uplink.set_flows(crate::protocol::flow::MAX_STREAMS);
    let windows = [1, 2, 3, 1].map(|id| {
        let mut demand = demand(id, Location::Local);
        demand.window.has_loss = true;
        uplink.admit(&env, demand)
    });
    assert_eq!(windows, [CHUNKS, 0, 0, CHUNKS]);
}

#[test]
fn an_overload_lasts_while_peers_wait() {
    let (mut context, mut uplink) = (context(|_| ()), Uplink::default());
    uplink.overload.on_pushed(1);
    uplink.overload.begin(&context.env, 0);
    uplink.add_waiting(NodeId::from_u64(1));
    for _ in 0..20 {
        context.env.now = context.env.in_intervals(1);
        let delivery = uplink.on_writes(&context.env, &context.members, &mut context.effects, 1);
        assert_eq!(delivery, Delivery::Offer);
    }
}

#[test]
fn the_offers_of_an_overloaded_link_take_turns() {
    let (env, mut uplink) = (context(|_| ()).env, Uplink::default());
    uplink.overload.on_pushed(1);
    uplink.overload.begin(&env, 0);
    let windows = [1, 2, 3, 4].map(|id| {
        let mut demand = demand(id, Location::Local);
        demand.follows_offer = true;
        demand.left_bytes = 100_000;
        uplink.admit(&env, demand)
    });
    assert_eq!(windows, [CHUNKS, CHUNKS, CHUNKS, 0]);
}

#[test]
fn pushes_overload_a_link_that_a_trial_has_found_full() {
    let (mut context, mut uplink) = (context(|_| ()), Uplink::default());
    uplink.uploads = uploads::tests::full_with_a_waiting_peer();
    let deliveries = [1000, 1 << 20].map(|pushed| {
        uplink.overload.on_pushed(pushed);
        uplink.on_writes(&context.env, &context.members, &mut context.effects, 1)
    });
    assert_eq!(deliveries, [Delivery::Push, Delivery::Offer]);
}
