//! Progress bars for long operations. They are drawn on standard error, and only if it is a terminal.

use crate::support::{output, table::printable};
use indicatif::{ProgressBar, ProgressStyle};
use std::{borrow::Cow, time::Duration};

/// A bar that is removed when it is dropped; without a terminal it does nothing.
#[derive(Debug)]
pub(crate) struct Progress(ProgressBar);

impl Progress {
    /// Counts records up to `total`.
    pub(crate) fn records(total: u64) -> Self {
        Self::visible(
            || ProgressBar::new(total),
            "{bar:30} {percent:>3} %  {human_pos} of {human_len} records  {per_sec:0}  {eta} left",
        )
    }

    /// Counts partitions up to `total`.
    pub(crate) fn partitions(total: u64) -> Self {
        Self::visible(|| ProgressBar::new(total), "{bar:30} {pos} of {len} partitions  {elapsed}")
    }

    /// Counts the moves of a rebalance, whose total is not known yet.
    pub(crate) fn moves() -> Self {
        Self::visible(|| ProgressBar::new(0), "{bar:30} {pos} of {len} moves  {elapsed}  {wide_msg}")
    }

    /// Counts what the status text names.
    pub(crate) fn steps() -> Self {
        Self::visible(|| ProgressBar::new(0), "{bar:30} {elapsed}  {human_pos} of {human_len} {wide_msg}")
    }

    /// Counts bytes up to `total`, or shows a spinner if the total is unknown.
    pub(crate) fn bytes(total: Option<u64>) -> Self {
        match total {
            Some(total) => Self::visible(
                || ProgressBar::new(total),
                "{bar:30} {percent:>3} %  {binary_bytes} of {binary_total_bytes}  {binary_bytes_per_sec}  {eta} left  {wide_msg}",
            ),
            None => Self::visible(ProgressBar::no_length, "{spinner} {binary_bytes}  {binary_bytes_per_sec}"),
        }
    }

    /// Counts seconds up to `total`.
    pub(crate) fn duration(total: Duration) -> Self {
        Self::visible(|| ProgressBar::new(seconds(total)), "{bar:30} {pos} of {len} s  {wide_msg}")
    }

    /// Sets the elapsed time and the status text.
    pub(crate) fn elapsed(&self, elapsed: Duration, text: String) {
        self.0.set_position(seconds(elapsed));
        self.message(text);
    }

    fn visible(bar: impl FnOnce() -> ProgressBar, template: &str) -> Self {
        if !output::progress_is_visible() {
            return Self(ProgressBar::hidden());
        }
        let bar = bar();
        if let Ok(style) = ProgressStyle::with_template(template) {
            bar.set_style(style);
        }
        bar.enable_steady_tick(Duration::from_millis(200));
        Self(bar)
    }

    /// Advances the position by `amount`.
    pub(crate) fn advance(&self, amount: u64) {
        self.0.inc(amount);
    }

    /// Sets the position and the total.
    pub(crate) fn set(&self, position: u64, total: u64) {
        self.0.set_length(total);
        self.0.set_position(position);
    }

    /// Hides the bar while `print` writes to the terminal.
    pub(crate) fn suspend<T>(&self, print: impl FnOnce() -> T) -> T {
        self.0.suspend(print)
    }

    /// Sets the status text.
    pub(crate) fn message(&self, text: impl Into<Cow<'static, str>>) {
        self.0.set_message(printable(&text.into()));
    }
}

fn seconds(duration: Duration) -> u64 {
    duration.as_secs()
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.0.finish_and_clear();
    }
}
