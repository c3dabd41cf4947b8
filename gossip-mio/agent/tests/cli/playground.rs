//! The playground of the book in headless Chromium.

use std::path::Path;
use std::time::Duration;

use serde_json::json;

use crate::browser::Browser;

/// Opens the page from a `file://` URL, as a reader may do.
fn open() -> Browser {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/playground");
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

/// The reader's actions. Each lets the page draw a frame, and only `wait` advances virtual time.
const READER: &str = "
    const redraw = () => { describe(); draw(); };
    const press = (...ids) => ids.forEach(id => { at(id).click(); redraw(); });
    const select = node => { choose(node - 1); redraw(); };
    const wait = time => { pass(time); redraw(); };
    const start = scene => {
        state.stopped = true;
        play(scene);
        while (state.time < state.formed) form();
        wait(20);
    };
    const caption = () => document.querySelector('figcaption').textContent;
    // The texts that a frame draws on a canvas, and whether each lies within its width.
    const labels = canvas => {
        const pen = canvas.getContext('2d'), drawn = [];
        pen.fillText = (text, x) => {
            const box = pen.measureText(text);
            const fits = x >= box.actualBoundingBoxLeft
                && x + box.actualBoundingBoxRight <= canvas.clientWidth;
            drawn.push({ text: String(text), fits });
        };
        draw();
        delete pen.fillText;
        return drawn;
    };
";

/// Opens the page with the functions of [`READER`], forms a cluster and stops its time.
fn open_stopped(scene: &str) -> Browser {
    let mut browser = open();
    browser.wait_for("state.clusters.length > 0");
    act(&mut browser, &format!("{READER} start({scene})"));
    browser
}

#[track_caller]
fn act(browser: &mut Browser, script: &str) {
    let result = browser.order("Runtime.evaluate", json!({ "expression": script }));
    assert!(result["exceptionDetails"].is_null(), "{script}: {result}");
}

#[track_caller]
fn assert_shows(browser: &mut Browser, id: &str, expected: &str) {
    let shown = browser.evaluate(&format!("at('{id}').innerText"));
    let text = shown.as_str().unwrap_or_default();
    assert!(text.contains(expected), "{expected:?} is not in {shown}");
}

#[test]
#[ignore = "requires chromium, playground"]
fn only_writes_and_deletes_that_a_node_made_are_counted() {
    let mut browser = open_stopped("FREE");
    act(&mut browser, "press('pause'); wait(100)");
    act(&mut browser, "press('write', 'pause'); wait(1000)");
    assert_eq!(browser.evaluate("caption()"), "No writes yet");
    act(&mut browser, "press('delete')");
    assert_eq!(browser.evaluate("caption()"), "No writes yet");
    assert_shows(&mut browser, "controls", "It has nothing to delete.");

    act(&mut browser, "press('write'); wait(3000)");
    assert_shows(&mut browser, "rings", "24 of 24 have “blue”");
    // A fault applies at once, although time is stopped.
    act(&mut browser, "press('pause', 'delete', 'write')");
    assert_shows(&mut browser, "rings", "24 of 24 have “blue”");
    assert_shows(&mut browser, "controls", "A paused node cannot write");
    assert_eq!(browser.evaluate("at('delete').disabled"), true);
    act(&mut browser, "press('pause', 'delete'); wait(3000)");
    assert_shows(&mut browser, "rings", "24 of 24 have the delete");
}

#[test]
#[ignore = "requires chromium, playground"]
fn the_scene_on_phi_draws_what_its_captions_say() {
    let mut browser = open_stopped("SCENES[1]");
    let script = r"
        const [pause, resume, kill] = SCENES[1].steps.map(([time]) => state.formed + time);
        wait(SCENES[1].ends);
        const peak = (from, to) => Math.max(...state.samples
            .filter(({ time }) => time >= from && time < to)
            .flatMap(({ phi }) => Object.values(phi)));
    ";
    act(&mut browser, script);
    for claim in [
        "Object.keys(state.samples[0].phi).length === 8",
        "peak(pause, pause + 2500) < 0.1",
        "peak(pause, resume) > 2 && peak(pause, kill) < 6",
        "peak(resume + 1100, kill) < 0.1",
        "peak(kill, Infinity) >= 8",
    ] {
        assert_eq!(browser.evaluate(claim), true, "{claim}");
    }
}

#[test]
#[ignore = "requires chromium, playground"]
fn a_delete_counts_only_where_it_has_arrived_and_has_its_own_colour() {
    let mut browser = open_stopped("FREE");
    act(&mut browser, "press('split', 'write'); wait(3000)");
    act(&mut browser, "press('delete'); wait(60)");
    let script = "
        const colours = [], original = stroke;
        stroke = (pen, colour, width) => width === 2.5 && colours.push(colour);
        draw();
        stroke = original;
    ";
    act(&mut browser, script);
    let has_own_colour = "colours.includes(paint.text) && !colours.includes(paint.values[1])";
    assert_eq!(browser.evaluate(has_own_colour), true);
    act(&mut browser, "wait(3000)");
    assert_shows(&mut browser, "rings", "12 of 24 have the delete");
}

#[test]
#[ignore = "requires chromium, playground"]
fn the_outcome_of_a_scene_goes_when_the_reader_intervenes() {
    let mut browser = open_stopped("SCENES[2]");
    act(&mut browser, "wait(SCENES[2].ends)");
    assert_shows(&mut browser, "now", "All 24 nodes are up again");
    act(&mut browser, "press('split')");
    assert_eq!(browser.evaluate("at('now').textContent"), "");
}

#[test]
#[ignore = "requires chromium, playground"]
fn a_laptop_shows_the_whole_chart_of_phi() {
    let mut browser = open_stopped("SCENES[1]");
    let laptop = json!({ "width": 1280, "height": 800, "deviceScaleFactor": 1, "mobile": false });
    browser.order("Emulation.setDeviceMetricsOverride", laptop);
    let bottom = browser.evaluate("at('phi').getBoundingClientRect().bottom");
    assert!(bottom.as_f64().unwrap() <= 800.0, "{bottom}");
}

#[test]
#[ignore = "requires chromium, playground"]
fn a_write_that_died_with_its_node_is_not_timed() {
    let mut browser = open_stopped("{ ...FREE, ways: [1] }");
    act(&mut browser, "press('write', 'kill'); wait(1000)");
    assert_eq!(browser.evaluate("caption()"), "0 of 23 have “blue”");
}

#[test]
#[ignore = "requires chromium, playground"]
fn a_write_takes_a_colour_that_no_node_has() {
    let mut browser = open_stopped("SCENES[0]");
    act(&mut browser, "wait(1000); press('write')");
    assert_shows(&mut browser, "rings", "1 of 24 have “orange”");

    // Node 1 keeps blue while the colours come round again.
    act(&mut browser, "start(FREE); press('write'); select(2)");
    act(
        &mut browser,
        "for (const _ of COLOURS.slice(1)) press('write')",
    );
    assert_shows(&mut browser, "rings", "1 of 24 have “orange”");
    for node in 3..=5 {
        act(&mut browser, &format!("select({node}); press('write')"));
    }
    assert_shows(&mut browser, "controls", "All colours are in use.");
}

#[test]
#[ignore = "requires chromium, playground"]
fn a_scene_does_not_announce_a_step_that_the_reader_prevented() {
    let mut browser = open_stopped("SCENES[0]");
    act(&mut browser, "press('pause'); wait(600)");
    assert_shows(&mut browser, "now", "prevent its next step");
    assert_eq!(browser.evaluate("caption()"), "No writes yet");

    // A killed node neither pauses nor resumes.
    act(&mut browser, "start(SCENES[1]); press('kill'); wait(3000)");
    assert_shows(&mut browser, "now", "prevent its next step");
    assert_shows(&mut browser, "kill", "Start");
}

#[test]
#[ignore = "requires chromium, playground"]
fn stopped_time_is_announced_and_choosing_a_scene_starts_it() {
    let mut browser = open();
    browser.wait_for("state.clusters.length > 0");
    let features = json!([{ "name": "prefers-reduced-motion", "value": "reduce" }]);
    browser.order(
        "Emulation.setEmulatedMedia",
        json!({ "features": features }),
    );
    browser.order("Page.reload", json!({}));
    browser.wait_for("state.stopped && state.time === state.formed");
    assert_shows(&mut browser, "story", "Time is stopped.");

    act(&mut browser, "at('scenes').children[4].click()");
    browser.wait_for("at('now').textContent === 'Node 6 stops receiving.'");
    assert_eq!(browser.evaluate("at('stopped').textContent"), "");
}

#[test]
#[ignore = "requires chromium, playground"]
fn blocking_a_second_node_is_visibly_refused() {
    let mut browser = open_stopped("FREE");
    act(&mut browser, "press('deafen'); select(2); press('deafen')");
    assert_eq!(browser.evaluate("state.clusters[0].deaf"), 0);
    assert_shows(&mut browser, "controls", "first unblock node 1");
    let is_dimmed = browser.evaluate("getComputedStyle(at('deafen')).opacity < 1");
    assert_eq!(is_dimmed, true);

    act(&mut browser, "select(1); press('deafen')");
    act(&mut browser, "select(2); press('deafen')");
    assert_eq!(browser.evaluate("state.clusters[0].deaf"), 1);
}

#[test]
#[ignore = "requires chromium, playground"]
fn a_phone_shows_the_named_nodes_the_key_and_the_axes() {
    let mut browser = open_stopped("SCENES[0]");
    let phone = json!({ "width": 390, "height": 844, "deviceScaleFactor": 1, "mobile": true });
    browser.order("Emulation.setDeviceMetricsOverride", phone);
    assert_shows(&mut browser, "charts", "push\npull\npush-pull\neager push");
    act(&mut browser, "state.samples[0].rate[0] = 250000");
    let axis = browser.evaluate("labels(at('bytes')).filter(label => label.fits).length");
    assert_eq!(axis, 2);

    let unnumbered = r"SCENES.flatMap(scene => {
        play(scene);
        select(12);
        const drawn = labels(state.canvases[0]).filter(label => label.fits);
        const named = scene.steps.flatMap(([, text]) => text.match(/[1-9]\d*/g) ?? []);
        return named.filter(number => !drawn.some(label => label.text === number));
    }).join()";
    assert_eq!(browser.evaluate(unnumbered), "");
}

#[test]
#[ignore = "requires chromium, playground"]
fn the_link_to_the_manual_works_in_a_checkout() {
    let mut browser = open();
    browser.wait_for("state.clusters.length > 0");
    let link = browser.evaluate("decodeURIComponent(document.querySelector('#head a').pathname)");
    assert!(Path::new(link.as_str().unwrap()).is_file(), "{link}");
}
