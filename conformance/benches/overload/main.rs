//! Answered requests a second, at multiples of a handler's capacity.

mod load;

use load::{CAPACITY, goodput};

fn main() {
    println!("| Calls a second | Answered | Answered, with one retry |\n|---|---|---|");
    for rate in [CAPACITY / 2, CAPACITY, 2 * CAPACITY, 10 * CAPACITY] {
        let [once, retried] = [1, 2].map(|attempts| goodput(rate, 10, attempts));
        println!("| {rate} | {once:.0} | {retried:.0} |");
    }
}
