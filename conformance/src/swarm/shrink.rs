//! Shrinks failing trials.

use super::trial::Trial;

/// Removes ever smaller groups of episodes while `fails` holds, which is called at most `budget`
/// times.
pub(super) fn shrink_with(
    trial: &Trial,
    mut budget: usize,
    fails: impl Fn(&Trial) -> bool,
) -> Trial {
    let mut smallest = trial.clone();
    let mut group_size = trial.episodes.len().max(1);
    loop {
        let numbers = smallest.numbers();
        for group in numbers.rchunks(group_size) {
            if budget == 0 {
                return smallest;
            }
            budget -= 1;
            let mut candidate = smallest.clone();
            candidate
                .episodes
                .retain(|episode| !group.contains(&episode.number));
            if fails(&candidate) {
                smallest = candidate;
            }
        }
        if group_size == 1 && smallest.episodes.len() == numbers.len() {
            return smallest;
        }
        group_size = group_size.div_ceil(2);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failing_trial_is_shrunk_to_the_episodes_that_cause_the_failure() {
        let mut trials = (0..).map(Trial::draw);
        let trial = trials.find(|trial| trial.episodes.len() >= 100).unwrap();
        let numbers = trial.numbers();
        let needed = [numbers[2], numbers[55]];
        let fails = |trial: &Trial| needed.iter().all(|n| trial.numbers().contains(n));
        assert_eq!(shrink_with(&trial, 50, fails).numbers(), needed);
    }
}
