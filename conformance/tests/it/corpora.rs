//! Replays the corpora of the fuzz targets, and checks the target that users copy.

use std::fs;

use conformance::corpus;
use conformance::fuzz::{datagrams, decode, merge, phi, script, stream};

#[path = "../../src/fuzz/node_target.rs"]
mod node_target;

/// Replays a whole corpus. The last line printed before a failure identifies the failing input.
fn replay(target: &str, mut play: impl FnMut(&[u8])) {
    let text = fs::read_to_string(corpus::file(target)).expect("the corpus file is readable");
    let inputs = corpus::parse(&text).expect("the corpus is well-formed");
    assert!(!inputs.is_empty(), "the corpus is empty");
    for (index, input) in inputs.iter().enumerate() {
        let name = input.name.as_deref().unwrap_or_default();
        println!("fuzz/corpus/{target}.txt:{} {name}", index + 1);
        play(&input.bytes);
    }
}

#[test]
#[ignore = "long"]
fn the_decode_corpus_passes() {
    replay("decode", decode);
}

#[test]
#[ignore = "long"]
fn the_datagrams_corpus_passes() {
    replay("datagrams", datagrams);
}

#[test]
#[ignore = "long"]
fn the_script_corpus_passes() {
    replay("script", script);
}

#[test]
fn the_stream_corpus_passes() {
    replay("stream", stream);
}

#[test]
#[ignore = "long"]
fn the_phi_corpus_passes() {
    replay("phi", phi);
}

#[test]
#[ignore = "long"]
fn the_merge_corpus_passes() {
    replay("merge", merge);
}

#[test]
fn the_nodes_accept_most_changed_datagrams_of_the_node_corpus() {
    let (mut all_changed, mut all_accepted) = (0, 0);
    replay("node", |input| {
        let (changed, accepted) = node_target::play(input);
        println!("{accepted} of {changed} changed datagrams were accepted");
        assert!(accepted > 0, "the seed does not reach the state machine");
        all_changed += changed;
        all_accepted += accepted;
    });
    assert!(
        all_accepted > all_changed / 2,
        "only {all_accepted} of {all_changed} changed datagrams were accepted"
    );
}

#[test]
fn the_fuzzing_readme_shows_the_whole_node_target() {
    let readme = fs::read_to_string(corpus::folder().join("../README.md")).unwrap();
    let source = include_str!("../../src/fuzz/node_target.rs");
    assert!(
        readme.contains(&format!("```rust\n{source}```")),
        "copy conformance/src/fuzz/node_target.rs into fuzz/README.md"
    );
}
