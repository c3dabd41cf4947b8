//! Unit tests of queries.

mod requesting;
mod responding;

use crate::base::key_value::{Key, Value};

fn key(text: &str) -> Key {
    Key::new(text).expect("a valid key")
}

fn value(text: &str) -> Value {
    Value::new(text).expect("a valid value")
}
