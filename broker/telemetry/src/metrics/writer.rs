//! The output that the catalog declares its metrics to: either the text of a scrape or the tables of the reference page.

use cairn_base::histogram::Distribution;
use prometheus_client::{
    encoding::{
        DescriptorEncoder, EncodeCounterValue, EncodeGaugeValue, EncodeLabelValue, EncodeMetric,
        LabelValueEncoder, MetricEncoder, NoLabelSet,
    },
    metrics::MetricType,
    registry::Unit,
};
use std::fmt::{self, Write as _};

/// A label's value. The encoder escapes text.
#[derive(Clone, Copy)]
pub(super) enum Label<'a> {
    Text(&'a str),
    Number(u32),
}

impl EncodeLabelValue for Label<'_> {
    fn encode(&self, encoder: &mut LabelValueEncoder<'_>) -> fmt::Result {
        match self {
            Self::Text(text) => EncodeLabelValue::encode(text, encoder),
            Self::Number(number) => EncodeLabelValue::encode(number, encoder),
        }
    }
}

/// The value of one series. Its type is the metric's type.
pub(super) trait Sample {
    const TYPE: MetricType;

    fn write(&self, encoder: MetricEncoder<'_>) -> fmt::Result;
}

/// A value that may rise and fall.
pub(super) struct Gauge<T>(pub(super) T);

impl<T: EncodeGaugeValue> Sample for Gauge<T> {
    const TYPE: MetricType = MetricType::Gauge;

    fn write(&self, mut encoder: MetricEncoder<'_>) -> fmt::Result {
        encoder.encode_gauge(&self.0)
    }
}

/// A value that only rises. Its metric's name must end in `_total`.
pub(super) struct Counter<T>(pub(super) T);

impl<T: EncodeCounterValue> Sample for Counter<T> {
    const TYPE: MetricType = MetricType::Counter;

    fn write(&self, mut encoder: MetricEncoder<'_>) -> fmt::Result {
        encoder.encode_counter::<NoLabelSet, _, f64>(&self.0, None)
    }
}

impl Sample for Distribution {
    const TYPE: MetricType = MetricType::Histogram;

    fn write(&self, mut encoder: MetricEncoder<'_>) -> fmt::Result {
        let buckets: Vec<_> = self.buckets().collect();
        encoder.encode_histogram::<NoLabelSet>(self.sum.as_secs_f64(), self.count, &buckets, None)
    }
}

/// Receives metrics. Each method takes the metric's name as a query spells it, and its help text.
pub(super) enum Writer<'a> {
    Scrape(DescriptorEncoder<'a>),
    /// Collects Markdown tables and ignores the samples.
    #[cfg_attr(not(test), expect(dead_code, reason = "a test generates the reference page"))]
    Reference(&'a mut String),
}

impl Writer<'_> {
    /// Begins a section of the reference page.
    pub(super) fn section(&mut self, title: &str, introduction: &str) -> fmt::Result {
        let Self::Reference(page) = self else { return Ok(()) };
        write!(
            page,
            "\n## {title}\n\n{introduction}\n\n| name | type | labels | meaning |\n|---|---|---|---|\n"
        )
    }

    /// Writes a metric without labels.
    pub(super) fn single<S: Sample>(&mut self, name: &str, help: &str, sample: S) -> fmt::Result {
        self.optional(name, help, Some(sample))
    }

    /// Writes a metric without labels, which has no sample while its value is unknown.
    pub(super) fn optional<S: Sample>(&mut self, name: &str, help: &str, sample: Option<S>) -> fmt::Result {
        self.declare(name, help, S::TYPE, &[], |encoder| {
            sample.map_or(Ok(()), |sample| sample.write(encoder))
        })
    }

    /// Writes a metric with one series for each set of label values.
    pub(super) fn family<'v, S: Sample, const N: usize>(
        &mut self,
        name: &str,
        help: &str,
        labels: [&str; N],
        series: impl IntoIterator<Item = ([Label<'v>; N], S)>,
    ) -> fmt::Result {
        self.declare(name, help, S::TYPE, &labels, |mut encoder| {
            let mut pairs = labels.map(|label| (label, Label::Text("")));
            for (values, sample) in series {
                pairs.iter_mut().zip(values).for_each(|(pair, value)| pair.1 = value);
                sample.write(encoder.encode_family(&pairs)?)?;
            }
            Ok(())
        })
    }

    /// Writes a metric that encodes its own series, which have the given `labels`.
    pub(super) fn live(
        &mut self,
        name: &str,
        help: &str,
        labels: &[&str],
        metric: &impl EncodeMetric,
    ) -> fmt::Result {
        self.declare(name, help, metric.metric_type(), labels, |encoder| metric.encode(encoder))
    }

    fn declare(
        &mut self,
        name: &str,
        help: &str,
        kind: MetricType,
        labels: &[&str],
        write_samples: impl FnOnce(MetricEncoder<'_>) -> fmt::Result,
    ) -> fmt::Result {
        match self {
            Self::Scrape(encoder) => {
                // The encoder appends the unit, and a counter's `_total`.
                let name = name.strip_suffix("_total").unwrap_or(name);
                let (name, unit) = match name.rsplit_once('_') {
                    Some((name, "bytes")) => (name, Some(Unit::Bytes)),
                    Some((name, "seconds")) => (name, Some(Unit::Seconds)),
                    _ => (name, None),
                };
                write_samples(encoder.encode_descriptor(name, help, unit.as_ref(), kind)?)
            }
            Self::Reference(page) => {
                let labels: Vec<String> = labels.iter().map(|label| format!("`{label}`")).collect();
                writeln!(page, "| `{name}` | {} | {} | {help} |", kind.as_str(), labels.join(", "))
            }
        }
    }
}
