//! Marks on rare paths, so that a test can prove that it reached them.
//!
//! A mark only counts, for the thread that passes it, and nothing in the product reads the counts. Builds without debug
//! assertions leave marks out.

use std::cell::RefCell;
use std::collections::BTreeMap;

/// How often each mark was passed.
pub type Marks = BTreeMap<&'static str, u64>;

thread_local! {
    static PASSED: RefCell<Marks> = const { RefCell::new(Marks::new()) };
}

/// Marks a rare path: `mark!("resync.resumed")`. `cargo xtask test` fails if none of the simulator's fixed seeds
/// reaches it.
#[macro_export]
macro_rules! mark {
    ($name:literal) => {
        if cfg!(debug_assertions) {
            $crate::mark::pass($name);
        }
    };
}

#[doc(hidden)]
pub fn pass(name: &'static str) {
    PASSED.with_borrow_mut(|passed| *passed.entry(name).or_default() += 1);
}

/// The marks that this thread has passed since the last call.
pub fn take() -> Marks {
    PASSED.take()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marks_are_counted_until_they_are_taken() {
        ["a", "b", "a"].into_iter().for_each(pass);
        assert_eq!(take(), Marks::from([("a", 2), ("b", 1)]));
        assert_eq!(take(), Marks::new());
    }
}
