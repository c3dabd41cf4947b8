//! The lateness in the acknowledgements of a flow (rule J2).

use super::*;
use crate::wire::datagram::Datagram;
use crate::wire::dissect::Dissection;
use crate::wire::flow::read_lateness;

/// What follows the acknowledgements of a newcomer that turns once per `period` milliseconds.
fn reports(period: u64, change_writer: impl FnOnce(&mut Node)) -> Vec<Vec<u8>> {
    let (mut writer, mut newcomer) = (node(), node_with_seed("b", 2, 1));
    change_writer(&mut writer);
    for node in [&mut writer, &mut newcomer] {
        play(core::slice::from_mut(node), 0, 1000);
    }
    for n in 0..200 {
        let key = Key::new(&std::format!("k{n}")).unwrap();
        let put = Command::put(key, Value::new(std::vec![1; 900]).unwrap());
        writer.handle_command(at(1000), put).unwrap();
    }
    let (mut waiting, mut reports) = (Vec::new(), Vec::new());
    for millis in 1000..6000 {
        let now = at(millis);
        writer.handle_timeout(now);
        waiting.extend(sent(&mut writer, now));
        if millis % period != 0 {
            continue;
        }
        for (_, datagram) in waiting.drain(..) {
            newcomer.handle_datagram(now, address(1), &datagram);
        }
        newcomer.handle_timeout(now);
        for (_, datagram) in sent(&mut newcomer, now) {
            assert_eq!(Dissection::of(&datagram).unwrap().write(), datagram);
            let body = frame::open(ClusterTag::of("test"), usize::MAX, &datagram).unwrap();
            let decoded = Datagram::decode(body).ok();
            let ack = decoded.filter(|it| matches!(it.message, Message::FlowAck(_)));
            reports.extend(ack.map(|it| it.items.bytes().to_vec()));
            writer.handle_datagram(now, address(2), &datagram);
        }
    }
    assert_eq!(newcomer.metrics().map_keys, 200);
    assert!(reports.len() > 10, "{reports:?}");
    reports
}

#[test]
fn a_late_receiver_reports_the_gap_between_its_turns() {
    let reports = reports(50, |_| ());
    let is_gap = |report: &Vec<u8>| matches!(report[..], [46..=50]);
    assert!(reports[10..].iter().all(is_gap), "{reports:?}");
}

#[test]
fn a_prompt_receiver_reports_nothing() {
    assert!(reports(2, |_| ()).iter().all(Vec::is_empty));
}

#[test]
fn a_longer_report_is_malformed() {
    assert_eq!(read_lateness(&[1, 1]), None);
}
