//! Resolves the regular expressions of subscriptions to topic names. Matching runs on a blocking thread, once per pattern
//! and set of topics, however many members use the pattern.

use crate::Host;
use cairn_base::ids::{LogId, TopicId};
use cairn_metadata::ClusterState;
use parking_lot::Mutex;
use std::{collections::HashMap, sync::Arc};
use tokio::sync::OnceCell;

/// Maximum length of a pattern.
const PATTERN_BYTES_MAX: usize = 8 << 10;
/// Maximum size of a compiled pattern. The time to match a name is proportional to it.
const COMPILED_BYTES_MAX: usize = 256 << 10;
/// The cache is emptied when it reaches this many patterns.
const CACHED_MAX: usize = 256;

/// The matching topics, or why the pattern is invalid.
type Matches = Result<Arc<[TopicId]>, String>;

/// A cache of the topics that match each pattern.
#[derive(Default)]
pub(super) struct TopicPatterns(Mutex<HashMap<String, Cached>>);

struct Cached {
    /// Identifies the set of topics: creating one uses up log ids, and deleting one lowers the count.
    topics: (LogId, usize),
    matches: Arc<OnceCell<Matches>>,
}

impl TopicPatterns {
    /// Returns the topics whose whole name matches, except internal ones.
    pub(super) async fn resolve(&self, pattern: &str, image: &Arc<ClusterState>, host: &dyn Host) -> Matches {
        if pattern.len() > PATTERN_BYTES_MAX {
            return Err(format!("it is longer than {PATTERN_BYTES_MAX} bytes"));
        }
        let cell = self.cell(pattern, (image.next_log, image.topics.len()));
        let find = || async {
            let pattern = pattern.to_owned();
            let image = Arc::clone(image);
            let found = host.run_blocking(move || find_matches(&pattern, &image)).await;
            found.unwrap_or_else(|error| Err(error.to_string()))
        };
        cell.get_or_init(find).await.clone()
    }

    fn cell(&self, pattern: &str, topics: (LogId, usize)) -> Arc<OnceCell<Matches>> {
        let mut cache = self.0.lock();
        match cache.get(pattern) {
            Some(cached) if cached.topics == topics => return Arc::clone(&cached.matches),
            None if cache.len() >= CACHED_MAX => cache.clear(),
            _ => {}
        }
        let matches = Arc::new(OnceCell::new());
        cache.insert(pattern.to_owned(), Cached { topics, matches: Arc::clone(&matches) });
        matches
    }
}

fn find_matches(pattern: &str, image: &ClusterState) -> Matches {
    let regex = crate::re2::compile(pattern, COMPILED_BYTES_MAX)?;
    let matching = image.topics.values().filter(|topic| !topic.internal && regex.is_match(&topic.name));
    Ok(matching.map(|topic| topic.id).collect())
}
