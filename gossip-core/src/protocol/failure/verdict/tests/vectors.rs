//! Checks the verdict test vectors in `vectors/verdicts.json`.

use serde_json::{Value, json};

use super::*;
use crate::spec_tests::document::{assert_holds, lines};

/// Node 0's view: the member count, the votes, the members it finds silent, and those it hears.
type Case = (u64, Vec<(u64, u64)>, Vec<u64>, Vec<u64>);

#[test]
fn verdicts_match_the_test_vectors() {
    let against = |subject: u64, voters: &[u64]| -> Vec<(u64, u64)> {
        voters.iter().map(|voter| (*voter, subject)).collect()
    };
    let chain = [
        against(20, &[16, 17, 18, 21, 22]),
        against(16, &[12, 13, 14, 15, 17, 18, 19, 20]),
        against(17, &[13, 14, 15, 16, 18, 19, 20, 21]),
    ];
    let cases: [Case; 12] = [
        (2, [].into(), [1].into(), [].into()),
        (3, [].into(), [2].into(), [].into()),
        (3, against(2, &[1]), [2].into(), [].into()),
        (5, against(4, &[1, 2]), [].into(), [].into()),
        (5, against(4, &[1, 2]), [].into(), [4].into()),
        (5, against(4, &[1, 2]), [4].into(), [].into()),
        (40, against(20, &[16, 17]), [].into(), [].into()),
        (40, against(20, &[16, 17, 18, 19]), [].into(), [].into()),
        (40, against(20, &[16, 17, 18, 19, 21]), [].into(), [].into()),
        (
            40,
            against(20, &[1, 2, 3, 4, 5, 6, 7, 8]),
            [].into(),
            [].into(),
        ),
        (40, against(20, &[16, 17, 18, 19]), [24].into(), [].into()),
        (40, chain.concat(), [].into(), [].into()),
    ];
    let results = cases.into_iter().map(|(members, votes, silent, heard)| {
        let mut scene = Scene::new(members);
        for (observer, subject) in &votes {
            scene.vote(*observer, *subject);
        }
        let scene = silent.iter().fold(scene, |scene, id| scene.probes_unanswered(*id));
        let scene = heard.iter().fold(scene, |scene, id| scene.hears(*id));
        let verdicts = scene.evidence().verdicts();
        let verdicts = verdicts.into_iter().map(|(subject, verdict)| {
            let verdict = std::format!("{verdict:?}").to_lowercase();
            json!({ "member": subject.as_u64(), "verdict": verdict })
        });
        let verdicts: Value = verdicts.collect();
        json!({ "members": members, "votes": votes, "silent": silent, "heard": heard, "verdicts": verdicts })
    });
    let about = "The verdicts of node 0. Member ids are 0, 1, 2, …, and each member has 8 \
        neighbours. votes: pairs of an observer and the member that it votes against. \
        silent: members that did not answer the probes of node 0. heard: members that \
        node 0 hears. down: members that are down by a majority of witnesses. \
        doubtful: members that node 0 should probe. See rules F22 to F30 in \
        docs/protocol/failure-detection.md.";
    assert_holds(
        "vectors/verdicts.json",
        &lines(about, &[("cases", results.collect())]),
    );
}
