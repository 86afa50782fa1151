//! The loop of a queue's redrive: reads a page of letters, sends their records, and commits the position.
//!
//! A letter is listed as unsent from the moment that the run takes it until it has an outcome. The position is therefore safe to
//! commit after any error.

use super::{Decision, Letter, NeedsMaxAge, Position, Redrive, Report, Skipped};
use crate::dead_letter::{Content, Deleted, Origin, Original, progress::Progress};
use std::ops::Range;

/// The run sends its pending records once they have this size. The size of a page does not limit the originals.
const PENDING_BYTES: usize = 512 << 10;

/// The I/O of a redrive. Unless this is a dry run, the implementation holds the lock, and confirms it before each send.
pub trait Io: Send {
    /// Ends the run.
    type Error: Send;

    /// Adds the advice of this interface.
    fn needs_max_age(error: NeedsMaxAge) -> Self::Error;

    /// Returns the time in milliseconds since the Unix epoch.
    fn now_ms(&self) -> i64;

    /// Whether the run may read another page.
    fn has_time(&self) -> bool {
        true
    }

    /// Reports deleted offsets before the position passes them.
    fn on_deleted(&self, _deleted: &Deleted) {}

    /// Reads committed letters from `offset` on. The page must end after `offset`.
    fn read(
        &mut self,
        partition: u32,
        offset: i64,
    ) -> impl Future<Output = Result<Page<Self::Error>, Self::Error>> + Send;

    /// Reads a letter's original. If the letter has no copy, [`Original::Expired`] and [`Original::Absent`] finish it, so they
    /// need proof.
    fn read_original(
        &mut self,
        origin: &Origin,
        has_copy: bool,
    ) -> impl Future<Output = Result<Original, Self::Error>> + Send;

    /// Sends the records, in order within each partition. Calls [`Pass::confirm`] for each acknowledged one, and [`Pass::skip`] for
    /// each that its topic has rejected. After an error, the others stay due.
    fn send(
        &mut self,
        records: Vec<Outgoing>,
        pass: &mut Pass<'_>,
    ) -> impl Future<Output = Result<(), Self::Error>> + Send;

    /// Stores the position.
    fn commit(&mut self, position: Position) -> impl Future<Output = Result<(), Self::Error>> + Send;
}

/// Consecutive records of the dead-letter topic.
pub struct Page<E> {
    /// The records, which may be decoded on demand.
    pub letters: Box<dyn Iterator<Item = Result<Letter, E>> + Send>,
    /// Where the next page starts.
    pub next_offset: i64,
}

/// A record to send.
#[derive(Debug)]
pub struct Outgoing {
    /// The offset of its letter.
    pub offset: i64,
    /// The topic that it came from.
    pub topic: String,
    /// The partition that it came from.
    pub partition: u32,
    /// Its key, value and headers.
    pub content: Content,
}

/// One run over one partition of the dead-letter topic.
#[derive(Debug)]
pub struct Pass<'a> {
    redrive: &'a Redrive,
    report: &'a mut Report,
    partition: u32,
    /// Where the run ends. A record that fails again must wait for the next run.
    end: i64,
    has_position: bool,
    progress: Progress,
    pending: Vec<Outgoing>,
    pending_bytes: usize,
}

impl Redrive {
    /// Sends the due letters. `logs` has the committed offsets of each partition of the dead-letter topic. The caller must have read
    /// `positions` while it held the lock. Returns false if the time has run out first.
    ///
    /// # Errors
    /// Returns the first error of `io`. `report` then has what the run did before.
    pub async fn run<I: Io>(
        &self,
        io: &mut I,
        positions: &[Position],
        logs: Vec<Range<i64>>,
        report: &mut Report,
    ) -> Result<bool, I::Error> {
        for (partition, log) in (0_u32..).zip(logs) {
            let stored = positions.iter().find(|position| position.partition == partition);
            let progress = stored.map(|position| Progress::parse(position.offset, &position.metadata));
            let mut pass = Pass {
                redrive: self,
                report: &mut *report,
                partition,
                end: log.end,
                has_position: stored.is_some(),
                progress: progress.unwrap_or_default(),
                pending: Vec::new(),
                pending_bytes: 0,
            };
            pass.start_at(io, log.start, positions.is_empty()).await?;
            if !pass.run(io).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

impl Pass<'_> {
    /// Finishes the letter at `offset`, whose record was acknowledged.
    pub fn confirm(&mut self, offset: i64) {
        self.progress.unsent.remove(&offset);
        self.report.redriven += 1;
    }

    /// Records that the letter at `offset` cannot be sent now.
    pub fn skip(&mut self, offset: i64, reason: String) {
        if self.redrive.options.discard_unsent {
            self.progress.unsent.remove(&offset);
        }
        self.report.skipped.push(Skipped { partition: self.partition, offset, reason });
    }

    /// Moves the position to the log start, and reports what it passes.
    async fn start_at<I: Io>(
        &mut self,
        io: &mut I,
        log_start: i64,
        is_first_run: bool,
    ) -> Result<(), I::Error> {
        // A partition that was empty in all earlier runs has no position of its own.
        let deleted =
            Deleted::between(self.partition, self.progress.next, log_start).filter(|_| !is_first_run);
        let expired = self.progress.start_at(log_start);
        // In an empty log, no letters follow whose commit would pass the deleted offsets.
        let needs_commit = !expired.is_empty() || (deleted.is_some() && log_start >= self.end);
        if let Some(deleted) = deleted {
            io.on_deleted(&deleted);
            self.report.deleted.push(deleted);
        }
        for offset in expired {
            self.skip(offset, "the dead letter was deleted before it could be sent".into());
        }
        if needs_commit {
            io.commit(self.position()).await?;
        }
        Ok(())
    }

    async fn run<I: Io>(&mut self, io: &mut I) -> Result<bool, I::Error> {
        let mut offset = self.progress.first_due(0);
        while offset < self.end {
            if !io.has_time() {
                return Ok(false);
            }
            let page = io.read(self.partition, offset).await?;
            let next_offset = page.next_offset;
            let redriven = self.report.redriven;
            let taken = self.take_page(io, page).await;
            let flushed = self.flush(io).await;
            let stopped_at = match taken.and_then(|stopped_at| flushed.map(|()| stopped_at)) {
                Ok(stopped_at) => stopped_at,
                Err(error) => {
                    // Without this commit, one partition that is offline or denied would make every further run repeat the
                    // records of the others. If it fails too, the first error matters more.
                    if self.report.redriven > redriven {
                        let _ = io.commit(self.position()).await;
                    }
                    return Err(error);
                }
            };
            self.advance(stopped_at.unwrap_or(next_offset));
            io.commit(self.position()).await?;
            if stopped_at.is_some() {
                break;
            }
            offset = self.progress.first_due(next_offset);
        }
        Ok(true)
    }

    /// Takes the due letters of a page. Returns the offset at which it stopped, if the list of unsent letters is full.
    async fn take_page<I: Io>(&mut self, io: &mut I, page: Page<I::Error>) -> Result<Option<i64>, I::Error> {
        let redrive = self.redrive;
        for letter in page.letters {
            let letter = letter?;
            let offset = letter.offset;
            if offset >= self.end {
                break;
            }
            if self.progress.is_full() || self.pending_bytes >= PENDING_BYTES {
                self.flush(io).await?;
            }
            match redrive.take(&mut self.progress, self.has_position, &letter, io.now_ms()) {
                Ok(true) => {}
                Ok(false) => continue,
                Err(error) => {
                    // Sending these would store a position, with which the next run would accept the old letter.
                    self.pending.clear();
                    return Err(I::needs_max_age(error));
                }
            }
            if offset >= self.progress.next && self.progress.is_full() {
                self.report.blocked.push(self.partition);
                return Ok(Some(offset));
            }
            self.progress.unsent.insert(offset);
            self.advance(offset + 1);
            match redrive.decide(io, letter).await? {
                Decision::Send(Origin { topic, partition, .. }, content) => {
                    self.pending_bytes += content.bytes();
                    self.pending.push(Outgoing { offset, topic, partition, content });
                }
                Decision::Missing => {
                    self.progress.unsent.remove(&offset);
                    self.report.missing += 1;
                }
                Decision::Skip(reason) => self.skip(offset, reason),
            }
        }
        Ok(None)
    }

    async fn flush<I: Io>(&mut self, io: &mut I) -> Result<(), I::Error> {
        self.pending_bytes = 0;
        let records = std::mem::take(&mut self.pending);
        if records.is_empty() { Ok(()) } else { io.send(records, self).await }
    }

    fn advance(&mut self, offset: i64) {
        self.progress.next = self.progress.next.max(offset.min(self.end));
    }

    fn position(&self) -> Position {
        Position { partition: self.partition, offset: self.progress.next, metadata: self.progress.metadata() }
    }
}
