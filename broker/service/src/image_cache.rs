//! Caches a value whose computation visits every partition of the metadata image.

use cairn_base::ids::MetadataIndex;
use cairn_metadata::ClusterState;
use parking_lot::Mutex;

/// The value for the most recently used image.
pub(super) struct ImageCache<T>(Mutex<Option<(MetadataIndex, T)>>);

impl<T> Default for ImageCache<T> {
    fn default() -> Self {
        Self(Mutex::new(None))
    }
}

impl<T: Clone> ImageCache<T> {
    /// Returns the value for `image`. Blocking: concurrent callers wait for one computation.
    pub(super) fn get(&self, image: &ClusterState, compute: impl FnOnce(&ClusterState) -> T) -> T {
        let mut cached = self.0.lock();
        cached.take_if(|(index, _)| *index != image.index);
        cached.get_or_insert_with(|| (image.index, compute(image))).1.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::three_brokers;

    #[test]
    fn value_is_computed_again_only_for_another_image() {
        let cache = ImageCache::default();
        let mut image = three_brokers();
        assert_eq!([cache.get(&image, |_| 1), cache.get(&image, |_| 2)], [1, 1]);
        image.index = MetadataIndex(image.index.get() + 1);
        assert_eq!(cache.get(&image, |_| 3), 3);
    }
}
