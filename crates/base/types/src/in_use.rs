//! Shared values by name, such as a lock for each volume, that last only while somebody uses them.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

/// The values that are in use, by name.
#[derive(Debug)]
pub struct InUse<T>(BTreeMap<String, Weak<T>>);

impl<T> Default for InUse<T> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<T> InUse<T> {
    /// The value that others hold under this name, or else a new one.
    pub fn share(&mut self, name: &str, new: impl FnOnce() -> T) -> Arc<T> {
        self.0.retain(|_, value| value.strong_count() > 0);
        self.0.get(name).and_then(Weak::upgrade).unwrap_or_else(|| {
            let value = Arc::new(new());
            self.0.insert(name.to_owned(), Arc::downgrade(&value));
            value
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_lasts_as_long_as_it_is_held() {
        let mut values = InUse::default();
        let held = values.share("a", || 1);
        assert_eq!([*values.share("a", || 2), *values.share("b", || 3)], [1, 3]);
        drop(held);
        assert_eq!((*values.share("a", || 4), values.0.len()), (4, 1));
    }
}
