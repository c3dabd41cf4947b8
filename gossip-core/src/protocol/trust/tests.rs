use std::vec::Vec;

use super::*;
use crate::base::identity::Generation;
use crate::protocol::testing::{Context, address, context, generation};

/// The member at port 2.
const MEMBER: u16 = 2;
const STRANGER: u16 = 9;
const NAT_PORT: u16 = 40_000;

struct Fixture {
    context: Context,
    trust: Trust,
}

fn source(id: u16, port: u16) -> Source {
    let sender = Origin {
        id: NodeId::from_u64(id.into()),
        generation: generation(),
    };
    let address = address(port);
    Source { address, sender }
}

impl Fixture {
    fn alone() -> Self {
        Self {
            context: context(|_| ()),
            trust: Trust::new(SipHasher13::new_with_keys(1, 2), 32),
        }
    }

    fn with_member() -> Self {
        let mut fixture = Self::alone();
        fixture.context.learn(MEMBER);
        fixture
    }

    /// Challenges `to`, and echoes the token from the port `from`.
    fn echo(&mut self, to: Source, from: u16) -> Option<Proof> {
        let (now, table) = (self.context.env.now, &mut self.context.members.table);
        let token = self.trust.challenge(now, to);
        let address = address(from);
        self.trust
            .on_echo(now, table, Source { address, ..to }, token)
    }

    fn allowed(&self, source: Source) -> Vec<Action> {
        let allows = |action: &Action| {
            self.trust
                .allows(&self.context.members.table, source, *action)
        };
        ALL.iter().copied().filter(allows).collect()
    }
}

const ALL: &[Action] = &[
    Action::LargeResponse,
    Action::Respond,
    Action::IntroduceAddress,
    Action::ReportClock,
    #[cfg(feature = "map")]
    Action::RequestMap,
    Action::Query,
];

const VALIDATED_STRANGER: [Action; 3] = [
    Action::LargeResponse,
    Action::Respond,
    Action::IntroduceAddress,
];

#[test]
fn a_member_has_the_same_rights_at_every_address_that_it_has_validated() {
    for port in [MEMBER, NAT_PORT] {
        let mut fixture = Fixture::with_member();
        fixture.echo(source(MEMBER, port), port).unwrap();
        assert_eq!(fixture.allowed(source(MEMBER, port)), ALL);
        assert_eq!(fixture.allowed(source(MEMBER, NAT_PORT + 1)), []);
    }
}

#[test]
fn an_advertised_address_gets_no_large_response_before_validation() {
    let allowed = Fixture::with_member().allowed(source(MEMBER, MEMBER));
    let expected = [
        Action::Respond,
        Action::IntroduceAddress,
        Action::ReportClock,
        Action::Query,
    ];
    assert_eq!(allowed, expected);
}

#[test]
fn an_address_validated_by_another_node_does_not_speak_for_a_member() {
    let mut fixture = Fixture::with_member();
    assert_eq!(fixture.allowed(source(STRANGER, STRANGER)), []);
    fixture.echo(source(STRANGER, STRANGER), STRANGER).unwrap();
    for id in [STRANGER, MEMBER] {
        assert_eq!(fixture.allowed(source(id, STRANGER)), VALIDATED_STRANGER);
    }
}

#[test]
fn an_echo_validates_the_destination_of_the_token_and_not_its_own_source() {
    let mut fixture = Fixture::with_member();
    let proof = fixture.echo(source(MEMBER, NAT_PORT), NAT_PORT + 1);
    assert_eq!(proof.unwrap().address, address(NAT_PORT));
    assert_eq!(fixture.allowed(source(MEMBER, NAT_PORT)), ALL);
    assert_eq!(fixture.allowed(source(MEMBER, NAT_PORT + 1)), []);
}

#[test]
fn a_superseded_generation_is_not_covered_by_the_validation_of_its_successor() {
    let mut fixture = Fixture::with_member();
    let mut replayed = source(MEMBER, NAT_PORT);
    fixture.echo(replayed, NAT_PORT).unwrap();
    replayed.sender.generation = Generation::ZERO;
    let allowed = fixture.allowed(replayed);
    assert_eq!(allowed, [Action::Respond, Action::IntroduceAddress]);
}

#[test]
fn an_isolated_node_accepts_the_clock_of_a_seed_that_answers_from_another_address() {
    let mut fixture = Fixture::alone();
    let seed = source(STRANGER, NAT_PORT);
    fixture
        .trust
        .on_syn_answered(&fixture.context.members.table, seed);
    assert_eq!(fixture.allowed(seed), []);
    fixture.echo(seed, NAT_PORT).unwrap();
    assert_eq!(fixture.allowed(seed), VALIDATED_STRANGER);
    fixture
        .trust
        .on_syn_answered(&fixture.context.members.table, seed);
    assert!(fixture.allowed(seed).contains(&Action::ReportClock));
}

#[test]
fn a_challenge_from_another_own_address_repeats_the_syn_to_the_contacted_one() {
    let mut fixture = Fixture::with_member();
    let member = source(MEMBER, NAT_PORT);
    fixture.trust.on_syn_sent(address(MEMBER));
    let repeat = fixture
        .trust
        .take_repeat(&fixture.context.members.table, member);
    assert_eq!(repeat, None, "anyone can send that ping");
    fixture.echo(member, NAT_PORT).unwrap();
    let repeat = fixture
        .trust
        .take_repeat(&fixture.context.members.table, member);
    assert_eq!(repeat, Some(address(MEMBER)));
}

#[test]
fn a_restart_revokes_the_nat_addresses_of_the_earlier_generation() {
    let mut fixture = Fixture::with_member();
    let mut earlier = source(MEMBER, NAT_PORT);
    earlier.sender.generation = Generation::ZERO;
    fixture.echo(earlier, NAT_PORT).unwrap();
    assert!(fixture.allowed(earlier).contains(&Action::LargeResponse));
    let record = fixture
        .context
        .members
        .table
        .get(earlier.sender.id)
        .unwrap();
    fixture.trust.on_restart(record);
    assert_eq!(fixture.allowed(earlier), []);
}

#[test]
fn the_source_address_is_reported_while_it_differs() {
    let Fixture { context, mut trust } = Fixture::with_member();
    let table = &context.members.table;
    for (id, port, expected) in [
        (MEMBER, NAT_PORT, Some(address(NAT_PORT))),
        (MEMBER, NAT_PORT + 1, Some(address(NAT_PORT + 1))),
        (MEMBER, MEMBER, None),
        (STRANGER, NAT_PORT, None),
    ] {
        let source = source(id, port);
        trust.on_syn_received(table, source);
        assert_eq!(trust.source_address(table, source.sender.id), expected);
    }
}
