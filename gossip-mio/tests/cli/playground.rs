//! The playground of the book in headless Chromium.

use std::path::Path;
use std::time::Duration;

use crate::browser::Browser;

/// Opens the page from a `file://` URL, as a reader may do.
fn open() -> Browser {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/playground");
    let folder = folder.canonicalize().unwrap();
    let is_built = folder.join("module.js").exists();
    assert!(is_built, "run conformance/playground/build first");
    Browser::open(&format!("file://{}/index.html", folder.display()))
}

#[test]
#[ignore = "requires chromium, playground"]
fn each_scene_has_its_declared_outcome_and_a_hundred_nodes_render_smoothly() {
    let mut browser = open();
    browser.wait_for("state.clusters.length > 0");
    let scenes = browser.evaluate("SCENES.length").as_u64().unwrap();
    assert_eq!(scenes, 5);
    for scene in 0..scenes {
        browser.evaluate(&format!("at('scenes').children[{scene}].click()"));
        // Speed up, so that one frame covers seconds of virtual time.
        browser.evaluate("state.speed = 50");
        browser.wait_for("at('now').className !== ''");
        let said = browser.evaluate("at('now').textContent");
        assert_eq!(browser.evaluate("at('now').className"), "holds", "{said}");
        println!("{said}");
    }

    browser.evaluate("at('nodes').value = 100; at('nodes').dispatchEvent(new Event('change'))");
    browser.wait_for("state.clusters[0].hosts.length === 100 && state.time > state.formed");
    browser.evaluate("state.frames = 0");
    let before = browser.processor_time();
    let lasted = browser.wait_for("state.frames >= 60");
    let taken = browser.processor_time() - before;
    let frames = browser.evaluate("state.frames").as_f64().unwrap();
    let (rate, each) = (frames / lasted.as_secs_f64(), taken.div_f64(frames));
    println!("100 nodes: {rate:.0} frames a second, each of {each:?} of processor time");
    assert!(each < Duration::from_secs(1) / 60, "{each:?} for a frame");
    assert!(browser.console().is_empty(), "{:?}", browser.console());
}
