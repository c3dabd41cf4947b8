//! The amplification figures in the threat model match the simulator. They record one particular run,
//! so their tests ignore the seed offset.

use std::fs;

use super::documents::root;

use conformance::attack::figures::{self, ROWS, Row};
use conformance::sim::with_seed_offset;

fn page() -> String {
    let page = root().join("SECURITY-ANALYSIS.md");
    fs::read_to_string(page).unwrap()
}

#[track_caller]
fn assert_documented(row: &Row) {
    let (page, measured) = (page(), with_seed_offset(0, || row.to_string()));
    assert!(
        page.lines().any(|line| line == measured),
        "missing row {measured}: run `attack --write SECURITY-ANALYSIS.md`"
    );
}

#[test]
#[ignore = "long"]
fn the_security_page_matches_the_one_hour_measurements() {
    let quick = ROWS.iter().filter(|row| row.hours == 1 && row.nodes < 30);
    quick.for_each(assert_documented);
}

mod long {
    use super::*;

    #[test]
    #[ignore = "long: a day of virtual time"]
    fn the_security_page_matches_all_measurements() {
        let [begins, ends] = figures::MARKS;
        let page = page();
        let (_, rest) = page.split_once(begins).unwrap();
        let (table, _) = rest.split_once(ends).unwrap();
        assert_eq!(table.trim_start(), with_seed_offset(0, figures::table));
    }
}

#[cfg(feature = "encryption")]
#[test]
#[ignore = "long"]
fn replayed_datagrams_change_no_view() {
    for seed in 0..40 {
        match conformance::attack::replay::replay(seed) {
            Ok(tally) => assert_eq!(tally.beyond, 0, "seed {seed}"),
            Err(difference) => panic!("seed {seed}: {difference}"),
        }
    }
}
