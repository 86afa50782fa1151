//! Checks plain passwords. Hashing takes milliseconds, so it uses one blocking thread at a time, behind a bounded queue. A
//! correct password is remembered until the user's verifier changes, so a flood of wrong ones does not delay known clients.

use cairn_access::{Credential, Mechanism};
use cairn_security::scram;
use parking_lot::Mutex;
use std::{collections::HashMap, sync::Arc};
use tokio::sync::Semaphore;

const WAITING_MAX: usize = 256;
const REMEMBERED_MAX: usize = 100_000;

pub(super) struct Passwords {
    queue: Semaphore,
    thread: Arc<Semaphore>,
    /// Keys the digests, so that they are useless outside this process.
    key: String,
    /// A digest of each user's verifier together with its correct password.
    remembered: Mutex<HashMap<String, Vec<u8>>>,
}

impl Passwords {
    pub(super) fn new() -> Self {
        let queue = Semaphore::new(WAITING_MAX);
        let thread = Arc::new(Semaphore::new(1));
        Self { queue, thread, key: uuid::Uuid::new_v4().to_string(), remembered: Mutex::default() }
    }

    /// Returns whether the password is correct, or `None` if the queue is full.
    pub(super) async fn verify(&self, user: &str, password: &str, credential: &Credential) -> Option<bool> {
        let signed = [&credential.stored_key, password.as_bytes()].concat();
        let digest = scram::sign(Mechanism::ScramSha256, self.key.as_bytes(), &signed);
        if self.remembered.lock().get(user).is_some_and(|known| scram::is_equal(known, &digest)) {
            return Some(true);
        }
        let credential = credential.clone();
        let password = password.to_owned();
        let is_valid = self.hash(move || scram::verify_password(&credential, &password)).await?;
        if is_valid {
            let mut remembered = self.remembered.lock();
            if remembered.len() >= REMEMBERED_MAX {
                remembered.clear();
            }
            remembered.insert(user.to_owned(), digest);
        }
        Some(is_valid)
    }

    async fn hash<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
        let _place = self.queue.try_acquire().ok()?;
        let thread = Arc::clone(&self.thread).acquire_owned().await.ok()?;
        // The thread keeps its permit if the caller disconnects.
        let task = tokio::task::spawn_blocking(move || (work(), thread).0);
        task.await.ok()
    }
}
