use super::*;
use crate::sim::Time;

#[test]
fn shrinking_keeps_only_the_steps_of_the_original_failure() {
    let test = |input: &[u8]| {
        for (index, byte) in input.iter().enumerate() {
            begin_step(&input[index..]);
            record(Time::from_secs(1), Some(2), Kind::Fault, byte);
        }
        assert!(input.contains(&7), "another failure");
        assert!(!input.contains(&30), "among {}", input.len());
    };
    let run = capture(None, || check(&Vec::from_iter(0..40), &test));
    let report = run.failure.unwrap().to_string();
    for part in [
        "among 2\n",
        "from 40 steps to 2",
        "1.000s ! n2  30",
        "REPLAY=071e ",
    ] {
        assert!(report.contains(part), "{report}");
    }
}

#[test]
fn a_picture_has_a_lane_per_node_and_escapes_text() {
    let mut timeline = Timeline::default();
    timeline.push(Time::START, Some(1), Kind::Client, "<b>&\0\n");
    let picture = svg::Svg(&timeline).to_string();
    for part in [">n0<", ">n1<", r">&lt;b&gt;&amp;\u{0}\n<"] {
        assert!(picture.contains(part), "{picture}");
    }
}

#[test]
fn a_flood_of_writes_displaces_no_fault() {
    let mut timeline = Timeline::default();
    timeline.push(Time::START, Some(0), Kind::Fault, "crashes");
    (0..5000).for_each(|_| timeline.push(Time::START, Some(0), Kind::Data, "write"));
    assert_eq!(timeline.entries[0].text, "crashes");
    assert_eq!(timeline.entries.len() + timeline.omitted, 5001);
    assert!(timeline.entries.len() <= 1000);
}

#[test]
fn a_full_timeline_keeps_rare_entries_of_a_frequent_kind_and_the_latest_ones() {
    let cases = [
        (Kind::Data, "map: lease = \"b\"", "map: load = \"#\""),
        (Kind::Data, "map: lease = \"b\"", "map: order# = \"paid\""),
        (Kind::Data, "map: shard/1 = \"7\"", "map: shard/2 = \"#\""),
        (Kind::Data, "map: load deleted", "map: load = \"#\""),
        (Kind::Fault, "crashes", "network: healed"),
        (Kind::Fault, "crashes", "crashes"),
        (Kind::Client, "view: Err(TimedOut)", "view: Ok(#)"),
    ];
    for (kind, rare, frequent) in cases {
        let mut timeline = Timeline::default();
        let text = |number: u32| frequent.replace('#', &number.to_string());
        for number in 0..4000 {
            if number == 700 {
                timeline.push(Time::START, Some(1), kind, rare);
            }
            timeline.push(Time::START, Some(0), kind, &text(number));
        }
        let entries = timeline.entries;
        assert!(
            entries.iter().any(|it| it.node == Some(1)),
            "{rare} among {frequent}"
        );
        let mut latest = entries.iter().rev().zip((3750..4000).rev());
        assert!(latest.all(|(entry, number)| entry.text == text(number)));
    }
}
