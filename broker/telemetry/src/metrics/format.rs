//! The two text formats of a scrape, and the choice between them.

/// An exposition format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// OpenMetrics text, version 1.0.0.
    OpenMetrics,
    /// The Prometheus text format, version 0.0.4.
    Prometheus,
}

impl Format {
    /// Chooses the format that an `Accept` header gives the higher quality. On a tie, a format that the header names
    /// wins over one that matches a wildcard. Otherwise the result is OpenMetrics.
    pub fn negotiate(accept: &str) -> Self {
        let prometheus = preference(accept, ["*/*", "text/*", "text/plain"]);
        let open_metrics = preference(accept, ["*/*", "application/*", "application/openmetrics-text"]);
        if prometheus > open_metrics { Self::Prometheus } else { Self::OpenMetrics }
    }

    /// The value of the `Content-Type` header.
    pub fn content_type(self) -> &'static str {
        match self {
            Self::OpenMetrics => "application/openmetrics-text; version=1.0.0; charset=utf-8",
            Self::Prometheus => "text/plain; version=0.0.4; charset=utf-8",
        }
    }

    /// Converts OpenMetrics text to this format. The samples are the same in both. The Prometheus format has no `UNIT`
    /// and `EOF` lines, and it declares a counter under the name of its samples, with `_total`.
    pub fn convert(self, open_metrics: String) -> String {
        if self == Self::OpenMetrics {
            return open_metrics;
        }
        let mut text = String::with_capacity(open_metrics.len());
        let mut help = "";
        for line in open_metrics.split_inclusive('\n') {
            if !line.starts_with('#') {
                text.push_str(line);
            } else if let Some((_name, rest)) = declaration(line, "# HELP ") {
                help = rest;
            } else if let Some((name, kind)) = declaration(line, "# TYPE ") {
                let suffix = if kind == "counter\n" { "_total" } else { "" };
                text.extend(["# HELP ", name, suffix, " ", help, "# TYPE ", name, suffix, " ", kind]);
            }
        }
        text
    }
}

/// Splits a `HELP` or `TYPE` line into the metric's name and the rest.
fn declaration<'a>(line: &'a str, prefix: &str) -> Option<(&'a str, &'a str)> {
    line.strip_prefix(prefix)?.split_once(' ')
}

/// Returns the quality and specificity of the most specific range in `accept` that is among `ranges`, which are ordered
/// by increasing specificity. Returns `None` if the header does not accept the format.
fn preference(accept: &str, ranges: [&str; 3]) -> Option<(f32, usize)> {
    let parse = |entry: &str| {
        let mut parts = entry.split(';').map(str::trim);
        let range = parts.next()?;
        let specificity = ranges.iter().position(|known| known.eq_ignore_ascii_case(range))?;
        let quality = parts.find_map(|part| part.strip_prefix(['q', 'Q'])?.strip_prefix('='));
        Some((quality.map_or(Some(1.0), |quality| quality.parse::<f32>().ok())?, specificity))
    };
    let best = accept.split(',').filter_map(parse).max_by(|a, b| a.1.cmp(&b.1).then(a.0.total_cmp(&b.0)));
    best.filter(|(quality, _)| *quality > 0.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accept_header_selects_the_format() {
        let prometheus_server = "application/openmetrics-text;version=1.0.0,\
            application/openmetrics-text;version=0.0.1;q=0.75,text/plain;version=0.0.4;q=0.5,*/*;q=0.1";
        for accept in ["", "*/*", "text/html", "text/plain;q=0", "text/plain;q=0.5, */*", prometheus_server] {
            assert_eq!(Format::negotiate(accept), Format::OpenMetrics, "{accept}");
        }
        for accept in [
            "text/plain",
            "Text/Plain; version=0.0.4",
            "text/*",
            "text/plain, */*",
            "application/openmetrics-text;q=0, */*",
            "application/openmetrics-text; q=0.2, text/plain; q=0.9",
            "application/vnd.google.protobuf;q=0.7,text/plain;version=0.0.4;q=0.3",
        ] {
            assert_eq!(Format::negotiate(accept), Format::Prometheus, "{accept}");
        }
    }
}
